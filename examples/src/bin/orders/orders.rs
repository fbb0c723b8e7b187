//! The order service: accepts orders and tracks their status.

use waltz_client::errors::CallbackError;
use waltz_client::{
    EventKind, Json, PartitionId, Transaction, TransactionBuilder, TransactionContext,
};
use waltz_sql::sqlx::{self, Sqlite, SqlitePool};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks};

use crate::log::{EVENTS, Event, Order};

pub(crate) const TABLES: &[&str] = &["CREATE TABLE IF NOT EXISTS orders (
    number INTEGER PRIMARY KEY, item INTEGER NOT NULL, quantity INTEGER NOT NULL,
    state TEXT NOT NULL)"];

/// What is done to the database for each transaction of the log.
pub(crate) struct Orders;

/// The database, which contexts read.
pub(crate) type Shop = SqlCallbacks<Sqlite, Orders>;

impl SqlApply<Sqlite> for Orders {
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
        let state = event.name();
        let change = sqlx::query(
            "INSERT INTO orders VALUES (?, ?, ?, ?)
             ON CONFLICT (number) DO UPDATE SET state = excluded.state",
        );
        let change = change.bind(order.number).bind(order.item).bind(order.quantity).bind(state);
        connection.execute(change).await?;
        Ok(())
    }
}

/// How many orders of an item are in a state, and how many pieces that is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Total {
    pub(crate) item: i64,
    pub(crate) state: String,
    pub(crate) orders: i64,
    pub(crate) pieces: i64,
}

/// What there is of each item and state.
pub(crate) async fn totals(pool: &SqlitePool) -> sqlx::Result<Vec<Total>> {
    let rows: Vec<(i64, String, i64, i64)> = sqlx::query_as(
        "SELECT item, state, COUNT(*), SUM(quantity) FROM orders
         GROUP BY item, state ORDER BY item, state",
    )
    .fetch_all(pool)
    .await?;
    let total = |(item, state, orders, pieces)| Total { item, state, orders, pieces };
    Ok(rows.into_iter().map(total).collect())
}

/// Places an order, unless one of its number was placed before: it can be submitted again when it is
/// not known what became of it.
pub(crate) struct Place {
    pub(crate) shop: Shop,
    pub(crate) order: Order,
}

impl TransactionContext for Place {
    fn partition(&self, partitions: u32) -> PartitionId {
        self.order.partition(partitions)
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let mut rows = self.shop.read(builder).await?;
        let count = sqlx::query_scalar("SELECT COUNT(*) FROM orders WHERE number = ?");
        let known: i64 = rows.fetch_one(count.bind(self.order.number)).await?;
        if known > 0 {
            return Ok(false);
        }
        let placed = Event::Placed(self.order);
        builder.event(placed.name()).write_lock(self.order.lock()).data(&Json, &placed)?;
        Ok(true)
    }
}
