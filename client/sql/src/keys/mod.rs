//! A key store for erasure, in the table `waltz_keys`.

mod driver;

use std::collections::BTreeMap;
use std::sync::Arc;

use driver::{Driver, KeyDatabase};
use sqlx::Pool;
use waltz_client::CallbackError;
use waltz_client::erasure::KeyStore;
use waltz_client::erasure::sql::{KeyFailure, KeyOperation, KeyRows, KeyRules};
use waltz_client::trial::Trial;

use crate::lease::Lease;
use crate::pools::{empty_copy, is_exhausted};

/// Stores the keys of a [`Vault`](waltz_client::erasure::Vault). The log can't rebuild this table, so give it a database
/// of its own, and back that up.
///
/// Writes are durable whatever the connections' defaults are. The store also works behind PgBouncer's transaction mode.
#[derive(Debug)]
pub struct SqlKeyStore<DB: sqlx::Database> {
    pool: Pool<DB>,
    rules: Arc<KeyRules>,
    /// Set only during [`Self::open`], whose released bounds give it nothing but the methods of [`KeyStore`].
    creates_table: bool,
}

impl<DB: sqlx::Database> SqlKeyStore<DB> {
    /// Uses a pool of connections to the primary database, and creates the table if it is missing.
    ///
    /// # Errors
    /// When the table can't be created or read.
    pub async fn open(pool: Pool<DB>) -> Result<Self, CallbackError>
    where
        Self: KeyStore,
    {
        let store = Self { pool, rules: Arc::default(), creates_table: true };
        store.get("").await?;
        Ok(Self { creates_table: false, ..store })
    }
}

impl<DB: sqlx::Database> Clone for SqlKeyStore<DB> {
    fn clone(&self) -> Self {
        Self { pool: self.pool.clone(), rules: self.rules.clone(), ..*self }
    }
}

/// Returns the pool for an operation, and makes sure that a decision does not wait for its own trial.
fn pool_for<DB: KeyDatabase>(
    SqlKeyStore { pool, .. }: &SqlKeyStore<DB>,
    operation: &KeyOperation,
) -> Pool<DB> {
    let Some(trial) = Trial::current() else { return pool.clone() };
    let blocks_writes = |lease: Arc<Lease<DB>>| DB::share_write_lock(&lease.pools.given, pool);
    if !matches!(operation, KeyOperation::Get(_)) && Lease::of(&trial).is_some_and(blocks_writes) {
        trial.leave();
    }
    // Trials may hold all connections of a pool that they share with the key store.
    if is_exhausted(pool) { empty_copy(pool) } else { pool.clone() }
}

/// Runs in a task of its own, so that the connection gets its settings back even if the caller is cancelled.
async fn perform<DB: KeyDatabase>(
    store: &SqlKeyStore<DB>,
    operation: KeyOperation,
) -> Result<KeyRows, CallbackError> {
    let rules = store.rules.clone();
    let mut driver = Driver::new(pool_for(store, &operation));
    let task = tokio::spawn(async move { rules.perform(&mut driver, &operation).await });
    task.await?.map_err(|failure| match failure {
        KeyFailure::Permanent(error)
        | KeyFailure::Contention(error)
        | KeyFailure::Unavailable(error) => error.into(),
        KeyFailure::Refused(reason) => reason.into(),
    })
}

impl<DB: KeyDatabase> KeyStore for SqlKeyStore<DB> {
    async fn get(&self, name: &str) -> Result<Option<String>, CallbackError> {
        if self.creates_table {
            perform(self, KeyOperation::Create).await?;
        }
        Ok(self.get_entries(&[name.to_owned()]).await?.into_values().next())
    }

    async fn insert(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        perform(self, KeyOperation::Insert(name.to_owned(), value.to_owned())).await.map(drop)
    }

    async fn update(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        perform(self, KeyOperation::Update(name.to_owned(), value.to_owned())).await.map(drop)
    }

    async fn get_entries(
        &self,
        names: &[String],
    ) -> Result<BTreeMap<String, String>, CallbackError> {
        let found = perform(self, KeyOperation::Get(names.to_vec())).await?;
        Ok(found.rows.into_iter().map(|mut row| (row.remove(0), row.remove(0))).collect())
    }

    async fn insert_entries(&self, entries: &[(String, String)]) -> Result<usize, CallbackError> {
        Ok(perform(self, KeyOperation::InsertEntries(entries.to_vec()))
            .await?
            .changed
            .try_into()?)
    }
}
