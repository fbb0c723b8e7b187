//! The state machine of a schedule: from what the log has and what a process declares, to the next record. It reads no clock
//! and does no I/O. Its methods are async only because a deadline function may run in Python or Java.
//!
//! No run is doubled, because a run commits with the completion of its timer, and the next deadline is computed from a
//! time that is not before the run's. A change is conditional on the timer that it was computed from.
//!
//! Of the definitions that live processes declare, the most recently introduced one holds. An earlier definition returns
//! when its process is alone, or its [challenge](super::challenge) gets no answer. Functions can't be compared, so they
//! are told apart by their results, and the process that started last wins.

use std::time::Duration;

use waltz_protocol::planted::Planted;
use waltz_protocol::time::WallTime;

use super::format::{NEVER, Phase, State};
use super::options::ScheduleOptions;
use super::rule::Rule;
use crate::values::planted::ClientBug;

const REMEMBERED_DEFINITIONS: usize = 8;
/// The timer of a paused schedule is written again after this time, so that it does not hold back retention.
const RENEWAL: Duration = Duration::from_secs(3600);
/// How far back a function is probed to see whether it reads the clock: ten years, in microseconds.
const PROBE_DISTANCE: u64 = 3652 * 86_400 * 1_000_000;
/// Version 0.1.3 computed a first deadline by its own clock, which may be ahead of the commit time. That must not look like
/// a change of the rule, which would drop missed runs. Five minutes, in microseconds.
const CLOCK_SKEW: u64 = 300_000_000;

/// A schedule in one partition, as the log has it.
#[derive(Debug, Clone)]
pub(super) struct Stored {
    pub(super) state: State,
    /// `None` if the timer was cancelled or discarded.
    pub(super) deadline: Option<WallTime>,
    /// The commit time of the newest timer.
    pub(super) written: WallTime,
    /// Whether the state was recorded for this timer, and not for an earlier one.
    pub(super) is_recorded: bool,
}

impl Stored {
    pub(super) fn phase(&self) -> Phase {
        match self.state.phase {
            Phase::Active | Phase::Resumed(_) if self.deadline.is_none() => Phase::Paused,
            phase => phase,
        }
    }

    /// Without `wrote_at`, a process whose date is far ahead of the log's would renew the timer without end.
    pub(super) fn needs_renewal(&self, now: WallTime, wrote_at: WallTime) -> bool {
        self.deadline == Some(NEVER) && now.since(self.written.max(wrote_at)) >= RENEWAL
    }

    /// Returns the plan that changes nothing.
    pub(super) fn plan(&self) -> Plan {
        Plan {
            state: State { phase: self.phase(), ..self.state.clone() },
            deadline: self.deadline.unwrap_or(NEVER),
        }
    }

    /// Whether a plan has to replace the timer. That ends a running job of the timer, and makes other processes look.
    pub(super) fn needs_timer_for(&self, plan: &Plan) -> bool {
        let old = &self.state;
        let new = &plan.state;
        self.is_recorded
            || self.deadline != Some(plan.deadline)
            || old.challenge != new.challenge
            || old.definition != new.definition && old.definition.rule != Rule::Unrecorded
    }
}

/// The state and the timer that a schedule should have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) state: State,
    pub(super) deadline: WallTime,
}

impl Plan {
    /// Enters a phase without runs. Overdue runs are dropped.
    pub(super) fn stopped(self, phase: Phase) -> Self {
        Self { state: State { phase, owed: Vec::new(), ..self.state }, deadline: NEVER }
    }

    /// Continues a paused schedule with its first deadline after `now`.
    pub(super) fn resumed(self, now: WallTime, planted: Planted) -> Result<Self, String> {
        let after =
            self.state.after.filter(|_| planted.has(ClientBug::ResumeMakesUpPause)).unwrap_or(now);
        let mut plan = self.stopped(Phase::Resumed(after));
        if let Some(deadline) = plan.state.definition.rule.next(after)? {
            plan.set(after, deadline);
        }
        Ok(plan)
    }

    fn set(&mut self, after: WallTime, deadline: WallTime) {
        self.state.phase = Phase::Active;
        self.state.after = Some(after);
        self.deadline = deadline;
        self.state.owed.retain(|(_, until)| deadline <= *until);
    }
}

/// The circumstances in which a process compares its declaration with the log.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Occasion {
    pub(super) now: WallTime,
    /// The process's date at its last change.
    pub(super) wrote_at: WallTime,
    /// The process has not completed a comparison yet.
    pub(super) is_starting: bool,
    /// No live process stands for the stored definition.
    pub(super) is_unopposed: bool,
    pub(super) may_challenge: bool,
}

