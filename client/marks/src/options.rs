//! The settings of a marks table and its driver.

use std::num::NonZeroUsize;
use std::time::Duration;

use waltz_protocol::planted::Planted;

use crate::dialect::Dialect;
use crate::table::TableName;

/// Describes a marks table and its driver.
#[derive(Debug, Clone)]
pub struct Options {
    /// The kind of database.
    pub dialect: Dialect,
    /// The table's name.
    pub table: TableName,
    /// Whether connections are in autocommit mode, so that a `BEGIN` statement has to open each
    /// transaction. Otherwise the driver or its framework opens them.
    pub explicit_begin: bool,
    /// Whether the first operation creates or upgrades the table, as [`Marks::migrate`](crate::Marks::migrate) does.
    pub create_table: bool,
    /// Whether the driver supports [`Step::ApplyTogether`](crate::Step::ApplyTogether).
    pub apply_together: bool,
    /// Whether a failed statement always fails the transaction that is being applied, unless the
    /// application rolls back to a savepoint. Otherwise the database decides: PostgreSQL aborts,
    /// while MySQL and SQLite go on.
    pub abort_on_error: bool,
    /// The most transactions in one database transaction.
    pub max_transactions: NonZeroUsize,
    /// A database transaction takes no more transactions once their data has this many bytes.
    pub max_bytes: usize,
    /// How long transient failures are retried.
    pub timeout: Duration,
    /// Seeds the jitter of the pauses between retries.
    pub seed: u64,
    /// The rule that a simulation breaks on purpose.
    pub planted: Planted,
}

impl Options {
    /// The defaults: `waltz_marks`, batches of 256 transactions or 4 MiB, and retries for 30 s.
    pub fn new(dialect: Dialect) -> Self {
        Self {
            dialect,
            table: TableName::default(),
            explicit_begin: false,
            create_table: false,
            apply_together: false,
            abort_on_error: false,
            max_transactions: const { NonZeroUsize::new(256).unwrap() },
            max_bytes: 4 << 20,
            timeout: Duration::from_secs(30),
            seed: 0,
            planted: Planted::NONE,
        }
    }
}
