//! Tests that quiet partitions notice a database that has lost transactions.

use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::future::try_join_all;
use tokio::time::sleep;
use waltz_client::errors::DatabaseWentBack;
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, Mark, PartitionId, Transaction,
    TransactionId,
};

use crate::gated::{P, SECOND};

const PARTITIONS: usize = 8;
const LAST: TransactionId = TransactionId(2);

#[derive(Clone, Default)]
struct Database {
    state: Arc<Mutex<State>>,
    /// A pool of one connection.
    connection: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct State {
    marks: [Mark; PARTITIONS],
    reads: usize,
    is_down: bool,
}

impl Database {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn promote_standby(&self) {
        self.state().marks.fill(TransactionId(0).mark());
    }

    fn is_complete(&self) -> bool {
        self.state().marks.iter().all(|mark| mark.includes(LAST))
    }
}

impl ClientCallbacks for Database {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        let _connection = self.connection.lock().await;
        sleep(SECOND / 1000).await;
        match &*self.state() {
            State { is_down: true, .. } => Err("connection refused".into()),
            State { marks, .. } => Ok(marks[partition.0 as usize]),
        }
    }

    async fn stored_mark(&self, partition: PartitionId) -> Result<Option<Mark>, CallbackError> {
        self.state().reads += 1;
        self.high_water_mark(partition).await.map(Some)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        if self.high_water_mark(transaction.partition()).await?.next() != transaction.id() {
            return Err(DatabaseWentBack::new("rows are missing").into());
        }
        self.state().marks[transaction.partition().0 as usize] = transaction.id().mark();
        Ok(())
    }
}

async fn start() -> (TestCluster, Client, Database) {
    let config = TestClusterConfig { partitions: PARTITIONS as u32, ..Default::default() };
    let cluster = TestCluster::start_with(config).unwrap();
    let database = Database::default();
    let client = cluster.client(database.clone()).await;
    for partition in (0..PARTITIONS as u32).map(PartitionId) {
        for _ in 0..=LAST.0 {
            client.append(partition, AppendRequest::new("deposit")).await.unwrap();
        }
    }
    (cluster, client, database)
}

#[tokio::test(start_paused = true)]
async fn flush_waits_until_lost_transactions_are_applied_again() {
    let (_cluster, client, database) = start().await;
    database.promote_standby();
    client.flush().await.unwrap();
    assert!(database.is_complete());
    assert_eq!(client.health().problem(), None);
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_a_lost_transaction_ends_when_it_is_applied_again() {
    let (_cluster, client, database) = start().await;
    database.promote_standby();
    client.wait_until_applied(P, LAST, 10 * SECOND).await.unwrap();
    assert!(database.state().marks[P.0 as usize].includes(LAST));
}

#[tokio::test(start_paused = true)]
async fn quiet_partitions_recover_without_any_call() {
    let (_cluster, _client, database) = start().await;
    database.promote_standby();
    sleep(6 * SECOND).await;
    assert!(database.is_complete());
}

#[tokio::test(start_paused = true)]
async fn one_partition_that_notices_a_loss_has_all_others_checked() {
    let (_cluster, client, database) = start().await;
    database.promote_standby();
    client.append(P, AppendRequest::new("deposit")).await.unwrap();
    for _ in 0..1000 {
        assert!(
            database.is_complete()
                || !client.health().is_healthy()
                || client.health().partitions.values().any(|it| it.lag() > Some(0))
        );
        sleep(SECOND / 1000).await;
    }
    assert!(database.is_complete());
}

#[tokio::test(start_paused = true)]
async fn a_mark_that_cannot_be_read_fails_flush_waits_and_health() {
    let (_cluster, client, database) = start().await;
    database.state().is_down = true;
    for problem in [
        client.flush().await.unwrap_err().to_string(),
        client.wait_until_applied(P, LAST, SECOND).await.unwrap_err().to_string(),
        client.health().problem().unwrap(),
    ] {
        assert!(problem.contains("connection refused"), "{problem}");
    }
    database.state().is_down = false;
    sleep(3 * SECOND).await;
    assert_eq!(client.health().problem(), None);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_holds_the_only_connection_does_not_hang() {
    let (_cluster, client, database) = start().await;
    let _held = database.connection.lock().await;
    sleep(20 * SECOND).await;
    assert_eq!(database.state().reads, 1, "background checks occupy one thread");
    assert_eq!(client.health().problem(), None);
    client.wait_until_applied(P, LAST, SECOND).await.unwrap();
    let error = client.flush().await.unwrap_err().to_string();
    assert!(error.contains("needs a free database connection"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn concurrent_flushes_share_their_reads() {
    let (_cluster, client, database) = start().await;
    try_join_all((0..100).map(|_| client.flush())).await.unwrap();
    let reads = database.state().reads;
    assert!((PARTITIONS..10 * PARTITIONS).contains(&reads), "{reads}");
}
