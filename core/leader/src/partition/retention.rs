//! Retention: decides when to trim a partition's oldest records, by age, by size, or once every registered consumer has
//! applied them.
//!
//! The age and size of records are sampled as this session commits them. For older records they are looked up
//! (`inherited.rs`). Until that lookup completes, older records count as zero bytes committed when the session opened.
//! So the log may retain more than configured, but never less.
//!
//! ```text
//!   start          sample      sample      sample    committed
//!     │  asked for   │ 12 MiB    │ 12 MiB    │  3 MiB   │
//!     └──────────────┴───────────┴───────────┴──────────┘
//! ```

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::cluster::LogSettings;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::time::{Time, WallTime};

use super::inherited::{InheritedLog, Question};

/// The number of samples taken over the configured retention size or age.
const GRAIN: u32 = 64;
/// The maximum number of samples. When it is reached, every second sample is dropped.
const MOST: usize = 1024;
/// The minimum interval between checks for expired records.
const SHORTEST_LOOK: Duration = Duration::from_millis(100);

/// The interval between checks for expired records, for a retention age of `age`.
pub(super) fn grain(age: Duration) -> Duration {
    (age / GRAIN).max(SHORTEST_LOOK)
}

/// The limits of what a partition's log keeps. By default it keeps everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RetentionConfig {
    /// Keep about this many bytes of the newest records, and trim older records.
    pub bytes: Option<u64>,
    /// Trim records that were committed at least this long ago.
    pub age: Option<Duration>,
    /// Trim records that every registered consumer has applied. Has no effect if there is no consumer.
    pub consumed: bool,
}

impl RetentionConfig {
    /// Overrides the node's retention settings with those that are set for the log.
    #[must_use]
    pub fn of_log(self, settings: &LogSettings) -> Self {
        let bytes = settings.retain_bytes.or(self.bytes);
        let age = settings.retain_age.or(self.age);
        Self { bytes, age, ..self }
    }
}

/// The end of the log at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Sample {
    at: Time,
    committed: Mark,
    /// Bytes committed by then, since the session opened.
    bytes: u64,
}

/// Tracks how much was committed when, in one open session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Retention {
    config: RetentionConfig,
    newest: Sample,
    /// Ascending; none older than what is trimmed. The last one is the newest commit, so that all records of an idle
    /// log expire.
    samples: VecDeque<Sample>,
    /// The first commit that the last sample covers. Later commits replace that sample until they are `1 / GRAIN` of
    /// the retention size or age past this commit.
    grain_start: Sample,
    /// What every registered consumer has applied, if there is one.
    consumed: Option<Mark>,
    /// What was due when the last successful read of the consumers was asked for. Only that may be trimmed.
    confirmed: Mark,
    /// What was due when the read in flight was asked for.
    unconfirmed: Option<Mark>,
    looked: Time,
    /// The records from before the session, until all of them are trimmed.
    former: Option<InheritedLog>,
}

impl Retention {
    /// A session has opened.
    pub(super) fn new(config: RetentionConfig, now: Time, committed: Mark) -> Self {
        let newest = Sample { at: now, committed, bytes: 0 };
        // Samples are needed only for retention by size or age.
        let (samples, former) = match config.bytes.is_some() || config.age.is_some() {
            true => ([newest].into(), Some(InheritedLog::new(committed))),
            false => (VecDeque::new(), None),
        };
        Self {
            config,
            newest,
            samples,
            grain_start: newest,
            consumed: None,
            confirmed: Mark::NONE,
            unconfirmed: None,
            looked: now,
            former,
        }
    }

    /// Changes the retention settings. All existing records are then treated as inherited from an earlier session.
    pub(super) fn configure(&mut self, config: RetentionConfig, now: Time) {
        if config != self.config {
            let consumed = self.consumed;
            *self = Self { consumed, ..Self::new(config, now, self.newest.committed) };
        }
    }

    /// Sets the mark that every registered consumer has applied, or `None` if there is no consumer.
    pub(super) fn consumed(&mut self, mark: Option<Mark>) {
        self.consumed = mark;
    }

