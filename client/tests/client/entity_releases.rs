//! Tests releases of an application whose changes differ.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde::{Deserialize, Serialize};
use waltz_client::errors::EntityError;
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, Client, Entities, Entity, Evolution, LockId, NoDatabase, PartitionId,
    TransactionId,
};

const P: PartitionId = PartitionId(0);

/// The first release.
mod first {
    use super::*;

    #[derive(Debug, Clone, Default)]
    pub(super) struct Wallet {
        pub(super) cents: i64,
    }

    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    pub(super) enum Change {
        Deposited { amount: i64 },
        Paid { cents: i64 },
        Rated { score: f64 },
    }

    impl Entity for Wallet {
        const KIND: &str = "wallet";
        type Change = Change;

        fn apply(&mut self, change: &Change) {
            match change {
                Change::Deposited { amount } => self.cents += amount,
                Change::Paid { cents } => self.cents -= cents,
                Change::Rated { .. } => {}
            }
        }
    }
}

// The second release renames `amount`, adds `tip` and retires `score`.

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Wallet {
    cents: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Change {
    #[serde(rename = "Deposited.v2")]
    Deposited {
        cents: i64,
    },
    Paid {
        cents: i64,
        tip: Option<i64>,
    },
    Rated {},
}

#[derive(Serialize, Deserialize)]
struct DepositedV1 {
    amount: i64,
}

impl Entity for Wallet {
    const KIND: &str = "wallet";
    type Change = Change;

    fn apply(&mut self, change: &Change) {
        match change {
            Change::Deposited { cents } => self.cents += cents,
            Change::Paid { cents, tip } => self.cents -= cents + tip.unwrap_or(0),
            Change::Rated {} => {}
        }
    }

    fn evolution() -> Evolution<Change> {
        Evolution::new()
            .upcast("Deposited", |old: DepositedV1| Change::Deposited { cents: old.amount })
            .retired("Rated.score")
    }
}

async fn start() -> (TestCluster, Client, Entities<first::Wallet>, Entities<Wallet>) {
    let cluster = TestCluster::with_partitions(1);
    let client = cluster.client(NoDatabase::newest()).await;
    let newer = cluster.client(NoDatabase::newest()).await;
    (cluster, client.clone(), client.entities(1), newer.entities(1))
}

async fn change<E: Entity<Change: Clone>>(entities: &Entities<E>, key: &str, change: E::Change) {
    let decide = move |_: &E| Ok::<_, Infallible>((vec![change.clone()], ()));
    entities.decide(key, decide).await.expect("it is committed");
}

async fn append(client: &Client, key: &str, json: &'static str) -> TransactionId {
    let request = AppendRequest::new(json).append_lock(LockId::keyed("wallet", key.as_bytes()));
    client.append(P, request.event("wallet").label("key.0", key)).await.expect("it is committed")
}

async fn cents(wallets: &Entities<first::Wallet>, key: &str) -> Result<i64, EntityError> {
    wallets.read(key, |wallet| wallet.cents).await
}

#[track_caller]
fn assert_blocked<T: std::fmt::Debug>(result: Result<T, EntityError>, expected: &str) {
    let is_blocked =
        matches!(&result, Err(EntityError::Unreadable { reason, .. }) if reason.contains(expected));
    assert!(is_blocked, "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn an_old_release_stops_at_a_new_field_once_it_is_set() {
    let (_cluster, _client, old, new) = start().await;
    change(&new, "ada", Change::Paid { cents: 5, tip: None }).await;
    assert_eq!(cents(&old, "ada").await, Ok(-5));
    change(&new, "ada", Change::Paid { cents: 5, tip: Some(1) }).await;
    assert_blocked(cents(&old, "ada").await, "`Paid.tip`");
}

#[tokio::test(start_paused = true)]
async fn a_new_release_reads_old_versions_and_an_old_one_stops_at_new_versions() {
    let (_cluster, _client, old, new) = start().await;
    change(&old, "ada", first::Change::Deposited { amount: 7 }).await;
    change(&old, "ada", first::Change::Rated { score: 0.5 }).await;
    change(&new, "ada", Change::Deposited { cents: 3 }).await;
    assert_eq!(new.read("ada", |wallet| wallet.cents).await, Ok(10));
    assert_blocked(cents(&old, "ada").await, "Deposited.v2");
}

#[tokio::test(start_paused = true)]
async fn only_changes_after_the_layout_record_have_to_be_understood_completely() {
    const TIPPED: &str = r#"{"Paid":{"cents":1,"tip":1}}"#;
    const ROUNDED: &str = r#"{"Rated":{"score":1234567890123456.78}}"#;
    let (_cluster, client, old, _) = start().await;
    append(&client, "ada", r#"{"Deposited":{"amount":10}}"#).await;
    let early = append(&client, "ada", TIPPED).await;
    append(&client, "ada", ROUNDED).await;
    change(&old, "ada", first::Change::Paid { cents: 2 }).await;
    assert_eq!(cents(&client.entities(1), "ada").await, Ok(7));

    let late = append(&client, "ada", TIPPED).await;
    append(&client, "bob", ROUNDED).await;
    assert_blocked(cents(&client.entities(1), "ada").await, "`Paid.tip`");
    assert_blocked(cents(&old, "bob").await, "`Rated.score`");

    let [early, late] =
        [client.fetch(P, early).await.unwrap(), client.fetch(P, late).await.unwrap()];
    let paid = vec![("ada".to_owned(), first::Change::Paid { cents: 1 })];
    assert_eq!(old.changes_in(&early).await, Ok(paid));
    assert_blocked(old.changes_in(&late).await, "`Paid.tip`");
    assert_blocked(Entities::<first::Wallet>::changes(&late).await, "`Paid.tip`");

    old.repair("ada", late.id(), Vec::new(), "a tip is no payment").await.unwrap();
    assert_eq!(cents(&old, "ada").await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn a_new_repair_of_an_early_transaction_has_to_be_understood_completely() {
    let (_cluster, client, old, new) = start().await;
    let early = append(&client, "ada", "not JSON").await;
    change(&new, "bob", Change::Deposited { cents: 1 }).await;
    new.repair("ada", early, vec![Change::Paid { cents: 5, tip: Some(1) }], "typo").await.unwrap();
    assert_blocked(cents(&old, "ada").await, "`Paid.tip`");
}

#[test]
fn the_new_release_reads_the_recorded_changes() {
    let wallets = Entities::<Wallet>::replay_recorded(include_str!("wallets.jsonl")).unwrap();
    assert_eq!(wallets["ada"].cents, 94);
}

#[test]
fn a_recorded_change_that_is_not_understood_is_named() {
    let replay = |text| Entities::<first::Wallet>::replay_recorded(text).unwrap_err().to_string();
    let error = replay(include_str!("wallets.jsonl"));
    assert!(error.starts_with("line 4 (transaction 3)") && error.contains("`Paid.tip`"), "{error}");
    assert!(replay("").contains("no change"));
}

#[tokio::test(start_paused = true)]
async fn an_old_release_replays_a_blocked_entity_only_once_until_it_is_repaired() {
    static APPLIED: AtomicUsize = AtomicUsize::new(0);

    #[derive(Debug, Clone, Default)]
    struct Counting;

    impl Entity for Counting {
        const KIND: &str = "wallet";
        type Change = first::Change;

        fn apply(&mut self, _: &first::Change) {
            APPLIED.fetch_add(1, Ordering::Relaxed);
        }
    }

    let (cluster, client, wallets, _) = start().await;
    for _ in 0..5 {
        change(&wallets, "ada", first::Change::Paid { cents: 1 }).await;
    }
    let id = append(&client, "ada", r#"{"Refunded":{}}"#).await;
    let old = cluster.client(NoDatabase::newest()).await.entities::<Counting>(1);
    for _ in 0..3 {
        assert_blocked(old.read("ada", |_| ()).await, "Refunded");
    }
    assert_eq!(APPLIED.load(Ordering::Relaxed), 5);
    wallets.repair("ada", id, Vec::new(), "a mistake").await.unwrap();
    assert_eq!(old.read("ada", |_| ()).await, Ok(()));
}