/// The result of such a comparison.
#[derive(Debug, Default)]
pub(super) struct Review {
    pub(super) change: Option<Plan>,
    /// Whether another definition than this process's holds.
    pub(super) is_overruled: bool,
}

/// A schedule as one process declares it.
#[derive(Debug, Clone)]
pub(super) struct Declaration {
    pub(super) options: ScheduleOptions,
    started: WallTime,
    /// Orders the processes by their start, even if their clocks differ.
    seniority: WallTime,
    planted: Planted,
}

impl Declaration {
    pub(super) fn new(
        options: ScheduleOptions,
        stored: Option<&Stored>,
        now: WallTime,
        planted: Planted,
    ) -> Self {
        let author = stored.map_or(0, |stored| stored.state.author.0);
        Self {
            options,
            started: now,
            seniority: now.max(WallTime(author.saturating_add(1))),
            planted,
        }
    }

    /// Compares the declaration with the log.
    pub(super) async fn review(
        &self,
        stored: Option<&Stored>,
        occasion: Occasion,
    ) -> Result<Review, String> {
        let now = occasion.now;
        let Some(stored) = stored.filter(|stored| stored.phase() != Phase::Removed) else {
            if !occasion.is_starting {
                return Ok(Review::default());
            }
            let mut plan = Plan { state: State::default(), deadline: NEVER };
            self.record_definition(&mut plan.state);
            self.advance(
                &mut plan,
                self.options.first_after.filter(|_| stored.is_none()).unwrap_or(now),
            )
            .await?;
            return Ok(Review { change: Some(plan), is_overruled: false });
        };
        let (mut plan, agrees) = self.reconcile(stored, occasion).await?;
        if !agrees && occasion.may_challenge {
            plan.state.challenge.get_or_insert(now);
        }
        let has_changed = !stored.is_recorded || stored.deadline.is_none() || plan != stored.plan();
        Ok(Review {
            change: (has_changed || stored.needs_renewal(now, occasion.wrote_at)).then_some(plan),
            is_overruled: !agrees,
        })
    }

    /// Handles a timer that has fired. Returns the next timer, and the run unless the definition has none at that time.
    /// A worker also gets the timers of partitions for which its process has not declared the schedule.
    pub(super) async fn fire(
        &self,
        stored: &Stored,
        is_declared: bool,
        now: WallTime,
    ) -> Result<(Plan, Option<WallTime>), String> {
        let mut plan = stored.plan();
        let due = plan.deadline;
        let now = now.max(plan.deadline);
        if is_declared {
            (plan, _) = self.reconcile(stored, Occasion { now, ..Occasion::default() }).await?;
        }
        if plan.deadline != due {
            return Ok((plan, None));
        }
        let skips = plan.state.definition.skips_missed
            || self.planted.has(ClientBug::ScheduleSkipsMissedRuns);
        self.advance(&mut plan, if skips { now } else { due }).await?;
        if !is_declared {
            plan.state.author = WallTime(0);
        }
        Ok((plan, Some(due)))
    }

    /// Applies as much of the declaration as this process may. Also returns whether the plan then agrees with it.
    async fn reconcile(&self, stored: &Stored, occasion: Occasion) -> Result<(Plan, bool), String> {
        let mut plan = stored.plan();
        let own = &self.options.definition;
        let is_function = plan.state.definition.rule == Rule::Function;
        let mut agrees = true;
        if plan.state.definition.rule == Rule::Unrecorded {
            if plan.deadline <= self.started && plan.state.after == Some(stored.written) {
                plan.state.after = Some(WallTime(stored.written.0.saturating_add(CLOCK_SKEW)));
            }
            self.record_definition(&mut plan.state);
            self.align(&mut plan, self.started).await?;
        } else if !is_function {
            // Recorded deadlines are not checked again, or processes with different time zone data would take turns.
            let is_unchecked = !stored.is_recorded || occasion.is_starting;
            if is_unchecked && !self.planted.has(ClientBug::TrustOldScheduler) {
                self.align(&mut plan, self.started).await?;
            }
        } else if own.rule == Rule::Function {
            if plan.state.author < self.seniority {
                self.align(&mut plan, self.started).await?;
            } else if occasion.is_unopposed {
                self.align(&mut plan, occasion.now).await?;
            } else if plan.state.author > self.seniority {
                agrees = self.other_deadline(&plan).await?.is_none();
            }
        }
        if plan.state.definition != *own {
            agrees = occasion.is_unopposed || self.is_newer_than(&plan.state, occasion.is_starting);
            if agrees {
                self.redefine(&mut plan, occasion.now).await?;
            }
        }
        if agrees {
            plan.state.challenge = None;
            if let Phase::Resumed(time) = plan.state.phase {
                self.advance(&mut plan, time).await?;
            }
        }
        Ok((plan, agrees))
    }

