//! The SQL text of every statement on the marks table.
//!
//! Values are written as literals, so no statement depends on a driver's parameter syntax. They
//! are integers and hexadecimal ids, and [`TableName`] is a plain identifier.

use waltz_protocol::id::{CreationId, PartitionId, TransactionId};

use crate::backend::postgres_micros;
use crate::dialect::Dialect;
use crate::options::Options;
use crate::schema::{self, Examined};
use crate::settings::postgres;
use crate::table::TableName;
use crate::triggers;

/// The kind of transaction that [`Step::Begin`](crate::Step::Begin) opens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// None: each statement commits by itself.
    Autocommit,
    /// A transaction that writes.
    Write,
    /// A transaction that reads one snapshot.
    Read,
}

/// The savepoint whose existence proves that a database transaction has not ended.
pub(crate) const SAVEPOINT: &str = "waltz_batch";

/// A statement for the driver to execute. It has no parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    /// The text, which a real database executes.
    pub sql: String,
    /// The meaning, which the simulated database executes.
    pub purpose: Purpose,
    /// The columns that the statement expects.
    pub layout: Layout,
}

/// The columns of a marks table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// `next_id` and `log_id`.
    Current,
    /// `next_id` only, as 0.1.0 (01b2313) created it.
    WithoutLog,
    /// `HIGH_WATER_MARK`, as WePay's Waltz created it.
    WePay,
}

/// What a [`Statement`] does. Marks are the values as the column stores them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Purpose {
    /// Any statement that is not about a row of the marks table: a definition, a setting, or a query of the catalog.
    Define(String),
    /// Returns the mark of a partition and, in the current layout, its log.
    Read { partition: PartitionId },
    /// Inserts the row of a partition. It may fail if the row exists.
    Insert { partition: PartitionId, mark: i64 },
    /// Stores a log in a row that names none. With `former`, it replaces that log instead, if the
    /// mark is at most the given one.
    Follow { partition: PartitionId, log: CreationId, former: Option<(CreationId, i64)> },
    /// Sets the mark `to` a claim if it is `from`, and the row names `log` or none.
    Claim { partition: PartitionId, from: Option<i64>, to: i64, log: Option<CreationId> },
    /// Sets the savepoint that [`Self::CheckTransaction`] looks for.
    Savepoint,
    /// Fails, or on PostgreSQL returns no row, if the database transaction has ended since the claim.
    CheckTransaction,
    /// Replaces the claim `from` by the mark `to`.
    Finish { partition: PartitionId, from: i64, to: i64 },
    /// Stops a partition by storing a `claim` permanently, unless one is stored already.
    Stop { partition: PartitionId, claim: i64 },
}

/// The value that marks a row as claimed for a batch. It is a valid mark in no layout.
pub(crate) fn claim_of(first: i64) -> i64 {
    -2 - first
}

/// The first transaction of the batch that a stored value claims, if it is a claim.
pub(crate) fn claimed_from(stored: i64) -> Option<TransactionId> {
    u64::try_from((-2_i64).checked_sub(stored)?).ok().map(TransactionId)
}

impl Layout {
    /// The value that the table stores when `next` is the first transaction that is not applied.
    pub(crate) fn encode(self, next: i64) -> i64 {
        next - i64::from(self == Self::WePay)
    }

    /// The inverse of [`Self::encode`]; `None` if the value is not a mark.
    pub(crate) fn decode(self, stored: i64) -> Option<TransactionId> {
        u64::try_from(stored.checked_add((self == Self::WePay).into())?).ok().map(TransactionId)
    }

    /// How many columns of the table a [`Purpose::Read`] returns.
    pub(crate) fn columns_read(self) -> usize {
        if self == Self::Current { 2 } else { 1 }
    }

    pub(crate) fn column(self) -> &'static str {
        if self == Self::WePay { "HIGH_WATER_MARK" } else { "next_id" }
    }
}

/// Creating a table that another session is creating is an error in PostgreSQL, so sessions take
/// turns. The number is "waltz" in ASCII.
pub(crate) const POSTGRES_LOCK_DEFINITIONS: &str =
    "SELECT 1 FROM pg_advisory_xact_lock(512735605882)";

impl Statement {
    pub(crate) fn new(options: &Options, layout: Layout, purpose: Purpose) -> Self {
        Self { sql: text(options, layout, &purpose), purpose, layout }
    }
}

