//! Tests which decisions share a round when their keys differ, and what they share in it.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use waltz_client::errors::EntityError;
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{Client, DecideError, Entities, Entity, NoDatabase, PartitionId, Query};

use crate::entity_support::foreign_change;

const P: PartitionId = PartitionId(0);
const LATENCY: Duration = Duration::from_millis(1);
/// A change at which `apply` panics.
const POISON: i64 = i64::MIN;

/// A balance.
#[derive(Clone, Default)]
struct Account(i64);

impl Entity for Account {
    const KIND: &str = "account";
    type Change = i64;

    fn apply(&mut self, amount: &i64) {
        assert_ne!(*amount, POISON, "on purpose");
        self.0 += amount;
    }
}

type Accounts = Entities<Account>;
type Outcome = Result<i64, DecideError<i64>>;

/// The account `payer` has 3.
async fn start() -> (TestCluster, Client, Accounts) {
    let config = TestClusterConfig { latency: LATENCY, partitions: 4, ..Default::default() };
    let cluster = TestCluster::start_with(config).expect("it starts");
    let client = cluster.client(NoDatabase::newest()).await;
    let accounts = client.entities(1);
    book(&accounts, "payer", 3).await.expect("it is booked");
    (cluster, client, accounts)
}

async fn book(accounts: &Accounts, key: &str, amount: i64) -> Outcome {
    accounts.decide(key, move |account| Ok((vec![amount], account.0 + amount))).await
}

/// Moves 1, and returns the payer's new balance. Without money, it declines with the payee's balance.
async fn transfer(accounts: &Accounts, keys: [&str; 2]) -> Outcome {
    let decide = |[payer, payee]: [&Account; 2]| match payer.0 {
        0 => Err(payee.0),
        balance => Ok(([vec![-1], vec![1]], balance - 1)),
    };
    accounts.decide_together(keys, decide).await
}

async fn balance(accounts: &Accounts, key: &str) -> i64 {
    accounts.read(key, |account| account.0).await.expect("it is read")
}

#[tokio::test(start_paused = true)]
async fn overlapping_decisions_share_a_round_trip_and_keep_their_own_transactions() {
    let (_cluster, client, accounts) = start().await;
    let pairs = [["payer", "a"], ["payer", "b"], ["a", "c"], ["payer", "a"], ["payer", "d"]];
    join_all(pairs.as_flattened().iter().map(|key| balance(&accounts, key))).await;
    let began = Instant::now();
    book(&accounts, "payer", 0).await.expect("it is booked");
    let round_trip = began.elapsed();

    let began = Instant::now();
    let results = join_all(pairs.map(|pair| transfer(&accounts, pair))).await;
    assert_eq!(began.elapsed(), round_trip);
    assert_eq!(results, [Ok(2), Ok(1), Ok(0), Ok(0), Err(DecideError::Declined(0))]);

    let history = client.history(P, &Query::new().event("account")).await.expect("it is read");
    let mut found = Vec::new();
    for transaction in &history.transactions[2..] {
        let keys = ["key.0", "key.1"].map(|name| transaction.label(name).expect("it is named"));
        let changes = Accounts::changes(transaction).await.expect("they are read");
        assert_eq!(changes, [(keys[0].to_owned(), -1), (keys[1].to_owned(), 1)]);
        assert_eq!((transaction.labels().count(), transaction.group()), (2, None));
        found.push(keys);
    }
    assert_eq!(found, pairs[..4]);
}

