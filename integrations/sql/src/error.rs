//! The errors that keep a database from following the log, in words for its operator.

use std::time::Duration;

use thiserror::Error;
use waltz_client::{CallbackError, CreationId, DatabaseWentBack, Mark, PartitionId, TransactionId};
use waltz_marks::describe_invalid_mark;

/// Why a database could not be brought up to date. It is given to
/// [`SqlApply::uncaught_exception`](crate::SqlApply::uncaught_exception) as it is; the
/// application's own errors are, too.
#[derive(Debug, Error)]
pub enum SqlError {
    /// The database failed, and trying again would not help.
    #[error("could not {action}: {source}")]
    Database {
        /// What was tried.
        action: &'static str,
        /// Why not.
        #[source]
        source: sqlx::Error,
    },
    /// The database failed for longer than it was given.
    #[error("the database has failed for {} ms; last: {reason}", patience.as_millis())]
    Unavailable {
        /// How long it was tried, at least.
        patience: Duration,
        /// What it said last.
        reason: String,
    },
    /// A statement failed, and the application went on as if it had not.
    #[error("nothing was applied, as a statement failed: {0}")]
    StatementFailed(String),
    /// The application ended the database transaction. The partition is stopped, for all instances,
    /// until an operator has repaired its row in the marks table.
    #[error(
        "{}",
        waltz_marks::Error::<()>::TransactionEnded { partition: *partition, first: *first, last: *last }
    )]
    TransactionEnded {
        /// The partition.
        partition: PartitionId,
        /// The first that it applied.
        first: TransactionId,
        /// The last that it applied.
        last: TransactionId,
    },
    /// The database lacks what comes before a transaction: it went back in time.
    #[error(
        "partition {partition}: the database has applied up to {mark}, and this client everything before {id}: it was set back, by a failover or a restore"
    )]
    Gap {
        /// The partition.
        partition: PartitionId,
        /// What is in the database.
        mark: Mark,
        /// What would have been next.
        id: TransactionId,
    },
    /// The table holds a negative id. Below -1, it was left by [`Self::TransactionEnded`].
    #[error("{}", describe_invalid_mark(*partition, *stored))]
    NotAMark {
        /// The partition.
        partition: PartitionId,
        /// What is stored.
        stored: i64,
    },
    /// The database follows another log than the one that answered: another instance, on another
    /// cluster, has stored its own.
    #[error("partition {partition}: the database follows log {stored}, and log {log} answered")]
    OtherLog {
        /// The partition.
        partition: PartitionId,
        /// The log that is stored.
        stored: CreationId,
        /// The one that answered.
        log: CreationId,
    },
    /// The table holds what is no log.
    #[error(
        "partition {partition}: {stored:?} is stored as the log that it follows, which names none"
    )]
    NotALog {
        /// The partition.
        partition: PartitionId,
        /// What is stored.
        stored: String,
    },
    /// An id that databases can't store.
    #[error("partition {partition}: transaction {id} is beyond what the database can count")]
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
        MarksError::Application { cause: Cause::Application(error), .. } => error,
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
        MarksError::TransactionEnded { partition, first, last } => {
            SqlError::TransactionEnded { partition, first, last }
        }
        MarksError::Gap { partition, mark, id } => SqlError::Gap { partition, mark, id },
        MarksError::OtherLog { partition, stored, log, .. } => {
            SqlError::OtherLog { partition, stored, log }
        }
        MarksError::RowChanged { .. } => {
            database("store which log is followed", Cause::Database(sqlx::Error::RowNotFound))
        }
        MarksError::InvalidMark { partition, stored } => SqlError::NotAMark { partition, stored },
        MarksError::InvalidLog { partition, stored } => SqlError::NotALog { partition, stored },
        MarksError::TooLarge { partition, id } => SqlError::TooLarge { partition, id },
    }
}
