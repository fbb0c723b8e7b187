//! The leader's view of one replica: its stage in the session, and what it was sent and has acknowledged (like Raft's
//! `nextIndex` and `matchIndex`).

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{IdRange, Mark, Position, SetVersion, StorageId};
use waltz_protocol::time::Time;
use waltz_protocol::wire::{ReplicaStage, Shortage};

/// A replica's stage in the session.
///
/// ```text
/// Unreachable ─▶ Opening ─▶ Answered ─▶ Adopting ─▶ Repairing ─▶ Copying ─▶ Joining ─▶ Joined
///      ▲            ▲                      ▲           (back to Unreachable on a lost
///      └─ any ──────┴── Resuming ──────────┴─────────── connection, then Resuming)
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Stage {
    /// No connection.
    Unreachable,
    /// Asked to promise.
    Opening,
    /// Has promised, but has not been asked to adopt a log yet.
    Answered,
    /// Asked to truncate the records that differ from the chosen log.
    Adopting,
    /// Being sent copies of its unreadable records of the chosen log.
    Repairing,
    /// Being given the rest of the chosen log.
    Copying,
    /// Asked to join.
    Joining,
    /// Has joined the session. It counts towards quorums if it is a member of the replica set.
    Joined,
    /// Asked for its log position, after a reconnect or a backoff.
    Resuming,
    /// In backoff, for example after an unexpected answer. It is contacted again at this time.
    Resting(Time),
    /// The node has no replica of this partition on the disk that it has on this connection.
    Foreign,
    /// Its journal lost entries, so its promises are unknown. It can supply records up to this mark, if they are valid.
    Suspect(Mark),
}

impl Stage {
    /// Whether the replica's answer is waited for.
    pub(super) fn awaits_answer(self) -> bool {
        match self {
            Self::Opening
            | Self::Adopting
            | Self::Repairing
            | Self::Copying
            | Self::Joining
            | Self::Resuming => true,
            Self::Unreachable
            | Self::Answered
            | Self::Joined
            | Self::Resting(_)
            | Self::Foreign
            | Self::Suspect(_) => false,
        }
    }

    /// The stage as operators see it.
    pub(super) fn status(self) -> ReplicaStage {
        match self {
            Self::Unreachable => ReplicaStage::Unreachable,
            Self::Opening => ReplicaStage::Opening,
            Self::Answered => ReplicaStage::Answered,
            Self::Adopting => ReplicaStage::Adopting,
            Self::Repairing => ReplicaStage::Repairing,
            Self::Copying => ReplicaStage::Copying,
            Self::Joining => ReplicaStage::Joining,
            Self::Joined => ReplicaStage::Joined,
            Self::Resuming => ReplicaStage::Resuming,
            Self::Resting(_) => ReplicaStage::Resting,
            Self::Foreign => ReplicaStage::Foreign,
            Self::Suspect(_) => ReplicaStage::Suspect,
        }
    }
}

/// One replica in one session.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) stage: Stage,
    /// Whether it has promised this session.
    pub(super) promised: bool,
    /// The version of the replica set in the last `Open` that it was sent.
    pub(super) opened_with: SetVersion,
    /// The disk that made the promise. Membership is checked for this disk, not just for the node.
    pub(super) storage: Option<StorageId>,
    /// The mark up to which the replica's log matched the chosen log when it promised.
    pub(super) agreed: Mark,
    /// The end of the log that the replica was asked to adopt.
    pub(super) goal: Position,
    /// The last id that the replica has acknowledged as durable. Valid once it has adopted the chosen log.
    pub(super) last: Mark,
    /// The newest replica set that it durably has, once adopted.
    pub(super) version: SetVersion,
    /// The last id that was sent to the replica.
    pub(super) sent: Mark,
    /// The newest replica set that was sent to it.
    pub(super) sent_version: SetVersion,
    /// The committed mark it was last told.
    pub(super) told: Mark,
    /// The start mark it was last told.
    pub(super) trimmed: Mark,
    /// Whether a read to catch the replica up is in flight.
    pub(super) reading: bool,
    /// The ranges of records that the replica can't read, according to its last report.
    pub(super) damaged: Vec<IdRange>,
    /// A repair is in flight.
    pub(super) repairing: bool,
    /// The replica's disk is full, according to its last report on this connection.
    pub(super) is_full: bool,
    /// The replica has reached its quota for this log, according to its last report on this connection.
    pub(super) is_over_quota: bool,
    /// It was told to keep an index, on this connection.
    pub(super) keeps_index: bool,
    /// Until when reads prefer other replicas, because this replica was slow to answer a read or is sick.
    pub(super) avoided_until: Option<Time>,
    /// What was sent and not yet acknowledged: where each part ends, and its bytes.
    unacknowledged: VecDeque<(Mark, usize)>,
    unacknowledged_bytes: usize,
}

