//! The errors of operations on the marks table.

use std::time::Duration;

use thiserror::Error;
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};

use crate::statement::claimed_from;

/// Why an operation failed. `E` is the driver's own error type, which is handed back unchanged.
#[derive(Debug, Error)]
pub enum Error<E> {
    /// The callbacks were given only a part of an atomic group, so they can't apply it in one database transaction.
    #[error(
        "transaction {first} of partition {partition} belongs to an atomic group, and came without the rest of it; callbacks that wrap the database's must pass on whole batches"
    )]
    IncompleteGroup {
        /// The partition.
        partition: PartitionId,
        /// The first transaction that was given.
        first: TransactionId,
    },
    /// The application failed to apply a transaction, or its data could not be loaded.
    #[error("{reason}")]
    Application {
        /// The error's text.
        reason: String,
        /// The error.
        cause: E,
    },
    /// The database failed, and a retry would not help.
    #[error("could not {action}: {reason}")]
    Database {
        /// What was attempted.
        action: &'static str,
        /// The error's text.
        reason: String,
        /// The error.
        cause: E,
    },
    /// Transient failures went on for longer than [`Options::timeout`](crate::Options::timeout).
    #[error("the database has failed for {} ms; last: {reason}", timeout.as_millis())]
    Unavailable {
        /// How long the operation was retried.
        timeout: Duration,
        /// The last error's text.
        reason: String,
        /// The last error, unless the application caught it.
        cause: Option<E>,
    },
    /// The application caught the error of a statement, and the database transaction could not go on. A rebuild also
    /// gets this error for a write to another copy's table.
    #[error("nothing was applied, as a statement failed: {0}")]
    StatementFailed(String),
    /// A read model has reached a repair after it has applied the change that the repair replaces.
    #[error(
        "the marks table has no row for the repair in transaction {repair} of partition {partition}. So this read model has already applied the change that the repair replaces, and it can't undo that. Rebuild the read model from empty tables, which applies the repair in that change's place. The entities themselves keep working"
    )]
    LateRepair {
        /// The partition.
        partition: PartitionId,
        /// The transaction that holds the repair.
        repair: TransactionId,
    },
    /// A commit or rollback got past the guard. The partition is stopped.
    #[error(
        "the application ended the database transaction while it applied transactions {first} to {last} of partition {partition}, so some of them may be applied in part. {REPAIR}"
    )]
    TransactionEnded {
        /// The partition.
        partition: PartitionId,
        /// The first transaction of the batch.
        first: TransactionId,
        /// The last transaction of the batch.
        last: TransactionId,
    },
    /// The database lacks transactions that the client has applied.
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
    /// The database has lost its record of the declared events.
    #[error(
        "partition {partition}: the database no longer records the declared events, so it was restored or an event was retired"
    )]
    Replaced {
        /// The partition.
        partition: PartitionId,
    },
    /// The row names another log than the one that the client follows.
    #[error(
        "partition {partition}: the database follows log {stored}, but the server has log {log}"
    )]
    OtherLog {
        /// The partition.
        partition: PartitionId,
        /// The log in the row.
        stored: CreationId,
        /// The log that the client follows.
        log: CreationId,
        /// Whether the row has changed since the client read it.
        has_changed: bool,
    },
    /// The row was removed or reset while its log was being stored.
    #[error("partition {partition}: its row in the marks table was removed or reset meanwhile")]
    RowChanged {
        /// The partition.
        partition: PartitionId,
    },
    /// The row holds a negative id: see [`describe_invalid_mark`].
    #[error("{}", describe_invalid_mark(*partition, *stored))]
    InvalidMark {
        /// The partition.
        partition: PartitionId,
        /// The value in the row.
        stored: i64,
    },
    /// The row's `log_id` is not a hexadecimal number.
    #[error("partition {partition}: {stored:?} in the marks table is not a valid log id")]
    InvalidLog {
        /// The partition.
        partition: PartitionId,
        /// The value in the row.
        stored: String,
    },
    /// The application's declaration of its events, tables or generated columns does not allow it to go on.
    #[error(transparent)]
    Declaration(#[from] DeclarationError),
    /// An id does not fit a `BIGINT`.
    #[error("partition {partition}: transaction {id} is too large for the marks table")]
    TooLarge {
        /// The partition.
        partition: PartitionId,
        /// The id.
        id: TransactionId,
    },
}