    fn is_newer_than(&self, state: &State, is_starting: bool) -> bool {
        let [own, current] = [&self.options.definition, &state.definition].map(|definition| {
            let fingerprint = definition.fingerprint();
            state.deployed.iter().position(|known| *known == fingerprint)
        });
        own > current
            || is_starting && (own.is_none() || self.planted.has(ClientBug::RestartRevertsSchedule))
    }

    fn record_definition(&self, state: &mut State) {
        state.definition = self.options.definition.clone();
        state.time_format = self.options.time_format;
        let fingerprint = state.definition.fingerprint();
        if !state.deployed.contains(&fingerprint) {
            state.deployed.push(fingerprint);
            state.deployed.drain(..state.deployed.len().saturating_sub(REMEMBERED_DEFINITIONS));
        }
    }

    /// Replaces the definition. The old one keeps its deadlines up to `now`.
    async fn redefine(&self, plan: &mut Plan, now: WallTime) -> Result<(), String> {
        let old = plan.state.definition.rule.clone();
        self.record_definition(&mut plan.state);
        match plan.state.phase {
            _ if old == plan.state.definition.rule
                || self.planted.has(ClientBug::ScheduleKeepsOldTimer) => {}
            Phase::Paused | Phase::Removed => {}
            _ if plan.deadline > now => self.advance(plan, now).await?,
            _ if old.is_computable() => plan.state.owed.push((old, now)),
            _ => self.align(plan, now).await?,
        }
        Ok(())
    }

    /// Corrects a deadline that an unknown rule has computed. The definition holds for the times after `since`.
    async fn align(&self, plan: &mut Plan, since: WallTime) -> Result<(), String> {
        let Some((after, expected)) = self.other_deadline(plan).await? else { return Ok(()) };
        if plan.deadline > since {
            return self.advance(plan, if expected > since { after } else { since }).await;
        }
        // The overdue run takes place. A rule with more deadlines must not add them for the time before its deployment.
        plan.state.after = None;
        if expected < plan.deadline {
            plan.state.owed.push((Rule::Unrecorded, since));
        }
        Ok(())
    }

    /// Computes the pending deadline again. If the result differs, returns the time that it follows, and the result.
    async fn other_deadline(&self, plan: &Plan) -> Result<Option<(WallTime, WallTime)>, String> {
        let (Phase::Active, Some(after)) = (plan.state.phase, plan.state.after) else {
            return Ok(None);
        };
        let expected = self.next(&plan.state, after).await?;
        if expected == plan.deadline {
            return Ok(None);
        }
        if !plan.state.definition.rule.is_computable() {
            // A function that adds jitter or reads the clock differs without having changed. Each restart would then
            // postpone its run.
            for _ in 0..2 {
                if self.next(&plan.state, after).await? != expected {
                    return Ok(None);
                }
            }
            let past = WallTime(after.0.saturating_sub(PROBE_DISTANCE));
            if expected > plan.deadline
                && !self.options.next(past).await.is_ok_and(|next| next <= after)
            {
                return Ok(None);
            }
        }
        Ok(Some((after, expected)))
    }

    /// Sets the timer to the first deadline after a time.
    async fn advance(&self, plan: &mut Plan, after: WallTime) -> Result<(), String> {
        let deadline = self.next(&plan.state, after).await?;
        let ended =
            plan.state.owed.iter().map(|(_, until)| *until).filter(|until| *until < deadline);
        plan.set(ended.fold(after, WallTime::max), deadline);
        let has_function = self.options.definition.rule == Rule::Function;
        plan.state.author = if has_function { self.seniority } else { WallTime(0) };
        Ok(())
    }

    /// Returns the first deadline after a time, by the stored rules as far as they are computable.
    async fn next(&self, state: &State, mut after: WallTime) -> Result<WallTime, String> {
        for (rule, until) in &state.owed {
            match rule.next(after)? {
                Some(deadline) if deadline <= *until => return Ok(deadline),
                _ => after = after.max(*until),
            }
        }
        match state.definition.rule.next(after)? {
            Some(deadline) => Ok(deadline),
            None => self.options.next(after).await,
        }
    }
}
