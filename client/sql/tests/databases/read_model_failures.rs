//! Tests that a read model gets erasures and origins, and what happens when it refuses a change or its database is down.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{AssertSqlSafe, Pool, Sqlite, SqlitePool};
use waltz_client::erasure::Vault;
use waltz_client::errors::EntityError;
use waltz_client::{
    CallbackError, Client, Entities, Entity, NoDatabase, PartitionId, Query, TransactionId,
};
use waltz_sql::{
    ApplyChange, ApplyErasure, ApplyWithOrigin, ChangeOrigin, Connection, ReadModel, SqlCallbacks,
    SqlDatabase, SqlKeyStore, SqlOptions,
};
use waltz_test_node::TestNode;

use crate::support::TestDatabase;

const P: PartitionId = PartitionId(0);
const TIMEOUT: Duration = Duration::from_secs(60);
const TABLE: &str = "CREATE TABLE stock (item BIGINT, units BIGINT CHECK (units < 1000))";

#[derive(Serialize, Deserialize)]
struct Added {
    units: i64,
}

#[derive(Clone, Default)]
struct Item(Vec<i64>);

impl Entity for Item {
    const KIND: &str = "item";
    type Change = Added;

    fn apply(&mut self, added: &Added) {
        self.0.push(added.units);
    }
}

struct Stock;

async fn insert<DB: SqlDatabase>(
    key: &str,
    units: i64,
    connection: &mut Connection<'_, DB>,
) -> Result<(), CallbackError> {
    let insert = format!("INSERT INTO stock VALUES ({key}, {units})");
    connection.execute(sqlx::raw_sql(AssertSqlSafe(insert))).await?;
    Ok(())
}

impl<DB: SqlDatabase> ApplyChange<DB> for Stock {
    type Entity = Item;

    async fn apply(
        &self,
        key: &str,
        added: &Added,
        connection: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        insert(key, added.units, connection).await
    }
}

async fn new_database<DB: TestDatabase>() -> (DB::Place, Pool<DB>) {
    let place = DB::place().await;
    let pool = DB::connect(&place).await;
    DB::execute(&pool, TABLE).await;
    (place, pool)
}

async fn connect<DB: TestDatabase>(
    node: &TestNode,
    pool: &Pool<DB>,
    read_model: ReadModel<DB>,
    skips: &str,
) -> Client {
    let options = SqlOptions::default().skip_transactions(skips.parse().unwrap());
    let database = SqlCallbacks::with_options(pool.clone(), read_model, options);
    Client::connect(node.config(), database).await.unwrap()
}

async fn rows<DB: TestDatabase>(pool: &Pool<DB>) -> Vec<Vec<i64>> {
    DB::integers(pool, "SELECT item, units FROM stock ORDER BY item, units").await
}

fn added(units: &[i64]) -> Vec<Added> {
    units.iter().map(|units| Added { units: *units }).collect()
}

