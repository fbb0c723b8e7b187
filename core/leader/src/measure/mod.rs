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
    /// A session has ended, and the server backs off before it opens the next.
    Resting,
    /// The server waits for an epoch from the coordinator.
    Seeking,
    /// The server asks the replicas to promise the new session and to join it.
    Opening,
    /// The server rebuilds the lock table from the log.
    Rebuilding,
    /// The server accepts appends.
    Open,
}

impl ServingState {
    /// The state's name, for both human-readable and machine-readable output.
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
    pub partition: PartitionId,
    /// The lifecycle state of the partition's server.
    pub state: ServingState,
    /// Whether its session is open and a quorum of its replicas has joined.
    pub has_quorum: bool,
    /// The counters since the partition was assigned to this node.
    pub counts: PartitionCounts,
    /// The high-water mark of its session.
    pub committed: Mark,
    /// The last assigned transaction id.
    pub sequenced: Mark,
    /// Everything up to here was trimmed.
    pub start: Mark,
    /// Bytes of records that are not yet on a quorum.
    pub in_flight_bytes: u64,
    /// Lock changes in the lock table's window.
    pub lock_changes: u64,
    /// The mounted clients and the progress of their feeds.
    pub mounts: MountMeasurements,
    /// The replicas as the session sees them, sorted by node.
    pub replicas: Vec<ReplicaProgress>,
    /// The lag of each registered consumer, sorted by name.
    pub consumers: Vec<(String, ConsumerLag)>,
}

/// The counters of a partition's server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionCounts {
    /// Sessions that opened.
    pub sessions_opened: u64,
    /// Sessions that ended for a reason other than a reassignment of the partition.
    pub sessions_ended: u64,
    /// Records that were given an id.
    pub appended: u64,
    /// Appended records that were committed.
    pub committed: u64,
    /// Bytes of the committed records.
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
    /// The time from admission to commit in microseconds, with one value per record.
    pub commit_latency: Histogram,
    /// The number of records in each committed run.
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
    /// The mount was not the client's current, ready mount, or the record named another assignment of the partition.
    pub stale: u64,
    /// The record exceeded a limit, such as its size or its number of locks.
    pub limit: u64,
    /// The record was computed at a mark that is not committed.
    pub ahead: u64,
    /// Too much was in flight.
    pub busy: u64,
    /// The replicas' disks were full.
    pub full: u64,
}

/// The clients mounted at a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MountMeasurements {
    /// The number of mounted clients.
    pub mounted: u64,
    /// The number of clients that have been sent every committed record.
    pub at_head: u64,
    /// The number of committed records that the slowest client has not been sent yet.
    pub largest_lag: u64,
    /// Feed reads served from memory, in this session.
    pub tail_hits: u64,
    /// Feed reads that missed the in-memory cache, in this session.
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
    /// The number of records with an assigned id that the replica has not acknowledged as durable.
    pub lag: u64,
}