    /// Notes that the log is committed up to `committed`, which has added `bytes` bytes.
    pub(super) fn committed(&mut self, now: Time, committed: Mark, bytes: usize) {
        let bytes = self.newest.bytes + bytes as u64;
        self.newest = Sample { at: now, committed, bytes };
        let RetentionConfig { bytes: kept, age, .. } = self.config;
        if kept.is_none() && age.is_none() {
            return;
        }
        let start = self.grain_start;
        let is_next_grain = kept
            .is_some_and(|kept| bytes - start.bytes >= (kept / u64::from(GRAIN)).max(1))
            || age.is_some_and(|age| now.since(start.at) >= age / GRAIN);
        if let Some(last) = self.samples.back_mut().filter(|_| !is_next_grain) {
            *last = self.newest;
            return;
        }
        if self.samples.len() == MOST {
            let mut nth = 0;
            self.samples.retain(|_| {
                nth += 1;
                nth % 2 == 0
            });
        }
        self.samples.push_back(self.newest);
        self.grain_start = self.newest;
    }

    /// Returns the mark up to which the log may be trimmed now, or [`Mark::NONE`]. It never passes a registered
    /// consumer. Being consumed does not make a record due while conflict checks need it, that is, after `forgotten`,
    /// the start of the lock window.
    pub(super) fn due(&mut self, now: Time, forgotten: Mark) -> Mark {
        self.looked = now;
        let RetentionConfig { bytes, age, consumed } = self.config;
        let newest = self.newest.bytes;
        let is_due = |sample: &Sample| {
            bytes.is_some_and(|bytes| newest - sample.bytes >= bytes)
                || age.is_some_and(|age| now.since(sample.at) >= age)
        };
        // Samples ascend in both bytes and time, so the expired samples come first.
        let count = self.samples.partition_point(is_due);
        let due = count.checked_sub(1).map_or(Mark::NONE, |last| self.samples[last].committed);
        let due = due.max(self.former.as_ref().map_or(Mark::NONE, InheritedLog::due));
        let due = match self.consumed {
            Some(slowest) if consumed => due.max(forgotten).min(slowest),
            Some(slowest) => due.min(slowest),
            None => due,
        };
        due.min(self.newest.committed)
    }

    /// Returns the part of `due` that may be trimmed, and whether the consumers have to be read for the rest.
    pub(super) fn confirm(&mut self, due: Mark, start: Mark) -> (Mark, bool) {
        let needs_read = due > self.confirmed.max(start) && self.unconfirmed.is_none();
        if needs_read {
            self.unconfirmed = Some(due);
        }
        (due.min(self.confirmed), needs_read)
    }

    /// The read that [`Self::confirm`] asked for has ended.
    pub(super) fn on_consumers_read(&mut self, is_confirmed: bool) {
        if let Some(due) = self.unconfirmed.take().filter(|_| is_confirmed) {
            self.confirmed = due;
        }
    }

    /// Everything up to `start` is trimmed.
    pub(super) fn trimmed(&mut self, start: Mark) {
        self.samples.retain(|sample| sample.committed > start);
        self.former.take_if(|former| former.is_over(start));
    }

    /// Returns the next lookup for the inherited records, if any. The log starts after `start`.
    pub(super) fn question(
        &mut self,
        now: Time,
        time: Option<WallTime>,
        start: Mark,
    ) -> Option<Question> {
        self.former.take_if(|former| former.is_over(start));
        let former = self.former.as_mut()?;
        former.question(&self.config, (now, time), start, self.newest.bytes)
    }

    /// The answer to [`Question::Age`]: the record was read, or could not be.
    pub(super) fn on_age(&mut self, now: Time, record: Option<(TransactionId, Option<WallTime>)>) {
        match (&mut self.former, record) {
            (Some(former), Some((id, time))) => former.on_age(id, time),
            (Some(former), None) => former.on_no_age(now, &self.config),
            (None, _) => {}
        }
    }

    /// The answer to [`Question::Size`].
    pub(super) fn on_size(&mut self, surplus: Mark) {
        if let Some(former) = &mut self.former {
            former.on_size(surplus);
        }
    }

    /// When records may expire, even if nothing more is committed.
    pub(super) fn deadline(&self) -> Option<Time> {
        let former = self.former.as_ref().and_then(InheritedLog::deadline);
        // A consumer may be holding back the oldest sample, so check at most once per `grain(age)`.
        let sampled = self
            .config
            .age
            .zip(self.samples.front())
            .map(|(age, oldest)| (oldest.at + age).max(self.looked + grain(age)));
        former.into_iter().chain(sampled).min()
    }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::TransactionId;