/// How a transaction or the database contradicts the application's declaration.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DeclarationError {
    /// The transaction is left to an instance that applies this event.
    #[error(
        "the database applies the event {0:?}, which a newer release has declared, and this one does not. If that release \
         has been rolled back for good, add \"{0}:retired\" to the events of this one"
    )]
    NewerEvent(String),
    /// The erasure is left to an instance whose read model handles erasures.
    #[error(
        "a release whose read model handles erasures has used this database, so the tables may have decrypted values, and \
         this release can't erase them. If that release has been rolled back for good, give this one's read model a function \
         for erasures"
    )]
    NewerErasures,
    /// The change is left to an instance whose read model has entities of this kind.
    #[error(
        "a release whose read model has the entity type {0:?} has used this database, and this one lacks that type. If \
         that release is gone for good, add the type to this read model with a function that does nothing"
    )]
    NewerKind(String),
    /// The read model's database lacks some changes of entities of this kind.
    #[error(
        "the read model has the entity type {0:?}, but its database has already passed changes of that type without \
         applying them, so their rows would be missing. Rebuild the read model in an empty database"
    )]
    PassedKind(String),
    /// The database lacks some transactions with this event.
    #[error(
        "the event {0:?} is declared, but the database has already passed such transactions without applying them. Rebuild \
         it from empty tables, or declare \"{0}:confirmed\" to go on without them"
    )]
    PassedEvent(String),
    /// The declaration does not say what to do with a transaction without an event.
    #[error(
        "the transaction has no event. Add \"(none)\" to the database's events if `apply` handles such transactions, or \
         else \"(none):ignored\""
    )]
    NoEvent,
    /// The `apply` of a tried decision has written this table.
    #[error(
        "`apply` writes the table {0}, which is not among the owned tables. Add it to them, so that \
         other code can't write rows there that a rebuild would lose"
    )]
    UndeclaredTable(String),
    /// The `apply` of a tried decision has left this column to the database, or has drawn from this sequence.
    #[error(
        "`apply` lets the database or a framework generate {0}. A retry or a rebuild would generate another \
         value, and references would lead to the wrong row. Choose the key in the decision, and put it into the event. If \
         nothing ever refers to the value, add \"{0}\" to the option `generated_columns`"
    )]
    GeneratedKey(String),
    /// The marks table has recorded none of the application's tables.
    #[error(
        "the marks table {marks} belongs to a service with other tables. Services that share it would each miss the \
         transactions that the other applies, so this one applies nothing. Give it a marks table of its own, and rebuild \
         its tables if it has run before. If you have only renamed or dropped its former tables, run \
         `DELETE FROM {marks} WHERE partition_id = {}` instead",
        .row.0
    )]
    OtherOwner {
        /// The name of the marks table.
        marks: String,
        /// The partition number of the row that names the owner.
        row: PartitionId,
    },
    /// The application spreads its keys over another number of partitions than the database has recorded.
    #[error(
        "the service now spreads its keys over {declared} partitions, but its database has recorded {recorded}. Keys would \
         move to partitions in which their locks don't hold, so this instance decides nothing. Set the number back to \
         {recorded} (`waltz.partitions` in Spring), and use `Layouts` to put new keys into more partitions. If the log has \
         no transaction of this service yet, stop all instances and delete the row {} of the marks table instead",
        .row.0
    )]
    KeysMoved {
        /// The application's number.
        declared: u32,
        /// The database's number.
        recorded: u64,
        /// The partition number of the row that has it.
        row: PartitionId,
    },
}

/// Why what the application has read in a snapshot must not be used. A new snapshot may succeed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Stale {
    /// A migration has changed this table, or another object such as a view, which the snapshot may have used.
    #[error(
        "a migration changed {0:?} while it was being used, so rows may have been invisible; try again"
    )]
    TableChanged(String),
    /// A migration has changed some definition, which the snapshot may have used.
    #[error(
        "a migration changed a table during the snapshot, so rows may have been invisible; try again"
    )]
    SchemaChanged,
    /// A statement failed because of a migration or a lost connection.
    #[error("the snapshot could not be completed: {0}")]
    Failed(String),
}

const REPAIR: &str = "The partition is stopped. Remove the commit or rollback from the application, make the \
    tables match the log up to some transaction, and set the partition's mark in the marks table to match";

impl<E> Error<E> {
    /// Whether only a newer release of the application can apply the transaction.
    pub fn is_left_to_newer(&self) -> bool {
        matches!(
            self,
            Self::Declaration(
                DeclarationError::NewerEvent(_)
                    | DeclarationError::NewerErasures
                    | DeclarationError::NewerKind(_)
            )
        )
    }

    /// Whether the database is no longer in the state that the client knew. The client then has to
    /// read the mark again, and go on from there.
    pub fn went_back(&self) -> bool {
        matches!(
            self,
            Self::Gap { .. } | Self::Replaced { .. } | Self::OtherLog { has_changed: true, .. }
        )
    }
}

/// Explains a value in the marks table that is not a mark. Values below -1 are claims that a commit
/// of the application has made permanent.
pub fn describe_invalid_mark(partition: PartitionId, stored: i64) -> String {
    match claimed_from(stored) {
        Some(first) => format!(
            "partition {partition}: the marks table holds {stored}, because the application ended the database \
             transaction while it applied a batch from transaction {first} on, so some of the batch may be applied \
             in part. {REPAIR}"
        ),
        None => {
            format!(
                "partition {partition}: {stored} in the marks table is not a valid transaction id"
            )
        }
    }
}
