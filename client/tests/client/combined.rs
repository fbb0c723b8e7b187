//! Tests that contexts and decisions on entities can carry whatever a transaction can.

use std::time::Duration;

use waltz_client::errors::{AppendError, EntityError, OutcomeError};
use waltz_client::testing::TestCluster;
use waltz_client::workers::{Timer, message};
use waltz_client::{
    AppendRequest, Client, DecideError, Entities, Entity, LockKind, NoDatabase, PartitionId,
    PartitionLocalLock, Query, RequestName, Tag, Transaction, TransactionBuilder,
};

use crate::workers::{P, expect, options, start};

#[derive(Debug, Clone, Default)]
pub(crate) struct Account(pub(crate) i64);

impl Entity for Account {
    const KIND: &str = "account";
    type Change = i64;

    fn apply(&mut self, change: &i64) {
        self.0 += change;
    }
}

pub(crate) type Accounts = Entities<Account>;
pub(crate) type Booked = Result<i64, DecideError<&'static str>>;

/// Books an amount to the account `a` unless that overdraws it. Returns the new balance.
pub(crate) async fn book(
    accounts: &Accounts,
    amount: i64,
    attach: impl Fn(&mut TransactionBuilder) + Send + 'static,
) -> Booked {
    let decide = move |[account]: [&Account; 1], builder: &mut TransactionBuilder| {
        attach(builder);
        match account.0 + amount {
            ..0 => Err("too little"),
            balance => Ok(([vec![amount]], balance)),
        }
    };
    accounts.decide_with(["a"], decide).await
}

pub(crate) async fn balance(client: &Client) -> i64 {
    client.entities(1).read("a", |account: &Account| account.0).await.unwrap()
}

pub(crate) fn event(name: &str) -> AppendRequest {
    AppendRequest::new("text").event(name)
}

pub(crate) fn tag(text: &str) -> Tag {
    text.parse().unwrap()
}

/// A transaction, a timer that is due, and a message.
pub(crate) fn followers() -> AppendRequest {
    event("billed")
        .followed_by(Timer::new("w", "t").after(Duration::ZERO, "timer"))
        .followed_by(message("w", PartitionId(1), "m", "message"))
}

pub(crate) async fn find(client: &Client, query: Query) -> Vec<Transaction> {
    client.history(P, &query).await.unwrap().transactions
}

/// The events of the group in which a transaction has the tag `plan=gold`.
pub(crate) async fn tagged_group(client: &Client) -> Vec<String> {
    let [tagged] = &find(client, Query::new().lock(tag("plan=gold").lock())).await[..] else {
        panic!("the tag is not in exactly one transaction")
    };
    assert_eq!(Vec::from_iter(tagged.tags()), ["plan=gold"]);
    let all = find(client, Query::new()).await;
    let group = all.iter().filter(|one| one.group() == tagged.group());
    group.map(|one| one.event().unwrap().to_owned()).collect()
}

pub(crate) async fn instance() -> (TestCluster, Client, Accounts) {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    (cluster, client.clone(), client.entities(1))
}

#[tokio::test(start_paused = true)]
async fn a_context_carries_a_group_a_tag_a_timer_a_message_and_a_condition() {
    let (_cluster, client, _worker) = start(options()).await;
    let rival = client.clone();
    let mut executions = 0;
    let decided = client.submit_fn(P, move |mut builder| {
        executions += 1;
        let rival = rival.clone();
        async move {
            if executions == 1 {
                rival.append(P, event("frozen")).await?;
            }
            builder.event("signed").tag(LockKind::Append, &tag("plan=gold"));
            builder.followed_by(followers()).unless(&Query::new().event("frozen"));
            Ok(builder.commit(executions))
        }
    });
    assert_eq!(decided.await.unwrap().value, 2);
    assert_eq!(tagged_group(&client).await, ["signed", "billed", "waltz-timer", "waltz-message"]);
}

