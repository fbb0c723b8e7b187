//! The errors by which callbacks and contexts say that nothing is wrong with a transaction: this instance of
//! the application, or its database, is behind. And which partitions stand still.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Mutex, MutexGuard, PoisonError};

use thiserror::Error;
use waltz_core::client::NotApplied;
use waltz_core::id::PartitionId;

use crate::error::CallbackError;

/// Says that a transaction is for a newer version of the application, which knows it, while this one does
/// not. [`ClientCallbacks::apply_transaction`](crate::ClientCallbacks::apply_transaction) fails with it.
///
/// The client leaves the transaction, and all after it, to an instance of the newer version on the same
/// database. Until that has applied it, this client applies nothing of the partition, and neither executes
/// contexts nor appends there: it lacks what it would decide on. It then goes on by itself.
///
/// What the application will never have to do with is passed over instead, with `Ok(())`.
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
    /// Says what is not known, such as the name of an event.
    pub fn new(what: impl Into<CallbackError>) -> Self {
        Self(what.into())
    }
}

/// Says that the application's database lacks what the client has applied, as after a failover to an older
/// copy of it. Callbacks and contexts fail with it.
///
/// The client then decides nothing more on what was read there, asks
/// [`ClientCallbacks::feed_start`](crate::ClientCallbacks::feed_start) where the database is now, and goes on
/// from there. The context is executed again.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct DatabaseWentBack(#[source] CallbackError);

impl DatabaseWentBack {
    /// Says what was found, such as the mark of the database.
    pub fn new(what: impl Into<CallbackError>) -> Self {
        Self(what.into())
    }
}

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

/// What an error of callbacks says of the transaction that was not applied.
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

/// The partitions whose next transaction is not applied, and why.
#[derive(Debug, Default)]
pub(crate) struct Stalls(Mutex<BTreeMap<PartitionId, String>>);

impl Stalls {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PartitionId, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set(&self, partition: PartitionId, why: Option<String>) {
        match why {
            Some(why) => self.lock().insert(partition, why),
            None => self.lock().remove(&partition),
        };
    }

    pub(crate) fn of(&self, partition: PartitionId) -> Option<String> {
        self.lock().get(&partition).cloned()
    }

    pub(crate) fn all(&self) -> BTreeMap<PartitionId, String> {
        self.lock().clone()
    }
}
