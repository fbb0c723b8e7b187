//! Tests decisions on entities: one instance and several, long histories, and what goes wrong.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use waltz_client::errors::{ClientEnd, EntityError};
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{
    Client, DecideError, Entities, Entity, FeedMode, LockId, NoDatabase, PartitionId, Partitions,
    Query,
};

use crate::entity_support::foreign_change;

const P: PartitionId = PartitionId(0);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Account {
    balance: i64,
    /// How many changes this process has applied.
    #[serde(skip)]
    applied: u64,
}

impl Entity for Account {
    const KIND: &str = "account";
    type Change = i64;

    fn apply(&mut self, change: &i64) {
        self.balance += change;
        self.applied += 1;
    }
}

type Accounts = Entities<Account>;

fn cluster() -> TestCluster {
    let config = TestClusterConfig {
        latency: Duration::from_millis(1),
        partitions: 4,
        ..Default::default()
    };
    TestCluster::start_with(config).expect("it can be")
}

async fn instance(cluster: &TestCluster) -> (Client, Accounts) {
    let client = cluster.client(NoDatabase::newest()).await;
    (client.clone(), client.entities(1))
}

/// Books an amount unless that overdraws; the balance then.
async fn book(accounts: &Accounts, key: &str, amount: i64) -> Result<i64, DecideError<i64>> {
    let book = move |account: &Account| match account.balance + amount {
        ..0 => Err(account.balance),
        balance => Ok((vec![amount], balance)),
    };
    accounts.decide(key, book).await
}

async fn transactions(client: &Client) -> usize {
    client.history(P, &Query::new().event("account")).await.expect("it is read").transactions.len()
}

#[tokio::test(start_paused = true)]
async fn decisions_that_wait_are_made_in_order_and_appended_together() {
    let cluster = cluster();
    let (client, accounts) = instance(&cluster).await;
    assert_eq!(book(&accounts, "a", 100).await, Ok(100));
    let results = join_all((0..102).map(|_| book(&accounts, "a", -1))).await;
    let expected =
        (0..100).rev().map(Ok).chain([0, 0].map(|left| Err(DecideError::Declined(left))));
    assert!(results.iter().cloned().eq(expected), "{results:?}");
    assert!(transactions(&client).await <= 3);
    let last = client.history(P, &Query::new().lock(LockId::keyed("account", b"a"))).await;
    let changes = Accounts::changes(&last.expect("it is read").transactions[0]).await;
    assert_eq!(changes, Ok(vec![("a".to_owned(), 100)]));
}

#[tokio::test(start_paused = true)]
async fn nobody_declines_on_an_old_state() {
    let cluster = cluster();
    let (_, one) = instance(&cluster).await;
    // Its feed has no data, so it reads what others change.
    let config = cluster.client_config().feed(FeedMode::Headers);
    let other = cluster.connect(config, NoDatabase::newest()).await.expect("it is reached");
    let other: Accounts = other.entities(1).capacity(1);
    for round in 0..20 {
        let (giver, taker) = if round % 2 == 0 { (&one, &other) } else { (&other, &one) };
        let key = ["a", "a", "a", "b"][round % 4];
        cluster.lose_appends(round as u32 % 3);
        assert_eq!(book(taker, key, -5).await, Err(DecideError::Declined(0)));
        assert_eq!(book(giver, key, 5).await, Ok(5));
        assert_eq!(book(taker, key, -5).await, Ok(0));
    }
    // Its feed stands still: what it knows is old, and it must not say so.
    assert_eq!(book(&one, "c", -5).await, Err(DecideError::Declined(0)));
    cluster.suspend_feeds();
    let deposit = tokio::spawn(async move { book(&other, "c", 5).await });
    sleep(Duration::from_millis(100)).await;
    let mut withdrawal = std::pin::pin!(book(&one, "c", -5));
    assert!(timeout(Duration::from_secs(1), &mut withdrawal).await.is_err());
    cluster.resume_feeds();
    assert_eq!((withdrawal.await, deposit.await.expect("it ends")), (Ok(0), Ok(5)));
}

