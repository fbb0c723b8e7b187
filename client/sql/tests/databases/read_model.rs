//! Tests that a read model of entities equals them, through mistakes of other programs and their repairs.

use std::convert::Infallible;
use std::time::Duration;

use sqlx::{AssertSqlSafe, Pool};
use waltz_client::errors::{AppendError, ConnectError, DecideError, EntityError};
use waltz_client::workers::{WorkerOptions, WorkerStart};
use waltz_client::{
    AppendRequest, CallbackError, Client, Entities, Entity, LockId, LockKind, PartitionId,
    TransactionId,
};
use waltz_sql::testing::Checks;
use waltz_sql::{ApplyChange, Connection, ReadModel, SqlCallbacks, SqlDatabase, SqlOptions};
use waltz_test_node::TestNode;

use crate::support::TestDatabase;

const PATIENCE: Duration = Duration::from_secs(60);

/// An entity that keeps its changes.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Account(Vec<i64>);

impl Entity for Account {
    const KIND: &str = "account";
    type Change = i16;

    fn apply(&mut self, amount: &i16) {
        self.0.push((*amount).into());
    }
}

/// The same entities as a later version sees them, which can read larger amounts.
#[derive(Clone, Default)]
struct WideAccount;

impl Entity for WideAccount {
    const KIND: &str = "account";
    type Change = i64;

    fn apply(&mut self, _: &i64) {}
}

/// Numbers each account's entries, so that their order shows.
struct Entries;

impl<DB: SqlDatabase> ApplyChange<DB> for Entries {
    type Entity = WideAccount;

    async fn apply(
        &self,
        key: &str,
        amount: &i64,
        connection: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        let insert = format!(
            "INSERT INTO entries SELECT {key}, COUNT(*), {amount} FROM entries WHERE account = {key}"
        );
        connection.execute(sqlx::raw_sql(AssertSqlSafe(insert))).await?;
        Ok(())
    }
}

/// A second type, whose changes go into the same table.
#[derive(Clone, Default)]
struct Fees;

impl Entity for Fees {
    const KIND: &str = "fees";
    type Change = i64;

    fn apply(&mut self, _: &i64) {}
}

impl<DB: SqlDatabase> ApplyChange<DB> for Fees {
    type Entity = Self;

    async fn apply(
        &self,
        key: &str,
        amount: &i64,
        connection: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        Entries.apply(key, amount, connection).await
    }
}

struct Service<DB: TestDatabase> {
    client: Client,
    accounts: Entities<Account>,
    database: SqlCallbacks<DB, ReadModel<DB>>,
    _place: DB::Place,
}

impl<DB: TestDatabase> Service<DB> {
    async fn start(node: &TestNode) -> Self {
        Self::start_with(node, ReadModel::new(Entries)).await
    }

    async fn start_with(node: &TestNode, model: ReadModel<DB>) -> Self {
        let place = DB::place().await;
        let pool: Pool<DB> = DB::connect(&place).await;
        let table = "CREATE TABLE entries (account BIGINT, number BIGINT, amount BIGINT, PRIMARY KEY (account, number))";
        DB::execute(&pool, table).await;
        let database = SqlCallbacks::new(pool, model);
        database.migrate().await.unwrap();
        let client = Client::connect(node.config(), database.clone()).await.unwrap();
        Self { accounts: client.entities(2), client, database, _place: place }
    }

    async fn book(&self, amount: i16) {
        self.accounts.decide("7", move |_| Ok::<_, Infallible>((vec![amount], ()))).await.unwrap();
    }

    /// Appends as another program does. The service's own client would wait for its stalled read model.
    async fn append(
        node: &TestNode,
        partition: PartitionId,
        request: AppendRequest,
    ) -> TransactionId {
        let other =
            Client::connect(node.config(), waltz_client::NoDatabase::newest()).await.unwrap();
        other.append(partition, request.append_lock(LockId::keyed("account", b"7"))).await.unwrap()
    }

    async fn amounts(&self) -> Vec<i64> {
        DB::integers(self.database.pool(), "SELECT amount FROM entries ORDER BY account, number")
            .await
            .concat()
    }

