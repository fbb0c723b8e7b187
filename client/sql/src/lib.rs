//! Keeps SQL databases up to date with Waltz: PostgreSQL, MySQL and MariaDB, SQLite.
//!
//! Create [`SqlCallbacks`] from a connection pool and a [`SqlApply`] implementation, and pass them to the client. Every
//! committed transaction is then applied exactly once and in order, even if several instances share the database, or an
//! instance or the database crashes:
//!
//! - The marks table has one row per partition, with its high-water mark and the id of the log that the mark belongs to
//!   (`log_id`). A different log is refused with `FeedError::OtherLog`. A row without a log id adopts the server's.
//! - Each batch is applied in one database transaction. It locks the row if the mark directly precedes the
//!   batch, [applies](SqlApply::apply) each transaction, and advances the mark. Transactions that another instance has
//!   applied are skipped. [`waltz_marks`] implements these rules, also for the Python and Java clients.
//! - The application gets the events that it [declares](SqlApply::events), and erasures and repairs. An instance waits at
//!   an event that only a newer release declares.
//! - The client registers a consumer for the database, so retention keeps what the database has not applied.
//! - Lost connections, deadlocks and serialization failures are retried with backoff. If the outcome of a commit is
//!   unknown, the stored mark reveals it.
//! - If the application fails, its changes are rolled back, [`SqlApply::uncaught_exception`] gets the error, and the
//!   transaction is retried.
//! - Transaction data is fetched before the database transaction begins, so no database lock is held while waiting for
//!   the cluster.
//!
//! The application's [`Connection`] can read and change rows and use savepoints. It can't commit, roll back or change
//! the isolation level.
//!
//! Contexts read through [`SqlCallbacks::read`], and their locks are checked against the mark of what they have read. If
//! the database lacks transactions that the client has applied, as after a failover to a lagging replica, the client
//! restarts its feed at the database's mark.
//!
//! A service that decides on entities passes a `ReadModel` instead of its own [`SqlApply`].
//!
//! A decision is applied in a [trial](SqlOptions::trials) before it is appended, so a value that a table refuses fails
//! one call instead of stalling the partition.
//!
//! # PostgreSQL
//!
#![cfg_attr(feature = "postgres", doc = "```no_run")]
#![cfg_attr(not(feature = "postgres"), doc = "```ignore")]
//! use waltz_client::errors::CallbackError;
//! use waltz_client::{Client, ClientConfig, Events, Transaction, Utf8};
//! use waltz_sql::sqlx::{self, Postgres, PgPool};
//! use waltz_sql::{Connection, SqlApply, SqlCallbacks};
//!
//! /// Counts how often each word was appended.
//! struct Words;
//!
//! impl SqlApply<Postgres> for Words {
//!     fn events(&self) -> Events {
//!         Events::new(["said"])
//!     }
//!
//!     async fn apply(
//!         &self,
//!         transaction: &Transaction,
//!         connection: &mut Connection<'_, Postgres>,
//!     ) -> Result<(), CallbackError> {
//!         let word: String = transaction.data(&Utf8).await?;
//!         let count = sqlx::query("INSERT INTO words VALUES ($1, 1)
//!             ON CONFLICT (word) DO UPDATE SET count = words.count + 1")
//!             .bind(word);
//!         connection.execute(count).await?;
//!         Ok(())
//!     }
//! }
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let pool = PgPool::connect("postgres://words@localhost/words").await?;
//! sqlx::query("CREATE TABLE IF NOT EXISTS words (word TEXT PRIMARY KEY, count BIGINT NOT NULL)")
//!     .execute(&pool)
//!     .await?;
//! let callbacks = SqlCallbacks::new(pool, Words);
//! callbacks.migrate().await?;
//! let client = Client::connect(ClientConfig::new(["127.0.0.1:7400"]), callbacks).await?;
//! # client.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! A database transaction that fails to serialize is retried. If applying may wait a long time for other sessions'
//! locks, set a `lock_timeout` in the pool's options.
//!
//! Behind PgBouncer, use its session mode (`pool_mode = session`), with the setting
//! `ignore_startup_parameters = extra_float_digits`. In transaction mode, a query of `sqlx` can return the rows of
//! another client's query, unless PgBouncer tracks prepared statements. [`SqlCallbacks`] detects that when it starts,
//! and refuses to run; see [`SqlOptions::allow_transaction_pooling`].
//!
//! # MySQL and MariaDB
//!
#![cfg_attr(feature = "mysql", doc = "```no_run")]
#![cfg_attr(not(feature = "mysql"), doc = "```ignore")]
//! use waltz_client::errors::CallbackError;
//! use waltz_client::{Client, ClientConfig, Events, Transaction, Utf8};
//! use waltz_sql::sqlx::{self, MySql, MySqlPool};
//! use waltz_sql::{Connection, SqlApply, SqlCallbacks};
//!
//! /// Counts how often each word was appended.
//! struct Words;
//!
//! impl SqlApply<MySql> for Words {
//!     fn events(&self) -> Events {
//!         Events::new(["said"])
//!     }
//!
//!     async fn apply(
//!         &self,
//!         transaction: &Transaction,
//!         connection: &mut Connection<'_, MySql>,
//!     ) -> Result<(), CallbackError> {
//!         let word: String = transaction.data(&Utf8).await?;
//!         let count = sqlx::query("INSERT INTO words VALUES (?, 1)
//!             ON DUPLICATE KEY UPDATE count = count + 1")
//!             .bind(word);
//!         connection.execute(count).await?;
//!         Ok(())
//!     }
//! }
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let pool = MySqlPool::connect("mysql://words@localhost/words").await?;
//! sqlx::query("CREATE TABLE IF NOT EXISTS words (word VARCHAR(100) PRIMARY KEY, count BIGINT NOT NULL)")
//!     .execute(&pool)
//!     .await?;
//! let callbacks = SqlCallbacks::new(pool, Words);
//! callbacks.migrate().await?;
//! let client = Client::connect(ClientConfig::new(["127.0.0.1:7400"]), callbacks).await?;
//! # client.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! Tables must use InnoDB, the default engine, because applying depends on database transactions.
//!
//! # SQLite
//!
#![cfg_attr(feature = "sqlite", doc = "```no_run")]
#![cfg_attr(not(feature = "sqlite"), doc = "```ignore")]
//! use waltz_client::errors::CallbackError;
//! use waltz_client::{Client, ClientConfig, Events, Transaction, Utf8};
//! use waltz_sql::sqlx::{self, Sqlite, SqlitePool};
//! use waltz_sql::{Connection, SqlApply, SqlCallbacks};
//!
//! /// Counts how often each word was appended.
//! struct Words;
//!
//! impl SqlApply<Sqlite> for Words {
//!     fn events(&self) -> Events {
//!         Events::new(["said"])
//!     }
//!
//!     async fn apply(
//!         &self,
//!         transaction: &Transaction,
//!         connection: &mut Connection<'_, Sqlite>,
//!     ) -> Result<(), CallbackError> {
//!         let word: String = transaction.data(&Utf8).await?;
//!         let count = sqlx::query("INSERT INTO words VALUES (?, 1)
//!             ON CONFLICT (word) DO UPDATE SET count = count + 1")
//!             .bind(word);
//!         connection.execute(count).await?;
//!         Ok(())
//!     }
//! }
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let options = sqlx::sqlite::SqliteConnectOptions::new().filename("words.db").create_if_missing(true);
//! let pool = SqlitePool::connect_with(options).await?;
//! sqlx::query("CREATE TABLE IF NOT EXISTS words (word TEXT PRIMARY KEY, count INTEGER NOT NULL)")
//!     .execute(&pool)
//!     .await?;
//! let callbacks = SqlCallbacks::new(pool, Words);
//! callbacks.migrate().await?;
//! let client = Client::connect(ClientConfig::new(["127.0.0.1:7400"]), callbacks).await?;
//! # client.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! [`SqlCallbacks::migrate`] switches the file to a write-ahead log, so that reading does not wait
//! for writing. There is one writer at a time: partitions of one process take turns. Other instances
//! poll at least every 50 ms, and skip transactions applied meanwhile. SQLite's write-ahead log
//! [does not work over a network file system](https://sqlite.org/wal.html): the file has to be on a disk of the
//! machine on which all its instances run.

