//! Builds the configuration of the simulated nodes from the plan.

use std::sync::Arc;
use std::time::Duration;

use waltz_core::cluster::ControllerConfig;
use waltz_core::id::{NodeId, SHARD_NUMBERS};
use waltz_core::limits::Limits;
use waltz_core::node::{CoordinatorAt, NodeConfig, Roles};
use waltz_core::storage::{CheckpointConfig, ScrubConfig, SpaceConfig, StorageConfig};
use waltz_core::wire::Version;

use super::{CLUSTER, Cluster, LIMITS, address, host_of};
use crate::calm::{Calm, SHORT_TIMEOUT};
use crate::disasters;
use crate::shards::of_process;

impl Cluster {
    /// The corruption scan runs continuously, and small segments are reclaimed soon.
    fn storage_config(&self) -> StorageConfig {
        let scrub =
            ScrubConfig { bytes_per_second: SCRUB_BYTES, interval: Duration::from_millis(500) };
        let every_bytes = self.plan.segment_bytes.into();
        let checkpoints = CheckpointConfig { every_bytes, runs_per_part: 64, bytes_at_once: 400 };
        let segment_bytes = self.plan.segment_bytes;
        let slack_bytes = 4 * u64::from(segment_bytes);
        let quota_bytes = self.plan.quota_bytes().unwrap_or(u64::MAX);
        let space =
            SpaceConfig { segment_bytes, slack_bytes, bytes_per_second: 1 << 20, quota_bytes };
        // So little that indexes are stored and merged all the time, and sometimes evicted.
        let index_bytes = if self.plan.tight { 1 << 10 } else { 8 << 10 };
        StorageConfig {
            scrub,
            checkpoints,
            space,
            index_bytes,
            history_bytes: if self.plan.tight { 4 << 10 } else { 4 << 20 },
        }
    }

    pub(super) fn config(&self, index: u32) -> NodeConfig {
        let shape = self.plan.shape;
        // Whoever comes back as a founder must not have to wait for others.
        let (replicas, storages) =
            if self.plan.disasters.is_some() { (1, 1) } else { (shape.replicas, shape.storages) };
        let cluster = ControllerConfig::new(shape.partitions, replicas, storages);
        let cluster = cluster.expect("a plan's cluster can be");
        let cluster = cluster.with_shards(of_process(&self.plan, index).count() as u32);
        let was_emptied = self.lock().emptied.contains(&(index % SHARD_NUMBERS));
        let coordinator = match index {
            _ if self.plan.outside => {
                let bootstrap = (index < SHARD_NUMBERS).then_some(cluster);
                CoordinatorAt::Outside { bootstrap }
            }
            0 if self.lock().founder_joins => {
                CoordinatorAt::Remote((1..shape.nodes).map(address).collect())
            }
            0 => CoordinatorAt::Here(cluster),
            // The operator passes other addresses, as the node's error message asks.
            _ if was_emptied && self.is_dead(0) => CoordinatorAt::Remote(
                (1..shape.nodes).filter(|other| *other != index).map(address).collect(),
            ),
            _ => CoordinatorAt::Remote(vec![address(0)]),
        };
        let node = NodeId(index + 1);
        let index = index % SHARD_NUMBERS;
        let mut config = NodeConfig::new(node, CLUSTER, host_of(node), coordinator)
            .with_limits(Limits { record: self.plan.record_bytes, ..LIMITS })
            .with_planted(self.plan.planted);
        config.roles =
            Roles { storage: index < shape.storages, server: index >= shape.nodes - shape.servers };
        config.kafka = crate::kafka::listener(&self.plan, index);
        if self.plan.kafka_readers {
            config.access = crate::kafka::readers::access();
        }
        if self.lock().old.contains(&index) {
            config.newest = Version::PREVIOUS;
        }
        config.locality.zone = Some(format!("zone-{}", index % ZONES));
        config.lease = self.plan.lease;
        config.heal_after = self.plan.heal_after;
        config.partition.locks = self.plan.locks;
        config.partition.retention = self.plan.retention;
        if self.plan.calm == Some(Calm::Busy) {
            config.partition.patience = SHORT_TIMEOUT;
        }
        config.storage = self.storage_config();
        if let Some(pace) = self.plan.disasters {
            pace.quieten(&mut config);
            config.access = disasters::access();
        }
        if self.plan.sick.is_some() {
            // Every read goes to a disk. The scrub only has to notice a disk whose reads hang.
            config.recent_bytes = 0;
            config.storage.scrub.interval = Duration::from_secs(2);
        }
        config.archives = self.plan.archiving;
        if self.plan.archive {
            Arc::make_mut(&mut config.partition.mounts).archive_reads = ARCHIVE_READS;
        }
        if self.plan.tight {
            let partition = &mut config.partition;
            let sequencer = Arc::make_mut(&mut partition.sequencer);
            sequencer.window_bytes = WINDOW_BYTES;
            sequencer.in_flight_bytes = 2 * WINDOW_BYTES;
            sequencer.keep_bytes = WINDOW_BYTES;
            sequencer.run_bytes = WINDOW_BYTES / 2;
            // As much for all partitions as each may have, so that some have to give theirs up.
            config.recent_bytes = WINDOW_BYTES;
            let mounts = Arc::make_mut(&mut partition.mounts);
            mounts.tail_bytes = WINDOW_BYTES;
            mounts.header_tail_bytes = WINDOW_BYTES;
            mounts.read_bytes = WINDOW_BYTES as u32 / 2;
            mounts.reads = 2;
        }
        config
    }
}

/// How many reads of the archive a partition has in flight at most.
const ARCHIVE_READS: usize = 2;

/// In how many zones the nodes stand, by turns.
const ZONES: u32 = 3;

/// How much each node's scrub reads in a second: enough for all of a run's records.
const SCRUB_BYTES: u32 = 16 << 20;

/// What a tight plan allows to be in flight to one replica: two of the largest records.
const WINDOW_BYTES: usize = 2 * LIMITS.record as usize;
