//! `RequestName`, the idempotency key of an append or a decision. `writing/conditional/` searches the log for it.

use thiserror::Error;
use waltz_protocol::id::TransactionId;
use waltz_protocol::locks::PartitionLocalLock;

/// An idempotency key, for [`Client::append_once`](crate::Client::append_once) or
/// [a decision](crate::TransactionBuilder::once).
#[derive(Debug, Clone, Copy)]
pub struct RequestName {
    pub(crate) lock: PartitionLocalLock,
}

impl RequestName {
    /// A name that no other request to the partition has, such as a payment's id. The same text is the same request in
    /// all languages and over HTTP. The log stores only hashes of it.
    ///
    /// A log with retention needs an archive, or a window for names (`waltz admin log names`), or else names are
    /// refused. After the window, a name may be forgotten.
    pub fn new(name: &str) -> Self {
        Self { lock: PartitionLocalLock::keyed("waltz-request", name) }
    }

    /// The lock under which the log stores the name.
    #[doc(hidden)]
    pub fn lock(self) -> PartitionLocalLock {
        self.lock
    }
}

/// A decision was discarded, because its request is already in the log.
#[derive(Debug, Error)]
#[error("this request was already appended as transaction {0}; nothing was appended now")]
pub(crate) struct Repeated(pub(crate) TransactionId);
