//! The parts of a checkpoint, and their encoding.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use waltz_protocol::codec::encoding;
use waltz_protocol::coordinator::Snapshot;
use waltz_protocol::id::{CreationId, IdRange, Mark, PartitionId, SessionId, TransactionId};
use waltz_protocol::log::LogSummary;

use crate::storage::index::StoredRun;

/// One part of a checkpoint. It describes the state as of its own position in the journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::storage) enum Part {
    /// The first part. It lists the replicas whose parts follow, which excludes replicas that are created later.
    Begin { partitions: BTreeSet<PartitionId> },
    /// The coordinator's state; empty if the node has none.
    Coordinator(Snapshot),
    /// A replica's state without its run index. The following `Runs` parts index all records before `end`. Records from
    /// `end` on are appended by later journal entries.
    Replica { state: ReplicaState, end: TransactionId },
    /// A part of a replica's run index.
    Runs { partition: PartitionId, part: IndexPart },
}

impl Part {
    /// Encodes the part as the body of a journal entry.
    pub(super) fn encode(&self) -> Vec<u8> {
        encoding::encoded(self)
    }

    /// Decodes the body of a journal entry. Returns `None` if this version does not understand it.
    pub(super) fn decode(body: &[u8]) -> Option<Self> {
        postcard::from_bytes(body).ok()
    }
}

/// A replica's durable state without its index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::storage) struct ReplicaState {
    pub(in crate::storage) partition: PartitionId,
    pub(in crate::storage) creation: CreationId,
    pub(in crate::storage) promise: Option<SessionId>,
    pub(in crate::storage) normal: Option<SessionId>,
    pub(in crate::storage) summary: LogSummary,
    pub(in crate::storage) low_water: Mark,
}

/// The locations of the runs whose first ids are in `from..to`, and of the repaired copies of those ids.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::storage) struct IndexPart {
    pub(in crate::storage) from: TransactionId,
    pub(in crate::storage) to: TransactionId,
    pub(in crate::storage) runs: Vec<StoredRun>,
    pub(in crate::storage) repaired: Vec<(IdRange, StoredRun)>,
}
