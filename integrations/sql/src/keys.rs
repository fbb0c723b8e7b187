//! A key store for erasure, in the table `waltz_keys`.

use std::collections::BTreeMap;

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
    AssertSqlSafe(match is_postgres::<DB>() {
        true => statement.to_owned(),
        false => statement.replace("$1", "?").replace("$2", "?"),
    })
}

fn is_postgres<DB: crate::SqlDatabase>() -> bool {
    DB::DIALECT == waltz_marks::Dialect::Postgres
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

            async fn get_entries(
                &self,
                names: &[String],
            ) -> Result<BTreeMap<String, String>, CallbackError> {
                let (sql, parameters) = KeyTable::get_entries(is_postgres::<$database>(), names);
                let mut query = sqlx::query_as::<$database, (String, String)>(AssertSqlSafe(sql));
                for parameter in parameters {
                    query = query.bind(parameter);
                }
                Ok(query.fetch_all(&self.0).await?.into_iter().collect())
            }

            async fn insert_entries(
                &self,
                entries: &[(String, String)],
            ) -> Result<usize, CallbackError> {
                let (sql, parameters) =
                    KeyTable::insert_entries(is_postgres::<$database>(), entries);
                let mut query = sqlx::query::<$database>(AssertSqlSafe(sql));
                for parameter in parameters {
                    query = query.bind(parameter);
                }
                Ok(query.execute(&self.0).await?.rows_affected().try_into()?)
            }
        }
    };
}

key_store!("postgres", sqlx::Postgres);
key_store!("mysql", sqlx::MySql);
key_store!("sqlite", sqlx::Sqlite);
