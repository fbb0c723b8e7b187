//! Finds the records whose request names have expired, in a log that has a window for names.
//!
//! The node writes that mark into the cluster metadata, and retention obeys only the stored mark. So a client that
//! finds a range trimmed can always check that the names in it had expired.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::record::Run;
use waltz_protocol::time::{Time, WallTime};

use super::inherited::Question;
use super::retention::{Retention, RetentionConfig};
use super::server::{PartitionOutputs, PartitionServer, State};
use super::serving::{NAMES_READ, Serving};
use crate::planted::LeaderBug;
use crate::sequencer::Driver;

/// The minimum interval between two writes of a partition's mark.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// A partition's window for request names, as the cluster metadata has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameHold {
    /// How long a name is kept.
    pub window: Duration,
    /// The stored mark. `None` until the hold is registered for the partition's current log.
    pub expired: Option<Mark>,
}

/// Tracks the ages of records against the window, in one open session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NameExpiry {
    hold: NameHold,
    ages: Retention,
    /// All records up to here are older than the window.
    expired: Mark,
    /// The record whose timestamp is being read. A read for an earlier window may still be in flight, too.
    reading: Option<TransactionId>,
    write_at: Time,
}

impl NameExpiry {
    fn new(hold: NameHold, now: Time, committed: Mark) -> Self {
        let config = RetentionConfig { age: Some(hold.window), ..RetentionConfig::default() };
        let ages = Retention::new(config, now, committed);
        Self { hold, ages, expired: Mark::NONE, reading: None, write_at: now }
    }

    /// Notes that the log is committed up to `committed`.
    pub(super) fn committed(&mut self, now: Time, committed: Mark) {
        self.ages.committed(now, committed, 0);
    }

    /// Handles the result of a read: the record, or `None` if the read has failed.
    pub(super) fn on_read(&mut self, now: Time, run: Option<&Run>) {
        let record = run.and_then(|run| run.records().next()).map(|it| (it.id(), it.time()));
        if self.reading.take_if(|asked| record.is_none_or(|(id, _)| id == *asked)).is_some() {
            self.ages.on_age(now, record);
        }
    }

    /// Advances `expired`, and returns the next record to read, if any. The log starts after `start`.
    fn advance(&mut self, now: Time, time: Option<WallTime>, start: Mark) -> Option<TransactionId> {
        let question = self.ages.question(now, time, start.max(self.expired));
        let due = self.ages.due(now, Mark::NONE);
        if due > self.expired {
            self.expired = due;
            self.ages.trimmed(due);
        }
        let Some(Question::Age(id)) = question else { return None };
        self.reading = Some(id);
        self.reading
    }

    fn next_write(&self) -> Option<Time> {
        (self.hold.expired < Some(self.expired)).then_some(self.write_at)
    }

    /// When more names may expire, or the mark is to be written.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.ages.deadline().into_iter().chain(self.next_write()).min()
    }
}

impl Serving {
    /// Applies the window that the cluster metadata has.
    pub(super) fn hold_names(&mut self, hold: Option<NameHold>, now: Time) {
        match (&mut self.names, hold) {
            (Some(names), Some(hold)) if names.hold.window == hold.window => names.hold = hold,
            (names, hold) => {
                let committed = self.sequencer.committed();
                *names = hold.map(|hold| Box::new(NameExpiry::new(hold, now, committed)));
            }
        }
    }

    /// Limits an automatic trim to the records whose names have expired.
    pub(super) fn keeping_names(&self, due: Mark) -> Mark {
        let names = self.names.as_ref().filter(|_| !self.planted.has(LeaderBug::TrimNames));
        names.map_or(due, |names| due.min(names.hold.expired.unwrap_or(Mark::NONE)))
    }
}

impl PartitionServer {
    /// Expires request names at the end of an event loop iteration. Returns the mark that the node should store now.
    pub fn expire_names(
        &mut self,
        cx: &mut Context<'_>,
        outputs: &mut PartitionOutputs,
    ) -> Option<Mark> {
        let State::Serving(serving) = &mut self.state else { return None };
        let names = serving.names.as_mut()?;
        let read = names.advance(cx.now, cx.time, serving.sequencer.start());
        if serving.planted.has(LeaderBug::ExpireNamesEarly) {
            names.expired = serving.sequencer.committed();
        }
        let is_due = names.next_write().is_some_and(|due| due <= cx.now);
        if is_due {
            names.write_at = cx.now + WRITE_INTERVAL;
        }
        // A restore sets the holds of its copy, and the marks of another fork mean other records.
        let is_own = !self.instructions.is_copy
            && self.instructions.fork == serving.sequencer.set().version.fork();
        let expired = (is_due && is_own).then_some(names.expired);
        if let Some(id) = read {
            self.with_sequencer(cx, outputs, |sequencer, said| {
                sequencer.read(NAMES_READ, id, id.mark(), 1, said);
            });
        }
        expired
    }
}
