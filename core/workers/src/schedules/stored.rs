//! A schedule in one partition as the log has it, and the plans that replace it.

use std::time::Duration;

use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::time::WallTime;

use super::format::{KEY, NEVER, Phase, State, deadline_of, time_of_run};
use crate::planted::WorkerBug;
use crate::queue::Queue;
use crate::queue::format::KeyHash;
use crate::record::{Record, Unreadable};

/// The timer of a paused schedule is written again after this time, so that it does not hold back retention.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3600);

/// The schedule's worker at one mark. It is called a chain, because each job of its timer sets the timer again.
#[derive(Debug, Clone)]
pub struct ChainView {
    pub mark: Mark,
    /// The commit time of the worker's newest progress record.
    pub time: WallTime,
    /// The timer's transaction, if it is pending or its job is unfinished.
    pub timer: Option<TransactionId>,
    /// The error of that job's last attempt.
    pub error: Option<String>,
    pub members: Vec<u64>,
    /// Whether any process has opened the worker.
    pub has_started: bool,
    /// Whether the worker has events, and so is no schedule.
    pub has_events: bool,
}

impl ChainView {
    pub fn new(queue: &Queue, has_started: bool) -> Self {
        let timer = queue.timer(KeyHash::of(KEY));
        let failure = timer.and_then(|id| queue.backlog.failures().get(&id));
        Self {
            mark: queue.mark,
            time: queue.time,
            timer,
            error: failure.map(|failure| failure.error.clone()),
            members: queue.roster.members.keys().map(|member| member.0).collect(),
            has_started,
            has_events: !queue.definitions.current().selection.events.is_empty(),
        }
    }
}

/// A schedule and its worker at one mark.
#[derive(Debug, Clone)]
pub struct Snapshot {
    pub view: ChainView,
    /// `None` if the log has no timer of the schedule.
    pub stored: Option<Stored>,
    /// The process's date, unless the log has a later one.
    pub now: WallTime,
}

impl Snapshot {
    pub fn new(view: ChainView, stored: Option<Stored>, wall_time: WallTime) -> Self {
        let written = stored.as_ref().map(|stored| stored.written).unwrap_or_default();
        Self { now: wall_time.max(view.time).max(written), view, stored }
    }
}

/// A schedule in one partition, as the log has it.
#[derive(Debug, Clone)]
pub struct Stored {
    pub state: State,
    /// `None` if the timer was cancelled or discarded.
    pub deadline: Option<WallTime>,
    /// The commit time of the newest timer.
    pub written: WallTime,
    /// Whether the state was recorded for this timer, and not for an earlier one.
    pub is_recorded: bool,
}

impl Stored {
    /// Reads the schedule from its newest timer. Returns `None` if that timer has no state or has ended, in which case
    /// [`Self::of_older_state`] applies.
    ///
    /// # Errors
    /// When the state can't be decoded.
    pub fn of_timer(timer: &Record, is_unfinished: bool) -> Result<Option<Self>, Unreadable> {
        let state = State::of(timer)?.filter(|_| is_unfinished);
        Ok(state.map(|state| Self::new(state, timer, is_unfinished, true)))
    }

    /// Reads the schedule from its newest timer, and the newest record that has a state. If the result is not
    /// [recorded](Self::is_recorded), [`Self::set_origin`] completes it.
    ///
    /// # Errors
    /// When the state can't be decoded.
    pub fn of_older_state(
        timer: &Record,
        is_unfinished: bool,
        record: Option<&Record>,
        has_started: bool,
    ) -> Result<Self, Unreadable> {
        let mut state = record.map_or(Ok(None), State::of)?.unwrap_or_default();
        let is_recorded = record.is_some_and(|record| record.id() >= timer.id());
        if !is_recorded {
            // Release 0.1.3 wrote timers without a state, and computed the first one from the current time. Otherwise the
            // application has chosen the deadline.
            let is_computed = record.is_none() && has_started;
            let after = is_computed.then(|| timer.time().unwrap_or_default());
            state = State { phase: Phase::Active, after, author: WallTime(0), ..state };
        }
        Ok(Self::new(state, timer, is_unfinished, is_recorded))
    }

    fn new(state: State, timer: &Record, is_unfinished: bool, is_recorded: bool) -> Self {
        let written = timer.time().unwrap_or_default();
        let deadline = is_unfinished.then(|| deadline_of(|name| timer.label(name), written));
        Self { state, deadline, written, is_recorded }
    }

    /// Takes the run that directly follows a timer without a state. Release 0.1.3 wrote such a pair, and computed the
    /// timer from the run.
    pub fn set_origin(&mut self, run: &Record) {
        if run.label("triggered").is_none() {
            self.state.after = time_of_run(run).or(self.state.after);
        }
    }

    /// The recorded phase, except that a schedule without a timer is paused.
    pub fn phase(&self) -> Phase {
        match self.state.phase {
            Phase::Active | Phase::Resumed(_) if self.deadline.is_none() => Phase::Paused,
            phase => phase,
        }
    }

    /// Without `wrote_at`, a process whose date is far ahead of the log's would renew the timer without end.
    pub(super) fn needs_renewal(&self, now: WallTime, wrote_at: WallTime) -> bool {
        self.deadline == Some(NEVER) && now.since(self.written.max(wrote_at)) >= RENEWAL_INTERVAL
    }

    /// Returns the plan that changes nothing.
    pub(super) fn plan(&self) -> Plan {
        Plan {
            state: State { phase: self.phase(), ..self.state.clone() },
            deadline: self.deadline.unwrap_or(NEVER),
        }
    }
}

/// The state and the timer that a schedule should have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub state: State,
    pub deadline: WallTime,
}

impl Plan {
    /// Enters a phase without runs. Overdue runs are dropped.
    pub(super) fn stopped(self, phase: Phase) -> Self {
        Self { state: State { phase, owed: Vec::new(), ..self.state }, deadline: NEVER }
    }

    /// Continues a paused schedule with its first deadline after `now`.
    pub(super) fn resumed(self, now: WallTime, planted: Planted) -> Result<Self, String> {
        let after =
            self.state.after.filter(|_| planted.has(WorkerBug::ResumeMakesUpPause)).unwrap_or(now);
        let mut plan = self.stopped(Phase::Resumed(after));
        if let Some(deadline) = plan.state.definition.rule.next(after)? {
            plan.set(after, deadline);
        }
        Ok(plan)
    }

    /// Sets the timer to a deadline that was computed from `after`.
    pub(super) fn set(&mut self, after: WallTime, deadline: WallTime) {
        self.state.phase = Phase::Active;
        self.state.after = Some(after);
        self.deadline = deadline;
        self.state.owed.retain(|(_, until)| deadline <= *until);
    }
}
