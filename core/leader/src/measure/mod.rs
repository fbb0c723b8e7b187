//! The metrics of the partitions that a node serves.

mod histogram;

pub use histogram::{BUCKETS, Histogram};
use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, NodeId, PartitionId};
use waltz_protocol::wire::ConsumerLag;

use crate::locks::HotLocks;

/// The lifecycle state of a partition's server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServingState {
    /// A session has ended, and the next one waits a moment.
    Resting,
    /// It waits for an epoch from the coordinator.
    Seeking,
    /// Its replicas are asked to promise and to join.
    Opening,
    /// The lock table is read from the log.
    Rebuilding,
    /// Appends are taken.
    Open,
}

impl ServingState {
    /// In a word, for people and for programs.
    pub fn word(self) -> &'static str {
        match self {
            Self::Resting => "resting",
            Self::Seeking => "seeking",
            Self::Opening => "opening",
            Self::Rebuilding => "rebuilding",
            Self::Open => "open",
        }
    }
}

/// The metrics of one partition that a node is assigned to serve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionMeasurements {
    /// Which.
    pub partition: PartitionId,
    /// How far it is in being served.
    pub state: ServingState,
    /// Whether its session is open and a quorum of its replicas has joined.
    pub has_quorum: bool,
    /// What was counted since it was assigned.
    pub counts: PartitionCounts,
    /// The high-water mark of its session.
    pub committed: Mark,
    /// The last id given out.
    pub sequenced: Mark,
    /// Everything up to here was trimmed.
    pub start: Mark,
    /// Bytes of records that are on fewer than a quorum.
    pub in_flight_bytes: u64,
    /// Lock changes in the lock table's window.
    pub lock_changes: u64,
    /// Clients that are mounted, and how far their feeds are.
    pub mounts: MountMeasurements,
    /// Its replicas as its session sees them, ascending by node.
    pub replicas: Vec<ReplicaProgress>,
    /// How far each registered consumer is, ascending by name.
    pub consumers: Vec<(String, ConsumerLag)>,
}

/// What is counted of a partition while it is served.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionCounts {
    /// Sessions that opened.
    pub sessions_opened: u64,
    /// Sessions that ended otherwise than by a new assignment.
    pub sessions_ended: u64,
    /// Records that were given an id.
    pub appended: u64,
    /// Records that were committed, of those.
    pub committed: u64,
    /// Their bytes.
    pub committed_bytes: u64,
    /// Records that were refused, by reason.
    pub refused: Refusals,
    /// Records refused because a lock had changed for certain.
    pub conflicts: u64,
    /// Records refused with a possibly false conflict, because they were computed before the lock table's window.
    pub cautious_conflicts: u64,
    /// The locks behind most conflicts.
    pub hot_locks: HotLocks,
    /// Repairs that were sent to replicas.
    pub repairs: u64,
    /// From admission to commit, in microseconds, a value a record.
    pub commit_latency: Histogram,
    /// Records of a committed run.
    pub run_records: Histogram,
}

impl Default for PartitionCounts {
    fn default() -> Self {
        Self {
            sessions_opened: 0,
            sessions_ended: 0,
            appended: 0,
            committed: 0,
            committed_bytes: 0,
            refused: Refusals::default(),
            conflicts: 0,
            cautious_conflicts: 0,
            hot_locks: HotLocks::default(),
            repairs: 0,
            // From 32 microseconds to 16 seconds.
            commit_latency: Histogram::from_bound(32),
            run_records: Histogram::from_bound(1),
        }
    }
}

/// Counts of records that were refused for reasons other than lock conflicts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Refusals {
    /// No session was open.
    pub closed: u64,
    /// They came over a mount that doesn't count, or under another assignment.
    pub stale: u64,
    /// They are too large, or have too many locks.
    pub limit: u64,
    /// They were computed at a mark that is not committed.
    pub ahead: u64,
    /// Too much was in flight.
    pub busy: u64,
    /// The replicas' disks were full.
    pub full: u64,
}

/// The clients mounted at a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MountMeasurements {
    /// How many there are.
    pub mounted: u64,
    /// How many were fed everything that is committed.
    pub at_head: u64,
    /// How many records the one that is furthest behind was not fed.
    pub largest_lag: u64,
    /// Feeds' reads that memory answered, in this session.
    pub tail_hits: u64,
    /// Feeds' reads that went to the storage, in this session.
    pub tail_misses: u64,
}

/// A replica as a session sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaProgress {
    /// Its node.
    pub node: NodeId,
    /// Whether it has joined the session.
    pub has_joined: bool,
    /// Whether it counts for a quorum.
    pub counts: bool,
    /// How many numbered records it does not durably have, as far as is known.
    pub lag: u64,
}
