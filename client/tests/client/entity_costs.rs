//! Tests what request names and attachments cost: round trips, requests and connections.

use std::convert::Infallible;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use waltz_client::errors::EntityError;
use waltz_client::workers::{Timer, message};
use waltz_client::{AppendRequest, LockKind, PartitionId, Query, RequestName, TransactionBuilder};

use crate::combined::{event, find, tag};
use crate::entity_support::{Accounts, P, ROUND_TRIP, balance, change, failure, start};
use crate::workers::SECOND;

/// Deposits 1 in the account `a`, and returns the new balance.
async fn deposit(
    accounts: &Accounts,
    attach: impl Fn(&mut TransactionBuilder) + Send + 'static,
) -> Result<i64, EntityError> {
    let decided = accounts.decide_with(["a"], move |[account], builder| {
        attach(builder);
        Ok::<_, Infallible>(([vec![1]], account.0 + 1))
    });
    decided.await.map_err(failure)
}

async fn named_deposit(accounts: &Accounts, name: String) -> Result<i64, EntityError> {
    deposit(accounts, move |it| _ = it.once(RequestName::new(&name))).await
}

/// How many round trips of simulated time some calls take. They all have to succeed, in their order.
async fn round_trips(
    calls: impl IntoIterator<Item: Future<Output = Result<i64, EntityError>>>,
) -> u128 {
    let began = Instant::now();
    let balances: Vec<_> = join_all(calls).await.into_iter().map(Result::unwrap).collect();
    assert!(balances.windows(2).all(|pair| pair[0] + 1 == pair[1]), "{balances:?}");
    began.elapsed().as_micros() / ROUND_TRIP.as_micros()
}

#[tokio::test(start_paused = true)]
async fn named_decisions_cost_the_same_in_a_partition_of_any_size_and_open_no_connection() {
    let mut requests = Vec::new();
    for transactions in [100, 300, 10_000] {
        let (cluster, client, accounts) = start().await;
        for _ in 0..transactions / 100 {
            let group = (0..100).map(|_| event("other")).reduce(AppendRequest::followed_by);
            client.append(P, group.unwrap()).await.unwrap();
        }
        named_deposit(&accounts, "first".to_owned()).await.unwrap();
        sleep(SECOND).await;
        let before = cluster.traffic();
        for number in 0..10 {
            named_deposit(&accounts, format!("alone-{number}")).await.unwrap();
        }
        round_trips((0..100).map(|it| named_deposit(&accounts, format!("together-{it}")))).await;
        let after = cluster.traffic();
        assert_eq!(after.connections, before.connections, "at {transactions} transactions");
        requests.push(after.requests - before.requests);
    }
    assert!(requests.iter().all(|it| *it == requests[0] && *it < 50), "{requests:?}");
}

#[tokio::test(start_paused = true)]
async fn named_decisions_share_a_round() {
    let (_cluster, client, accounts) = start().await;
    named_deposit(&accounts, "first".to_owned()).await.unwrap();
    let alone = round_trips([named_deposit(&accounts, "alone".to_owned())]).await;
    let calls = (0..16).map(|number| named_deposit(&accounts, number.to_string()));
    assert_eq!(round_trips(calls).await, alone);

    // Each name has a transaction of its own.
    let changes = find(&client, Query::new().event("account")).await;
    for (number, transaction) in changes[2..].iter().enumerate() {
        let found = client.find_request(P, RequestName::new(&number.to_string())).await;
        assert_eq!((found, transaction.group()), (Ok(Some(transaction.id())), None));
    }
    assert_eq!(changes.len(), 18);
}

#[tokio::test(start_paused = true)]
async fn timers_messages_tags_and_labels_share_a_round() {
    let (_cluster, client, accounts) = start().await;
    let attachments: [fn(&mut TransactionBuilder); 5] = [
        |it| _ = it.followed_by(Timer::new("w", "t").after(SECOND, "timer")),
        |_| {},
        |it| _ = it.followed_by(message("w", PartitionId(1), "m", "message")),
        |it| _ = it.tag(LockKind::Append, &tag("plan=gold")),
        |it| _ = it.label("reason", "gift"),
    ];
    // The first timer and the first message also register retention holds.
    round_trips(attachments.map(|attach| deposit(&accounts, attach))).await;
    assert_eq!(round_trips(attachments.map(|attach| deposit(&accounts, attach))).await, 1);

    // Readers see each decision's attachments with its own changes only.
    let all = find(&client, Query::new()).await;
    let seen = all[all.len() - 7..].iter().map(|it| {
        let members = it.group().map_or(1, |ids| ids.end().0 - ids.start().0 + 1);
        (it.event().unwrap(), members, it.tags().next().or(it.label("reason")))
    });
    assert_eq!(
        Vec::from_iter(seen),
        [
            ("account", 2, None),
            ("waltz-timer", 2, None),
            ("account", 1, None),
            ("account", 2, None),
            ("waltz-message", 2, None),
            ("account", 1, Some("plan=gold")),
            ("account", 1, Some("gift")),
        ]
    );
    assert_eq!(balance(&accounts, "a").await, Ok(10));
}

#[tokio::test(start_paused = true)]
async fn a_decision_with_a_condition_or_a_checked_lock_has_a_round_of_its_own() {
    let (_cluster, _client, accounts) = start().await;
    change(&accounts, "a", 0).await.unwrap();
    let checked: [fn(&mut TransactionBuilder); 4] = [
        |it| _ = it.unless(&Query::new().event("frozen")),
        |it| _ = it.tag(LockKind::Write, &tag("plan=gold")),
        |it| _ = it.tag(LockKind::Read, &tag("plan=gold")),
        |it| _ = it.followed_by(Timer::new("w", "t").cancel()),
    ];
    let plain: fn(&mut TransactionBuilder) = |_| {};
    for (index, attach) in checked.into_iter().enumerate() {
        let calls = [plain, attach, plain].map(|attach| deposit(&accounts, attach));
        assert_eq!(round_trips(calls).await, 3, "attachment {index}");
    }
}
