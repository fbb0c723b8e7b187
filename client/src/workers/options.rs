//! `WorkerOptions`: which transactions are a worker's jobs, and how failures are handled.

use std::time::{Duration, SystemTime};

use waltz_protocol::query::Query;

use super::WorkerError;
use super::format::{Definition, is_reserved};

/// The longest name that fits into the names of a worker's consumers.
const LONGEST_NAME: usize = 48;
const YEAR: Duration = Duration::from_secs(365 * 86_400);

/// The first event that a new worker handles. An existing worker continues where it was. Timers and messages are never
/// skipped, nor are the events of partitions that are added later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum WorkerStart {
    /// The oldest event that the log or its archive has.
    #[default]
    Beginning,
    /// The first event after the worker is created.
    End,
    /// The first event that was committed at or after this time, which must not be in the future.
    Time(SystemTime),
}

/// The settings of a [`Worker`](super::Worker). The log records the events and the key, which can never change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerOptions {
    pub(super) name: String,
    pub(super) definition: Definition,
    pub(super) start: WorkerStart,
    pub(super) attempts: u32,
    backoff: Duration,
    max_backoff: Duration,
    pub(super) timeout: Duration,
    pub(super) lease: Duration,
    pub(super) window: usize,
    pub(super) report_every: Duration,
}

impl WorkerOptions {
    /// A worker that handles only its timers and messages. The name has up to 48 letters, digits, `-`, `_` and `.`.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            definition: Definition { events: Vec::new(), key: None },
            start: WorkerStart::default(),
            attempts: 10,
            backoff: Duration::from_secs(1),
            max_backoff: Duration::from_secs(300),
            timeout: Duration::from_secs(30),
            lease: Duration::from_secs(3),
            window: 1 << 13,
            report_every: Duration::from_secs(5),
        }
    }

    /// Makes every transaction with this event name a job.
    #[must_use]
    pub fn event(mut self, name: impl Into<String>) -> Self {
        let name = name.into();
        if let Err(index) = self.definition.events.binary_search(&name) {
            self.definition.events.insert(index, name);
        }
        self
    }

    /// Runs the jobs of a partition in order if they have the same value in the label, tag or top-level JSON field of
    /// this name. Jobs without the value share one key. By default jobs are not ordered.
    #[must_use]
    pub fn key(mut self, name: impl Into<String>) -> Self {
        self.definition.key = Some(name.into());
        self
    }

    /// Sets where a new worker begins.
    #[must_use]
    pub fn start(self, start: WorkerStart) -> Self {
        Self { start, ..self }
    }

    /// Parks a job after this many failed attempts; 10 by default.
    #[must_use]
    pub fn attempts(self, attempts: u32) -> Self {
        Self { attempts, ..self }
    }

    /// Sets the wait before the first retry; 1 s by default. It doubles with each failure.
    #[must_use]
    pub fn backoff(self, backoff: Duration) -> Self {
        Self { backoff, ..self }
    }

    /// Limits the doubling of the backoff; 5 minutes by default.
    #[must_use]
    pub fn max_backoff(self, max_backoff: Duration) -> Self {
        Self { max_backoff, ..self }
    }

    /// Fails an attempt that takes longer, and refuses its result; 30 s by default.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets how long a silent process keeps its jobs; 3 s by default. All processes should use the same value.
    #[must_use]
    pub fn lease(self, lease: Duration) -> Self {
        Self { lease, ..self }
    }

    /// Keeps few jobs in memory and writes frequent checkpoints, for Waltz's own tests.
    #[doc(hidden)]
    #[must_use]
    pub fn tiny(self) -> Self {
        Self { window: 16, report_every: Duration::from_millis(200), ..self }
    }

    /// The wait after this attempt has failed, or `None` if it was the last one.
    pub(super) fn backoff_after(&self, attempt: u32) -> Option<Duration> {
        let doubled = self.backoff.saturating_mul(1 << (attempt - 1).min(31));
        (attempt < self.attempts).then(|| doubled.min(self.max_backoff).max(self.backoff))
    }

    pub(super) fn check(&self) -> Result<(), WorkerError> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let Definition { events, key } = &self.definition;
        let problem =
            if !(1..=LONGEST_NAME).contains(&self.name.len()) || !self.name.bytes().all(is_plain) {
                "a name has 1 to 48 letters, digits, `-`, `_` and `.`"
            } else if events.iter().any(|event| event.is_empty() || is_reserved(event)) {
                "an event name can't be empty or begin with `waltz-`, except `waltz-erased`"
            } else if events.iter().fold(Query::new(), Query::event).check().is_err() {
                "it has more events than a query can have"
            } else if key.as_deref() == Some("") {
                "the name of its key is empty"
            } else if self.attempts == 0 || self.timeout.is_zero() {
                "its attempts and its timeout must be above zero"
            } else if self.lease < Duration::from_millis(100) {
                "its lease must be at least 100 ms"
            } else if [self.backoff, self.max_backoff, self.timeout, self.lease]
                .iter()
                .any(|time| *time > YEAR)
            {
                "its backoff, timeout and lease can't exceed a year"
            } else {
                return Ok(());
            };
        Err(WorkerError::Invalid(format!("worker {:?}: {problem}", self.name)))
    }
}
