//! The inventory service: reads orders from the log, and ships those that are in stock.
//!
//! It never appends while it applies a transaction. Applying only records an order as pending. Any instance can later
//! read the pending orders from the database and process them.

use anyhow::bail;
use waltz_client::errors::CallbackError;
use waltz_client::{
    Client, EventKind, Json, Outcome, PartitionId, Transaction, TransactionBuilder,
    TransactionContext,
};
use waltz_sql::sqlx::query::QueryScalar;
use waltz_sql::sqlx::sqlite::SqliteArguments;
use waltz_sql::sqlx::{self, Sqlite};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks};

use crate::log::{EVENTS, Event, Order};

/// How many there are of each item in the beginning.
pub(crate) const OPENING_STOCK: i64 = 40;

pub(crate) const TABLES: &[&str] = &[
    "CREATE TABLE IF NOT EXISTS stock (item INTEGER PRIMARY KEY, taken INTEGER NOT NULL)",
    "CREATE TABLE IF NOT EXISTS waiting (
        number INTEGER PRIMARY KEY, item INTEGER NOT NULL, quantity INTEGER NOT NULL)",
];

/// What is done to the database for each transaction of the log.
pub(crate) struct Inventory;

/// The database, which contexts read.
pub(crate) type Warehouse = SqlCallbacks<Sqlite, Inventory>;

impl SqlApply<Sqlite> for Inventory {
    fn events(&self) -> Events {
        Events::new(EVENTS)
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        // Erasures and repairs always arrive, but don't concern these tables.
        if transaction.event_kind() != EventKind::Application {
            return Ok(());
        }
        let event: Event = transaction.data(&Json).await?;
        let (Event::Placed(order) | Event::Shipped(order) | Event::Rejected(order)) = event;
        if let Event::Placed(Order { number, item, quantity }) = event {
            let wait = sqlx::query("INSERT INTO waiting VALUES (?, ?, ?)");
            connection.execute(wait.bind(number).bind(item).bind(quantity)).await?;
            return Ok(());
        }
        let settled = sqlx::query("DELETE FROM waiting WHERE number = ?");
        connection.execute(settled.bind(order.number)).await?;
        if let Event::Shipped(Order { item, quantity, .. }) = event {
            let take = sqlx::query(
                "INSERT INTO stock VALUES (?, ?)
                 ON CONFLICT (item) DO UPDATE SET taken = taken + excluded.taken",
            );
            connection.execute(take.bind(item).bind(quantity)).await?;
        }
        Ok(())
    }
}

/// Settles orders until none waits.
pub(crate) async fn settle_all(client: &Client, warehouse: &Warehouse) -> anyhow::Result<()> {
    loop {
        client.flush().await?;
        let waiting: Vec<(i64, i64, i64)> =
            sqlx::query_as("SELECT number, item, quantity FROM waiting ORDER BY number")
                .fetch_all(warehouse.pool())
                .await?;
        if waiting.is_empty() {
            return Ok(());
        }
        let submissions: Vec<_> = waiting
            .into_iter()
            .map(|(number, item, quantity)| Order { number, item, quantity })
            .map(|order| client.submit(Settle { warehouse: warehouse.clone(), order }))
            .collect();
        for submission in submissions {
            match submission.await {
                Outcome::Committed(_) | Outcome::Ignored => {}
                other => bail!("an order could not be settled: {other:?}"),
            }
        }
    }
}

/// The query for how many are left of an item.
pub(crate) fn left(item: i64) -> QueryScalar<'static, Sqlite, i64, SqliteArguments> {
    let query = sqlx::query_scalar("SELECT ? - COALESCE(SUM(taken), 0) FROM stock WHERE item = ?");
    query.bind(OPENING_STOCK).bind(item)
}

/// Ships an order or rejects it, unless that was done.
struct Settle {
    warehouse: Warehouse,
    order: Order,
}

impl TransactionContext for Settle {
    fn partition(&self, partitions: u32) -> PartitionId {
        self.order.partition(partitions)
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let order = self.order;
        let mut rows = self.warehouse.read(builder).await?;
        let count = sqlx::query_scalar("SELECT COUNT(*) FROM waiting WHERE number = ?");
        let waits: i64 = rows.fetch_one(count.bind(order.number)).await?;
        if waits == 0 {
            return Ok(false);
        }
        builder.write_lock(order.lock());
        let event = if rows.fetch_one(left(order.item)).await? >= order.quantity {
            builder.write_lock(order.stock_lock());
            Event::Shipped(order)
        } else {
            // Depends on what is left, and leaves it as it is.
            builder.read_lock(order.stock_lock());
            Event::Rejected(order)
        };
        builder.event(event.name()).data(&Json, &event)?;
        Ok(true)
    }
}
