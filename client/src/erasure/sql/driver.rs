//! The interface between the rules of the SQL key stores and a database driver.

use std::time::Duration;

/// The kind of database behind a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyDialect {
    /// PostgreSQL.
    Postgres,
    /// MySQL and MariaDB.
    MySql,
    /// SQLite.
    Sqlite,
    /// Any other database. It gets plain statements, so its own settings decide on durability.
    Other,
}

/// A statement for a driver to execute.
#[derive(Debug, Clone)]
pub struct KeyStatement {
    /// Its placeholders are `$1` and `$2` for PostgreSQL, and `?` for other databases.
    pub sql: String,
    /// One for each placeholder, in their order.
    pub parameters: Vec<String>,
    /// Whether an explicit transaction is open afterwards. Otherwise a driver without autocommit has to commit.
    pub in_transaction: bool,
}

/// The result of a statement.
#[derive(Debug, Default)]
pub struct KeyRows {
    /// How many rows it changed.
    pub changed: u64,
    /// The rows that it returned, with each value as text.
    pub rows: Vec<Vec<String>>,
}

/// Why an operation or one of its steps failed. `E` is the driver's error.
#[derive(Debug)]
pub enum KeyFailure<E> {
    /// A retry would fail in the same way.
    Permanent(E),
    /// The statement lost to another transaction, or waited too long for a lock.
    Contention(E),
    /// The connection or the server is unusable, or did not answer in time.
    Unavailable(E),
    /// The database answers, but can't be trusted with keys. The text says why.
    Refused(String),
}

/// Performs the steps of one operation, on one connection at a time.
pub trait KeyDriver: Send {
    /// The driver's error.
    type Error: Send;

    /// Whether the driver prepares a statement with parameters in one exchange and executes it in the next. Outside of
    /// a transaction, PgBouncer may switch to another server connection in between.
    const PREPARES_SEPARATELY: bool;

    /// Takes a connection in autocommit mode. Except on SQLite, this and each later wait for that connection must fail
    /// with [`KeyFailure::Unavailable`] after `timeout`.
    fn connect(
        &mut self,
        timeout: Duration,
    ) -> impl Future<Output = Result<KeyDialect, KeyFailure<Self::Error>>> + Send;

    /// Executes a statement.
    fn execute(
        &mut self,
        statement: KeyStatement,
    ) -> impl Future<Output = Result<KeyRows, KeyFailure<Self::Error>>> + Send;

    /// Returns the connection, or closes it. It follows each [`Self::connect`], also one that failed. A driver that
    /// abandons an operation has to close the connection too, because it may have a transaction or our settings.
    fn release(&mut self, discard: bool) -> impl Future<Output = ()> + Send;

    /// Waits.
    fn sleep(&mut self, pause: Duration) -> impl Future<Output = ()> + Send;

    /// The time since the operation began.
    fn elapsed(&self) -> Duration;
}