fn text(options: &Options, layout: Layout, purpose: &Purpose) -> String {
    let Options { dialect, table, .. } = options;
    let column = layout.column();
    let is_postgres = *dialect == Dialect::Postgres;
    let set = |mark: i64, PartitionId(partition): PartitionId| {
        format!("UPDATE {table} SET {column} = {mark} WHERE partition_id = {partition}")
    };
    match *purpose {
        Purpose::Define(ref sql) => sql.clone(),
        Purpose::Read { partition } => read(options, layout, partition, None),
        Purpose::Insert { partition: PartitionId(partition), mark } => {
            let row = format!("INTO {table} (partition_id, {column}) VALUES ({partition}, {mark})");
            match dialect {
                Dialect::Postgres | Dialect::Sqlite => {
                    format!("INSERT {row} ON CONFLICT DO NOTHING")
                }
                Dialect::MySql => format!("INSERT IGNORE {row}"),
                Dialect::Other => format!("INSERT {row}"),
            }
        }
        Purpose::Follow { partition: PartitionId(partition), log, former } => {
            let was = former.map_or("log_id IS NULL".to_owned(), |(former, mark)| {
                format!("log_id = '{former}' AND {column} BETWEEN 0 AND {mark}")
            });
            format!(
                "UPDATE {table} SET log_id = '{log}' WHERE partition_id = {partition} AND {was}"
            )
        }
        Purpose::Claim { partition, from, to, log } => {
            let mut sql = set(to, partition);
            sql.extend(from.map(|from| format!(" AND {column} = {from}")));
            sql.extend(log.map(|log| format!(" AND (log_id IS NULL OR log_id = '{log}')")));
            sql
        }
        Purpose::Savepoint => format!("SAVEPOINT {SAVEPOINT}"),
        Purpose::CheckTransaction if is_postgres => postgres::RESTORE_ROLE.to_owned(),
        Purpose::CheckTransaction => format!("RELEASE SAVEPOINT {SAVEPOINT}"),
        Purpose::Finish { partition, from, to } => {
            let mut sql = format!("{} AND {column} = {from}", set(to, partition));
            if is_postgres {
                let has_not_ended = postgres::HAS_NOT_ENDED;
                let seqscan = postgres::RESTORE_SEQSCAN;
                sql += &format!(
                    " AND {has_not_ended} RETURNING current_setting('waltz.changed_object'), \
                     current_setting('waltz.triggers'), {seqscan}"
                );
            }
            sql
        }
        Purpose::Stop { partition, claim } => {
            format!("{} AND {column} >= -1", set(claim, partition))
        }
    }
}

/// The text of a [`Purpose::Read`], optionally with a further column.
pub(crate) fn read(
    Options { table, .. }: &Options,
    layout: Layout,
    PartitionId(partition): PartitionId,
    further: Option<String>,
) -> String {
    let column = layout.column();
    let log = if layout == Layout::Current { ", log_id" } else { "" };
    let further = further.map(|expression| format!(", {expression}")).unwrap_or_default();
    format!("SELECT {column}{log}{further} FROM {table} WHERE partition_id = {partition}")
}

/// The statements before a [`Purpose::Finish`] on PostgreSQL, which returns the object that a migration has changed, and
/// a scan of the [`triggers`]. Deferred triggers run first, because they use tables too.
pub(crate) fn postgres_before_finish(options: &Options, examined: Examined) -> [String; 3] {
    let changed = schema::postgres_changed_object(examined, options.planted);
    [
        "SET CONSTRAINTS ALL IMMEDIATE".to_owned(),
        // A setting affects only the plans of later statements.
        format!("SELECT {}", postgres::DISABLE_SEQSCAN),
        format!(
            "SELECT set_config('waltz.changed_object', concat({changed}), true), \
             set_config('waltz.triggers', concat({}), true)",
            triggers::scan()
        ),
    ]
}

/// The expression that takes the [`batch_lock`].
pub(crate) fn announce_batch(Options { table, .. }: &Options, partition: PartitionId) -> String {
    format!("pg_try_advisory_xact_lock({})", batch_lock(table, partition))
}

/// The key of the advisory lock that a batch holds on PostgreSQL, for observers to wait on. Waiting for the row lock
/// would make them write. No result depends on this lock, so only the trials of independent partitions queue for it.
fn batch_lock(table: &TableName, PartitionId(partition): PartitionId) -> String {
    format!("'{table}'::regclass::oid::int, {}", partition.cast_signed())
}

/// Waits on PostgreSQL for the end of the partition's running batch, if the mark is below `end`.
pub(crate) fn await_batch(
    Options { table, .. }: &Options,
    layout: Layout,
    partition: PartitionId,
    end: i64,
) -> String {
    let key = batch_lock(table, partition);
    let column = layout.column();
    format!(
        "SELECT {}, pg_advisory_xact_lock_shared({key}) FROM {table} WHERE partition_id = {} AND {column} < {end}",
        postgres::limit_lock_wait(),
        partition.0
    )
}

