//! The size of a cluster and the replica sets of its partitions.

use serde::{Deserialize, Serialize};

use crate::id::{CreationId, ReplicaSet, SetVersion};

/// The most partitions of a cluster: what is told of all of them must fit one long message.
pub const MAX_PARTITIONS: u32 = 10_240;

/// The most replicas of a partition.
pub const MAX_REPLICAS: u32 = 7;

/// How far generations and epochs go on above the highest that is remembered: more than there can
/// have been and be forgotten since. Clients take no older generation than they have seen, and
/// replicas promise no lower epoch; those that have seen the highest may be away now. The promises
/// keep the new height on the disks, where the next restoration finds it.
pub const RESTORED: u64 = 1 << 32;

/// The partition count and replication factor of the cluster's log `default`. The count can only increase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// How many partitions.
    pub partitions: u32,
    /// How many replicas each has when it is created.
    pub replicas: u32,
}

/// A partition's metadata: its creation id and the newest replica set that a server has reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionMeta {
    /// The id that the partition got when it was created.
    pub creation: CreationId,
    /// The version of `replicas`; grows.
    pub version: SetVersion,
    /// The replicas to contact first. This is a hint; the authoritative set is in the partition's log.
    pub replicas: ReplicaSet,
}

/// The replicas that an operator wants a partition to have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The replicas, each with its very disk.
    pub members: ReplicaSet,
    /// A forced recovery: `members` are the survivors, and the partition opens over them alone
    /// for as long as no replica set newer than this one is known.
    pub force_above: Option<SetVersion>,
}