    async fn assert_both_have(&self, expected: &[i64]) {
        assert_eq!(self.accounts.read("7", |account| account.0.clone()).await.unwrap(), expected);
        self.accounts.wait_until_applied("7", PATIENCE).await.unwrap();
        assert_eq!(self.amounts().await, expected);
    }

    async fn await_stall(&self, text: &str) {
        let stalling = async {
            while !self.client.standstills().values().any(|why| why.contains(text)) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let stalled = tokio::time::timeout(PATIENCE, stalling).await;
        assert!(stalled.is_ok(), "{:?}", self.client.standstills());
    }
}

#[tokio::test]
async fn a_read_model_with_trials_does_not_start() {
    let pool = sqlx::SqlitePool::connect_lazy("sqlite::memory:").unwrap();
    let options = SqlOptions::default().trials("bank");
    let database = SqlCallbacks::with_options(pool, ReadModel::new(Entries), options);
    let refused = Client::connect(TestNode::start(1).config(), database).await;
    assert!(matches!(refused, Err(ConnectError::ReadModelWithTrials)));
}

fn named(data: &'static str) -> AppendRequest {
    AppendRequest::new(data).label("key.0", "7").forwarded()
}

async fn a_repair_frees_the_read_model_and_a_rebuild_has_it_in_the_same_position<
    DB: TestDatabase,
>() {
    let node = TestNode::start(2);
    let service = Service::<DB>::start(&node).await;
    let test = async {
        service.book(100).await;
        let partition = service.accounts.partition("7");
        let id = Service::<DB>::append(&node, partition, named("{cents: 20}")).await;
        Service::<DB>::append(&node, partition, named("3")).await;
        service.await_stall("can't be decoded").await;
        let waited = service.accounts.wait_until_applied("7", Duration::from_millis(200)).await;
        assert!(
            matches!(waited, Err(EntityError::NotApplied(_) | EntityError::Read(_))),
            "{waited:?}"
        );

        service.accounts.repair("7", id, vec![20], "a typo").await.unwrap();
        service.book(-1).await;
        service.assert_both_have(&[100, 20, 3, -1]).await;
    };
    Checks::new().locks(false).run(&service.client, &service.database, test).await;
    Service::<DB>::start(&node).await.assert_both_have(&[100, 20, 3, -1]).await;
}

async fn a_read_model_stops_at_the_repair_of_a_change_that_it_has_applied<DB: TestDatabase>() {
    let node = TestNode::start(2);
    let service = Service::<DB>::start(&node).await;
    service.book(100).await;
    let id = Service::<DB>::append(&node, service.accounts.partition("7"), named("200000")).await;
    service.accounts.wait_until_applied("7", PATIENCE).await.unwrap();

    service.accounts.repair("7", id, vec![20], "too many zeros").await.unwrap();
    service.book(3).await;
    service.await_stall("Rebuild the read model").await;
    assert_eq!(service.amounts().await, [100, 200_000]);

    let rebuilt = Service::<DB>::start(&node).await;
    rebuilt.assert_both_have(&[100, 20, 3]).await;
    // Later versions have to recognize the row that records the repair.
    let record = "SELECT next_id FROM waltz_marks WHERE partition_id = 1956126986";
    assert_eq!(DB::integers(rebuilt.database.pool(), record).await, [[3]]);
}

crate::on_every_database!(
    a_repair_frees_the_read_model_and_a_rebuild_has_it_in_the_same_position,
    a_read_model_stops_at_the_repair_of_a_change_that_it_has_applied,
);

type OnSqlite = Service<sqlx::Sqlite>;

#[tokio::test(flavor = "multi_thread")]
async fn a_change_in_the_wrong_partition_reaches_neither_the_entity_nor_the_read_model() {
    let node = TestNode::start(3);
    let service = OnSqlite::start(&node).await;
    service.book(100).await;
    for partition in (0..3).map(PartitionId).filter(|it| *it != service.accounts.partition("7")) {
        OnSqlite::append(&node, partition, named("5")).await;
    }
    service.client.flush().await.unwrap();
    service.assert_both_have(&[100]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_model_follows_the_recorded_home_instead_of_its_own() {
    #[derive(Clone, Default)]
    struct Banked;
    impl Entity for Banked {
        const KIND: &str = "account";
        const HOME: waltz_client::Home = waltz_client::Home::Constant("bank");
        type Change = i64;
        fn apply(&mut self, _: &i64) {}
    }
    let node = TestNode::start(2);
    let service = OnSqlite::start(&node).await;
    let banked = service.client.entities::<Banked>(2);
    let keys = (0..).map(|number: u32| number.to_string());
    let mut moved = keys.filter(|key| banked.partition(key) != service.accounts.partition(key));
    let key = moved.next().unwrap();
    banked.decide(&key, |_| Ok::<_, Infallible>((vec![100], ()))).await.unwrap();
    banked.wait_until_applied(&key, PATIENCE).await.unwrap();
    assert_eq!(service.amounts().await, [100]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_without_a_key_blocks_its_entity_until_a_repair_names_it() {
    let node = TestNode::start(2);
    let service = OnSqlite::start(&node).await;
    service.book(100).await;
    let partition = service.accounts.partition("7");
    let id = OnSqlite::append(&node, partition, AppendRequest::new("5").event("account")).await;
    let blocked = service.accounts.read("7", |_| ()).await.unwrap_err();
    assert!(blocked.to_string().contains("which the read model needs"), "{blocked}");
    service.accounts.repair("7", id, vec![5], "it had no key").await.unwrap();
    service.assert_both_have(&[100, 5]).await;

    // This one belongs to no entity, so any key of the partition can skip it.
    let id =
        service.client.append(partition, AppendRequest::new("").event("account")).await.unwrap();
    service.await_stall("no label key.0").await;
    service.accounts.repair("7", id, vec![], "not a change").await.unwrap();
    service.book(1).await;
    service.assert_both_have(&[100, 5, 1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_without_a_key_and_an_event_stalls_the_read_model_although_nobody_uses_its_entity()
{
    let node = TestNode::start(2);
    let service = OnSqlite::start(&node).await;
    service.book(100).await;
    let partition = service.accounts.partition("7");
    let of_another_application = AppendRequest::new("1").append_lock(LockId::keyed("order", b"7"));
    service.client.append(partition, of_another_application).await.unwrap();

    let id = OnSqlite::append(&node, partition, AppendRequest::new("5")).await;
    service.await_stall("the account entity \"7\", but has no label").await;
    service.accounts.repair("7", id, vec![5], "it had no key").await.unwrap();
    service.assert_both_have(&[100, 5]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_without_a_key_can_be_repaired_after_a_snapshot_has_covered_it() {
    let node = TestNode::start(2);
    let other = Client::connect(node.config(), waltz_client::NoDatabase::newest()).await.unwrap();
    let accounts = other.entities::<Account>(2).snapshots(1);
    let partition = accounts.partition("7");
    // A change of this length is followed by a snapshot.
    let padded = AppendRequest::new(format!("5{}", " ".repeat(300_000)));
    let id = OnSqlite::append(&node, partition, padded).await;
    accounts.decide("7", |_| Ok::<_, Infallible>((vec![1], ()))).await.unwrap();
    other.flush().await.unwrap();

    let service = OnSqlite::start(&node).await;
    service.await_stall("has no label").await;
    let accounts = service.client.entities::<Account>(2).snapshots(1);
    assert_eq!(accounts.read("7", |account| account.0.clone()).await.unwrap(), [5, 1]);
    accounts.repair("7", id, vec![5], "it had no key").await.unwrap();
    let again = accounts.repair("7", id, vec![6], "it had no key").await;
    assert!(matches!(again, Err(EntityError::NotBlocked(..))), "{again:?}");
    service.assert_both_have(&[5, 1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_for_a_first_change_without_a_key_fails() {
    let node = TestNode::start(2);
    let service = OnSqlite::start(&node).await;
    let id =
        OnSqlite::append(&node, service.accounts.partition("7"), AppendRequest::new("5")).await;
    let waited = service.accounts.wait_until_applied("7", PATIENCE).await;
    assert!(
        matches!(waited, Err(EntityError::Unreadable { id: its, .. }) if its == id),
        "{waited:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_reaches_the_read_model_only_before_the_first_decision_in_its_partition() {
    let node = TestNode::start(2);
    let service = OnSqlite::start(&node).await;
    let key_in = |partition| {
        let mut keys = (1..).map(|number: u32| number.to_string());
        keys.find(|key| service.accounts.partition(key) == partition).unwrap()
    };
    let keys = [0, 1].map(PartitionId).map(key_in);
    for key in &keys {
        let tag = format!("account={key}").parse().unwrap();
        let tagged = || AppendRequest::new("500").event("audited").tag(LockKind::Append, &tag);
        let book = || service.accounts.decide(key, |_| Ok::<_, Infallible>((vec![1], ())));
        service.client.append(service.accounts.partition(key), tagged()).await.unwrap();
        book().await.unwrap();
        service.client.append(service.accounts.partition(key), tagged()).await.unwrap();
        service.accounts.wait_until_applied(key, PATIENCE).await.unwrap();
        book().await.unwrap();
    }
    for service in [&service, &OnSqlite::start(&node).await] {
        for key in &keys {
            assert_eq!(service.accounts.read(key, |it| it.0.clone()).await.unwrap(), [500, 1, 1]);
            service.accounts.wait_until_applied(key, PATIENCE).await.unwrap();
        }
        assert_eq!(service.amounts().await, [500, 1, 1, 500, 1, 1]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decision_on_several_types_reaches_the_read_model_once_also_from_a_job() {
    let node = TestNode::start(2);
    let start = || OnSqlite::start_with(&node, ReadModel::new(Entries).and(Fees));
    let service = start().await;
    let Service { client, accounts, .. } = &service;
    let fees = client.entities::<Fees>(2);
    // Both entities have the same key, so only the type tells their changes apart.
    let charge = async |accounts: &Entities<Account>, fee: i16| {
        let charged = client.decide((accounts.entity("7"), fees.entity("7")), move |_| {
            Ok::<_, Infallible>(((vec![-fee], vec![fee.into()]), ()))
        });
        charged.await.unwrap();
    };
    tokio::join!(biased; charge(accounts, 1), charge(accounts, 2));

    let options = WorkerOptions::new("w").event("due").start(WorkerStart::Beginning);
    let worker = client.worker(options).await.unwrap();
    client.append(accounts.partition("7"), AppendRequest::new("").event("due")).await.unwrap();
    let job = worker.next().await.unwrap();
    charge(&accounts.within(&job), 3).await;
    job.complete(None).await.unwrap();

    for service in [&service, &start().await] {
        assert_eq!(service.accounts.read("7", |it| it.0.clone()).await.unwrap(), [-1, -2, -3]);
        service.accounts.wait_until_applied("7", PATIENCE).await.unwrap();
        assert_eq!(service.amounts().await, [-1, 1, -2, 2, -3, 3]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_entities_follow_their_clients_partitions_and_close_with_it() {
    let node = TestNode::start(2);
    let service = OnSqlite::start(&node).await;
    service.book(100).await;
    service.client.set_partitions(waltz_client::Partitions::none()).await.unwrap();
    // The feed may end a moment later. Until then a decision still runs, and its append is refused.
    let impatient = service.accounts.with_timeout(Duration::from_millis(200));
    let DecideError::Failed(error) =
        impatient.decide("7", |_| Ok::<_, Infallible>((vec![1], ()))).await.unwrap_err();
    assert!(
        matches!(error, EntityError::TimedOut(_) | EntityError::Append(AppendError::NotMounted(_))),
        "{error:?}"
    );
    service.client.set_partitions(waltz_client::Partitions::All).await.unwrap();
    service.assert_both_have(&[100]).await;
    service.client.clone().close().await;
    assert!(service.accounts.read("7", |_| ()).await.is_err());
}