/// Waits on PostgreSQL for the partition's running batch, and then takes a new snapshot. With the older one, locking the
/// mark would fail. The session holds the lock only within this text, so it is safe behind a pooler.
pub(crate) fn queue_for_mark(Options { table, .. }: &Options, partition: PartitionId) -> String {
    let key = batch_lock(table, partition);
    let limit = postgres::limit_lock_wait();
    let waited = postgres_micros("clock_timestamp() - statement_timestamp()");
    format!(
        "SELECT {limit}, pg_advisory_lock({key}), set_config('waltz.waited', {waited}::text, false); COMMIT AND CHAIN; \
         SELECT pg_advisory_xact_lock({key}), pg_advisory_unlock({key})"
    )
}

/// How many microseconds [`queue_for_mark`] has waited.
pub(crate) const WAITED: &str = "current_setting('waltz.waited')";

/// Locks the marks of all partitions, on PostgreSQL and MySQL.
pub(crate) fn lock_all_marks(Options { dialect, table, .. }: &Options) -> String {
    match dialect {
        Dialect::Postgres => format!("LOCK {table} IN SHARE ROW EXCLUSIVE MODE"),
        _ => format!("SELECT COUNT(*) FROM {table} FOR UPDATE"),
    }
}

const MYSQL_REPEATABLE_READ: &str = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ";

/// The statements that open the snapshot of a decision. On MySQL the read of the mark then fixes the snapshot, so the
/// schema version can be read before.
pub(crate) fn begin_decision(options: &Options) -> Vec<String> {
    match options.dialect {
        Dialect::MySql => {
            vec![MYSQL_REPEATABLE_READ.to_owned(), "START TRANSACTION READ ONLY".to_owned()]
        }
        _ => begin(options, Mode::Read),
    }
}

/// The statements that open a serializable transaction or a snapshot.
pub(crate) fn begin(options: &Options, mode: Mode) -> Vec<String> {
    let postgres = if options.explicit_begin { "BEGIN" } else { "SET TRANSACTION" };
    match (options.dialect, mode) {
        (_, Mode::Autocommit) | (Dialect::Other, _) => Vec::new(),
        (Dialect::Postgres, Mode::Write) => {
            vec![format!("{postgres} ISOLATION LEVEL SERIALIZABLE READ WRITE")]
        }
        (Dialect::Postgres, Mode::Read) => {
            vec![format!("{postgres} ISOLATION LEVEL REPEATABLE READ READ ONLY")]
        }
        // The level applies to the next transaction only, so the session keeps its own.
        (Dialect::MySql, Mode::Write) => vec![
            "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE".to_owned(),
            "START TRANSACTION READ WRITE".to_owned(),
        ],
        (Dialect::MySql, Mode::Read) => vec![
            MYSQL_REPEATABLE_READ.to_owned(),
            "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY".to_owned(),
        ],
        (Dialect::Sqlite, _) => {
            Vec::from_iter(options.explicit_begin.then(|| "BEGIN DEFERRED".to_owned()))
        }
    }
}

/// The statements that open a transaction for table definitions. `None` where definitions are not
/// transactional.
pub(crate) fn begin_definitions(options: &Options) -> Option<Vec<String>> {
    let begin = |sql: &str| options.explicit_begin.then(|| sql.to_owned()).into_iter();
    match options.dialect {
        Dialect::Postgres => Some(begin("BEGIN").collect()),
        Dialect::Sqlite => Some(begin("BEGIN IMMEDIATE").collect()),
        Dialect::MySql | Dialect::Other => None,
    }
}

/// The statement that prepares the database outside of any transaction. With a write-ahead log,
/// SQLite's readers don't wait for its writer.
pub(crate) fn prepare_database(options: &Options) -> Option<String> {
    (options.dialect == Dialect::Sqlite).then(|| "PRAGMA journal_mode = WAL".to_owned())
}

pub(crate) fn create_table(Options { dialect, table, .. }: &Options) -> String {
    let columns =
        "(partition_id BIGINT NOT NULL PRIMARY KEY, next_id BIGINT NOT NULL, log_id VARCHAR(16))";
    match dialect {
        Dialect::Postgres | Dialect::Sqlite => {
            format!("CREATE TABLE IF NOT EXISTS {table} {columns}")
        }
        Dialect::MySql => format!("CREATE TABLE IF NOT EXISTS {table} {columns} ENGINE = InnoDB"),
        Dialect::Other => format!("CREATE TABLE {table} {columns}"),
    }
}

pub(crate) fn add_log_column(Options { table, .. }: &Options) -> String {
    format!("ALTER TABLE {table} ADD COLUMN log_id VARCHAR(16)")
}
