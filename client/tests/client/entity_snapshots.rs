//! Tests that a snapshot changes no answer, and that the check of entities finds states that don't follow from their
//! history.

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};
use waltz_client::errors::{EntityError, FeedError};
use waltz_client::operator::OperatorRequest;
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, Client, Entities, Entity, LockId, Mark, NoDatabase, PartitionId, Query,
    Transaction,
};

const P: PartitionId = PartitionId(0);

/// The part of an entity that each test varies.
pub(crate) trait State: Default + Clone + Send + Sync + 'static {
    fn book(&mut self, amount: i64);
}

/// Its change is an amount and some padding.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Account<S>(S);

impl<S: State> Entity for Account<S> {
    const KIND: &str = "account";
    type Change = (i64, String);

    fn apply(&mut self, (amount, _): &Self::Change) {
        self.0.book(*amount);
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Balance {
    balance: i64,
}

impl State for Balance {
    fn book(&mut self, amount: i64) {
        self.balance += amount;
    }
}

/// JSON has only `null` for both `None` and `Some(None)`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Seats {
    /// A sold seat may have no guest's name yet.
    seat: Option<Option<String>>,
}

impl State for Seats {
    fn book(&mut self, _: i64) {
        self.seat = Some(None);
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Skipping {
    #[serde(skip)]
    balance: i64,
}

impl State for Skipping {
    fn book(&mut self, amount: i64) {
        self.balance += amount;
    }
}

async fn start() -> (TestCluster, Client) {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    (cluster, client)
}

pub(crate) fn with_snapshots<S: State + Serialize + DeserializeOwned>(
    client: &Client,
) -> Entities<Account<S>> {
    client.entities(1).snapshots(1)
}

async fn book<S: State>(accounts: &Entities<Account<S>>, amount: i64, padding: usize) {
    let decide =
        move |_: &Account<S>| Ok::<_, Infallible>((vec![(amount, " ".repeat(padding))], ()));
    accounts.decide("a", decide).await.expect("it is booked");
}

/// Books a change that is long enough for a snapshot to be due.
pub(crate) async fn book_until_snapshot<S: State>(accounts: &Entities<Account<S>>, amount: i64) {
    book(accounts, amount, 300_000).await;
}

async fn read<S: State>(accounts: &Entities<Account<S>>) -> Result<S, EntityError> {
    accounts.read("a", |account| account.0.clone()).await
}

async fn snapshots(client: &Client) -> Vec<Transaction> {
    client.flush().await.expect("the snapshots are committed");
    let history = client.history(P, &Query::new().event("waltz-snapshot")).await;
    history.expect("it is read").transactions
}

/// Appends a snapshot of all changes so far, as version 0.1.4 does.
async fn append_unchecked_snapshot(client: &Client, json: &'static str) -> Mark {
    let end = client.end_of(P).await.expect("it is known");
    let snapshot = AppendRequest::new(json)
        .event("waltz-snapshot")
        .append_lock(LockId::keyed("waltz-snapshot", b"account/1/a"))
        .label("of", "account/1/a")
        .label("next", end.count().to_string());
    client.append(P, snapshot).await.expect("it is committed");
    end
}

/// Trims the log, as an operator can after advancing the retention hold of the entities.
async fn trim(client: &Client, start: Mark) {
    client.advance_consumer(P, waltz_core::cluster::ENTITY_HOLD, start).await.expect("it moves");
    client.operate(OperatorRequest::Trim { partition: P, start }).await.expect("it is trimmed");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_would_restore_another_state_is_not_written() {
    let (_cluster, client) = start().await;
    book_until_snapshot(&with_snapshots::<Seats>(&client), 1).await;
    assert!(snapshots(&client).await.is_empty());
    assert_eq!(read(&with_snapshots(&client)).await, Ok(Seats { seat: Some(None) }));
}

#[tokio::test(start_paused = true)]
async fn the_equality_of_a_type_sees_the_fields_that_serde_skips() {
    let (_cluster, client) = start().await;
    book_until_snapshot(&with_snapshots::<Skipping>(&client).with_equality(), 7).await;
    assert!(snapshots(&client).await.is_empty());
    assert_eq!(read(&with_snapshots(&client)).await, Ok(Skipping { balance: 7 }));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_for_other_fields_is_ignored_and_both_releases_find_their_own() {
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    struct Spending {
        balance: i64,
        #[serde(default)]
        spent: i64,
    }
    impl State for Spending {
        fn book(&mut self, amount: i64) {
            self.balance += amount;
            self.spent -= amount.min(0);
        }
    }
    let (_cluster, client) = start().await;
    book_until_snapshot(&with_snapshots::<Balance>(&client), -70).await;
    let last_change = Mark::before(snapshots(&client).await[0].id());
    let expected = Spending { balance: -70, spent: 70 };
    assert_eq!(read(&with_snapshots(&client)).await, Ok(expected.clone()));
    assert_eq!(snapshots(&client).await.len(), 2, "the read has replaced the snapshot");

    trim(&client, last_change).await;
    assert_eq!(read(&with_snapshots(&client)).await, Ok(expected));
    assert_eq!(read(&with_snapshots(&client)).await, Ok(Balance { balance: -70 }));
}

#[tokio::test(start_paused = true)]
async fn a_new_field_of_a_nested_value_also_outdates_a_snapshot() {
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    struct Entry {
        amount: i64,
        #[serde(default)]
        is_debit: bool,
    }
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    struct EarlierEntry {
        amount: i64,
    }
    impl State for Vec<Entry> {
        fn book(&mut self, amount: i64) {
            self.push(Entry { amount, is_debit: amount < 0 });
        }
    }
    impl State for Vec<EarlierEntry> {
        fn book(&mut self, amount: i64) {
            self.push(EarlierEntry { amount });
        }
    }
    let (_cluster, client) = start().await;
    book_until_snapshot(&with_snapshots::<Vec<EarlierEntry>>(&client), -70).await;
    assert_eq!(snapshots(&client).await.len(), 1);
    assert_eq!(
        read(&with_snapshots(&client)).await,
        Ok(vec![Entry { amount: -70, is_debit: true }])
    );
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_of_an_earlier_release_gives_way_to_the_history_and_is_replaced() {
    let (_cluster, client) = start().await;
    book_until_snapshot(&client.entities::<Account<Balance>>(1), 7).await;
    let last_change = append_unchecked_snapshot(&client, r#"{"balance":1}"#).await;
    assert_eq!(read(&with_snapshots(&client)).await, Ok(Balance { balance: 7 }));
    assert!(snapshots(&client).await[1].label("fields").is_some());

    // An instance of the earlier release keeps writing its own.
    append_unchecked_snapshot(&client, r#"{"balance":1}"#).await;
    trim(&client, last_change).await;
    assert_eq!(read(&with_snapshots(&client)).await, Ok(Balance { balance: 7 }));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_of_an_earlier_release_is_the_last_resort_after_a_trim() {
    let (_cluster, client) = start().await;
    let writer = client.entities::<Account<Balance>>(1);
    book(&writer, 7, 0).await;
    let last_change = append_unchecked_snapshot(&client, r#"{"balance":7}"#).await;
    book(&writer, 1, 0).await;
    trim(&client, last_change).await;
    assert_eq!(read(&with_snapshots(&client)).await, Ok(Balance { balance: 8 }));
    let other_version = read::<Balance>(&client.entities(1).snapshots(2)).await;
    assert!(matches!(other_version, Err(EntityError::Read(FeedError::Trimmed { .. }))));
}

/// Appends a snapshot like the newest one, of a program whose `apply` gives the balance 12. Returns its mark.
async fn append_snapshot_of_other_code(client: &Client) -> Mark {
    let own = snapshots(client).await.pop().expect("there is a snapshot");
    let request = AppendRequest::new(r#"{"balance":12}"#)
        .event("waltz-snapshot")
        .append_lock(LockId::keyed("waltz-snapshot", b"account/code/a"));
    let request = request.label("next", own.id().mark().count().to_string());
    let labels = own.labels().filter(|(name, _)| ["of", "fields"].contains(name));
    let request = labels.fold(request, |request, (name, text)| request.label(name, text));
    client.append(P, request.label("code", "other")).await.expect("it is committed");
    own.id().mark()
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_serves_other_code_only_if_the_history_is_trimmed() {
    let (_cluster, client) = start().await;
    let open = || client.entities::<Account<Balance>>(1).with_snapshots();
    book_until_snapshot(&open(), -40).await;
    let own = append_snapshot_of_other_code(&client).await;
    assert_eq!(read(&open()).await, Ok(Balance { balance: -40 }));
    assert_eq!(snapshots(&client).await.len(), 2, "the load has used its own snapshot");

    trim(&client, own).await;
    assert_eq!(read(&open()).await, Ok(Balance { balance: 12 }));
}

#[tokio::test(start_paused = true)]
async fn a_trimmed_history_still_loads_after_its_type_has_stopped_using_versions() {
    let (_cluster, client) = start().await;
    book_until_snapshot(&client.entities::<Account<Balance>>(1).snapshots(3), 7).await;
    trim(&client, Mark::before(snapshots(&client).await[0].id())).await;
    assert_eq!(read(&client.entities(1).with_snapshots()).await, Ok(Balance { balance: 7 }));
}

/// Its snapshot is over the record limit.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Oversized(String);

impl State for Oversized {
    fn book(&mut self, _: i64) {
        self.0 = " ".repeat(2 << 20);
    }
}

/// Returns what the check finds after two changes.
async fn finding<S: State + Serialize>(
    open: fn(&Client) -> Entities<Account<S>>,
) -> Option<String> {
    let (_cluster, client) = start().await;
    let accounts = open(&client);
    book(&accounts, 1, 0).await;
    book(&accounts, 2, 0).await;
    match accounts.check().await {
        Ok(entities) => {
            assert_eq!(entities, 1);
            None
        }
        Err(EntityError::Mistake { finding, .. }) => Some(finding),
        Err(error) => panic!("{error}"),
    }
}

fn plain<S: State>(client: &Client) -> Entities<Account<S>> {
    client.entities(1)
}

#[track_caller]
fn assert_finds(finding: Option<String>, expected: &str) {
    assert!(finding.as_ref().is_some_and(|text| text.contains(expected)), "{finding:?}");
}

/// A list that clones share.
#[derive(Clone, Default)]
struct SharedList(Arc<Mutex<Vec<i64>>>);

impl Serialize for SharedList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.lock().expect("no holder has panicked").serialize(serializer)
    }
}

#[tokio::test(start_paused = true)]
async fn the_check_passes_a_correct_type_whose_clones_share_what_they_do_not_modify() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Correct {
        seen: HashSet<i64>,
        #[serde(skip)]
        by_amount: Arc<BTreeMap<i64, u32>>,
    }
    impl State for Correct {
        fn book(&mut self, amount: i64) {
            self.seen.extend(amount..amount + 20);
            *Arc::make_mut(&mut self.by_amount).entry(amount).or_default() += 1;
        }
    }
    assert_eq!(finding(with_snapshots::<Correct>).await, None);
}

#[tokio::test(start_paused = true)]
async fn the_check_finds_an_apply_that_is_not_deterministic() {
    static NEXT_ID: AtomicU64 = AtomicU64::new(0);
    #[derive(Clone, Default, Serialize)]
    struct Drawing {
        receipt: u64,
    }
    impl State for Drawing {
        fn book(&mut self, _: i64) {
            self.receipt = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        }
    }
    assert_finds(
        finding(plain::<Drawing>).await,
        "different states: the field `receipt` has another value",
    );
}

#[tokio::test(start_paused = true)]
async fn the_check_finds_clones_and_entities_that_share_a_mutable_part() {
    #[derive(Clone, Default, Serialize)]
    struct Cart {
        items: SharedList,
    }
    impl State for Cart {
        fn book(&mut self, amount: i64) {
            self.items.0.lock().expect("no holder has panicked").push(amount);
        }
    }
    assert_finds(
        finding(plain::<Cart>).await,
        "changed its original: they share the field `items`",
    );

    #[derive(Serialize)]
    struct GlobalCart(Cart);
    impl Default for GlobalCart {
        fn default() -> Self {
            static EMPTY: LazyLock<Cart> = LazyLock::new(Cart::default);
            Self(EMPTY.clone())
        }
    }
    impl Clone for GlobalCart {
        fn clone(&self) -> Self {
            let items = self.0.items.0.lock().expect("no holder has panicked").clone();
            Self(Cart { items: SharedList(Arc::new(items.into())) })
        }
    }
    impl State for GlobalCart {
        fn book(&mut self, amount: i64) {
            self.0.book(amount);
        }
    }
    assert_finds(
        finding(plain::<GlobalCart>).await,
        "changing one entity has also changed another",
    );
}

#[tokio::test(start_paused = true)]
async fn the_check_tries_a_snapshot_long_before_one_is_due() {
    assert_finds(
        finding(with_snapshots::<Seats>).await,
        "the field `seat` is `None` instead of `Some`",
    );
    let compared = |client: &Client| with_snapshots::<Skipping>(client).with_equality();
    assert_finds(finding(compared).await, "a field that serde skips");
}
