//! Collects the metrics of a storage node.

use super::Storage;
use super::decide::Hosted;
use super::departures::has_departed;
use crate::diagnostics::measure::{StorageMeasurements, StoredReplica};
use crate::id::PartitionId;

impl Storage {
    /// What is done for all replicas.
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

    /// Every replica of a partition, ascending.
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