#[tokio::test(start_paused = true)]
async fn a_named_context_commits_once_and_a_repeat_is_reported_even_if_it_declines() {
    let (cluster, client, _) = instance().await;
    let other = cluster.client(NoDatabase::newest()).await;
    let pay = async |client: &Client, appends: bool| {
        let decide = move |mut builder: TransactionBuilder| async move {
            builder.once(RequestName::new("pay-17")).event("paid");
            Ok(if appends { builder.commit(()) } else { builder.decline(()) })
        };
        match client.submit_fn(P, decide).await {
            Ok(decided) => Ok(decided.id),
            Err(OutcomeError::Failed(error)) => Err(error.repeated().unwrap()),
            Err(error) => panic!("{error}"),
        }
    };
    assert_eq!(pay(&client, false).await, Ok(None));
    let (one, two) = tokio::join!(pay(&client, true), pay(&other, true));
    let [paid] = &find(&client, Query::new().event("paid")).await[..] else {
        panic!("{one:?} {two:?}")
    };
    assert!([one, two].contains(&Ok(Some(paid.id()))) && [one, two].contains(&Err(paid.id())));
    assert_eq!(pay(&other, false).await, Err(paid.id()));
    let appended = client.append_once(P, event("paid"), RequestName::new("pay-17"), None).await;
    assert!(appended.unwrap().is_repeated);
}

#[tokio::test(start_paused = true)]
async fn an_entity_decision_carries_a_group_a_tag_a_timer_and_a_message() {
    let (_cluster, client, worker) = start(options()).await;
    let accounts = client.entities(1);
    let attach = |builder: &mut TransactionBuilder| {
        builder.tag(LockKind::Append, &tag("plan=gold")).followed_by(followers());
    };
    assert_eq!(book(&accounts, -5, attach).await, Err(DecideError::Declined("too little")));
    assert_eq!(book(&accounts, 5, attach).await, Ok(5));
    assert_eq!(tagged_group(&client).await, ["account", "billed", "waltz-timer", "waltz-message"]);
    let mut jobs =
        [worker.next().await, worker.next().await].map(|job| job.unwrap().data().to_vec());
    jobs.sort();
    assert_eq!(jobs, [&b"message"[..], b"timer"]);
    assert_eq!((book(&accounts, 1, |_| {}).await, balance(&client).await), (Ok(6), 6));
}

