//! Retention for the records that a session inherits from earlier sessions.
//!
//! A session knows the age and size of the records that it committed itself. For older records, it reads their
//! timestamps from the log and asks a replica for their size. At most one such request is in flight, and none is sent
//! while no record can have expired.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::log::time_search::TimeSearch;
use waltz_protocol::time::{Time, WallTime};

use super::retention::{RetentionConfig, grain};

/// A lookup that retention needs from a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Question {
    /// Asks for this record's timestamp.
    Age(TransactionId),
    /// How far can the log be trimmed so that about `keep` bytes remain?
    Size {
        /// The bytes that stay.
        keep: u64,
    },
}

/// Retention state for the part of a log that was written before the current session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct InheritedLog {
    end: Mark,
    /// The records up to here were found to exceed the age or size limit.
    due: Mark,
    search: Option<TimeSearch>,
    /// A record is being read for the search.
    is_reading: bool,
    /// When to check the records' ages again. `None` before the first check.
    look_at: Option<Time>,
    /// The bytes that the session had committed when the log's size was last requested.
    weighed_at: Option<u64>,
}

impl InheritedLog {
    pub(super) fn new(end: Mark) -> Self {
        let due = Mark::NONE;
        let search = None;
        let is_reading = false;
        Self { end, due, search, is_reading, look_at: None, weighed_at: None }
    }

    /// The mark up to which the inherited records may be trimmed.
    pub(super) fn due(&self) -> Mark {
        self.due
    }

    /// Whether all inherited records are trimmed, given that the log starts after `start`.
    pub(super) fn is_over(&self, start: Mark) -> bool {
        start >= self.end
    }

    /// Returns the next lookup to perform, if any. The log starts after `start`, `time` is the wall-clock time, and
    /// `committed_bytes` is what this session has committed.
    pub(super) fn question(
        &mut self,
        config: &RetentionConfig,
        (now, time): (Time, Option<WallTime>),
        start: Mark,
        committed_bytes: u64,
    ) -> Option<Question> {
        if let Some(keep) = config.bytes {
            let enough = (keep / 64).max(1);
            let is_due = |weighed_at| committed_bytes - weighed_at >= enough;
            if self.weighed_at.is_none_or(is_due) {
                self.weighed_at = Some(committed_bytes);
                return Some(Question::Size { keep });
            }
        }
        let age = config.age?;
        if self.is_reading || self.search.is_none() && self.look_at.is_some_and(|at| now < at) {
            return None;
        }
        let Some(time) = time else {
            self.look_at = Some(now + grain(age));
            return None;
        };
        let before = WallTime(time.0.saturating_sub(micros(age)));
        let search = self.search.get_or_insert_with(|| TimeSearch::new(before, start, self.end));
        if let Some(id) = search.next() {
            self.is_reading = true;
            return Some(Question::Age(id));
        }
        if search.is_certain() {
            self.due = self.due.max(search.found());
        }
        // Check again when the next record expires, if its timestamp is known, but not sooner than `grain(age)`.
        let left = search.later().map_or(Duration::ZERO, |later| later.since(before));
        self.look_at = Some(now + left.max(grain(age)));
        self.search = None;
        None
    }

    /// Handles the timestamp of the record that `Question::Age` asked for.
    pub(super) fn on_age(&mut self, id: TransactionId, time: Option<WallTime>) {
        self.is_reading = false;
        if let Some(search) = &mut self.search {
            search.saw(id, time);
        }
    }

    /// Handles a failed read for `Question::Age`. The search restarts after a delay.
    pub(super) fn on_no_age(&mut self, now: Time, config: &RetentionConfig) {
        self.is_reading = false;
        self.search = None;
        self.look_at = config.age.map(|age| now + grain(age));
    }

    /// Handles the answer to `Question::Size`: the records up to `surplus` exceed the size limit.
    pub(super) fn on_size(&mut self, surplus: Mark) {
        self.due = self.due.max(surplus.min(self.end));
    }

    /// When to check the records' ages again, even if nothing more is committed.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.look_at.filter(|_| self.search.is_none())
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallTime = WallTime(1_000_000_000_000);
    const DAY: Duration = Duration::from_secs(24 * 3600);

    fn mark(count: u64) -> Mark {
        Mark::before(TransactionId(count))
    }

    /// Answers all lookups from `times`, the records' timestamps. Returns how many records exceed an age limit of 7
    /// days.
    fn due(former: &mut InheritedLog, now: Time, start: Mark, times: &[Option<WallTime>]) -> u64 {
        let config = RetentionConfig { age: Some(7 * DAY), ..RetentionConfig::default() };
        let time = WallTime(NOW.0 + micros(now.since(Time::ZERO)));
        while let Some(question) = former.question(&config, (now, Some(time)), start, 0) {
            let Question::Age(id) = question else { panic!("{question:?}") };
            former.on_age(id, times[id.0 as usize]);
        }
        former.due().count()
    }

    #[test]
    fn inherited_records_expire_by_their_timestamps() {
        let days = |ago: u64| Some(WallTime(NOW.0 - ago * micros(DAY)));
        let times: Vec<_> = (0..11).map(|nth| days(10 - nth)).collect();
        let mut former = InheritedLog::new(mark(11));
        assert_eq!(due(&mut former, Time::ZERO, Mark::NONE, &times), 3);
        let later = Time::ZERO + DAY + Duration::from_secs(1);
        assert!(former.deadline().is_some_and(|deadline| deadline <= later));
        assert_eq!(due(&mut former, later, mark(3), &times), 5);
        assert!(!former.is_over(mark(10)) && former.is_over(mark(11)));
    }

    #[test]
    fn records_without_a_timestamp_expire_with_the_first_timestamped_record() {
        let mut times = vec![None; 5];
        let mut former = InheritedLog::new(mark(5));
        assert_eq!(due(&mut former, Time::ZERO, Mark::NONE, &times), 0, "nobody can know");
        times.push(Some(WallTime(NOW.0 - 8 * micros(DAY))));
        let mut former = InheritedLog::new(mark(6));
        assert_eq!(due(&mut former, Time::ZERO, Mark::NONE, &times), 6);
    }

    #[test]
    fn the_size_is_requested_again_as_the_log_grows() {
        let config = RetentionConfig { bytes: Some(6400), ..RetentionConfig::default() };
        let mut former = InheritedLog::new(mark(9));
        let mut ask = |bytes| former.question(&config, (Time::ZERO, None), Mark::NONE, bytes);
        let size = Some(Question::Size { keep: 6400 });
        assert_eq!([ask(0), ask(99), ask(100), ask(150)], [size, None, size, None]);
        former.on_size(mark(20));
        assert_eq!(former.due(), mark(9), "the session itself counts what came later");
    }
}
