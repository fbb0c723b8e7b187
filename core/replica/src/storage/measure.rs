//! Collects the metrics of a storage node.

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, PartitionId};

use super::Storage;
use super::decide::Hosted;
use super::departures::has_departed;

/// The metrics of one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredReplica {
    /// The replica's partition.
    pub partition: PartitionId,
    /// The last id of its log.
    pub last: Mark,
    /// The mark up to which the replica knows its log to be committed.
    pub low_water: Mark,
    /// The number of unreadable records.
    pub damaged: u64,
    /// The size of the replica's durable records.
    pub bytes: u64,
    /// Whether the replica is over its quota.
    pub is_over_quota: bool,
}

/// The metrics of a node's storage role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StorageMeasurements {
    /// The number of checkpoints that were started.
    pub checkpoints: u64,
    /// The scrub passes completed since the node started.
    pub scrub_rounds: u64,
    /// Bytes that the scrub has read.
    pub scrub_bytes: u64,
    /// The bytes of records that compaction has rewritten.
    pub moved_bytes: u64,
    /// The memory that the indexes of locks and events take.
    pub index_bytes: u64,
    /// The memory of the cache of recent query results (histories).
    pub history_bytes: u64,
    /// The disk has no space for records.
    pub is_full: bool,
}

impl Storage {
    /// Returns the node-wide storage metrics.
    pub fn measure(&self) -> StorageMeasurements {
        let (scrub_rounds, scrub_bytes) = self.scrub.progress();
        StorageMeasurements {
            checkpoints: self.checkpoints.begun(),
            scrub_rounds,
            scrub_bytes,
            moved_bytes: self.moves.bytes(),
            index_bytes: self.index_bytes(),
            history_bytes: self.searches.history_bytes(),
            is_full: self.is_full,
        }
    }

    /// Returns the metrics of each replica, by ascending partition. Omits the metadata replica and replicas that have
    /// moved away.
    pub fn measure_replicas(&self) -> Vec<StoredReplica> {
        let partitions = self.hosted.iter().filter(|(one, _)| **one != PartitionId::RECORD);
        let has_left = |hosted: &Hosted| {
            self.identity().is_some_and(|member| has_departed(&hosted.replica, member))
        };
        let partitions = partitions.filter(|(_, hosted)| !has_left(hosted));
        partitions.map(|(_, hosted)| measured(hosted)).collect()
    }
}

fn measured(hosted: &Hosted) -> StoredReplica {
    let replica = &hosted.replica;
    StoredReplica {
        partition: replica.partition(),
        last: replica.last(),
        low_water: replica.low_water(),
        damaged: replica.damaged_records(),
        bytes: replica.stored_bytes(),
        is_over_quota: hosted.is_over_quota(),
    }
}