/// Adds to the items 1 and 2 in one transaction, and returns its id.
async fn add(client: &Client, items: &Entities<Item>, units: [&'static [i64]; 2]) -> TransactionId {
    let decide = move |_: [&Item; 2]| Ok::<_, Infallible>((units.map(added), ()));
    items.decide_together(["1", "2"], decide).await.unwrap();
    let changes = client.history(P, &Query::new().event(Item::KIND)).await.unwrap();
    changes.transactions.last().unwrap().id()
}

async fn await_stall(client: &Client, text: &str) {
    let stalling = async {
        while !client.standstills().values().any(|why| why.contains(text)) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let stalled = tokio::time::timeout(TIMEOUT, stalling).await;
    assert!(stalled.is_ok(), "{:?}", client.standstills());
}

async fn a_change_that_only_the_read_model_refuses_can_be_repaired<DB: TestDatabase>() {
    let node = TestNode::start(1);
    let (_place, pool) = new_database::<DB>().await;
    let client = connect(&node, &pool, ReadModel::new(Stock), "").await;
    let items = client.entities::<Item>(1);
    let applied = add(&client, &items, [&[1], &[]]).await;
    let id = add(&client, &items, [&[2], &[3000]]).await;

    let refused = items.repair("1", applied, vec![], "it is valid").await;
    assert!(matches!(refused, Err(EntityError::NotBlocked(..))), "{refused:?}");
    items.repair("2", id, added(&[2000]), "still too large").await.unwrap();
    await_stall(&client, &format!("change 1 of transaction {} (the item entity", id.0 + 1)).await;
    items.repair("2", id, added(&[30]), "too many zeros").await.unwrap();
    let again = items.repair("2", id, added(&[31]), "too many zeros").await;
    assert!(matches!(again, Err(EntityError::NotBlocked(..))), "{again:?}");

    items.wait_until_applied("2", TIMEOUT).await.unwrap();
    assert_eq!(rows(&pool).await, [[1, 1], [1, 2], [2, 30]]);
    assert_eq!(items.read("2", |item| item.0.clone()).await.unwrap(), [30]);
}

async fn a_skip_leaves_out_only_the_change_that_the_stall_names<DB: TestDatabase>() {
    let node = TestNode::start(1);
    let (_place, pool) = new_database::<DB>().await;
    let stalled = connect(&node, &pool, ReadModel::new(Stock), "").await;
    let items = stalled.entities::<Item>(1);
    let id = add(&stalled, &items, [&[1], &[2, 3000, 4]]).await;
    await_stall(&stalled, &format!("change 2 of transaction {id} (the item entity \"2\")")).await;

    let log = stalled.history(P, &Query::new()).await.unwrap().log;
    let skipping = connect(&node, &pool, ReadModel::new(Stock), &format!("0/{id}/2@{log}")).await;
    skipping.flush().await.unwrap();
    items.wait_until_applied("2", TIMEOUT).await.unwrap();
    assert_eq!(rows(&pool).await, [[1, 1], [2, 2], [2, 4]]);
    assert_eq!(items.read("2", |item| item.0.clone()).await.unwrap(), [2, 3000, 4]);
}

/// The next release of [`Item`].
#[derive(Clone, Default)]
struct BoxedItem;

#[derive(Serialize, Deserialize)]
struct AddedBoxes {
    units: i64,
    boxes: Option<i64>,
}

impl Entity for BoxedItem {
    const KIND: &str = "item";
    type Change = AddedBoxes;

    fn apply(&mut self, _: &AddedBoxes) {}
}

struct BoxedStock;

impl<DB: SqlDatabase> ApplyChange<DB> for BoxedStock {
    type Entity = BoxedItem;

    async fn apply(
        &self,
        key: &str,
        added: &AddedBoxes,
        connection: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        insert(key, added.units * added.boxes.unwrap_or(1), connection).await
    }
}

async fn a_change_with_an_unknown_field_is_left_to_a_newer_instance<DB: TestDatabase>() {
    let node = TestNode::start(1);
    let (_place, pool) = new_database::<DB>().await;
    let old = connect(&node, &pool, ReadModel::new(Stock), "").await;
    let writer = Client::connect(node.config(), NoDatabase::newest()).await.unwrap();
    let add_boxes =
        |_: &BoxedItem| Ok::<_, Infallible>((vec![AddedBoxes { units: 2, boxes: Some(3) }], ()));
    writer.entities::<BoxedItem>(1).decide("3", add_boxes).await.unwrap();
    await_stall(&old, "left to a newer version").await;
    assert!(rows(&pool).await.is_empty());

    let new = connect(&node, &pool, ReadModel::new(BoxedStock), "").await;
    new.flush().await.unwrap();
    new.close().await;
    let items = old.entities::<Item>(1);
    add(&old, &items, [&[1], &[]]).await;
    items.wait_until_applied("1", TIMEOUT).await.unwrap();
    assert_eq!(rows(&pool).await, [[1, 1], [3, 6]]);
}

crate::on_every_database!(
    a_change_that_only_the_read_model_refuses_can_be_repaired,
    a_skip_leaves_out_only_the_change_that_the_stall_names,
    a_change_with_an_unknown_field_is_left_to_a_newer_instance,
);

/// Each change is an encrypted number.
#[derive(Clone, Default)]
struct Buyer;

impl Entity for Buyer {
    const KIND: &str = "buyer";
    type Change = String;

    fn apply(&mut self, _: &String) {}
}

#[derive(Clone, Default)]
struct Buyers(Arc<OnceLock<Vault<SqlKeyStore<Sqlite>>>>);

impl ApplyChange<Sqlite> for Buyers {
    type Entity = Buyer;

    async fn apply(
        &self,
        key: &str,
        encrypted: &String,
        connection: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        let number = self.0.get().ok_or("the vault is not ready")?.decrypt(encrypted).await?;
        insert(key, number.map_or(0, |bytes| bytes[0].into()), connection).await
    }
}

impl ApplyErasure<Sqlite> for Buyers {
    async fn erase(
        &self,
        person: &str,
        connection: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        connection
            .execute(sqlx::query("UPDATE stock SET units = 0 WHERE item = ?").bind(person))
            .await?;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_read_model_that_handles_erasures_decrypts_and_then_no_instance_passes_one() {
    let node = TestNode::start(1);
    let (_place, pool) = new_database::<Sqlite>().await;
    let (_place, keys) = new_database::<Sqlite>().await;
    let keys = async || SqlKeyStore::open(keys.clone()).await.unwrap();
    let start = async |handles_erasures: bool| {
        let buyers = Buyers::default();
        let read_model = match handles_erasures {
            true => ReadModel::new(buyers.clone()).on_erasure(buyers.clone()),
            false => ReadModel::new(buyers.clone()),
        };
        let client = connect(&node, &pool, read_model, "").await;
        assert!(buyers.0.set(client.vault(keys().await)).is_ok());
        client
    };
    let writer = Client::connect(node.config(), NoDatabase::newest()).await.unwrap();
    let vault = writer.vault(keys().await);
    vault.erase("9").await.unwrap();
    for person in ["1", "2"] {
        let encrypted = vault.encrypt(person, [7]).await.unwrap();
        let register = move |_: &Buyer| Ok::<_, Infallible>((vec![encrypted.clone()], ()));
        writer.entities::<Buyer>(1).decide(person, register).await.unwrap();
    }
    let old = start(false).await;
    await_stall(&old, "`decrypt` is refused").await;

    let new = start(true).await;
    new.flush().await.unwrap();
    new.close().await;
    assert_eq!(rows(&pool).await, [[1, 7], [2, 7]]);
    vault.erase("1").await.unwrap();
    await_stall(&old, "this release can't erase them").await;

    start(true).await.flush().await.unwrap();
    assert_eq!(rows(&pool).await, [[1, 0], [2, 7]]);
}

#[derive(Clone, Default)]
struct Origins(Arc<Mutex<Vec<(TransactionId, SystemTime)>>>);

impl ApplyWithOrigin<Sqlite> for Origins {
    type Entity = Item;

    async fn apply(
        &self,
        _: &str,
        _: &Added,
        origin: ChangeOrigin,
        _: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        self.0.lock().unwrap().push((origin.id, origin.time));
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_change_of_a_batch_comes_with_its_own_transaction_and_time() {
    let node = TestNode::start(1);
    let writer = Client::connect(node.config(), NoDatabase::newest()).await.unwrap();
    for _ in 0..3 {
        add(&writer, &writer.entities(1), [&[1], &[]]).await;
    }
    let (_place, pool) = new_database::<Sqlite>().await;
    let origins = Origins::default();
    connect(&node, &pool, ReadModel::with_origin(origins.clone()), "").await.flush().await.unwrap();
    let log = writer.history(P, &Query::new().event(Item::KIND)).await.unwrap().transactions;
    let expected = Vec::from_iter(log.iter().map(|one| (one.id(), one.time().unwrap())));
    assert_eq!(*origins.0.lock().unwrap(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_starts_and_decides_while_its_database_is_down() {
    let node = TestNode::start(1);
    let folder = tempfile::tempdir().unwrap();
    let volume = folder.path().join("not mounted yet");
    let file = SqliteConnectOptions::new().filename(volume.join("rows")).create_if_missing(true);
    let pool = SqlitePool::connect_lazy_with(file);
    let client = connect(&node, &pool, ReadModel::new(Stock), "").await;
    let items = client.entities::<Item>(1).with_timeout(TIMEOUT);
    add(&client, &items, [&[1], &[2]]).await;

    std::fs::create_dir(volume).unwrap();
    Sqlite::execute(&pool, TABLE).await;
    items.wait_until_applied("1", TIMEOUT).await.unwrap();
    assert_eq!(rows(&pool).await, [[1, 1], [2, 2]]);
}
