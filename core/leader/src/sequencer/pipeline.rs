//! The leader's buffer of runs (batches of records) that are being built, are in flight, or were recently committed.
//!
//! ```text
//!   first ………… committed ………… sealed ………… next
//!   │  kept for   │ in flight: on  │ building: this
//!   │  laggards   │ fewer than a   │ turn's records
//!   │             │ quorum         │
//! ```
//!
//! The buffer retains all runs in flight, and the newest committed runs while its total is within `keep_bytes`.
//! Sizes are measured in the plain record encoding.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, SessionId, TransactionId};
use waltz_protocol::record::{Encoding, RecordView, Run, RunWriter};
use waltz_protocol::time::WallTime;

/// The runs of one open session.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Pipeline {
    session: SessionId,
    runs: VecDeque<Run>,
    bytes: usize,
    in_flight_bytes: usize,
    committed: Mark,
    keep_bytes: usize,
    building: RunWriter,
    next: TransactionId,
}

impl Pipeline {
    /// An empty pipeline that continues a log after `committed`.
    pub(super) fn new(session: SessionId, committed: Mark, keep_bytes: usize) -> Self {
        Self {
            session,
            runs: VecDeque::new(),
            bytes: 0,
            in_flight_bytes: 0,
            committed,
            keep_bytes,
            building: RunWriter::new(Encoding::default()),
            next: committed.next(),
        }
    }

    /// Begins the next run.
    pub(super) fn begin(&mut self) {
        assert_eq!(self.building.count(), 0, "the last run was sealed");
        self.building = RunWriter::new(Encoding::default());
        // Reserve the size of the previous run, which is usually similar, to avoid repeated reallocation.
        self.building.reserve(self.runs.back().map_or(0, |last| last.bytes.len()));
    }

    /// Whether a run is being built.
    pub(super) fn is_building(&self) -> bool {
        self.building.count() > 0
    }

    /// Assigns a record the next id and, if given, a timestamp, and adds it to the run being built.
    pub(super) fn push(
        &mut self,
        record: &RecordView<'_>,
        time: Option<WallTime>,
    ) -> TransactionId {
        let id = self.next;
        self.building.push(record, id, time);
        self.next = id.next();
        id
    }

    /// Ends the run being built.
    pub(super) fn seal(&mut self) -> Option<&Run> {
        let run = self.building.finish(self.session)?;
        self.bytes += run.plain_bytes();
        self.in_flight_bytes += run.plain_bytes();
        self.runs.push_back(run);
        self.runs.back()
    }

    /// Bytes that are not yet on a quorum, including the run being built.
    pub(super) fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes + self.building.plain_bytes()
    }

    /// Bytes of the run being built.
    pub(super) fn building_bytes(&self) -> usize {
        self.building.plain_bytes()
    }

    /// The last assigned transaction id.
    pub(super) fn sequenced(&self) -> Mark {
        Mark::before(self.next)
    }

    /// The last id of a sealed run.
    pub(super) fn sealed(&self) -> Mark {
        Mark::before(TransactionId(self.next.0 - u64::from(self.building.count())))
    }

    /// The last committed id.
    pub(super) fn committed(&self) -> Mark {
        self.committed
    }

    /// The rest of the run that holds `id`; `None` when it is no longer, or not yet, kept.
    pub(super) fn run_from(&self, id: TransactionId) -> Option<Run> {
        let after = self.runs.partition_point(|run| run.first <= id);
        let run = &self.runs[after.checked_sub(1)?];
        run.slice(id, run.last())
    }

    /// Advances the committed mark, and passes the newly committed runs to `each`, in order.
    pub(super) fn commit(&mut self, to: Mark, mut each: impl FnMut(Run)) {
        assert!(to >= self.committed, "a committed mark never goes back");
        assert!(to <= self.sealed(), "only what was sent can be committed");
        while self.committed < to {
            let run = self.run_from(self.committed.next()).expect("in-flight runs are kept");
            let run = run.slice(self.committed.next(), to).expect("the run starts at the mark");
            self.in_flight_bytes -= run.plain_bytes();
            self.committed = run.last();
            each(run);
        }
        self.keep(self.keep_bytes);
    }

    /// Bytes of committed records that are kept.
    pub(super) fn kept_bytes(&self) -> usize {
        self.bytes - self.in_flight_bytes
    }

    /// Asserts the invariants that hold after every step. Scans all runs.
    pub(super) fn assert_sound(&self) {
        let all = self.runs.iter().map(Run::plain_bytes);
        assert_eq!(self.bytes, all.sum::<usize>(), "bytes of all runs");
        let rests = self.runs.iter().filter_map(|run| run.slice(self.committed.next(), run.last()));
        let in_flight = rests.map(|rest| rest.plain_bytes());
        assert_eq!(self.in_flight_bytes, in_flight.sum::<usize>(), "bytes in flight");
        let mut pairs = self.runs.iter().zip(self.runs.iter().skip(1));
        assert!(pairs.all(|(run, next)| run.last().next() == next.first), "runs follow each other");
        let last = self.runs.back().map_or(self.committed, Run::last);
        assert_eq!(last, self.sealed(), "the last run is the last one sealed");
    }

    /// Evicts committed runs, oldest first, until the whole buffer holds at most `bytes` or only runs in flight.
    pub(super) fn keep(&mut self, bytes: usize) {
        while self.bytes > bytes {
            match self.runs.front() {
                Some(run) if run.last() <= self.committed => self.bytes -= run.plain_bytes(),
                _ => break,
            }
            self.runs.pop_front();
        }
    }
}
