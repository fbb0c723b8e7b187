//! Tests what entities meet over time: trims, other layouts, other writers, colliding keys and unreadable changes.

use serde::{Deserialize, Serialize};
use waltz_client::errors::EntityError;
use waltz_client::legacy::Batch;
use waltz_client::operator::OperatorRequest;
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, Client, DecideError, Entities, Entity, Home, LockId, NoDatabase, PartitionId,
    Partitions, Query, TransactionId, partition_of,
};

const P: PartitionId = PartitionId(0);
/// Two keys whose locks have the same hash.
const COLLIDING: [&str; 2] = ["grZmANE-wUM2K08uPi1M", "grZmNED-9576N8sU9hx7"];

/// An entity that keeps its changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct List<C>(Vec<C>);

trait Item: Default + Clone + Serialize + for<'a> Deserialize<'a> + Send + Sync + 'static {}
impl<C: Default + Clone + Serialize + for<'a> Deserialize<'a> + Send + Sync + 'static> Item for C {}

impl<C: Item> Entity for List<C> {
    const KIND: &str = "account";
    type Change = C;

    fn apply(&mut self, change: &C) {
        self.0.push(change.clone());
    }
}

type Lists<C = i64> = Entities<List<C>>;

async fn start() -> (TestCluster, Client) {
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(NoDatabase::newest()).await;
    (cluster, client)
}

async fn add<C: Item>(lists: &Lists<C>, key: &str, changes: &[C]) -> Result<(), EntityError> {
    let changes = changes.to_vec();
    let added = lists.decide(key, move |_| Ok((changes.clone(), ()))).await;
    added.map_err(|DecideError::<std::convert::Infallible>::Failed(error)| error)
}

async fn read<C: Item>(lists: &Lists<C>, key: &str) -> Result<Vec<C>, EntityError> {
    lists.read(key, |list| list.0.clone()).await
}

fn lock(key: &str) -> LockId {
    LockId::keyed("account", key.as_bytes())
}

fn batch(change: &str) -> AppendRequest {
    AppendRequest::new(Batch::new().push(0, change).clone())
}