impl Progress {
    /// The initial state, before anything is known about the replica.
    pub(super) fn new() -> Self {
        Self {
            stage: Stage::Unreachable,
            promised: false,
            opened_with: SetVersion::FIRST,
            storage: None,
            agreed: Mark::NONE,
            goal: Position::default(),
            last: Mark::NONE,
            version: SetVersion::FIRST,
            sent: Mark::NONE,
            sent_version: SetVersion::FIRST,
            told: Mark::NONE,
            trimmed: Mark::NONE,
            reading: false,
            damaged: Vec::new(),
            repairing: false,
            is_full: false,
            is_over_quota: false,
            keeps_index: false,
            avoided_until: None,
            unacknowledged: VecDeque::new(),
            unacknowledged_bytes: 0,
        }
    }

    /// Why the replica has no room for records, as far as is known now.
    pub(super) fn shortage(&self) -> Option<Shortage> {
        match self.stage {
            Stage::Unreachable => None,
            _ if self.is_full => Some(Shortage::DiskFull),
            _ => self.is_over_quota.then_some(Shortage::AtQuota),
        }
    }

    /// Resets the progress: the replica durably has everything up to `at`, and nothing is in flight to it.
    pub(super) fn stands_at(&mut self, at: Position) {
        self.last = at.last;
        self.version = at.version;
        self.sent = at.last;
        self.sent_version = at.version;
        self.unacknowledged.clear();
        self.unacknowledged_bytes = 0;
    }

    /// Notes that `bytes` bytes of records, up to `to`, were sent to the replica.
    pub(super) fn on_sent(&mut self, to: Mark, bytes: usize) {
        assert!(to > self.sent, "what is sent goes forward");
        self.sent = to;
        self.unacknowledged.push_back((to, bytes));
        self.unacknowledged_bytes += bytes;
    }

    /// Notes that the replica durably has everything up to `last`. Returns false if it was never sent that much.
    #[must_use]
    pub(super) fn on_acknowledged(&mut self, last: Mark) -> bool {
        if last > self.sent {
            return false;
        }
        self.last = self.last.max(last);
        while let Some((to, bytes)) = self.unacknowledged.front().copied() {
            if to > last {
                break;
            }
            self.unacknowledged.pop_front();
            self.unacknowledged_bytes -= bytes;
        }
        true
    }

    /// Asserts the invariants that hold after every step. Scans all unacknowledged runs.
    pub(super) fn assert_sound(&self) {
        let bytes = self.unacknowledged.iter().map(|(_, bytes)| bytes);
        assert_eq!(self.unacknowledged_bytes, bytes.sum::<usize>(), "bytes on their way");
        assert!(self.last <= self.sent, "what a replica has was sent to it");
        let ends = self.unacknowledged.iter().map(|(to, _)| *to).chain([self.sent]);
        assert!(ends.is_sorted(), "what was sent goes forward");
        assert!(self.stage != Stage::Joined || self.storage.is_some(), "a disk joins, not a node");
    }

    /// Whether the replica has acknowledged everything sent to it, and no catch-up read is in flight.
    pub(super) fn has_nothing_in_flight(&self) -> bool {
        self.sent == self.last && self.sent_version == self.version && !self.reading
    }

    /// Whether it can't join before its disk has space for the records that it lacks.
    pub(super) fn waits_for_room(&self) -> bool {
        self.is_full && self.stage == Stage::Copying
    }

    /// Forgets that a catch-up read or a repair is in flight for the replica.
    pub(super) fn forget_reads(&mut self) {
        self.reading = false;
        self.repairing = false;
    }

    /// Bytes that were sent to the replica and are not acknowledged yet.
    pub(super) fn unacknowledged_bytes(&self) -> usize {
        self.unacknowledged_bytes
    }
}