#[tokio::test(start_paused = true)]
async fn a_conflict_repeats_only_the_decisions_that_depend_on_it() {
    let (cluster, _client, accounts) = start().await;
    let rival: Accounts = cluster.client(NoDatabase::newest()).await.entities(1);
    join_all(["a", "b", "x"].map(|key| balance(&accounts, key))).await;
    book(&rival, "b", 0).await.expect("it is booked");
    sleep(10 * LATENCY).await;

    let runs = [(); 3].map(|()| Arc::new(AtomicU32::new(0)));
    let counted = |keys, runs: &Arc<AtomicU32>| {
        let runs = runs.clone();
        accounts.decide_together(keys, move |[_, other]: [&Account; 2]| {
            runs.fetch_add(1, Ordering::Relaxed);
            Ok::<_, ()>(([vec![1], vec![1]], other.0))
        })
    };
    let keys = [["payer", "a"], ["payer", "b"], ["x", "y"]];
    let own = async {
        // The rival's change is in flight by now.
        sleep(LATENCY / 2).await;
        join_all(keys.into_iter().zip(&runs).map(|(keys, runs)| counted(keys, runs))).await
    };
    let (_, results) = tokio::join!(book(&rival, "b", 5), own);
    assert_eq!(results, [Ok(0), Ok(5), Ok(0)]);
    assert_eq!(runs.map(|runs| runs.load(Ordering::Relaxed)), [2, 2, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_declined_decision_sees_the_newest_state_of_an_entity_that_its_round_does_not_change() {
    let (cluster, _client, accounts) = start().await;
    let rival: Accounts = cluster.client(NoDatabase::newest()).await.entities(1);
    balance(&accounts, "a").await;
    book(&rival, "a", 0).await.expect("it is booked");
    sleep(10 * LATENCY).await;
    let own = async {
        sleep(LATENCY / 2).await;
        tokio::join!(book(&accounts, "payer", -3), transfer(&accounts, ["payer", "a"]))
    };
    let (_, results) = tokio::join!(book(&rival, "a", 5), own);
    assert_eq!(results, (Ok(0), Err(DecideError::Declined(5))));
}

#[tokio::test(start_paused = true)]
async fn a_blocked_entity_fails_only_the_decisions_that_name_it() {
    let (_cluster, client, accounts) = start().await;
    client.append(P, foreign_change("blocked", "?")).await.expect("it is committed");
    let results =
        join_all(["a", "blocked", "b"].map(|it| transfer(&accounts, ["payer", it]))).await;
    assert!(
        matches!(
            results[..],
            [Ok(2), Err(DecideError::Failed(EntityError::Unreadable { .. })), Ok(1)]
        ),
        "{results:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn more_decisions_than_fit_in_a_round_keep_their_order() {
    let (cluster, _client, accounts) = start().await;
    book(&accounts, "payer", 1497).await.expect("it is booked");
    // Their locks and their bytes would both exceed the limits of one append.
    let payees: Vec<_> = (0..3000).map(|number| format!("{number:01000}")).collect();
    let results = join_all(payees.iter().map(|it| transfer(&accounts, ["payer", it]))).await;
    let declined = std::iter::repeat_n(Err(DecideError::Declined(0)), 1500);
    assert!(results.into_iter().eq((0..1500).rev().map(Ok).chain(declined)));
    let fresh = cluster.client(NoDatabase::newest()).await.entities(1);
    assert_eq!((balance(&fresh, "payer").await, balance(&fresh, &payees[1499]).await), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_apply_blocks_only_the_decisions_that_name_its_entity() {
    let (_cluster, client, accounts) = start().await;
    let id = client.append(P, foreign_change("poisoned", POISON)).await.expect("it is committed");
    let results =
        join_all(["a", "poisoned", "b"].map(|it| transfer(&accounts, ["payer", it]))).await;
    let [Ok(2), Err(DecideError::Failed(blocked)), Ok(1)] = &results[..] else {
        panic!("{results:?}")
    };
    assert!(matches!(blocked, EntityError::Unreadable { id: its, .. } if *its == id), "{blocked}");
}

#[tokio::test(start_paused = true)]
async fn a_contended_entity_does_not_starve_the_earlier_decisions_of_its_round() {
    let (cluster, _client, accounts) = start().await;
    let rival = cluster.client(NoDatabase::newest()).await;
    // Unlike an instance with entities, this writer ignores claims.
    let depositing = async {
        for _ in 0..200 {
            rival.append(P, foreign_change("busy", 1)).detach();
            sleep(LATENCY).await;
        }
    };
    let mut earlier = pin!(transfer(&accounts, ["payer", "a"]));
    let mut later = pin!(transfer(&accounts, ["payer", "busy"]));
    tokio::select! {
        biased;
        result = &mut earlier => assert_eq!(result, Ok(2)),
        result = &mut later => panic!("the later decision has ended first: {result:?}"),
        () = depositing => panic!("the earlier decision has waited for the rival to stop"),
    }
    assert_eq!(later.await, Ok(1));
}
