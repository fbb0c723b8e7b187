//! `SqlError`, and its conversion from the errors of `waltz-marks`.

use std::time::Duration;

use thiserror::Error;
use waltz_client::errors::{DatabaseWentBack, NotYetKnown};
use waltz_client::{CallbackError, CreationId, Mark, PartitionId, TransactionId};
use waltz_marks::{DeclarationError, Refusal, describe_invalid_mark};

/// Why a database could not be brought up to date. Like the application's own errors, it is passed unchanged to
/// [`SqlApply::uncaught_exception`](crate::SqlApply::uncaught_exception).
#[derive(Debug, Error)]
pub enum SqlError {
    /// The database failed, and trying again would not help.
    #[error("could not {action}: {source}")]
    Database {
        /// The action that failed.
        action: &'static str,
        /// The database's error.
        #[source]
        source: sqlx::Error,
    },
    /// Transient failures lasted longer than [`SqlOptions::patience`](crate::SqlOptions::patience).
    #[error("the database has failed for {} ms; last: {reason}", patience.as_millis())]
    Unavailable {
        /// The timeout that expired.
        patience: Duration,
        /// The most recent error.
        reason: String,
    },
    /// A statement failed, and the application ignored the error.
    #[error("nothing was applied, as a statement failed: {0}")]
    StatementFailed(String),
    /// A read model has reached a repair after it has applied the change that the repair replaces. It has to be rebuilt.
    #[error("{}", waltz_marks::Error::<()>::LateRepair { partition: *partition, repair: *repair })]
    LateRepair {
        /// The partition.
        partition: PartitionId,
        /// The transaction that holds the repair.
        repair: TransactionId,
    },
    /// The application ended the database transaction. The partition is stopped, for all instances,
    /// until an operator has repaired its row in the marks table.
    #[error(
        "{}",
        waltz_marks::Error::<()>::TransactionEnded { partition: *partition, first: *first, last: *last }
    )]
    TransactionEnded {
        /// The partition.
        partition: PartitionId,
        /// The first transaction of the batch.
        first: TransactionId,
        /// The last transaction of the batch.
        last: TransactionId,
    },
    /// The database lacks transactions that the client has already applied, as after a failover or a restore.
    #[error(
        "partition {partition}: the database has applied up to {mark}, but this client has applied everything before {id}: the database was set back by a failover or a restore"
    )]
    Gap {
        /// The partition.
        partition: PartitionId,
        /// The mark in the database.
        mark: Mark,
        /// The transaction that the client would apply next.
        id: TransactionId,
    },
    /// The database has lost its record of the declared events, so the client restarts the partition's feed.
    #[error(
        "partition {partition}: the database no longer records the declared events, so it was restored or an event was retired"
    )]
    Replaced {
        /// The partition.
        partition: PartitionId,
    },
    /// The table holds a negative id. Below -1, it was left by [`Self::TransactionEnded`].
    #[error("{}", describe_invalid_mark(*partition, *stored))]
    NotAMark {
        /// The partition.
        partition: PartitionId,
        /// The value in the marks table.
        stored: i64,
    },
    /// The log id in the database differs from the server's, for example because an instance that is connected to
    /// another cluster stored it.
    #[error(
        "partition {partition}: the database follows log {stored}, but the server has log {log}"
    )]
    OtherLog {
        /// The partition.
        partition: PartitionId,
        /// The log id in the marks table.
        stored: CreationId,
        /// The id of the server's log.
        log: CreationId,
    },
    /// The `log_id` in the marks table is not a valid log id.
    #[error("partition {partition}: {stored:?} in the marks table is not a valid log id")]
    NotALog {
        /// The partition.
        partition: PartitionId,
        /// The value in the marks table.
        stored: String,
    },
    /// A transaction or the database contradicts the declared events, tables or generated columns.
    #[error(transparent)]
    Declaration(DeclarationError),
    /// A transaction id does not fit a `BIGINT`.
    #[error("partition {partition}: transaction {id} is too large for the marks table")]
    TooLarge {
        /// The partition.
        partition: PartitionId,
        /// The id.
        id: TransactionId,
    },
}

