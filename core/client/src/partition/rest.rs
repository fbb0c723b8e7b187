//! Lets a feed rest between batches, so that it needs the database less often. It does not rest while anything waits
//! for it.
//!
//! - An *observer*, whose batches another instance applies to their shared database, rests to read the database's mark
//!   once for many transactions. It then sets its batch aside until the other instance has had time to apply it, so that
//!   it neither polls the mark nor takes over.
//! - A feed with a *batch interval* rests to apply many transactions in one database transaction.

use std::time::Duration;

use waltz_protocol::id::Mark;
use waltz_protocol::time::Time;

const LONGEST: Duration = Duration::from_secs(1);
/// How long an observer leaves a batch to the other instance. That instance may first wait for its batch interval.
const HEAD_START: Duration = Duration::from_millis(100);
/// A decision does not wait for transactions that were held back for less than this. Applying them may take as long.
const FRESH: Duration = Duration::from_millis(10);

/// What a feed that may rest does next.
#[derive(PartialEq, Eq)]
pub(super) enum Next {
    RestUntil(Time),
    ApplyUpto(Mark),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Rest {
    /// When the first and the last of the consecutive observed batches ended.
    observed: Option<(Time, Time)>,
    /// One batch interval after the start of the last batch.
    interval_end: Time,
    /// The end of the batch that an observer has set aside, and when that batch is due.
    set_aside: Option<(Mark, Time)>,
    /// A call waits until this mark is applied.
    wanted: Mark,
    /// The last result of [`Self::take_newly_wanted`].
    announced: Mark,
    /// The end of the transactions that were last held back, and since when there has been such a backlog.
    backlog: Option<(Mark, Time)>,
}

impl Rest {
    pub(super) fn begin_batch(&mut self, now: Time, interval: Duration) {
        self.interval_end = now + interval;
        self.set_aside = None;
    }

    pub(super) fn after_batch(&mut self, now: Time, is_observed: bool) {
        let recent = self.observed.filter(|(_, last)| now.since(*last) < 2 * LONGEST);
        self.observed = is_observed.then(|| (recent.map_or(now, |(first, _)| first), now));
    }

    pub(super) fn want(&mut self, mark: Mark) {
        self.wanted = self.wanted.max(mark);
    }

    /// Returns the mark that a call waits for, once.
    pub(super) fn take_newly_wanted(&mut self, applied: Mark) -> Option<Mark> {
        let is_new = self.wanted > self.announced.max(applied);
        self.announced = self.wanted;
        is_new.then_some(self.wanted)
    }

    /// Whether `applied` lacks transactions that were held back for so long that a decision should wait for them.
    pub(super) fn has_old_backlog(&self, now: Time, applied: Mark) -> bool {
        self.backlog_since(applied).is_some_and(|since| now.since(since) > FRESH)
    }

    fn backlog_since(&self, applied: Mark) -> Option<Time> {
        self.backlog.filter(|(end, _)| *end > applied).map(|(_, since)| since)
    }

    /// Decides about the transactions after `applied`, which were received up to `complete`.
    pub(super) fn next(&mut self, now: Time, applied: Mark, complete: Mark) -> Next {
        let next = self.choose(now, applied, complete);
        if next != Next::ApplyUpto(complete) {
            self.backlog = Some((complete, self.backlog_since(applied).unwrap_or(now)));
        }
        next
    }

    fn choose(&mut self, now: Time, applied: Mark, complete: Mark) -> Next {
        if applied < self.wanted {
            return Next::ApplyUpto(complete);
        }
        // An observer's rests grow with the duration of the load, so a short burst is followed promptly.
        let observer_end =
            self.observed.map(|(first, last)| last + LONGEST.min(last.since(first) / 2));
        let end = observer_end.map_or(self.interval_end, |end| end.max(self.interval_end));
        if end > now {
            return Next::RestUntil(end);
        }
        if self.observed.is_none() {
            return Next::ApplyUpto(complete);
        }
        let (mark, due) = *self.set_aside.get_or_insert((complete, now + HEAD_START));
        if due > now { Next::RestUntil(due) } else { Next::ApplyUpto(mark) }
    }
}