#[tokio::test(start_paused = true)]
async fn an_entity_decision_without_changes_appends_only_what_it_attaches() {
    let (_cluster, client, worker) = start(options()).await;
    let accounts: Accounts = client.entities(1);
    let remind = accounts.decide_with(["a"], |_, builder| {
        builder.followed_by(Timer::new("w", "t").after(Duration::ZERO, "timer"));
        Ok::<_, ()>(([vec![]], ()))
    });
    remind.await.unwrap();
    let job = expect(&worker, "timer").await;
    let lock = PartitionLocalLock::keyed("account", "a");
    assert!(job.transaction().locks().contains(&(LockKind::Read, lock.id())));
    assert!(find(&client, Query::new().lock(lock)).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_named_entity_decision_commits_once_and_a_repeat_is_reported_even_if_it_declines() {
    let (cluster, client, accounts) = instance().await;
    let other = cluster.client(NoDatabase::newest()).await.entities(1);
    book(&accounts, 10, |_| {}).await.unwrap();
    let named = |builder: &mut TransactionBuilder| _ = builder.once(RequestName::new("pay-17"));
    let (one, two) = tokio::join!(book(&accounts, -4, named), book(&other, -4, named));
    let id = find(&client, Query::new().event("account")).await[1].id();
    let results = [one, two];
    let repeated = Err(EntityError::Repeated(id).into());
    assert!(results.contains(&Ok(6)) && results.contains(&repeated), "{results:?}");
    assert_eq!(book(&accounts, -100, named).await, repeated);
    assert_eq!(balance(&client).await, 6);
}

#[tokio::test(start_paused = true)]
async fn the_condition_of_an_entity_decision_counts_from_the_mark_of_its_read() {
    let (_cluster, client, accounts) = instance().await;
    let unless_frozen = |mark| {
        move |builder: &mut TransactionBuilder| {
            _ = builder.computed_at(mark).unless(&Query::new().event("frozen"))
        }
    };
    let read = client.end_of(P).await.unwrap();
    // A change of the entity itself after that mark is no conflict.
    book(&accounts, 1, |_| {}).await.unwrap();
    assert_eq!(book(&accounts, 1, unless_frozen(read)).await, Ok(2));
    let frozen = client.append(P, event("frozen")).await.unwrap();
    let refused = book(&accounts, 1, unless_frozen(read)).await;
    assert!(
        matches!(refused, Err(DecideError::Failed(EntityError::Append(AppendError::Conflict { id, .. }))) if id == frozen),
        "{refused:?}"
    );
    assert_eq!(book(&accounts, 1, unless_frozen(frozen.mark())).await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn what_one_decision_attaches_does_not_affect_those_that_wait_with_it() {
    let (_cluster, client, accounts) = instance().await;
    let before = client.end_of(P).await.unwrap();
    client.append(P, event("frozen")).await.unwrap();
    let results = tokio::join!(
        book(&accounts, -1, |_| {}),
        book(&accounts, 100, |it| _ = it.followed_by(AppendRequest::new(vec![0; 2 << 20]))),
        book(&accounts, 1, |_| {}),
        book(&accounts, 1, |it| _ = it.followed_by(event("billed"))),
        book(&accounts, 100, move |it| _ =
            it.computed_at(before).unless(&Query::new().event("frozen"))),
        book(&accounts, 100, |it| _ = it.label("", "reserved")),
        book(&accounts, 1, |it| _ = it.followed_by(event("billed"))),
        book(&accounts, 1, |_| {}),
        book(&accounts, 1, |_| {}),
    );
    let results = <[Booked; 9]>::from(results).map(|result| match result {
        Ok(balance) => balance.to_string(),
        Err(DecideError::Declined(reason)) => reason.to_owned(),
        Err(DecideError::Failed(_)) => "failed".to_owned(),
    });
    assert_eq!(results, ["too little", "failed", "1", "2", "failed", "failed", "3", "4", "5"]);
    assert_eq!(find(&client, Query::new().event("billed")).await.len(), 2);
    assert_eq!(
        find(&client, Query::new().event("account")).await.len(),
        4,
        "the last two share one"
    );
    assert_eq!(balance(&client).await, 5);
}

#[tokio::test(start_paused = true)]
async fn attachments_that_would_damage_an_entity_are_refused() {
    let (_cluster, client, accounts) = instance().await;
    let wrong: [fn(&mut TransactionBuilder); 5] = [
        |it| _ = it.data_bytes("other"),
        |it| _ = it.event("other"),
        |it| _ = it.label("key.0", "b"),
        |it| _ = it.label("waltz-changes", "none"),
        |it| _ = it.followed_by(event("mailed").tag(LockKind::Append, &tag("account=a"))),
    ];
    for attach in wrong {
        let refused = book(&accounts, 1, attach).await;
        assert!(
            matches!(refused, Err(DecideError::Failed(EntityError::Invalid(_)))),
            "{refused:?}"
        );
    }
    assert!(find(&client, Query::new()).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_tag_does_not_change_an_entity_of_another_kind_with_the_same_key() {
    #[derive(Clone, Default)]
    struct Customer(usize);

    impl Entity for Customer {
        const KIND: &str = "customer";
        type Change = i64;

        fn apply(&mut self, _: &i64) {
            self.0 += 1;
        }
    }

    let (_cluster, client, accounts) = instance().await;
    let attach = |it: &mut TransactionBuilder| {
        it.tag(LockKind::Append, &tag("customer=a")).tag(LockKind::Append, &tag("account=a"));
    };
    book(&accounts, 5, attach).await.unwrap();
    assert_eq!(client.entities(1).read("a", |customer: &Customer| customer.0).await, Ok(0));
    assert_eq!(balance(&client).await, 5);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_says_it_is_not_a_change_does_not_block_its_entity() {
    let (_cluster, client, accounts) = instance().await;
    let mailed = || event("mailed").tag(LockKind::Append, &tag("account=a")).label("key.0", "a");
    let mention = move || mailed().label("waltz-changes", "none");
    assert_eq!(book(&accounts, 5, move |it| _ = it.followed_by(mention())).await, Ok(5));
    let id = client.append(P, mention()).await.unwrap();
    assert_eq!((book(&accounts, 1, |_| {}).await, balance(&client).await), (Ok(6), 6));
    assert_eq!(Accounts::changes(&client.fetch(P, id).await.unwrap()).await, Ok(vec![]));

    assert!(matches!(client.append(P, mailed()).await, Err(AppendError::Refused(_))));
    // Older clients have no gate.
    let id = client.append(P, mailed().forwarded()).await.unwrap();
    let blocked = accounts.read("a", |_| ()).await;
    assert!(
        matches!(blocked, Err(EntityError::Unreadable { id: its, .. }) if its == id),
        "{blocked:?}"
    );
}