/// Appends a change as 0.1.1 does, without a layout record.
async fn add_as_released(
    client: &Client,
    partitions: u32,
    key: &str,
    change: &str,
) -> TransactionId {
    let request = batch(change).event("account").write_lock(lock(key)).label("key.0", key);
    let partition = partition_of(key, partitions);
    let end = client.end_of(partition).await.expect("it is served");
    client.append(partition, request.at(end)).await.expect("it is committed")
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, impl ToString>, text: &str) {
    let error = result.map_err(|error| error.to_string()).expect_err(text);
    assert!(error.contains(text), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_first_change_protects_all_partitions_of_the_layout_from_trims() {
    let (_cluster, client) = start().await;
    add(&client.entities(3), "a", &[1]).await.expect("it is added");
    for partition in (0..4).map(PartitionId) {
        let id = client.append(partition, AppendRequest::new("")).await.expect("it is committed");
        let trimmed = client.operate(OperatorRequest::Trim { partition, start: id.mark() }).await;
        match partition.0 {
            3 => trimmed.expect("it has no entities"),
            _ => assert_fails(trimmed, "stores entities"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_that_cannot_be_read_back_fails_alone() {
    let (_cluster, client) = start().await;
    let lists = client.entities(1);
    let (before, broken, after) = tokio::join!(
        add(&lists, "a", &[1.0]),
        add(&lists, "a", &[2.0, f64::NAN]),
        add(&lists, "a", &[3.0])
    );
    assert_fails(broken, "could not be read back");
    assert_eq!((before, after), (Ok(()), Ok(())));
    for lists in [lists, client.entities(1)] {
        assert_eq!(read(&lists, "a").await, Ok(vec![1.0, 3.0]));
    }
}

#[tokio::test(start_paused = true)]
async fn the_writer_applies_what_other_instances_read() {
    let (_cluster, client) = start().await;
    let sevenths: Vec<_> = (0..1000).map(|number| Some(f64::from(number) / 7.0)).collect();
    let writer = client.entities(1);
    add(&writer, "a", &sevenths).await.expect("they are added");
    assert_fails(add(&writer, "b", &[Some(f64::INFINITY)]).await, "`None` instead of `Some`");
    for lists in [writer, client.entities(1)] {
        assert_eq!(read(&lists, "b").await, Ok(vec![]));
        assert!(read(&lists, "a").await.as_ref() == Ok(&sevenths));
    }
}

#[tokio::test(start_paused = true)]
async fn another_layout_is_refused() {
    #[derive(Clone, Default)]
    struct Moved;
    impl Entity for Moved {
        const KIND: &str = "account";
        const HOME: Home = Home::Constant("bank");
        type Change = i64;
        fn apply(&mut self, _: &i64) {}
    }
    let (_cluster, client) = start().await;
    let early: Lists = client.entities(3);
    assert_eq!(read(&early, "a").await, Ok(vec![]));
    let two: Lists = client.entities(2);
    let four: Lists = client.entities(4);
    let (first, second) = tokio::join!(add(&two, "a", &[1]), add(&four, "a", &[1]));
    assert_ne!(first.is_ok(), second.is_ok(), "exactly one layout is recorded");
    let recorded = if first.is_ok() { 2 } else { 4 };
    assert_fails(read(&early, "a").await, &format!("records {recorded} partitions"));
    assert_fails(client.entities::<Moved>(recorded).read("b", |_| ()).await, "as the whole key");
}

#[tokio::test(start_paused = true)]
async fn more_partitions_than_the_log_has_are_refused_before_anything_is_recorded() {
    let (_cluster, client) = start().await;
    let too_many: Lists = client.entities(client.partitions() + 1);
    for key in (0..20).map(|number| number.to_string()) {
        assert_fails(add(&too_many, &key, &[1]).await, "waltz admin partition add --total");
    }
    add(&client.entities(1), "0", &[1]).await.expect("no layout is recorded");
}

#[tokio::test(start_paused = true)]
async fn a_key_beyond_the_limit_can_be_read_but_not_changed() {
    let (_cluster, client) = start().await;
    let (longest, stored) = ("k".repeat(4096), "k".repeat(4097));
    add_as_released(&client, 1, &stored, "1").await;
    let lists: Lists = client.entities(1);
    assert_eq!(add(&lists, &longest, &[2]).await, Ok(()));
    assert_fails(add(&lists, &stored, &[2]).await, "has 4097 bytes, and the limit is 4096");
    assert_eq!(read(&lists, &stored).await, Ok(vec![1]));
}

#[tokio::test(start_paused = true)]
async fn a_log_without_a_layout_record_is_judged_by_its_changes() {
    let (cluster, client) = start().await;
    let keys: Vec<_> = (0..20).map(|number| number.to_string()).collect();
    for key in &keys {
        add_as_released(&client, 2, key, "1").await;
    }
    for partitions in [1, 4] {
        let lists: Lists = client.entities(partitions);
        assert_fails(read(&lists, "0").await, "would not find");
        assert_fails(add(&lists, "0", &[2]).await, "would not find");
    }
    let key = keys.iter().find(|key| partition_of(key, 2) != P).expect("keys spread");
    let config = cluster.client_config().partitions(Partitions::from_iter([PartitionId(1)]));
    let partial = cluster.connect(config, NoDatabase::newest()).await.expect("it connects");
    add(&partial.entities(2), key, &[2]).await.expect("it need not mount partition 0");
    add(&client.entities(2), key, &[3]).await.expect("the layout fits");
    assert_eq!(read(&client.entities(2), key).await, Ok(vec![1, 2, 3]));
    assert_fails(read::<i64>(&client.entities(4), key).await, "records 2 partitions");
}

#[tokio::test(start_paused = true)]
async fn an_entity_and_a_projection_see_the_same_changes() {
    let (_cluster, client) = start().await;
    // The HTTP interface adds such a lock for a request name.
    let named = |request: AppendRequest| request.write_lock(LockId::keyed("request", b"7"));
    let mut projected = Vec::new();
    for request in [
        named(batch("1").event("account").append_lock(lock("a"))),
        AppendRequest::new("2").event("deposited").append_lock(lock("a")),
        batch("3").event("account").read_lock(lock("a")),
    ] {
        let end = client.end_of(P).await.expect("it is served");
        let id = client
            .append(P, request.label("key.0", "a").at(end).forwarded())
            .await
            .expect("it is committed");
        let transaction = client.fetch(P, id).await.expect("it is there");
        let changes = Lists::<i64>::changes(&transaction).await.expect("they are readable");
        projected.extend(changes.into_iter().map(|(_, change)| change));
    }
    let lists = client.entities(1);
    assert_eq!((read(&lists, "a").await, projected), (Ok(vec![1, 2]), vec![1, 2]));

    client
        .append(P, batch("4").event("account").append_lock(lock("a")))
        .await
        .expect("it is committed");
    assert_eq!(read(&lists, "a").await, Ok(vec![1, 2, 4]));
    let end = client.end_of(P).await.expect("it is served");
    client
        .append(P, named(batch("5").event("account").append_lock(lock("a"))).at(end))
        .await
        .expect("it is committed");
    assert_fails(read(&lists, "a").await, "no label key.0");
}

#[tokio::test(start_paused = true)]
async fn keys_with_the_same_hash_have_their_own_histories() {
    let (_cluster, client) = start().await;
    let [one, other] = COLLIDING;
    assert_eq!(lock(one).0, lock(other).0);
    add_as_released(&client, 1, one, "100").await;
    let lists: Lists = client.entities(1);
    assert_eq!(read(&lists, other).await, Ok(vec![]));
    let transfer = lists.decide_together(COLLIDING, |_| Ok::<_, ()>(([vec![-5], vec![5]], ())));
    transfer.await.expect("it is committed");
    for lists in [lists, client.entities(1)] {
        assert_eq!(read(&lists, one).await, Ok(vec![100, -5]));
        assert_eq!(read(&lists, other).await, Ok(vec![5]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_used_only_by_its_own_entity() {
    let (_cluster, client) = start().await;
    // Such old snapshots are used only if the history is trimmed.
    let trimmed = add_as_released(&client, 1, "a", "1").await.mark();
    let next = add_as_released(&client, 1, "a", "6").await.mark().count();
    client
        .operate(OperatorRequest::Trim { partition: P, start: trimmed })
        .await
        .expect("it is trimmed");
    // Keys whose snapshot locks collide find the same transaction. 0.1.1 wrote no label `of`.
    let old = AppendRequest::new("[7]").event("waltz-snapshot").label("next", next.to_string());
    let old = old.append_lock(LockId::keyed("waltz-snapshot", b"account/1/a"));
    let old = old.append_lock(LockId::keyed("waltz-snapshot", b"account/1/b"));
    for snapshot in [old.clone(), old.label("of", "account/1/a")] {
        client.append(P, snapshot).await.expect("it is committed");
        let lists: Lists = client.entities(1).snapshots(1);
        assert_eq!(read(&lists, "a").await, Ok(vec![7]));
        assert_fails(read(&lists, "b").await, "trimmed");
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_takes_the_place_of_an_unreadable_transaction_on_every_instance() {
    let (cluster, client) = start().await;
    let other = cluster.client(NoDatabase::newest()).await;
    let strict: Lists = client.entities(1);
    let lenient: Lists<serde_json::Value> = other.entities(1).snapshots(1);
    let upcast = add_as_released(&client, 1, "a", "\"one\"").await;
    // This change is long enough for a snapshot, which the repairs make obsolete.
    let skipped = add_as_released(&client, 1, "a", &format!("{:?}", "x".repeat(300_000))).await;
    add(&lenient, "a", &[2.into()]).await.expect("it reads any JSON");
    other.flush().await.expect("the snapshot is committed");

    assert_fails(
        strict.repair("a", skipped, vec![], "").await,
        &format!("transaction {upcast} of"),
    );
    let floats: Lists<f64> = client.entities(1);
    assert_fails(floats.repair("a", upcast, vec![f64::NAN], "").await, "could not be read back");
    strict.repair("a", upcast, vec![1], "spelled out").await.expect("it is replaced");
    let skip = || strict.repair("a", skipped, vec![], "not a number");
    let (first, second) = tokio::join!(skip(), skip());
    assert_eq!(first.and(second), Err(EntityError::NotBlocked("a".to_owned(), skipped)));

    assert_eq!(read(&strict, "a").await, Ok(vec![1, 2]));
    for lists in [lenient, other.entities(1).snapshots(1)] {
        assert!(read(&lists, "a").await == Ok(vec![1.into(), 2.into()]));
    }
    let repairs = client.history(P, &Query::new().event("waltz-repair")).await.expect("it is read");
    let [first, _] = &repairs.transactions[..] else { panic!("{repairs:?}") };
    assert_eq!(Lists::changes(first).await, Ok(vec![("a".to_owned(), 1)]));
}
