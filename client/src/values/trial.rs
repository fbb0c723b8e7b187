//! The interface through which a database integration runs trials (`docs/contributing/trials.md`).

use std::any::Any;
use std::cell::RefCell;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use waltz_core_client::Events;
pub use waltz_core_client::{TrialReply, TrialRequest};
use waltz_protocol::id::{ClientId, Mark, PartitionId};
use waltz_protocol::locks::PartitionLocalLock;

use crate::values::error::CallbackError;
pub use crate::values::shared_group::{PART_LABEL, own_group};
use crate::values::transaction::Transaction;

/// Turns trials on for a client.
#[derive(Debug, Clone)]
pub struct TrialSettings {
    /// The name that all copies of the service share.
    pub service: String,
    /// The events that the database applies.
    pub events: Events,
}

impl TrialSettings {
    /// The lock that each tried decision writes.
    pub fn lock(&self) -> PartitionLocalLock {
        PartitionLocalLock::keyed("waltz-trial", &self.service)
    }
}

/// Why a tried decision has failed, apart from its own errors and those of `apply`. Nothing of it was appended.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TrialError {
    /// The decision has held up the others for this long.
    #[error(
        "the decision was interrupted after {} ms, because the other decisions of its partition wait for it; do slow work before `submit`, and check that the database answers",
        .0.as_millis()
    )]
    TooSlow(Duration),
    /// The call was made inside a tried decision.
    #[error(
        "this call would wait for the tried decision that makes it; make it before or after `submit`"
    )]
    Nested,
    /// The decision writes a new vault key to the same SQLite file each time that it runs.
    #[error(
        "the decision creates another vault key each time that it runs; choose the subject before `submit`, or keep the keys in another SQLite file"
    )]
    KeepsLeaving,
    /// The database or the log has failed.
    #[error("the decision could not be tried: {0}")]
    Unavailable(String),
    /// The `apply` of the decision's records has held up the other decisions for this long.
    #[error(
        "the decision was interrupted after {} ms in its `apply`, because other decisions wait for it; check whether another database session has locked one of its rows",
        .0.as_millis()
    )]
    ApplyTooSlow(Duration),
}

/// A decision was refused because it has waited so long that it would not commit before its deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "the service is overloaded: the decision has waited too long to commit before its deadline, so it was not made"
)]
pub struct Overloaded;

/// Whatever an integration lends to decisions, such as a connection.
pub type Resource = Arc<dyn Any + Send + Sync>;

/// See [`Trial::on_interrupt`].
pub(crate) type OnInterrupt = Box<dyn Fn() + Send + Sync>;

/// The client's side of one trial. The methods of [`Trial`] describe its own.
pub(crate) trait Host: Send + Sync + RefUnwindSafe {
    fn answer(
        &self,
        trial: Trial,
        request: TrialRequest,
    ) -> Pin<Box<dyn Future<Output = TrialReply> + Send + '_>>;
    fn record(&self, index: usize) -> Transaction;
    fn reject(&self, error: CallbackError);
    fn offer(&self, resource: Resource);
    fn offered(&self) -> Option<Resource>;
    fn mark_as_read(&self);
    fn has_read(&self) -> bool;
    fn leave(&self);
    fn on_interrupt(&self, interrupt: OnInterrupt);
}

/// One trial of a partition's waiting decisions. Any thread may use it, until
/// [`run_trial`](crate::ClientCallbacks::run_trial) returns.
#[derive(Clone)]
pub struct Trial {
    pub(crate) client: ClientId,
    pub(crate) partition: PartitionId,
    pub(crate) applied: Mark,
    pub(crate) host: Arc<dyn Host>,
}

thread_local! {
    static CURRENT: RefCell<Option<Trial>> = const { RefCell::new(None) };
}

impl Trial {
    /// The trial whose decision this thread is executing.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(|current| current.borrow().clone()).ok().flatten()
    }

    /// Fails if this thread is executing a tried decision of the client.
    #[inline]
    pub(crate) fn refuse_nested(client: ClientId) -> Result<(), TrialError> {
        Self::current()
            .filter(|trial| trial.client == client)
            .map_or(Ok(()), |_| Err(TrialError::Nested))
    }

    /// Makes this the current trial during `poll`, which must not panic.
    pub(crate) fn enter<T>(&self, poll: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(self.clone()));
        let result = poll();
        CURRENT.set(outer);
        result
    }

    /// The partition.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// The mark that the client had applied when the trial began.
    pub fn applied(&self) -> Mark {
        self.applied
    }

    /// Performs a request of the database's state machine. Only `Decide` and `Append` wait.
    pub async fn answer(&self, request: TrialRequest) -> TrialReply {
        self.host.answer(self.clone(), request).await
    }

    /// One of the latest decision's records that the application has to apply.
    ///
    /// # Panics
    /// When the index is not below the count of [`TrialReply::Decided`].
    pub fn record(&self, index: usize) -> Transaction {
        self.host.record(index)
    }

    /// Fails the latest decision with the error of its `apply`.
    pub fn reject(&self, error: CallbackError) {
        self.host.reject(error);
    }

    /// Stores a resource for [`Self::offered`].
    pub fn offer(&self, resource: Resource) {
        self.host.offer(resource);
    }

    /// The resource through which a decision reads, until the trial ends.
    pub fn offered(&self) -> Option<Resource> {
        self.host.offered()
    }

    /// Declares that the running decision reads through the trial's connection, and so sees the earlier decisions.
    pub fn mark_as_read(&self) {
        self.host.mark_as_read();
    }

    /// Ends the trial, so that the running decision can write to SQLite. The decision goes on, but is then discarded
    /// and executed again.
    pub fn leave(&self) {
        self.host.leave();
    }

    /// Sets a function that ends a running `apply`. It is called at most once, if an `apply` exceeds its time limit or its
    /// caller has gone. It must not block or use the trial, which will append nothing any more.
    pub fn on_interrupt(&self, interrupt: impl Fn() + Send + Sync + 'static) {
        self.host.on_interrupt(Box::new(interrupt));
    }
}

impl fmt::Debug for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trial").field("partition", &self.partition).finish_non_exhaustive()
    }
}