#[tokio::test(start_paused = true)]
async fn money_moves_between_accounts_whoever_moves_it() {
    let cluster = cluster();
    let instances = [instance(&cluster).await.1, instance(&cluster).await.1.capacity(2)];
    let keys = ["a", "b", "c", "d"];
    for key in keys {
        book(&instances[0], key, 10).await.expect("it is booked");
    }
    cluster.set_failure_rate(0.05);
    let transfer = |n: usize| {
        let pair = [keys[n % 4], keys[(n + 1 + n / 4 % 3) % 4]];
        instances[n / 12 % 2].decide_together(pair, move |[from, _]: [&Account; 2]| {
            let amount = 1 + n as i64 % 7;
            (from.balance >= amount)
                .then(|| ([vec![-amount], vec![amount]], ()))
                .ok_or("too little")
        })
    };
    let results = join_all((0..400).map(transfer)).await;
    assert!(
        results.iter().all(|one| matches!(one, Ok(()) | Err(DecideError::Declined(_)))),
        "{results:?}"
    );
    cluster.restart().await;
    let (_, fresh) = instance(&cluster).await;
    let mut sum = 0;
    for key in keys {
        let balance = fresh.read(key, |account| account.balance).await.expect("it is read");
        assert_eq!(instances[1].read(key, |account| account.balance).await, Ok(balance));
        assert!(balance >= 0);
        sum += balance;
    }
    assert_eq!(sum, 40);
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_never_pauses_lets_another_one_in() {
    let cluster = cluster();
    let (_, busy) = instance(&cluster).await;
    let config = cluster.client_config().feed(FeedMode::Headers);
    let slow = cluster.connect(config, NoDatabase::newest()).await.expect("it is reached");
    let is_over = Arc::new(AtomicBool::new(false));
    let booked = Arc::new(AtomicU64::new(0));
    let working = tokio::spawn({
        let is_over = is_over.clone();
        let booked = booked.clone();
        async move {
            while !is_over.load(Ordering::Relaxed) {
                book(&busy, "a", 1).await.expect("it is booked");
                booked.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    sleep(Duration::from_secs(1)).await;
    let slow: Accounts = slow.entities(1);
    for _ in 0..5 {
        let booking = timeout(Duration::from_secs(1), book(&slow, "a", 1)).await;
        booking.expect("it gets its turn").expect("it is booked");
    }
    is_over.store(true, Ordering::Relaxed);
    working.await.expect("it ends");
    let balance = slow.read("a", |account| account.balance as u64).await;
    assert_eq!(balance, Ok(booked.load(Ordering::Relaxed) + 5));
}

#[tokio::test(start_paused = true)]
async fn a_long_history_begins_at_a_snapshot_of_its_version() {
    let cluster = cluster();
    let writer = instance(&cluster).await.1.snapshots(1);
    for _ in 0..1500 {
        book(&writer, "a", 2).await.expect("it is booked");
    }
    let read = async |version| {
        let accounts = instance(&cluster).await.1.snapshots(version);
        accounts.read("a", |account| (account.balance, account.applied)).await.expect("it is read")
    };
    let (balance, applied) = read(1).await;
    assert!(balance == 3000 && applied < 1000, "{balance} after {applied} changes");
    assert_eq!(read(2).await, (3000, 1500));
}

#[tokio::test(start_paused = true)]
async fn what_goes_wrong_harms_its_own_decision_alone() {
    let cluster = cluster();
    let (client, accounts) = instance(&cluster).await;
    let panics = accounts.decide("a", |_| -> Result<(Vec<i64>, ()), ()> { panic!("on purpose") });
    let huge = accounts.decide("a", |_| Ok::<_, ()>((vec![1; 200_000], ())));
    let (before, panicked, refused, after) =
        tokio::join!(book(&accounts, "a", 1), panics, huge, book(&accounts, "a", 1));
    assert_eq!(panicked, Err(EntityError::Panicked("on purpose".to_owned()).into()));
    assert!(matches!(refused, Err(DecideError::Failed(EntityError::Append(_)))), "{refused:?}");
    assert_eq!((before, after), (Ok(1), Ok(2)));

    // Other programs append single changes.
    client.append(P, foreign_change("a", "40")).await.expect("it is committed");
    assert_eq!(book(&accounts, "a", 0).await, Ok(42));
    let id = client.append(P, foreign_change("a", "\"forty\"")).await.expect("it is committed");
    let unknown = accounts.read("a", |_| ()).await;
    assert!(
        matches!(unknown, Err(EntityError::Unreadable { id: its, .. }) if its == id),
        "{unknown:?}"
    );

    let nothing = |_: [&Account; 2]| Ok::<_, ()>((Default::default(), ()));
    let twice = accounts.decide_together(["b", "b"], nothing).await;
    assert_eq!(twice, Err(EntityError::Twice("b".to_owned()).into()));
    let spread: Accounts = client.entities(4);
    let far =
        ["c", "d", "e", "f"].into_iter().find(|key| spread.partition(key) != spread.partition("b"));
    let apart = spread.decide_together(["b", far.expect("keys spread")], nothing).await;
    assert!(matches!(apart, Err(DecideError::Failed(EntityError::Apart(..)))), "{apart:?}");

    client.set_partitions(Partitions::none()).await.expect("it can");
    assert_eq!(accounts.read("b", |_| ()).await, Err(EntityError::NotFed(P)));
    let closed = client.closed();
    client.close().await;
    assert_eq!(closed.await, ClientEnd::Closed);
    assert_eq!(accounts.read("b", |_| ()).await, Err(EntityError::Closed));
}
