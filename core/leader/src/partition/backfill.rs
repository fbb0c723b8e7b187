//! Completes the lock table in the background, while a new session serves with only the newest part of the window.
//!
//! The older records are read in parts, from the newest part to the oldest. Each part doubles what the table covers. An
//! append that was computed before the table's floor is [held](super::held) until the table reaches back to its mark,
//! so every append gets the answer that a complete table would give.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::record::Run;
use waltz_protocol::time::Time;

use super::admission::Append;
use super::held::{HeldAppend, HeldAppends};
use super::rebuild::REBUILD_READ_BYTES;
use super::server::{PartitionOutputs, PartitionServer, State};
use super::serving::BACKFILL_READ;
use crate::locks::LockTable;
use crate::sequencer::Driver;

/// The delay before the first read, unless an append waits for it. The reads would otherwise compete for the processor
/// with the clients that mount again.
const START_DELAY: Duration = Duration::from_millis(100);
/// The delay before a failed read is retried.
const RETRY: Duration = Duration::from_millis(50);

/// The state of a session whose lock table is incomplete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Backfill {
    /// The part that is being read. It will end at the floor of the session's table.
    older: LockTable,
    /// When the next read begins. `None` while a read is in flight.
    read_at: Option<Time>,
    /// When records last arrived, or when the first read was due.
    progress_at: Time,
    /// Why the last read failed, unless records have arrived since.
    failure: Option<String>,
    pub(super) held: HeldAppends,
}

impl Backfill {
    /// Returns `None` if `locks` is complete.
    pub(super) fn new(locks: &LockTable, now: Time) -> Option<Box<Self>> {
        (!locks.is_complete()).then(|| {
            let older = locks.older_part();
            let held = HeldAppends::default();
            let start = now + START_DELAY;
            Box::new(Self { older, read_at: Some(start), progress_at: start, failure: None, held })
        })
    }

    /// An append waits, so the first read is due now. A failed read keeps its delay.
    pub(super) fn expedite(&mut self, now: Time) {
        if self.failure.is_none() {
            self.read_at = self.read_at.map(|read_at| read_at.min(now));
        }
    }

    pub(super) fn on_records(&mut self, now: Time, run: &Run, done: bool) {
        for record in run.records() {
            self.older.note(record.id(), &record);
        }
        self.read_at = done.then_some(now);
        self.progress_at = now;
        self.failure = None;
    }

    pub(super) fn on_read_failed(&mut self, now: Time, reason: String) {
        self.read_at = Some(now + RETRY);
        self.failure = Some(reason);
    }

    pub(super) fn deadline(&self, timeout: Duration) -> Time {
        let stalls_at = self.progress_at + timeout;
        self.read_at.map_or(stalls_at, |read_at| read_at.min(stalls_at))
    }

    /// Why the session must end, if no record has arrived for `timeout`. Held appends would otherwise wait for ever.
    pub(super) fn stall(&self, now: Time, timeout: Duration) -> Option<String> {
        (self.progress_at + timeout <= now).then(|| {
            let reason = self.failure.as_deref().unwrap_or("no replica answers the read");
            format!("the lock table can't be rebuilt: {reason}")
        })
    }

    /// Adds a finished part to `locks`. Returns the first and the last record to read next, or `None` if `locks` is
    /// complete.
    fn next_read(&mut self, locks: &mut LockTable) -> Option<(TransactionId, Mark)> {
        if self.older.last() == locks.floor() {
            locks.prepend(&mut self.older);
        }
        // Appends and trims move the window's start, so the rest of the part may no longer be needed, or readable.
        if self.older.last() < locks.window_start() {
            self.older = locks.older_part();
        }
        (!locks.is_complete()).then(|| (self.older.last().next(), locks.floor()))
    }
}

impl PartitionServer {
    /// Between two reads, admits the held appends that the table can check now, and begins the next read.
    pub(super) fn continue_backfill(
        &mut self,
        cx: &mut Context<'_>,
        outputs: &mut PartitionOutputs,
    ) {
        let State::Serving(serving) = &mut self.state else { return };
        let Some(backfill) = &mut serving.backfill else { return };
        if backfill.read_at.take_if(|read_at| *read_at <= cx.now).is_none() {
            return;
        }
        let read = backfill.next_read(&mut serving.locks);
        let released = backfill.held.release(&serving.locks);
        if read.is_none() {
            assert!(backfill.held.is_empty(), "a complete lock table can check every append");
            serving.backfill = None;
        }
        for HeldAppend { name, session, count, at, payload, .. } in released {
            let append = Append { name, session, count, at, shown: cx.time };
            serving.append(&append, &payload, self.generation, &self.config.limits, outputs);
        }
        if let Some((first, to)) = read {
            self.with_sequencer(cx, outputs, |sequencer, said| {
                sequencer.read(BACKFILL_READ, first, to, REBUILD_READ_BYTES, said);
            });
        }
    }

    /// The ReqIds of the held appends, for simulations. `None` unless clients are served.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn held_appends(&self) -> Option<Vec<waltz_protocol::id::ReqId>> {
        let State::Serving(serving) = &self.state else { return None };
        Some(serving.backfill.iter().flat_map(|backfill| backfill.held.req_ids()).collect())
    }
}
