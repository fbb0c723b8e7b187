//! Tests the request names of decisions on entities, with their fingerprints and stored answers.

use std::convert::Infallible;
use std::future::IntoFuture;

use futures_util::future::join_all;
use tokio::time::sleep;
use waltz_client::errors::EntityError;
use waltz_client::workers::Timer;
use waltz_client::{Answer, Client, DecideError, Query, Request, RequestName, TransactionId};

use crate::combined::{event, find};
use crate::entity_support::{
    Account, Accounts, LATENCY, P, balance, change, distant, instance, start,
};
use crate::workers::{SECOND, done, expect, expect_none, options, order};

type Booked<T = i64> = Result<T, DecideError<&'static str>>;

/// A decision that books an amount unless that overdraws the account, and returns the new balance.
fn booking(amount: i64) -> impl Fn(&Account) -> Result<(Vec<i64>, i64), &'static str> {
    move |account| match account.0 + amount {
        ..0 => Err("too little"),
        balance => Ok((vec![amount], balance)),
    }
}

struct Bank {
    client: Client,
    accounts: Accounts,
}

impl Bank {
    fn new(client: &Client) -> Self {
        Self { client: client.clone(), accounts: client.entities(1) }
    }

    async fn book(&self, request: impl Into<Request>, key: &str, amount: i64) -> Booked {
        self.client.decide(self.accounts.entity(key), booking(amount)).request(request).await
    }

    async fn book_and_store(
        &self,
        request: impl Into<Request>,
        amount: i64,
    ) -> Booked<Answer<i64>> {
        let booked = self.client.decide(self.accounts.entity("a"), booking(amount));
        booked.request(request).store_answer().await
    }

    async fn id_of(&self, name: &str) -> TransactionId {
        self.client.find_request(P, RequestName::new(name)).await.unwrap().expect(name)
    }

