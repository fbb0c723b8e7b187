//! The cluster metadata and the admin requests that appear in messages. `waltz_cluster` stores and changes the metadata.

mod consumers;
mod copy_step;
mod disk_copy;
mod holds;
pub mod kafka;
mod logs;
mod node_settings;
mod partitions;
mod refusal;
mod requests;
mod view;
mod voters;

pub use consumers::{
    BACKUP_CONSUMER, ENTITY_HOLD, ERASURE_CONSUMER, MAX_CONSUMER_NAME, MAX_CONSUMERS, MAX_HOLDS,
    REBUILD_CONSUMER_PREFIX, SYSTEM_PREFIX, consumer_limit, has_reserved_room, is_full,
    is_system_consumer, is_system_hold, lags_by_design, listed_archive_hold, name_hold,
    name_window,
};
pub use copy_step::CopyStep;
pub use disk_copy::{MetadataCopy, MetadataCopyAge};
pub use holds::{ArchiveHold, HoldsChange, LogHolds, NodeHoldName, RetentionHolds};
pub use logs::{
    ALL_LOGS, ALL_LOGS_OF_COPY, Log, LogChange, LogRefusal, LogSettings, Logs, MAX_LOG_NAME,
    MAX_LOGS, Rename, STAGING_PREFIX, check_size, is_log_name, placeholder, unknown,
};
pub use node_settings::{
    Locality, LocalityError, MAX_LOCALITY_NAME, Operations, PlacementStorage, is_locality_name,
};
pub use partitions::{Cluster, MAX_PARTITIONS, MAX_REPLICAS, PartitionMeta, RESTORED, Target};
pub use refusal::OperatorRefusal;
pub use requests::{KnownPartition, OperatorRequest, TrimOptions};
pub use view::{ClusterView, NodeView, PartitionView, Scope};
pub use voters::{Voter, Voters};

pub use crate::id::DEFAULT_LOG;
