//! The server-side state of one client's mount: its readiness, feed position and flow-control credit.

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, MountId, TransactionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::record::Run;
use waltz_protocol::wire::{FeedMode, Skip};

/// Where a feed's next records come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Source {
    /// From memory, if they are there; else from the storage.
    Any,
    /// From a queued read that has not started yet.
    Waiting,
    /// From a read in flight that was to begin at `from`.
    Reading { request: u64, from: TransactionId },
    /// A read failed, and the feed waits for a retry.
    Stuck,
}

/// A mount's progress towards `Ready`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MountStatus {
    /// No quorum has confirmed the session since the mount was made.
    Unconfirmed {
        /// The quorum round that the mount waits for.
        round: u64,
        /// What the client says it has applied.
        after: Mark,
        /// Whether the feed waits for the round too.
        delays_feed: bool,
    },
    /// Confirmed; ready when everything up to here has been fed.
    Confirmed { target: Mark },
    /// `Ready` was sent to the client.
    Ready,
}

/// One client's mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mount {
    pub(super) id: MountId,
    pub(super) conn: ConnectionId,
    pub(super) mode: FeedMode,
    /// The flow-control credit, in bytes of the plain record encoding. It can be negative, by less than the size of the
    /// last record sent.
    pub(super) credit: i64,
    /// The next record to feed.
    pub(super) next: TransactionId,
    pub(super) source: Source,
    pub(super) status: MountStatus,
    /// The number of its delayed conflict responses.
    pub(super) held: usize,
    /// The highest ReqId sequence number received over this mount.
    pub(super) sequence: Option<u64>,
    /// The last transaction id assigned to the client, which may be uncommitted.
    pub(super) numbered: Mark,
    /// The records that the client does not need.
    pub(super) skip: Skip,
    /// Whether the client is sent receipts instead of records. If so, all of its committed records have been reported.
    pub(super) gets_receipts: bool,
    /// `is_deferred`: committed records are held back from this client. `is_queued`: it is in a queue of `pacing.rs`.
    pub(super) is_deferred: bool,
    pub(super) is_queued: bool,
}

impl Mount {
    /// The feed's position: the client was sent, or already had, everything up to here.
    pub(super) fn fed(&self) -> Mark {
        Mark::before(self.next)
    }

    /// Whether a later commit will send the client a receipt, which also carries the committed mark.
    pub(super) fn awaits_receipt(&self, committed: Mark) -> bool {
        self.gets_receipts && self.numbered > committed
    }

    /// How many bytes may be sent now. `None` if there is no credit, or the feed waits for a read or for its
    /// quorum round.
    pub(super) fn room(&self) -> Option<usize> {
        let credit = usize::try_from(self.credit).ok().filter(|credit| *credit > 0)?;
        let awaits_round = match self.status {
            MountStatus::Unconfirmed { delays_feed, .. } => {
                delays_feed || self.skip == Skip::OthersAndBacklog
            }
            MountStatus::Confirmed { .. } | MountStatus::Ready => false,
        };
        (self.source == Source::Any && !awaits_round).then_some(credit)
    }

    /// Returns the part of `run` that can be sent next. It must start at the feed's position, and credit limits its
    /// size.
    pub(super) fn part_of(&self, run: &Run, committed: Mark) -> Option<Run> {
        let credit = usize::try_from(self.credit).ok().filter(|credit| *credit > 0)?;
        run.part(self.next, committed, credit).filter(|part| part.first == self.next)
    }

    /// Counts a run as sent.
    pub(super) fn sent(&mut self, run: &Run) {
        assert_eq!(self.next, run.first, "a feed has no gaps");
        assert!(self.credit > 0, "a feed is sent on credit");
        self.next = run.last().next();
        self.credit -= run.plain_bytes() as i64;
    }

    /// Whether the mount is waiting for the read with this request number.
    pub(super) fn awaits(&self, request: u64) -> bool {
        matches!(self.source, Source::Reading { request: awaited, .. } if awaited == request)
    }

    /// Makes a confirmed mount ready once its feed has reached the target. Returns true only once: `Ready` must be
    /// sent.
    pub(super) fn becomes_ready(&mut self) -> bool {
        match self.status {
            MountStatus::Confirmed { target } if self.fed() >= target => {
                self.status = MountStatus::Ready;
                true
            }
            _ => false,
        }
    }
}
