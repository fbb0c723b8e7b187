//! The events and skipped changes of a read model, which the client and the database integrations share.

use std::fmt;

use waltz_protocol::id::{CreationId, PartitionId, TransactionId};

/// The event that the client gives to a transaction when it rewrites it for a read model.
pub const RESOLVED: &str = "waltz-read-model";
/// The event of an erasure that is rewritten. The marks table stores its hash, so it must not change.
pub const RESOLVED_ERASURE: &str = "waltz-read-model-erasure";

/// How the event begins that stands for the changes of one kind of entities. The marks table stores the event's hash, so its
/// form must not change.
const CHANGES_OF: &str = "waltz-changes-of(";

/// The event under which the marks table records whether a read model applies or has passed the changes of a kind.
pub fn event_of_kind(kind: &str) -> String {
    format!("{CHANGES_OF}{kind})")
}

/// The inverse of [`event_of_kind`].
pub fn kind_of_event(event: &str) -> Option<&str> {
    event.strip_prefix(CHANGES_OF)?.strip_suffix(')')
}

/// Returns the items of a read model's [`Events`](crate::Events).
///
/// The database remembers each kind and the handling of erasures, as it does any event. So a release can't add a kind whose
/// changes the database has passed, and an instance leaves to a newer release what only that one applies. Earlier erasures
/// may have been passed, because nothing could be decrypted then.
pub fn declaration(kinds: &[String], handles_erasures: bool) -> Vec<String> {
    let items = match handles_erasures {
        true => vec!["*".into(), "waltz-erased".into(), format!("{RESOLVED_ERASURE}:confirmed")],
        false => vec!["*".into(), format!("{RESOLVED_ERASURE}:ignored")],
    };
    items.into_iter().chain(kinds.iter().map(|kind| event_of_kind(kind))).collect()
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
