//! The format of schedules in the log. A schedule is a worker with one timer, whose key is `next`.
//!
//! | record | meaning |
//! |---|---|
//! | the timer, with the [`State`] as JSON in the label `schedule` | the next run; a deadline in the year 9999 means none |
//! | the timer, without that label | the next run, as 0.1.3 wrote it, or as an application has set it |
//! | a cancellation of the unused key `definition`, with that label | the state of such a timer; only 0.1.4 and 0.1.5 wrote this record |
//! | a cancellation of the timer, with that label | the schedule is removed |
//! | the event `NAME`, directly after a timer in its group | a run, whose data is its deadline |
//! | the event `NAME`, with the label `triggered` | an extra run |
//!
//! Each record with a state has the append lock `waltz-schedule=NAME`. Unless it is the result of the timer's job, it also
//! has `waltz-schedule-change=NAME`. The worker retains its pending timer, and so the state.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use waltz_protocol::id::Mark;
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;
use waltz_protocol::time::WallTime;

use super::rule::{Definition, Rule};
use crate::queue::envelope::Envelope;
pub use crate::queue::format::NEVER;
use crate::queue::format::{LATEST_TIME, TIMER, hashed, timer_deadline, timer_lock_text};
use crate::record::{Append, Record, Request, Unreadable};

pub const KEY: &str = "next";
const LABEL: &str = "schedule";

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct State {
    pub definition: Definition,
    pub time_format: TimeFormat,
    pub phase: Phase,
    /// The time from which the timer's deadline was computed. Without it, the deadline is accepted as it is.
    pub after: Option<WallTime>,
    /// The seniority of the process whose function has computed the deadline.
    pub author: WallTime,
    /// The fingerprints of recent definitions, in the order of their first deployment.
    pub deployed: Vec<u32>,
    /// Replaced rules whose missed runs are still to be made up, each with the time of its replacement.
    pub owed: Vec<(Rule, WallTime)>,
    /// An overruled process sets this to its date, to ask whether any process still has the stored definition.
    pub challenge: Option<WallTime>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    #[default]
    Active,
    Paused,
    /// A process has yet to compute the first deadline after this time.
    Resumed(WallTime),
    Removed,
}

#[derive(Serialize, Deserialize)]
enum Versioned<T> {
    #[serde(rename = "v1")]
    First(T),
}

impl State {
    pub(super) fn of(record: &Record) -> Result<Option<Self>, Unreadable> {
        match record.label(LABEL).map(serde_json::from_str).transpose() {
            Ok(state) => Ok(state.map(|Versioned::First(state)| state)),
            Err(error) => Err(Unreadable {
                id: record.id(),
                reason: format!(
                    "its schedule may be from a newer version; upgrade the client: {error}"
                ),
            }),
        }
    }
}

/// How a run's data shows its deadline. Both formats are RFC 3339 in UTC.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TimeFormat {
    /// As Python's `datetime.isoformat`.
    #[default]
    Offset,
    /// As Java's `Instant.toString`.
    Zulu,
}

impl TimeFormat {
    pub fn show(self, time: WallTime) -> String {
        let digits = match time.0 % 1_000_000 {
            0 => 0,
            micros if micros % 1000 == 0 && self == Self::Zulu => 3,
            _ => 6,
        };
        let time = Timestamp::from_microsecond(time.min(NEVER).0.cast_signed())
            .expect("it is before the year 10000");
        let text = format!("{time:.digits$}");
        if self == Self::Offset { text.replace('Z', "+00:00") } else { text }
    }
}

/// Parses the data of a run.
pub(super) fn time_of_run(run: &Record) -> Option<WallTime> {
    let time: Timestamp = str::from_utf8(run.view().data()).ok()?.parse().ok()?;
    time.as_microsecond().try_into().ok().map(WallTime)
}

/// Returns a timer's deadline, or the commit time of any other job.
pub(super) fn deadline_of<'a>(
    label: impl Fn(&str) -> Option<&'a str>,
    committed: WallTime,
) -> WallTime {
    timer_deadline(label, Some(committed)).unwrap_or(committed)
}

/// The records that make a change conflict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Conflicts {
    Changes,
    ChangesAndRuns,
}

/// A schedule's name, and the records and queries that follow from it.
#[derive(Debug, Clone, Copy)]
pub struct Name<'a>(pub &'a str);

impl Name<'_> {
    /// Matches the records that set, cancel or complete the timer.
    pub fn timer_query(self) -> Query {
        Query::new().lock(hashed(timer_lock_text(self.0, KEY)))
    }

    pub fn state_lock(self) -> PartitionLocalLock {
        PartitionLocalLock::keyed("waltz-schedule", self.0)
    }

    fn change_lock(self) -> PartitionLocalLock {
        PartitionLocalLock::keyed("waltz-schedule-change", self.0)
    }

    /// Returns the record that stores a state. Without a deadline, it cancels the timer.
    pub(super) fn record(self, state: &State, deadline: Option<WallTime>) -> Request {
        let record = match deadline {
            Some(deadline) => Envelope::timer_at(self.0, KEY, deadline.min(LATEST_TIME)),
            None => Envelope::cancellation(self.0, KEY),
        };
        let json = serde_json::to_string(&Versioned::First(state)).expect("a state can be encoded");
        record.with_data("").label(LABEL, json).append_lock(self.state_lock())
    }

    pub fn run(self, time: WallTime, format: TimeFormat) -> Request {
        Request::new(format.show(time)).event(self.0)
    }

    pub(super) fn extra_run(self, time: WallTime, format: TimeFormat) -> Request {
        self.run(time, format).label("triggered", "true")
    }

    /// The result of a job that is not the schedule's timer, such as a message to its worker, is an extra run. Returns
    /// `None` for the timer.
    pub fn result_of_other_job(self, job: &Record, format: TimeFormat) -> Option<Request> {
        let is_timer = job.event() == Some(TIMER) && job.label("key") == Some(KEY);
        let due = deadline_of(|name| job.label(name), job.time().unwrap_or_default());
        (!is_timer).then(|| self.extra_run(due, format))
    }

    /// The append of a change that was computed from the log up to `at`.
    pub(super) fn change(self, record: Request, at: Mark, conflicts: Conflicts) -> Append {
        let mut unless = Query::new().lock(self.change_lock());
        if conflicts == Conflicts::ChangesAndRuns {
            unless = unless.or(self.timer_query());
        }
        Append { request: record.append_lock(self.change_lock()), unless, at }
    }
}
