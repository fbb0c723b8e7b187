//! A key store for erasure, in the table `waltz_keys`.

use sqlx::{AssertSqlSafe, Pool};
use waltz_client::CallbackError;
use waltz_client::erasure::{KeyStore, KeyTable};

/// Stores the keys of a [`Vault`](waltz_client::erasure::Vault). The log can't rebuild this table, so give it a database
/// of its own, and back that up.
#[derive(Debug)]
pub struct SqlKeyStore<DB: sqlx::Database>(Pool<DB>);

impl<DB: sqlx::Database> SqlKeyStore<DB> {
    /// Uses a pool of connections to the primary database, and creates the table if it is missing.
    ///
    /// # Errors
    /// When the table can't be created or read.
    pub async fn open(pool: Pool<DB>) -> Result<Self, CallbackError>
    where
        Self: KeyStore,
        for<'c> &'c Pool<DB>: sqlx::Executor<'c, Database = DB>,
    {
        // The statement can fail although the table exists: in a race, or for lack of the privilege.
        let failure = sqlx::raw_sql(KeyTable::CREATE).execute(&pool).await.err();
        let store = Self(pool);
        store.get("").await.map_err(|error| failure.map_or(error, Into::into))?;
        Ok(store)
    }
}

impl<DB: sqlx::Database> Clone for SqlKeyStore<DB> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

fn sql<DB: crate::SqlDatabase>(statement: &str) -> AssertSqlSafe<String> {
    AssertSqlSafe(match DB::DIALECT {
        waltz_marks::Dialect::Postgres => statement.to_owned(),
        _ => statement.replace("$1", "?").replace("$2", "?"),
    })
}

macro_rules! key_store {
    ($feature:literal, $database:ty) => {
        #[cfg(feature = $feature)]
        impl KeyStore for SqlKeyStore<$database> {
            async fn get(&self, name: &str) -> Result<Option<String>, CallbackError> {
                let query = sqlx::query_scalar(sql::<$database>(KeyTable::GET));
                Ok(query.bind(name).fetch_optional(&self.0).await?)
            }

            async fn insert(&self, name: &str, value: &str) -> Result<(), CallbackError> {
                let query = sqlx::query(sql::<$database>(KeyTable::INSERT));
                Ok(query.bind(value).bind(name).execute(&self.0).await.map(drop)?)
            }

            async fn update(&self, name: &str, value: &str) -> Result<(), CallbackError> {
                let query = sqlx::query(sql::<$database>(KeyTable::UPDATE));
                Ok(query.bind(value).bind(name).execute(&self.0).await.map(drop)?)
            }
        }
    };
}

key_store!("postgres", sqlx::Postgres);
key_store!("mysql", sqlx::MySql);
key_store!("sqlite", sqlx::Sqlite);