    use super::*;

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    fn mark(count: u64) -> Mark {
        Mark::before(TransactionId(count))
    }

    /// A session that opened at second 0 with 100 records, and then committed one record of 1000 bytes per second until
    /// second 10.
    fn filled(config: RetentionConfig) -> Retention {
        let mut retention = Retention::new(config, at(0), mark(100));
        for second in 1..=10 {
            retention.committed(at(second), mark(100 + second), 1000);
        }
        retention
    }

    #[test]
    fn by_default_everything_is_kept() {
        let mut retention = filled(RetentionConfig::default());
        retention.consumed(Some(mark(50)));
        assert_eq!(
            (retention.due(at(1_000_000), mark(105)), retention.deadline()),
            (Mark::NONE, None)
        );
        assert_eq!(retention.samples.len(), 0, "nothing is remembered for nothing");
    }

    #[test]
    fn inherited_records_count_as_zero_bytes_until_looked_up() {
        let cases = [(20_000, 0), (10_001, 0), (10_000, 100), (9_500, 100), (3_000, 107), (1, 109)];
        for (bytes, due) in cases {
            let config = RetentionConfig { bytes: Some(bytes), ..RetentionConfig::default() };
            assert_eq!(filled(config).due(at(10), Mark::NONE), mark(due), "{bytes} bytes are kept");
        }
    }

    #[test]
    fn inherited_records_age_from_the_session_start_until_looked_up() {
        let age = Some(Duration::from_secs(60));
        let config = RetentionConfig { age, ..RetentionConfig::default() };
        for (now, due) in [(59, 0), (60, 100), (61, 101), (65, 105), (1000, 110)] {
            assert_eq!(filled(config).due(at(now), Mark::NONE), mark(due), "after {now} s");
        }
    }

    #[test]
    fn an_expiry_deadline_is_set_until_all_records_are_trimmed() {
        let age = Some(Duration::from_secs(60));
        let mut retention = filled(RetentionConfig { age, ..RetentionConfig::default() });
        assert_eq!(retention.deadline(), Some(at(60)));
        retention.trimmed(mark(105));
        assert_eq!(retention.deadline(), Some(at(66)));
        assert_eq!(retention.due(at(70), Mark::NONE), mark(110));
        let again = at(70) + Duration::from_millis(937) + Duration::from_micros(500);
        assert_eq!(retention.deadline(), Some(again), "held back: it is looked now and then");
        retention.trimmed(mark(110));
        assert_eq!(retention.deadline(), None);
    }

    #[test]
    fn a_registered_consumer_is_not_overtaken() {
        let mut retention =
            filled(RetentionConfig { bytes: Some(1), ..RetentionConfig::default() });
        retention.consumed(Some(mark(42)));
        assert_eq!(retention.due(at(10), mark(105)), mark(42));
        retention.consumed(Some(mark(400)));
        assert_eq!(retention.due(at(10), mark(105)), mark(109));
        retention.consumed(None);
        assert_eq!(retention.due(at(10), mark(105)), mark(109));
    }

    #[test]
    fn retention_by_consumption_stops_at_the_slowest_consumer_and_the_lock_floor() {
        let mut retention =
            filled(RetentionConfig { consumed: true, ..RetentionConfig::default() });
        assert_eq!(retention.due(at(10), mark(105)), Mark::NONE, "nobody is registered");
        for (slowest, due) in [(0, 0), (57, 57), (105, 105), (110, 105), (500, 105)] {
            retention.consumed(Some(mark(slowest)));
            assert_eq!(retention.due(at(10), mark(105)), mark(due));
        }
    }

    #[test]
    fn samples_are_bounded() {
        let config = RetentionConfig { bytes: Some(1 << 40), ..RetentionConfig::default() };
        let mut retention = Retention::new(config, at(0), mark(0));
        for count in 1..=5 * MOST as u64 {
            retention.committed(at(count), mark(count), 1 << 35);
            assert!(retention.samples.len() <= MOST);
        }
        let due = retention.due(at(0), Mark::NONE).count();
        let exact = 5 * MOST as u64 - 32;
        assert!(due <= exact && exact - due <= 64, "{due} of {exact}");
    }
}
