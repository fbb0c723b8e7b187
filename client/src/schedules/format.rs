//! The format of schedules in the log. A schedule is a [worker](crate::workers) with one timer, whose key is `next`.
//! Version 0.1.3 runs the same timer, and ignores the labels and locks below.
//!
//! | record | meaning |
//! |---|---|
//! | the timer, with the [`State`] as JSON in the label `schedule` | the next run; a deadline in the year 9999 means none |
//! | the timer, without that label | the next run, as version 0.1.3 or an application has set it |
//! | a cancellation of the unused key `definition`, with that label | adds the state to such a timer |
//! | a cancellation of the timer, with that label | the schedule is removed |
//! | the event `NAME`, directly after a timer in its group | a run, whose data is its deadline |
//! | the event `NAME`, with the label `triggered` | an extra run |
//!
//! Each record with a state has the append lock `waltz-schedule=NAME`. Unless it is the result of the timer's job, it also
//! has `waltz-schedule-change=NAME`. The worker retains its pending timer, and so the state.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;
use waltz_protocol::time::WallTime;

use super::rule::{Definition, Rule};
use crate::values::context::AppendRequest;
use crate::values::transaction::Transaction;
pub(super) use crate::workers::format::NEVER;
use crate::workers::format::{hashed, system_time_of, timer_deadline, timer_lock_text};
use crate::workers::{Timer, WorkerError};

pub(super) const KEY: &str = "next";
const LABEL: &str = "schedule";

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) definition: Definition,
    pub(super) time_format: TimeFormat,
    pub(super) phase: Phase,
    /// The time from which the timer's deadline was computed. Without it, the deadline is accepted as it is.
    pub(super) after: Option<WallTime>,
    /// The seniority of the process whose function has computed the deadline.
    pub(super) author: WallTime,
    /// The fingerprints of recent definitions, in the order of their first deployment.
    pub(super) deployed: Vec<u32>,
    /// Replaced rules whose missed runs are still to be made up, each with the time of its replacement.
    pub(super) owed: Vec<(Rule, WallTime)>,
    /// Identifies an unanswered question whether any process still has the definition.
    pub(super) challenge: Option<WallTime>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Phase {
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
    pub(super) fn of(record: &Transaction) -> Result<Option<Self>, WorkerError> {
        match record.label(LABEL).map(serde_json::from_str).transpose() {
            Ok(state) => Ok(state.map(|Versioned::First(state)| state)),
            Err(error) => Err(WorkerError::Unreadable {
                partition: record.partition(),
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
    pub(super) fn show(self, time: WallTime) -> String {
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
pub(super) fn time_of_run(run: &Transaction) -> Option<WallTime> {
    let time: Timestamp = str::from_utf8(&run.data_at_hand()).ok()?.parse().ok()?;
    time.as_microsecond().try_into().ok().map(WallTime)
}

/// Returns a timer's deadline, or the commit time of any other job.
pub(super) fn deadline_of<'a>(
    label: impl Fn(&str) -> Option<&'a str>,
    committed: WallTime,
) -> WallTime {
    timer_deadline(label, Some(committed)).unwrap_or(committed)
}

/// A schedule's name, and the records and queries that follow from it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Name<'a>(pub(super) &'a str);

impl Name<'_> {
    /// Matches the records that set, cancel or complete the timer.
    pub(super) fn timer_query(self) -> Query {
        Query::new().lock(hashed(timer_lock_text(self.0, KEY)))
    }

    pub(super) fn state_lock(self) -> PartitionLocalLock {
        PartitionLocalLock::keyed("waltz-schedule", self.0)
    }

    pub(super) fn change_lock(self) -> PartitionLocalLock {
        PartitionLocalLock::keyed("waltz-schedule-change", self.0)
    }

    /// Returns the record that stores a state. Without a deadline, it sets no timer.
    pub(super) fn record(self, state: &State, deadline: Option<WallTime>) -> AppendRequest {
        let record = match deadline {
            Some(deadline) => Timer::new(self.0, KEY).at(system_time_of(deadline), ""),
            None if state.phase == Phase::Removed => Timer::new(self.0, KEY).cancel(),
            None => Timer::new(self.0, "definition").cancel(),
        };
        let json = serde_json::to_string(&Versioned::First(state)).expect("a state can be encoded");
        record.label(LABEL, json).append_lock(self.state_lock())
    }

    pub(super) fn run(self, time: WallTime, format: TimeFormat) -> AppendRequest {
        AppendRequest::new(format.show(time)).event(self.0)
    }

    pub(super) fn extra_run(self, time: WallTime, format: TimeFormat) -> AppendRequest {
        self.run(time, format).label("triggered", "true")
    }

    pub(super) fn invalid(self, problem: impl std::fmt::Display) -> WorkerError {
        WorkerError::Invalid(format!("schedule '{}': {problem}", self.0))
    }
}
