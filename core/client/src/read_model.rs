//! The events and skipped changes of a read model, which the client and the database integrations share.

use std::fmt;

use waltz_protocol::id::{CreationId, PartitionId, TransactionId};

/// The event that the client gives to a transaction when it rewrites it for a read model.
pub const RESOLVED: &str = "waltz-read-model";
/// The event of an erasure that is rewritten. The marks table stores its hash, so it must not change.
pub const RESOLVED_ERASURE: &str = "waltz-read-model-erasure";

/// Returns the items of a read model's [`Events`](crate::Events).
///
/// The database remembers that a release has handled erasures, as it does for any event. An instance without a function
/// for them then leaves each erasure to that release. Earlier erasures may have been passed, because nothing could be
/// decrypted then.
pub fn declaration(handles_erasures: bool) -> Vec<String> {
    match handles_erasures {
        true => vec!["*".into(), "waltz-erased".into(), format!("{RESOLVED_ERASURE}:confirmed")],
        false => vec!["*".into(), format!("{RESOLVED_ERASURE}:ignored")],
    }
}

/// Names one change that an operator leaves out of a read model. It displays as `PARTITION/ID/INDEX@LOG_ID`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SkippedChange {
    /// The partition.
    pub partition: PartitionId,
    /// The transaction that stores the change, which may be a repair.
    pub id: TransactionId,
    /// The index of the change's record in that transaction's batch.
    pub index: usize,
    /// The log.
    pub log: CreationId,
}

impl fmt::Display for SkippedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}@{}", self.partition.0, self.id, self.index, self.log)
    }
}
