//! Keeps SQL databases up to date with Waltz: PostgreSQL, MySQL and MariaDB, SQLite.
//!
//! A service gives a pool of connections and an application to [`SqlCallbacks`], and these to its
//! client. Every committed transaction is then applied exactly once, in order, however many
//! instances of the service share the database and whenever any of them, or the database, stops:
//!
//! - A table has a row for each partition: its id, its high-water mark, and the log that the mark
//!   belongs to (`log_id`). Another log is refused with `FeedError::OtherLog`; a row that names
//!   none takes the next one that answers.
//! - A batch of transactions is applied in one serializable database transaction, which locks the
//!   row if the mark is right before the batch, has the application [apply](SqlApply::apply) each
//!   transaction, and moves the mark. What another instance has applied is skipped. [`waltz_marks`]
//!   has these rules, for the Python and Java clients too.
//! - Lost connections, deadlocks and serialization failures are tried again after a pause. If it
//!   is not known whether a commit succeeded, the mark tells.
//! - If the application fails, its changes are rolled back, [`SqlApply::uncaught_exception`] gets
//!   the error, and the transaction comes again.
//! - The data of transactions is loaded before the database transaction begins: no database lock
//!   is ever held while the log is waited for.
//!
//! The application's [`Connection`] takes statements that read and change rows, and savepoints.
//! It can't commit, roll back or change the isolation.
//!
//! Contexts read with [`SqlCallbacks::snapshot`]: one state of the database together with its mark, by which
//! the log then judges what they decided. If the database lacks what the client has applied, as after a
//! failover to a copy that lagged behind, the client goes back to where the database is.
//!
//! # PostgreSQL
//!
#![cfg_attr(feature = "postgres", doc = "```no_run")]
#![cfg_attr(not(feature = "postgres"), doc = "```ignore")]
//! use waltz_client::{CallbackError, Client, ClientConfig, Transaction, Utf8};
//! use waltz_sql::sqlx::{self, Postgres, PgPool};
//! use waltz_sql::{Connection, SqlApply, SqlCallbacks};
//!
//! /// Counts how often each word was appended.
//! struct Words;
//!
//! impl SqlApply<Postgres> for Words {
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
//! Two transactions that could not have happened one after the other don't both commit; the second
//! is tried again. A transaction that can wait for locks of others for long needs a
//! `lock_timeout`, among the options of the pool.
//!
//! Behind PgBouncer, use its session mode (`pool_mode = session`), with the setting
//! `ignore_startup_parameters = extra_float_digits`. **In transaction mode a query can give the rows of
//! another client's query, without an error.** `sqlx` prepares a statement in one step and executes it in
//! the next, and PgBouncer may take another connection in between. `statement-cache-capacity=0` in the URL
//! of the pool and `persistent(false)` for a query don't help: it is with them that this happens.
//!
//! # MySQL and MariaDB
//!
#![cfg_attr(feature = "mysql", doc = "```no_run")]
#![cfg_attr(not(feature = "mysql"), doc = "```ignore")]
//! use waltz_client::{CallbackError, Client, ClientConfig, Transaction, Utf8};
//! use waltz_sql::sqlx::{self, MySql, MySqlPool};
//! use waltz_sql::{Connection, SqlApply, SqlCallbacks};
//!
//! /// Counts how often each word was appended.
//! struct Words;
//!
//! impl SqlApply<MySql> for Words {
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
//! Tables have to be InnoDB's, as they are by default: others know no transactions.
//!
//! # SQLite
//!
#![cfg_attr(feature = "sqlite", doc = "```no_run")]
#![cfg_attr(not(feature = "sqlite"), doc = "```ignore")]
//! use waltz_client::{CallbackError, Client, ClientConfig, Transaction, Utf8};
//! use waltz_sql::sqlx::{self, Sqlite, SqlitePool};
//! use waltz_sql::{Connection, SqlApply, SqlCallbacks};
//!
//! /// Counts how often each word was appended.
//! struct Words;
//!
//! impl SqlApply<Sqlite> for Words {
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
//! look again every 50 ms or sooner, and pass over what was applied meanwhile. SQLite's write-ahead log
//! [does not work over a network file system](https://sqlite.org/wal.html): the file has to be on a disk of the
//! machine on which all its instances run.

mod callbacks;
mod connection;
mod database;
mod driver;
mod error;
mod options;
mod snapshot;
mod statement;
#[cfg(all(test, feature = "sqlite"))]
mod tests;

pub use callbacks::{SqlApply, SqlCallbacks};
pub use connection::{Connection, StatementError};
pub use database::SqlDatabase;
pub use error::SqlError;
pub use options::SqlOptions;
pub use sqlx;
pub use waltz_marks::{TableName, TableNameError};
