//! Persists the embedded coordinator's changes and snapshots in the replicated metadata log. Nothing is persisted
//! before a cluster exists.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use waltz_cluster::coordinator::Coordinator;
use waltz_leader::sequencer::{Sequencer, SequencerOutputs};
use waltz_protocol::coordinator::Revision;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::record::{RecordView, Run};

use super::entries::Entry;

/// How many bytes of changes there are at least between two snapshots.
const SNAPSHOT_EVERY: usize = 1 << 20;

/// How many bytes of keys and values a part of a snapshot has at most, about.
const PART_BYTES: usize = 64 << 10;

/// The place that changes are written to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Ledger {
    /// Nowhere: there is no cluster yet, and nodes say again what they have said of themselves.
    Memory,
    Log(Box<RecordLog>),
}

/// The metadata log, as the coordinator's node writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecordLog {
    pub(super) sequencer: Sequencer,
    /// Changes that are not committed, with the records that hold them.
    awaited: VecDeque<(Mark, Revision)>,
    /// The newest snapshot's first record and its last, once this session wrote one.
    snapshot: Option<(TransactionId, Mark)>,
    /// Whether the log holds a whole snapshot.
    is_founded: bool,
    /// Bytes written since the newest snapshot that this session knows of.
    bytes: usize,
    /// About how many bytes a part of a snapshot has.
    part_bytes: usize,
}

impl RecordLog {
    /// `is_founded`: the log was read, and the coordinator's state comes from it. `run_bytes` bounds the
    /// runs that the sequencer sends.
    pub(super) fn new(sequencer: Sequencer, is_founded: bool, run_bytes: usize) -> Self {
        let awaited = VecDeque::new();
        let part_bytes = PART_BYTES.min(run_bytes / 4);
        Self { sequencer, awaited, snapshot: None, is_founded, bytes: 0, part_bytes }
    }

    /// Appends the changes, or all of the state where that is due.
    pub(super) fn write(&mut self, coordinator: &mut Coordinator, outputs: &mut SequencerOutputs) {
        if !self.sequencer.is_open() {
            return;
        }
        let changes = coordinator.take_changes();
        if self.is_founded {
            for change in changes {
                let revision = change.revision;
                let last = self.append(&Entry::Change(change), outputs);
                self.awaited.push_back((last.mark(), revision));
            }
        }
        let is_long = self.bytes > SNAPSHOT_EVERY.max(2 * coordinator.state_bytes());
        if !self.is_founded || is_long {
            let first = self.sequencer.sequenced().next();
            for part in Entry::parts(coordinator.snapshot(), self.part_bytes) {
                self.append(&part, outputs);
            }
            let last = self.sequencer.sequenced();
            self.snapshot = Some((first, last));
            self.awaited.push_back((last, coordinator.revision()));
            self.is_founded = true;
            self.bytes = 0;
        }
    }

    /// More is committed: the newest change among it.
    pub(super) fn on_committed(&mut self, run: &Run) -> Option<Revision> {
        let mut newest = None;
        while let Some((_, revision)) = self.awaited.pop_front_if(|(last, _)| *last <= run.last()) {
            newest = Some(revision);
        }
        newest
    }

    /// Whether the state that the coordinator began with is in the log for good.
    pub(super) fn has_committed_snapshot(&self) -> bool {
        let committed = self.sequencer.committed();
        self.is_founded && self.snapshot.is_none_or(|(_, last)| last <= committed)
    }

    /// Gives up what the newest snapshot makes superfluous.
    pub(super) fn trim(&mut self, outputs: &mut SequencerOutputs) {
        let Some((first, last)) = self.snapshot else { return };
        let start = Mark::before(first);
        if last <= self.sequencer.committed() && self.sequencer.start() < start {
            self.sequencer.trim(start, outputs);
        }
    }

    fn append(&mut self, entry: &Entry, outputs: &mut SequencerOutputs) -> TransactionId {
        let next = self.sequencer.sequenced().next();
        let record = entry.record(next.0);
        self.bytes += record.len();
        let (view, _) = RecordView::parse(&record).expect("it was encoded just now");
        self.sequencer.append(&view, None, outputs)
    }
}