mod apply;
mod callbacks;
mod checking;
mod compare;
mod connection;
mod database;
mod deadline;
mod driver;
mod error;
mod execute;
#[cfg(feature = "erasure")]
mod keys;
mod lease;
mod options;
mod pooler;
mod pools;
mod query;
#[cfg(feature = "entities")]
mod read_model;
mod reader;
mod shared;
mod snapshot;
pub mod testing;
#[cfg(all(test, feature = "sqlite"))]
mod tests;
mod trial;
mod watchdog;

pub use apply::SqlApply;
pub use callbacks::SqlCallbacks;
pub use compare::CompareError;
pub use connection::Connection;
pub use database::SqlDatabase;
pub use error::SqlError;
pub use error::StatementError;
#[cfg(feature = "erasure")]
pub use keys::{KeyDatabase, SqlKeyStore};
pub use options::SqlOptions;
pub use query::ReadQuery;
#[cfg(feature = "entities")]
pub use read_model::{ApplyChange, ApplyErasure, ApplyWithOrigin, ChangeOrigin, ReadModel};
pub use reader::Reader;
pub use sqlx;
pub use waltz_client::Events;
pub use waltz_marks::rows::{Cause, Comparison, Difference, RehearsalError, RowsError, Scope};
pub use waltz_marks::{
    DeclarationError, SkipTransactions, SkipTransactionsError, TableName, TableNameError,
};
