//! The errors with which an application reports that its code (`NotYetKnown`), its database (`DatabaseWentBack`) or its
//! snapshot (`StaleSnapshot`) is out of date, and the list of stalled partitions.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Mutex, MutexGuard, PoisonError};

use thiserror::Error;
use waltz_core_client::NotApplied;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};

use crate::values::error::CallbackError;
use crate::values::remedy::Remedy;

/// Return this error from [`ClientCallbacks::apply_transaction`](crate::ClientCallbacks::apply_transaction) if only a
/// newer version of the application can apply the transaction, as during a rolling upgrade.
///
/// The client then waits for a newer instance to apply the transaction to the shared database, and resumes
/// automatically. Meanwhile its state is incomplete, so it does not apply, execute contexts or append in that
/// partition.
///
/// To skip a transaction that will never concern the application, return `Ok(())` instead.
///
/// ```
/// # use waltz_client::{CallbackError, NotYetKnown, Transaction};
/// fn apply(transaction: &Transaction) -> Result<(), CallbackError> {
///     match transaction.event() {
///         Some("deposited") => { /* changes the database */ }
///         Some(event) => return Err(NotYetKnown::new(format!("event {event}")).into()),
///         None => {}
///     }
///     Ok(())
/// }
/// ```
#[derive(Debug, Error)]
#[error("{0}")]
pub struct NotYetKnown(#[source] CallbackError);

impl NotYetKnown {
    /// Creates the error from a description of what is unknown, such as an event name.
    pub fn new(what: impl Into<CallbackError>) -> Self {
        Self(what.into())
    }
}

/// Return this error from a callback or a context if the database lacks transactions that the client has already
/// applied, as after a failover to a lagging replica.
///
/// The client discards unsent results of contexts, calls
/// [`ClientCallbacks::feed_start`](crate::ClientCallbacks::feed_start) for the database's current mark, and restarts
/// the feed there. The contexts are executed again.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct DatabaseWentBack(#[source] CallbackError);

impl DatabaseWentBack {
    /// Creates the error from a description of what was found, such as the database's mark.
    pub fn new(what: impl Into<CallbackError>) -> Self {
        Self(what.into())
    }
}

/// Return this error from a context or a job's handler if its reads can't be trusted, for example because a migration has
/// rewritten a table since the snapshot, or the connection was lost.
///
/// The context is executed again after a short pause, and the feed is not restarted. It fails with this error once it
/// has used up its [retries](crate::SubmitOptions::retries) or its [timeout](crate::SubmitOptions::timeout), which here
/// defaults to [`ClientConfig::mount_timeout`](crate::ClientConfig::mount_timeout). A job runs again as after a conflict.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct StaleSnapshot(#[source] CallbackError);

impl StaleSnapshot {
    /// Creates the error from what has invalidated the snapshot.
    pub fn new(cause: impl Into<CallbackError>) -> Self {
        Self(cause.into())
    }
}

/// The error of a context whose deadline has passed after a [`StaleSnapshot`].
#[derive(Debug, Error)]
#[error("the deadline of the submission passed, and its last snapshot was stale: {0}")]
pub(crate) struct StaleUntilDeadline(#[source] pub(crate) CallbackError);

/// Whether an error is of a type, or was caused by one.
pub(crate) fn is_caused_by<E: Error + 'static>(error: &CallbackError) -> bool {
    let mut cause: Option<&(dyn Error + 'static)> = Some(&**error);
    while let Some(error) = cause {
        if error.is::<E>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Classifies a callback's error as the reason why a transaction was not applied.
pub(crate) fn not_applied(error: &CallbackError) -> NotApplied {
    let why = error.to_string();
    if is_caused_by::<NotYetKnown>(error) {
        NotApplied::LeftToNewer(why)
    } else if is_caused_by::<DatabaseWentBack>(error) {
        NotApplied::WentBack(why)
    } else {
        NotApplied::Failed(why)
    }
}

/// The partitions whose next transaction is not applied, why, and how many batches in a row have failed.
#[derive(Debug, Default)]
pub(crate) struct Stalls(Mutex<BTreeMap<PartitionId, (Stall, u64)>>);

#[derive(Debug, Clone)]
pub(crate) struct Stall {
    pub(crate) id: TransactionId,
    pub(crate) why: NotApplied,
    pub(crate) remedy: Option<Remedy>,
    /// The newest repair whose changes a read model's failed batch had. A later one may end the stall.
    #[cfg_attr(not(feature = "json"), expect(dead_code, reason = "only entities read it"))]
    pub(crate) newest_repair: Mark,
}

impl Stalls {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PartitionId, (Stall, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the partition's previous stall.
    pub(crate) fn set(&self, partition: PartitionId, stall: Option<Stall>) -> Option<Stall> {
        let mut stalls = self.lock();
        let (before, failures) = stalls.remove(&partition).unzip();
        stalls.extend(stall.map(|stall| (partition, (stall, failures.unwrap_or(0) + 1))));
        before
    }

    pub(crate) fn failed_attempts(&self, partition: PartitionId) -> u64 {
        self.lock().get(&partition).map_or(0, |(_, failures)| *failures)
    }

    pub(crate) fn of(&self, partition: PartitionId) -> Option<String> {
        self.failure(partition).map(|(id, why)| why.said_of(id))
    }

    pub(crate) fn failure(&self, partition: PartitionId) -> Option<(TransactionId, NotApplied)> {
        self.get(partition).map(|stall| (stall.id, stall.why))
    }

    pub(crate) fn get(&self, partition: PartitionId) -> Option<Stall> {
        self.lock().get(&partition).map(|(stall, _)| stall.clone())
    }

    pub(crate) fn all(&self) -> BTreeMap<PartitionId, String> {
        self.lock().iter().map(|(partition, (it, _))| (*partition, it.why.said_of(it.id))).collect()
    }
}