    async fn repeat_of<T>(&self, name: &str) -> Booked<T> {
        Err(EntityError::Repeated(self.id_of(name).await).into())
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_is_the_same_on_the_call_in_the_function_and_on_a_plain_append() {
    let (cluster, client, accounts) = start().await;
    let (bank, other) = (Bank::new(&client), Bank::new(&instance(&cluster).await));
    assert_eq!(bank.book("call", "a", 5).await, Ok(5));
    assert_eq!(other.book("call", "a", 5).await, bank.repeat_of("call").await);
    assert_eq!(bank.book("call", "a", -100).await, bank.repeat_of("call").await, "it declines");
    let inside = accounts.decide_with(["a"], |_, builder| {
        builder.once(RequestName::new("call"));
        Ok(([vec![5]], ()))
    });
    assert_eq!(inside.await, bank.repeat_of("call").await);

    client.append_once(P, event("paid"), RequestName::new("plain"), None).await.unwrap();
    assert_eq!(bank.book("plain", "a", 5).await, bank.repeat_of("plain").await);
    assert_eq!(balance(&accounts, "a").await, Ok(5));
}

#[tokio::test(start_paused = true)]
async fn duplicates_that_wait_together_commit_once_even_on_other_keys() {
    let (_cluster, client, accounts) = start().await;
    let bank = Bank::new(&client);
    let calls = [("one", "a"), ("one", "a"), ("two", "a"), ("one", "b"), ("two", "a")];
    let book = |(name, key)| client.decide(accounts.entity(key), booking(1)).request(name);
    let results = join_all(calls.map(book).map(IntoFuture::into_future)).await;
    for name in ["one", "two"] {
        let own = calls.iter().zip(&results).filter(|((its, _), _)| *its == name);
        let (committed, repeats): (Vec<_>, Vec<_>) = own.map(|it| it.1).partition(|it| it.is_ok());
        let repeat = bank.repeat_of(name).await;
        assert!(committed.len() == 1 && repeats.iter().all(|it| **it == repeat), "{results:?}");
    }
    let balances = join_all(["a", "b"].map(|key| balance(&accounts, key))).await;
    assert_eq!(balances.into_iter().sum::<Result<i64, _>>(), Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_retry_on_other_keys_is_a_repeat_whenever_the_first_attempt_commits() {
    let (cluster, client, accounts) = start().await;
    let (near, far) = (Bank::new(&client), Bank::new(&distant(&cluster).await));
    far.book("warm", "b", 0).await.unwrap();
    // The near attempt commits before, during and after each step of the distant one.
    for delay in 0..20 {
        let name = delay.to_string();
        let later = async {
            sleep(4 * delay * LATENCY).await;
            near.book(name.as_str(), "a", 1).await
        };
        let results = <[_; 2]>::from(tokio::join!(later, far.book(name.as_str(), "b", 1)));
        let repeat = near.repeat_of(&name).await;
        assert!(results.iter().any(Result::is_ok) && results.contains(&repeat), "{results:?}");
    }
    let balances = join_all(["a", "b"].map(|key| balance(&accounts, key))).await;
    assert_eq!(balances.into_iter().sum::<Result<i64, _>>(), Ok(20));
}

#[tokio::test(start_paused = true)]
async fn a_decision_that_appends_nothing_does_not_use_up_its_name() {
    let (_cluster, client, accounts) = start().await;
    let bank = Bank::new(&client);
    let with = async |changes: Vec<i64>| {
        let decide = move |_: &Account| Ok::<_, Infallible>((changes.clone(), ()));
        client.decide(accounts.entity("a"), decide).request("pay").await
    };
    let (declined, rejected, empty, deposit) = tokio::join!(
        bank.book("pay", "a", -5),
        with(vec![-5]),
        with(vec![]),
        bank.book("deposit", "a", 7)
    );
    assert!(matches!(rejected, Err(DecideError::Failed(EntityError::Rejected(_)))), "{rejected:?}");
    assert_eq!(declined, Err(DecideError::Declined("too little")));
    assert_eq!((empty, deposit), (Ok(()), Ok(7)));
    assert_eq!(bank.book("pay", "a", -5).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn another_fingerprint_under_the_same_name_is_refused() {
    let (cluster, client, accounts) = start().await;
    let (bank, other) = (Bank::new(&client), Bank::new(&instance(&cluster).await));
    let request = |name: &str, body: &str| Request::new(name).fingerprint(body.as_bytes());
    let (first, same, different) = tokio::join!(
        bank.book(request("pay", "five dollars"), "a", 5),
        bank.book(request("pay", "five dollars"), "a", 5),
        bank.book(request("pay", "six dollars"), "a", 6),
    );
    let reused = Err(EntityError::Reused(bank.id_of("pay").await).into());
    let repeat = bank.repeat_of("pay").await;
    assert_eq!((first, &same, &different), (Ok(5), &repeat, &reused));
    assert_eq!(other.book(request("pay", "five dollars"), "a", 5).await, repeat);
    assert_eq!(other.book(request("pay", "six dollars"), "b", 6).await, reused);

    // Only two fingerprints can differ.
    assert_eq!(bank.book("pay", "a", 6).await, repeat);
    bank.book("bare", "a", 1).await.unwrap();
    assert_eq!(bank.book(request("bare", "any"), "a", 1).await, bank.repeat_of("bare").await);

    // The log shows neither a request's contents, nor which requests had the same contents.
    bank.book(request("again", "five dollars"), "a", 5).await.unwrap();
    let changes = find(&client, Query::new().event("account")).await;
    let hashes = Vec::from_iter(changes.iter().map(|it| it.label("waltz-fingerprint")));
    let [Some(one), None, Some(two)] = hashes[..] else { panic!("{hashes:?}") };
    assert!(one != two && !one.contains("five"), "{hashes:?}");
    assert_eq!(balance(&accounts, "a").await, Ok(11));
}

#[tokio::test(start_paused = true)]
async fn a_repeat_carries_the_answer_that_the_first_attempt_has_stored() {
    let (cluster, client, accounts) = start().await;
    let (bank, other) = (Bank::new(&client), Bank::new(&instance(&cluster).await));
    let request = |body: &str| Request::new("pay").fingerprint(body.as_bytes());
    let (first, together) = tokio::join!(
        bank.book_and_store(request("five"), 5),
        bank.book_and_store(request("five"), 5)
    );
    let id = bank.id_of("pay").await;
    assert_eq!((first, together), (Ok(Answer::Decided(5)), Ok(Answer::Repeated(id, 5))));
    assert_eq!(client.fetch(P, id).await.unwrap().label("waltz-answer"), Some("5"));

    change(&accounts, "a", 100).await.unwrap();
    assert_eq!(other.book_and_store("pay", 5).await, Ok(Answer::Repeated(id, 5)));
    assert_eq!(other.book_and_store(request("six"), 6).await, Err(EntityError::Reused(id).into()));
    assert_eq!(other.book("pay", "a", 5).await, bank.repeat_of("pay").await);

    bank.book("silent", "a", 1).await.unwrap();
    let silent = client.fetch(P, bank.id_of("silent").await).await.unwrap();
    assert_eq!(silent.label("waltz-answer"), None);
    assert_eq!(other.book_and_store("silent", 1).await, bank.repeat_of("silent").await);
}

#[tokio::test(start_paused = true)]
async fn a_named_decision_without_changes_stores_its_answer_with_its_timer() {
    let (_cluster, client, accounts) = start().await;
    let worker = client.worker(options()).await.unwrap();
    let remind = |answer: u32| {
        let decided = client.decide_with(accounts.entity("a"), move |_, builder| {
            builder.followed_by(Timer::new("w", "t").after(SECOND, "timer"));
            Ok::<_, Infallible>((vec![], answer))
        });
        decided.request("remind").store_answer()
    };
    assert_eq!(remind(1).await, Ok(Answer::Decided(1)));
    expect(&worker, "timer").await.complete(None).await.unwrap();
    assert_eq!(remind(2).await, Ok(Answer::Repeated(Bank::new(&client).id_of("remind").await, 1)));
    expect_none(&worker).await;

    let unnamed = client.decide(accounts.entity("a"), booking(1)).store_answer().await;
    assert!(matches!(unnamed, Err(DecideError::Failed(EntityError::Invalid(_)))), "{unnamed:?}");
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_cannot_be_stored_fails_its_decision_alone() {
    let (_cluster, client, accounts) = start().await;
    let bank = Bank::new(&client);
    let long = client.decide(accounts.entity("a"), |_| Ok((vec![10], "x".repeat(2 << 20))));
    let not_finite = client.decide(accounts.entity("a"), |_| Ok((vec![10], f64::NAN)));
    let (before, long, not_finite, after): (_, Booked<_>, Booked<_>, _) = tokio::join!(
        bank.book("before", "a", 1),
        async { long.request("long").store_answer().await.map(drop) },
        async { not_finite.request("not finite").store_answer().await },
        bank.book("after", "a", 1),
    );
    assert!(matches!(long, Err(DecideError::Failed(_))), "{long:?}");
    assert!(matches!(not_finite, Err(DecideError::Failed(_))), "{not_finite:?}");
    assert_eq!((before, after), (Ok(1), Ok(2)));
}

#[tokio::test(start_paused = true)]
async fn a_retry_after_an_outcome_in_doubt_gets_the_stored_answer() {
    let (cluster, client, accounts) = start().await;
    let bank = Bank { client, accounts: accounts.with_timeout(SECOND) };
    bank.book("warm", "a", 1).await.unwrap();
    cluster.suspend_feeds();
    let first = bank.book_and_store("pay", 5).await;
    assert!(matches!(&first, Err(DecideError::Failed(error)) if error.is_in_doubt()), "{first:?}");
    cluster.resume_feeds();
    let retry = bank.book_and_store("pay", 5).await;
    assert_eq!(retry, Ok(Answer::Repeated(bank.id_of("pay").await, 6)));
}

#[tokio::test(start_paused = true)]
async fn the_named_decision_of_a_job_uses_up_its_name_only_with_the_completion() {
    let (_cluster, client, accounts) = start().await;
    let worker = client.worker(options()).await.unwrap();
    let bank = Bank::new(&client);
    order(&client, "a", "a1").await;
    for is_completed in [false, true] {
        let job = expect(&worker, "a1").await;
        let within = Bank { client: client.clone(), accounts: accounts.within(&job) };
        assert_eq!(within.book_and_store("pay", 5).await, Ok(Answer::Decided(5)));
        let ended = if is_completed { job.complete(Some(done())) } else { job.fail("not yet") };
        ended.await.unwrap();
    }
    let retry = bank.book_and_store("pay", 5).await;
    assert_eq!(retry, Ok(Answer::Repeated(bank.id_of("pay").await, 5)));
}
