//! Begins to rebuild the lock table from the newest records of the log, after a session opens and before it serves
//! clients.
//!
//! Clients wait for this read, so it covers only the end of the lock window. Reading the whole window can take hundreds
//! of milliseconds, because records that were appended one at a time lie in separate blocks of the journal. The
//! [backfill](super::backfill) reads the older records while clients are served.

use std::sync::Arc;

use waltz_io::Context;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::record::Run;
use waltz_protocol::report::Level;

use super::archive::Archive;
use super::backfill::Backfill;
use super::boundaries::Boundaries;
use super::copying::Copying;
use super::counting::Admissions;
use super::mounts::Mounts;
use super::replica_timeout::Opening;
use super::retention::Retention;
use super::searches::Searches;
use super::server::{PartitionConfig, PartitionOutput, PartitionOutputs, PartitionServer, State};
use super::serving::Serving;
use super::times::Times;
use super::waiting::Waiting;
use crate::locks::{LockTable, LockWindow};
use crate::planted::LeaderBug;
use crate::sequencer::SequencerOutputs;

/// The bytes read at once to rebuild the lock table.
pub(super) const REBUILD_READ_BYTES: u32 = 1 << 20;

/// The number of records that are read before clients are served. It shrinks with the window, so that simulations reach
/// the backfill with short logs.
fn records_before_serving(window: LockWindow) -> u64 {
    (window.records / 128).clamp(16, 256)
}

impl PartitionServer {
    /// Starts rebuilding the lock table from the log's tail, once the session is open.
    pub(super) fn rebuild(
        &mut self,
        cx: &mut Context<'_>,
        committed: Mark,
        next: &mut SequencerOutputs,
        outputs: &mut PartitionOutputs,
    ) {
        let State::Opening(sequencer) = std::mem::replace(&mut self.state, State::Seeking) else {
            unreachable!("a session opens once");
        };
        let planted = self.config.planted;
        let set = sequencer.set().clone();
        let window = self.config.locks;
        let oldest = LockTable::rebuild_from(committed, window).max(sequencer.start().next());
        let (first, floor) = match planted.has(LeaderBug::ForgetLocks) {
            true => (committed.next(), Mark::NONE),
            false => {
                let newest = committed.count().saturating_sub(records_before_serving(window));
                let first = oldest.max(TransactionId(newest));
                // Read at least the last record, if there is one, so that new timestamps continue from its timestamp.
                let first = first.min(TransactionId(committed.count().saturating_sub(1)));
                let first = first.max(sequencer.start().next());
                (first, Mark::before(first))
            }
        };
        let locks = LockTable::new(window, floor).with_window_start(Mark::before(oldest));
        let locks = Box::new(locks.with_planted(planted));
        let times = Times::default();
        let boundaries = Box::new(Boundaries::new(Mark::before(first)));
        self.state = State::Rebuilding { sequencer, locks, boundaries, times, last: None };
        self.opening = Opening::default();
        // The log is committed, and so is its last replica set, whichever session made that change.
        self.on_set_committed(set, outputs);
        self.rebuild_on(cx, first, next, outputs);
    }

    fn rebuild_on(
        &mut self,
        cx: &mut Context<'_>,
        first: TransactionId,
        next: &mut SequencerOutputs,
        outputs: &mut PartitionOutputs,
    ) {
        let State::Rebuilding { sequencer, .. } = &mut self.state else {
            return;
        };
        let committed = sequencer.committed();
        if committed.includes(first) {
            sequencer.read(0, first, committed, REBUILD_READ_BYTES, next);
            return;
        }
        outputs.push(PartitionOutput::Serving);
        let State::Rebuilding { sequencer, locks, boundaries, times, last } =
            std::mem::replace(&mut self.state, State::Seeking)
        else {
            unreachable!("checked above");
        };
        self.counted().sessions_opened += 1;
        let session = sequencer.session();
        let text = format!("session {session} is open at {committed}");
        cx.report(Level::Info, Some(self.partition), text);
        let PartitionConfig { ref mounts, planted, .. } = *self.config;
        let start = sequencer.start();
        let lineage = self.lineage(sequencer.set().version.fork());
        let log = (self.partition, lineage.log());
        let mounts = Mounts::new(Arc::clone(mounts), log, self.generation, session, committed)
            .with_lineage(lineage)
            .with_pacing();
        let retention = Retention::new(self.retention(), cx.now, committed);
        let mut serving = Serving {
            partition: self.partition,
            sequencer,
            backfill: Backfill::new(&locks, cx.now),
            locks: *locks,
            batching: Default::default(),
            boundaries: *boundaries,
            mounts: mounts.with_start(start).with_planted(planted),
            searches: Searches::default(),
            archive: Archive::new(),
            retention,
            names: None,
            waiting: Waiting::default(),
            times,
            copying: Copying::new(&self.instructions, last),
            admissions: Admissions::default(),
            counts: self.counts.take().unwrap_or_default(),
            retry_at: None,
            unanswered_since: None,
            planted,
        };
        serving.expect_consumers(&self.instructions);
        serving.hold_names(self.instructions.names, cx.now);
        self.state = State::Serving(Box::new(serving));
    }

    pub(super) fn on_rebuild_records(
        &mut self,
        cx: &mut Context<'_>,
        run: &Run,
        done: bool,
        next: &mut SequencerOutputs,
        outputs: &mut PartitionOutputs,
    ) {
        if let State::Rebuilding { locks, boundaries, times, last, .. } = &mut self.state {
            for record in run.records() {
                times.note(record.time());
                *last = Some(record.req_id());
                locks.note(record.id(), &record);
                boundaries.note(record.id(), &record);
            }
        }
        self.opening = Opening::default();
        if done {
            self.rebuild_on(cx, run.last().next(), next, outputs);
        }
    }
}
