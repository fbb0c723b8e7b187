//! The types of `waltz-marks` and `waltz-sql`.

use std::num::NonZeroUsize;
use std::ops::Range;
use std::time::Duration;

use waltz_client::{CreationId, Mark, PartitionId, Planted, TransactionId};
use waltz_marks::{
    Accepted, Applied, Cell, Dialect, Error, Failure, FailureKind, Layout, Loaded, Mode, Next,
    Options, Position, Purpose, Refusal, Reply, Rows, Statement, Step, TableName,
};
use waltz_sql::{SqlError, StatementError};

use super::Argument;

released! {
    struct Applied<Argument> { count: usize, error: Option<Error<Argument>> };
    enum Dialect { Postgres, MySql, Sqlite, Other };
    enum Error<Argument> {
        IncompleteGroup { partition: PartitionId, first: TransactionId },
        Application { reason: String, cause: Argument },
        Database { action: &'static str, reason: String, cause: Argument },
        Unavailable { timeout: Duration, reason: String, cause: Option<Argument> },
        StatementFailed(String),
        TransactionEnded { partition: PartitionId, first: TransactionId, last: TransactionId },
        Gap { partition: PartitionId, mark: Mark, id: TransactionId },
        OtherLog { partition: PartitionId, stored: CreationId, log: CreationId, has_changed: bool },
        RowChanged { partition: PartitionId },
        InvalidMark { partition: PartitionId, stored: i64 },
        InvalidLog { partition: PartitionId, stored: String },
        TooLarge { partition: PartitionId, id: TransactionId },
    };
    struct Failure {
        kind: FailureKind, sqlstate: Option<String>, code: Option<i64>, message: String,
    };
    enum FailureKind { Application, Connection, Operational, Database };
    struct Accepted { count: usize, is_about_savepoint: bool };
    enum Refusal {
        Statement { word: String, allowed: &'static [&'static str] },
        Savepoint { word: String, name: String },
        Aborted(String),
    };
    struct Options {
        dialect: Dialect, table: TableName, explicit_begin: bool, create_table: bool,
        apply_together: bool, abort_on_error: bool, max_transactions: NonZeroUsize,
        max_bytes: usize, timeout: Duration, seed: u64, planted: Planted,
    };
    enum Step {
        Load(Range<usize>),
        Begin { mode: Mode, statements: Vec<String> },
        Execute(Statement),
        Apply(usize),
        ApplyTogether(Range<usize>),
        Commit,
        Release { discard: bool },
        Sleep(Duration),
        Warn(String),
    };
    enum Mode { Autocommit, Write, Read };
    enum Reply<Argument> {
        Done,
        Loaded(Vec<Loaded>),
        Rows(Rows),
        Declined,
        Failed(Failure, Argument),
    };
    struct Rows { count: u64, first: Vec<Cell> };
    enum Cell { Null, Number(i64), Text(String) };
    enum Next<Argument> { Step(Step), End(Argument) };
    struct Loaded { bytes: usize, group_continues: bool };
    struct Position { mark: Mark, log: Option<CreationId> };
    struct Statement { sql: String, purpose: Purpose, layout: Layout };
    enum Layout { Current, WithoutLog, WePay };
    enum Purpose {
        Define(String),
        Read { partition: PartitionId },
        Insert { partition: PartitionId, mark: i64 },
        Follow { partition: PartitionId, log: CreationId, former: Option<(CreationId, i64)> },
        Claim { partition: PartitionId, from: Option<i64>, to: i64, log: Option<CreationId> },
        Savepoint,
        CheckTransaction,
        Finish { partition: PartitionId, from: i64, to: i64 },
        Stop { partition: PartitionId, claim: i64 },
    };
    enum StatementError {
        Refused { word: String, allowed: &'static [&'static str] },
        Several,
        Ended(String),
        Database(waltz_sql::sqlx::Error),
    };
    enum SqlError {
        Database { action: &'static str, source: waltz_sql::sqlx::Error },
        Unavailable { patience: Duration, reason: String },
        StatementFailed(String),
        TransactionEnded { partition: PartitionId, first: TransactionId, last: TransactionId },
        Gap { partition: PartitionId, mark: Mark, id: TransactionId },
        NotAMark { partition: PartitionId, stored: i64 },
        OtherLog { partition: PartitionId, stored: CreationId, log: CreationId },
        NotALog { partition: PartitionId, stored: String },
        TooLarge { partition: PartitionId, id: TransactionId },
    };
}