/// An error of the driver, which the state machine hands back unchanged.
#[derive(Debug)]
pub(crate) enum Cause {
    Database(sqlx::Error),
    Application(CallbackError),
}

type MarksError = waltz_marks::Error<Cause>;

/// Converts an error for the client. The application's own errors stay as they are.
pub(crate) fn callback_error(error: MarksError) -> CallbackError {
    match error {
        MarksError::Application { cause: Cause::Application(error), .. }
        | MarksError::Database { cause: Cause::Application(error), .. } => error,
        _ if error.is_left_to_newer() => NotYetKnown::new(sql_error(error)).into(),
        _ if error.went_back() => DatabaseWentBack::new(sql_error(error)).into(),
        _ => sql_error(error).into(),
    }
}

pub(crate) fn sql_error(error: MarksError) -> SqlError {
    let database = |action, cause| match cause {
        Cause::Database(source) => SqlError::Database { action, source },
        Cause::Application(error) => SqlError::StatementFailed(error.to_string()),
    };
    match error {
        MarksError::Application { cause, .. } => database("apply a transaction", cause),
        MarksError::Database { action, cause, .. } => database(action, cause),
        MarksError::Unavailable { timeout, reason, .. } => {
            SqlError::Unavailable { patience: timeout, reason }
        }
        MarksError::StatementFailed(reason) => SqlError::StatementFailed(reason),
        MarksError::LateRepair { partition, repair } => SqlError::LateRepair { partition, repair },
        MarksError::TransactionEnded { partition, first, last } => {
            SqlError::TransactionEnded { partition, first, last }
        }
        MarksError::Gap { partition, mark, id } => SqlError::Gap { partition, mark, id },
        MarksError::OtherLog { partition, stored, log, .. } => {
            SqlError::OtherLog { partition, stored, log }
        }
        MarksError::IncompleteGroup { .. } => database(
            "apply a transaction",
            Cause::Database(sqlx::Error::InvalidArgument(error.to_string())),
        ),
        MarksError::Replaced { partition } => SqlError::Replaced { partition },
        MarksError::RowChanged { .. } => {
            database("store which log is followed", Cause::Database(sqlx::Error::RowNotFound))
        }
        MarksError::InvalidMark { partition, stored } => SqlError::NotAMark { partition, stored },
        MarksError::InvalidLog { partition, stored } => SqlError::NotALog { partition, stored },
        MarksError::Declaration(error) => SqlError::Declaration(error),
        MarksError::TooLarge { partition, id } => SqlError::TooLarge { partition, id },
    }
}

/// Why a statement was not executed, or failed.
#[derive(Debug, Error)]
pub enum StatementError {
    /// The statement could end or change the database transaction.
    #[error(
        "this {word:?} statement is not allowed while applying a transaction, because it could end or change the database transaction; allowed are savepoints that the same call has set, and {}",
        allowed.join(", ")
    )]
    Refused {
        /// The statement's first keyword.
        word: String,
        /// The keywords that a statement may start with.
        allowed: &'static [&'static str],
    },
    /// The SQL text contains more than one statement.
    #[error("several statements at once are not allowed while applying a transaction")]
    Several,
    /// An earlier statement failed with this error, so the database transaction will be rolled back.
    #[error("an earlier statement failed, so this one was not executed: {0}")]
    Ended(String),
    /// The database failed.
    #[error(transparent)]
    Database(#[from] sqlx::Error),
}

/// Converts the error of a decision's statement. The texts of [`StatementError`] are about applying.
pub(crate) fn reader_error(error: StatementError) -> sqlx::Error {
    sqlx::Error::InvalidArgument(match error {
        StatementError::Database(error) => return error,
        StatementError::Refused { word, allowed } => {
            Refusal::Statement { word, allowed }.to_string()
        }
        StatementError::Several => {
            "a decision has to execute its statements one at a time".to_owned()
        }
        StatementError::Ended(_) => error.to_string(),
    })
}
