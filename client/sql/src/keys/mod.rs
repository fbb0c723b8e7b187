//! A key store for erasure, in the table `waltz_keys`.
//!
//! The SQL, the retries and the checks of durability are in [`KeyRules`], which Python and Java use too. `driver.rs`
//! performs the steps of those rules with `sqlx`. This module turns each method of [`KeyStore`] into a
//! [`KeyOperation`], and chooses the pool that it runs on.

mod driver;

use std::collections::BTreeMap;
use std::sync::Arc;

use driver::Driver;
pub use driver::KeyDatabase;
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
}

impl<DB: KeyDatabase> SqlKeyStore<DB> {
    /// Uses a pool of connections to the primary database, and creates the table if it is missing.
    ///
    /// # Errors
    /// When the table can't be created or read.
    pub async fn open(pool: Pool<DB>) -> Result<Self, CallbackError> {
        let store = Self { pool, rules: Arc::default() };
        perform(&store, KeyOperation::Create).await?;
        // Fails now if the table has other columns, or this user may not read it.
        store.get("").await?;
        Ok(store)
    }
}

// A derived implementation would demand `DB: Clone`, which the database types of `sqlx` are not.
impl<DB: sqlx::Database> Clone for SqlKeyStore<DB> {
    fn clone(&self) -> Self {
        Self { pool: self.pool.clone(), rules: self.rules.clone() }
    }
}

impl<DB: KeyDatabase> KeyStore for SqlKeyStore<DB> {
    async fn get(&self, name: &str) -> Result<Option<String>, CallbackError> {
        let entries = self.get_entries(&[name.to_owned()]).await?;
        Ok(entries.into_values().next())
    }

    async fn insert(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        perform(self, KeyOperation::Insert(name.to_owned(), value.to_owned())).await?;
        Ok(())
    }

    async fn update(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        perform(self, KeyOperation::Update(name.to_owned(), value.to_owned())).await?;
        Ok(())
    }

    async fn get_entries(
        &self,
        names: &[String],
    ) -> Result<BTreeMap<String, String>, CallbackError> {
        let found = perform(self, KeyOperation::Get(names.to_vec())).await?;
        let entries = found.rows.into_iter().map(|row| {
            let mut columns = row.into_iter();
            let name = columns.next().expect("each row of `Get` has a name");
            let value = columns.next().expect("each row of `Get` has a value");
            (name, value)
        });
        Ok(entries.collect())
    }

    async fn insert_entries(&self, entries: &[(String, String)]) -> Result<usize, CallbackError> {
        let inserted = perform(self, KeyOperation::InsertEntries(entries.to_vec())).await?;
        Ok(usize::try_from(inserted.changed)?)
    }
}

/// Performs one operation, with all its retries.
async fn perform<DB: KeyDatabase>(
    store: &SqlKeyStore<DB>,
    operation: KeyOperation,
) -> Result<KeyRows, CallbackError> {
    let rules = Arc::clone(&store.rules);
    let mut driver = Driver::new(pool_for(&store.pool, &operation));
    // The rules change settings of a pooled connection, and restore them at the end. In a task of its own, the
    // operation gets that far even if the caller's future is dropped.
    let task = tokio::spawn(async move { rules.perform(&mut driver, &operation).await });
    match task.await? {
        Ok(rows) => Ok(rows),
        // The kinds of failure matter only for the retries, which are over.
        Err(
            KeyFailure::Permanent(error)
            | KeyFailure::Contention(error)
            | KeyFailure::Unavailable(error),
        ) => Err(error.into()),
        Err(KeyFailure::Refused(reason)) => Err(reason.into()),
    }
}

/// Returns the pool for an operation.
///
/// A decision that encrypts may be running in a trial, whose database transaction stays open until the decision
/// returns. An operation that waited for something that the trial holds would therefore deadlock.
fn pool_for<DB: KeyDatabase>(pool: &Pool<DB>, operation: &KeyOperation) -> Pool<DB> {
    let Some(trial) = Trial::current() else { return pool.clone() };

    // SQLite has one write lock for each file. If the keys are in the trial's file, the trial has to end.
    let is_write = !matches!(operation, KeyOperation::Get(_));
    let holds_write_lock = |lease: Arc<Lease<DB>>| DB::share_write_lock(&lease.pools.given, pool);
    if is_write && Lease::of(&trial).is_some_and(holds_write_lock) {
        trial.leave();
    }

    // Trials may hold all connections of a pool that they share with the key store. The operation then opens its own.
    if is_exhausted(pool) { empty_copy(pool) } else { pool.clone() }
}
