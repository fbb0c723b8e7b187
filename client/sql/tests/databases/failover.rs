//! Tests services whose database reverts to an older state while the client runs, as after a failover to a lagging
//! replica.

use sqlx::Pool;
use waltz_client::{
    AppendRequest, CallbackError, Client, Outcome, PartitionId, PartitionLocalLock, Transaction,
    TransactionBuilder, TransactionContext,
};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks, SqlOptions};
use waltz_test_node::TestNode;

use crate::ledger::Books;
use crate::support::TestDatabase;

crate::on_every_database!(
    the_last_seat_is_sold_once_though_a_database_goes_back,
    what_a_database_lost_is_applied_again,
);

const P: PartitionId = PartitionId(0);

/// Sells seats; each transaction of the log is one that was sold.
struct Seats;

impl<DB: TestDatabase> SqlApply<DB> for Seats {
    fn events(&self) -> Events {
        Events::all()
    }

    async fn apply(
        &self,
        _: &Transaction,
        connection: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        connection.execute("UPDATE seats SET free = free - 1").await?;
        Ok(())
    }
}

/// Buys a seat, if one is free.
struct Buy<DB: TestDatabase>(SqlCallbacks<DB, Seats>);

impl<DB: TestDatabase> TransactionContext for Buy<DB> {
    fn partition(&self, _: u32) -> PartitionId {
        P
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let mut snapshot = self.0.snapshot(builder).await?;
        let free = DB::integers_in(&mut snapshot, "SELECT free FROM seats").await[0][0];
        builder.write_lock(PartitionLocalLock::new("seats", 0)).data_bytes("sold");
        Ok(free > 0)
    }
}

/// A service with a database of its own, in which one seat is free.
struct Service<DB: TestDatabase> {
    _place: DB::Place,
    pool: Pool<DB>,
    callbacks: SqlCallbacks<DB, Seats>,
    client: Client,
}

impl<DB: TestDatabase> Service<DB> {
    async fn start(node: &TestNode) -> Self {
        let place = DB::place().await;
        let pool = DB::connect(&place).await;
        DB::execute(&pool, "CREATE TABLE seats (free BIGINT); INSERT INTO seats VALUES (1)").await;
        let options = SqlOptions::default().without_trials();
        let callbacks = SqlCallbacks::with_options(pool.clone(), Seats, options);
        callbacks.migrate().await.expect("the table is made");
        let client = Client::connect(node.config(), callbacks.clone()).await.expect("it connects");
        Self { _place: place, pool, callbacks, client }
    }

    async fn buy(&self) -> Outcome {
        self.client.submit(Buy(self.callbacks.clone())).await
    }

    async fn free(&self) -> i64 {
        self.client.flush().await.expect("everything is applied");
        DB::integers(&self.pool, "SELECT free FROM seats").await[0][0]
    }
}

async fn the_last_seat_is_sold_once_though_a_database_goes_back<DB: TestDatabase>() {
    let node = TestNode::start(1);
    let one = Service::<DB>::start(&node).await;
    let other = Service::<DB>::start(&node).await;
    let bought = other.buy().await;
    assert!(matches!(bought, Outcome::Committed(_)), "{bought:?}");
    assert_eq!(one.free().await, 0);

    DB::execute(
        &one.pool,
        "UPDATE seats SET free = 1; UPDATE waltz_marks SET next_id = 0 WHERE partition_id = 0",
    )
    .await;
    let bought = one.buy().await;
    assert!(matches!(bought, Outcome::Ignored), "it was sold: {bought:?}");
    for service in [one, other] {
        assert_eq!(service.free().await, 0);
        service.client.close().await;
    }
}

async fn what_a_database_lost_is_applied_again<DB: TestDatabase>() {
    let books = Books::<DB>::new().await;
    let node = TestNode::start(1);
    let client = Client::connect(node.config(), books.instance(1).await).await;
    let client = client.expect("it connects");
    let write = async |count: u64| {
        for _ in 0..count {
            client.append(P, AppendRequest::new("write")).await.expect("it is committed");
        }
        client.flush().await.expect("everything is applied");
    };
    write(5).await;
    let set_back = "DELETE FROM entries WHERE id >= 2; UPDATE counters SET entries = 2; \
        UPDATE waltz_marks SET next_id = 2 WHERE partition_id = 0";
    books.execute(set_back).await;
    write(1).await;
    books.assert_applied(P, 6).await;
    client.close().await;
}
