//! Starts an instance of the store, and decides about requests.

use std::hash::{BuildHasher, RandomState};
use std::time::SystemTime;

use tokio::sync::SetOnce;
use waltz_client::Utf8;
use waltz_client::erasure::{ERASED_EVENT, Vault};
use waltz_client::prelude::*;
use waltz_sql::sqlx::{self, Sqlite, SqlitePool};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks, SqlKeyStore};

use super::event::{Event, Request};
use super::{locks, tables};

/// The store's database.
pub type Database = SqlCallbacks<Sqlite, Applier>;

/// Applies the log. It gets its vault once the client is connected.
#[derive(Debug, Default)]
pub struct Applier(SetOnce<Vault<SqlKeyStore<Sqlite>>>);

impl SqlApply<Sqlite> for Applier {
    fn events(&self) -> Events {
        Events::new(["store.registered", "store.ordered", "store.withdrawn", ERASED_EVENT])
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        rows: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        match transaction.event().unwrap_or_default() {
            ERASED_EVENT => tables::erase(transaction.data(&Utf8).await?.parse()?, rows).await,
            name if name.starts_with("store.") => {
                tables::apply(transaction.data(&Json).await?, self.0.wait().await, rows).await
            }
            // The repairs of entities always arrive.
            _ => Ok(()),
        }
    }
}

/// One instance of the service. It runs until its client is closed.
#[derive(Debug)]
pub struct Store {
    /// Its client.
    pub client: Client,
    /// Its database.
    pub database: Database,
}

impl Store {
    /// Creates the tables, and has `connect` attach them to a log.
    ///
    /// # Errors
    /// When one of the databases fails.
    pub async fn start(
        pool: SqlitePool,
        keys: SqlitePool,
        connect: impl AsyncFnOnce(Database) -> Client,
    ) -> Result<Self, CallbackError> {
        sqlx::raw_sql(tables::SCHEMA).execute(&pool).await?;
        let keys = SqlKeyStore::open(keys).await?;
        let database = SqlCallbacks::new(pool, Applier::default());
        database.migrate().await?;
        let client = connect(database.clone()).await;
        database.application().0.set(client.vault(keys))?;
        Ok(Self { client, database })
    }

    /// Returns whether the request was accepted.
    ///
    /// # Errors
    /// When the log or a database fails.
    pub async fn submit(&self, customer: u32, request: Request) -> Result<bool, OutcomeError> {
        let decision = Decision { database: self.database.clone(), customer, request };
        Ok(self.client.submit(decision).await.into_result()?.is_some())
    }

    /// Erases a customer's name from the log and from all databases.
    ///
    /// # Errors
    /// When the log or a database fails.
    pub async fn erase(&self, customer: u32) -> Result<(), CallbackError> {
        self.database.application().0.wait().await.erase(&customer.to_string()).await?;
        Ok(self.client.flush().await?)
    }
}

struct Decision {
    database: Database,
    customer: u32,
    request: Request,
}

impl TransactionContext for Decision {
    fn partition(&self, _: u32) -> PartitionId {
        locks::partition(self.customer, &self.request)
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let customer = self.customer;
        let mut rows = self.database.read(builder).await?;
        let query = sqlx::query_scalar("SELECT wallet FROM customers WHERE id = $1").bind(customer);
        let wallet: Option<i64> = rows.fetch_optional(query).await?;
        let covers = |cents| (1..=wallet.unwrap_or(0)).contains(&cents);
        let event = match self.request.clone() {
            Request::Register { name, town, cents } if wallet.is_none() => {
                let vault = self.database.application().0.wait().await;
                let name = vault.encrypt(&customer.to_string(), name).await?;
                Event::Registered { customer, name, town, cents }
            }
            Request::Order { cents } if covers(cents) => {
                Event::Ordered { customer, id: random_id(), placed_at: now()?, cents }
            }
            Request::Withdraw { cents } if covers(cents) => Event::Withdrawn { customer, cents },
            _ => return Ok(false),
        };
        for (kind, lock) in locks::locks(customer, &self.request) {
            builder.lock(kind, lock);
        }
        builder.event(event.name()).data(&Json, &event)?;
        Ok(true)
    }
}

/// A UUID would do as well.
fn random_id() -> i64 {
    (RandomState::new().hash_one(()) >> 1).cast_signed()
}

pub(super) fn now() -> Result<i64, CallbackError> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_micros().try_into()?)
}
