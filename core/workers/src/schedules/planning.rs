//! Computes the state and the timer that a schedule should have, from what the log has and what a process declares.
//!
//! The application's deadline function may run in Python or Java, so it can't be called here. A computation that needs it
//! stops with [`Interrupt::Evaluate`], and is later repeated with the function's result. The computation is
//! deterministic, so each repetition asks the same questions in the same order.

use waltz_protocol::planted::Planted;
use waltz_protocol::time::WallTime;

use super::format::{NEVER, Phase, State, TimeFormat};
use super::rule::{Definition, Rule};
use super::stored::{Plan, Stored};
use crate::planted::WorkerBug;
use crate::queue::format::LONGEST_DELAY;

/// The state keeps the order of so many definitions. An older one counts as new when it is deployed again.
const REMEMBERED_DEFINITIONS: usize = 8;
/// How far back a function is probed to see whether it reads the clock: ten years, in microseconds.
const PROBE_DISTANCE: u64 = 3652 * 86_400 * 1_000_000;
/// A first timer that 0.1.3 wrote follows its process's clock, which may be ahead of the commit time. That must not look
/// like a change of the rule, which would drop missed runs. Five minutes, in microseconds.
const CLOCK_SKEW: u64 = 300_000_000;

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
pub struct Declaration {
    pub name: String,
    pub definition: Definition,
    pub time_format: TimeFormat,
}

impl Declaration {
    /// Checks a deadline that the rule or function has computed from `after`.
    ///
    /// # Errors
    /// When the deadline does not advance, which would fill the log with runs, or is too far away for a timer.
    pub fn check_deadline(&self, after: WallTime, next: WallTime) -> Result<WallTime, String> {
        if next <= after || next.0 - after.0 > LONGEST_DELAY {
            let after = self.time_format.show(after);
            let next = self.time_format.show(next);
            return Err(format!(
                "its deadline after {after} has to be later, by at most 1,000 years, but is {next}"
            ));
        }
        Ok(next)
    }
}

/// A result of the application's function.
pub(super) type Evaluation = Result<WallTime, String>;

/// Why a computation has stopped.
#[derive(Debug)]
pub(super) enum Interrupt {
    /// It needs the function's first deadline after this time.
    Evaluate(WallTime),
    Invalid(String),
}

impl From<String> for Interrupt {
    fn from(problem: String) -> Self {
        Self::Invalid(problem)
    }
}

/// One run of a computation.
#[derive(Debug)]
pub(super) struct Planner<'a> {
    pub(super) declaration: &'a Declaration,
    pub(super) started: WallTime,
    pub(super) seniority: WallTime,
    pub(super) planted: Planted,
    /// The function's results that this run has not used yet.
    pub(super) results: std::slice::Iter<'a, Evaluation>,
}

impl Planner<'_> {
    /// Compares the declaration with the log.
    pub(super) fn review(
        &mut self,
        stored: Option<&Stored>,
        occasion: Occasion,
    ) -> Result<Review, Interrupt> {
        let now = occasion.now;
        let Some(stored) = stored.filter(|stored| stored.phase() != Phase::Removed) else {
            // Only a starting process creates the schedule, so that a running one does not undo its removal.
            if !occasion.is_starting {
                return Ok(Review::default());
            }
            let mut plan = Plan { state: State::default(), deadline: NEVER };
            self.record_definition(&mut plan.state);
            self.advance(&mut plan, now)?;
            return Ok(Review { change: Some(plan), is_overruled: false });
        };
        let (mut plan, agrees) = self.reconcile(stored, occasion)?;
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
    pub(super) fn fire(
        &mut self,
        stored: &Stored,
        is_declared: bool,
        now: WallTime,
    ) -> Result<(Plan, Option<WallTime>), Interrupt> {
        let mut plan = stored.plan();
        let due = plan.deadline;
        let now = now.max(plan.deadline);
        if is_declared {
            (plan, _) = self.reconcile(stored, Occasion { now, ..Occasion::default() })?;
        }
        if plan.deadline != due {
            return Ok((plan, None));
        }
        let skips = plan.state.definition.skips_missed
            || self.planted.has(WorkerBug::ScheduleSkipsMissedRuns);
        self.advance(&mut plan, if skips { now } else { due })?;
        if !is_declared {
            plan.state.author = WallTime(0);
        }
        Ok((plan, Some(due)))
    }

    /// Applies as much of the declaration as this process may. Also returns whether the plan then agrees with it.
    fn reconcile(
        &mut self,
        stored: &Stored,
        occasion: Occasion,
    ) -> Result<(Plan, bool), Interrupt> {
        let mut plan = stored.plan();
        let own = &self.declaration.definition;
        let is_function = plan.state.definition.rule == Rule::Function;
        let mut agrees = true;
        if plan.state.definition.rule == Rule::Unrecorded {
            if plan.deadline <= self.started && plan.state.after == Some(stored.written) {
                plan.state.after = Some(WallTime(stored.written.0.saturating_add(CLOCK_SKEW)));
            }
            self.record_definition(&mut plan.state);
            self.align(&mut plan, self.started)?;
        } else if !is_function {
            // Recorded deadlines are not checked again, or processes with different time zone data would take turns.
            // A timer without a state, which 0.1.3 or an application wrote, may ignore the definition.
            let is_unchecked = !stored.is_recorded || occasion.is_starting;
            if is_unchecked && !self.planted.has(WorkerBug::TrustOldScheduler) {
                self.align(&mut plan, self.started)?;
            }
        } else if own.rule == Rule::Function {
            // Two functions can only be compared by their results. The process that started later corrects the other.
            if plan.state.author < self.seniority {
                self.align(&mut plan, self.started)?;
            } else if occasion.is_unopposed {
                self.align(&mut plan, occasion.now)?;
            } else if plan.state.author > self.seniority {
                agrees = self.other_deadline(&plan)?.is_none();
            }
        }
        if plan.state.definition != *own {
            agrees = occasion.is_unopposed || self.is_newer_than(&plan.state, occasion.is_starting);
            if agrees {
                self.redefine(&mut plan, occasion.now)?;
            }
        }
        if agrees {
            plan.state.challenge = None;
            if let Phase::Resumed(time) = plan.state.phase {
                self.advance(&mut plan, time)?;
            }
        }
        Ok((plan, agrees))
    }

    /// Whether this process's definition was introduced after the stored one. An unknown definition is new only at the
    /// start, because it may have dropped out of `deployed` since.
    fn is_newer_than(&self, state: &State, is_starting: bool) -> bool {
        let position_of = |definition: &Definition| {
            let fingerprint = definition.fingerprint();
            state.deployed.iter().position(|known| *known == fingerprint)
        };
        let own = position_of(&self.declaration.definition);
        let current = position_of(&state.definition);
        own > current
            || is_starting && (own.is_none() || self.planted.has(WorkerBug::RestartRevertsSchedule))
    }

    fn record_definition(&self, state: &mut State) {
        state.definition = self.declaration.definition.clone();
        state.time_format = self.declaration.time_format;
        let fingerprint = state.definition.fingerprint();
        if !state.deployed.contains(&fingerprint) {
            state.deployed.push(fingerprint);
            state.deployed.drain(..state.deployed.len().saturating_sub(REMEMBERED_DEFINITIONS));
        }
    }

    /// Replaces the definition. The old one keeps its deadlines up to `now`.
    fn redefine(&mut self, plan: &mut Plan, now: WallTime) -> Result<(), Interrupt> {
        let old = plan.state.definition.rule.clone();
        self.record_definition(&mut plan.state);
        match plan.state.phase {
            _ if old == plan.state.definition.rule
                || self.planted.has(WorkerBug::ScheduleKeepsOldTimer) => {}
            Phase::Paused | Phase::Removed => {}
            _ if plan.deadline > now => self.advance(plan, now)?,
            _ if old.is_computable() => plan.state.owed.push((old, now)),
            _ => self.align(plan, now)?,
        }
        Ok(())
    }

    /// Corrects a deadline that an unknown rule has computed. The definition holds for the times after `since`.
    fn align(&mut self, plan: &mut Plan, since: WallTime) -> Result<(), Interrupt> {
        let Some((after, expected)) = self.other_deadline(plan)? else { return Ok(()) };
        if plan.deadline > since {
            return self.advance(plan, if expected > since { after } else { since });
        }
        // The overdue run takes place. A rule with more deadlines must not add them for the time before its deployment.
        plan.state.after = None;
        if expected < plan.deadline {
            plan.state.owed.push((Rule::Unrecorded, since));
        }
        Ok(())
    }

    /// Computes the pending deadline again. If the result differs, returns the time that it follows, and the result.
    fn other_deadline(&mut self, plan: &Plan) -> Result<Option<(WallTime, WallTime)>, Interrupt> {
        let (Phase::Active, Some(after)) = (plan.state.phase, plan.state.after) else {
            return Ok(None);
        };
        let expected = self.next(&plan.state, after)?;
        if expected == plan.deadline {
            return Ok(None);
        }
        if !plan.state.definition.rule.is_computable() {
            // A function that adds jitter or reads the clock differs without having changed. Each restart would then
            // postpone its run.
            for _ in 0..2 {
                if self.next(&plan.state, after)? != expected {
                    return Ok(None);
                }
            }
            let past = WallTime(after.0.saturating_sub(PROBE_DISTANCE));
            if expected > plan.deadline {
                // A function that reads the clock ignores its argument, and so returns a future time for a past one.
                match self.own_next(past) {
                    Ok(next) if next <= after => {}
                    Ok(_) | Err(Interrupt::Invalid(_)) => return Ok(None),
                    Err(evaluate) => return Err(evaluate),
                }
            }
        }
        Ok(Some((after, expected)))
    }

    /// Sets the timer to the first deadline after a time.
    fn advance(&mut self, plan: &mut Plan, after: WallTime) -> Result<(), Interrupt> {
        let deadline = self.next(&plan.state, after)?;
        let ended =
            plan.state.owed.iter().map(|(_, until)| *until).filter(|until| *until < deadline);
        plan.set(ended.fold(after, WallTime::max), deadline);
        let has_function = self.declaration.definition.rule == Rule::Function;
        plan.state.author = if has_function { self.seniority } else { WallTime(0) };
        Ok(())
    }

    /// Returns the first deadline after a time, by the stored rules as far as they are computable.
    fn next(&mut self, state: &State, mut after: WallTime) -> Result<WallTime, Interrupt> {
        for (rule, until) in &state.owed {
            match rule.next(after)? {
                Some(deadline) if deadline <= *until => return Ok(deadline),
                _ => after = after.max(*until),
            }
        }
        match state.definition.rule.next(after)? {
            Some(deadline) => Ok(deadline),
            None => self.own_next(after),
        }
    }

    /// Returns the first deadline after a time, by this process's own rule or function.
    fn own_next(&mut self, after: WallTime) -> Result<WallTime, Interrupt> {
        let next = match self.declaration.definition.rule.next(after)? {
            Some(next) => next,
            None => self.results.next().ok_or(Interrupt::Evaluate(after))?.clone()?,
        };
        Ok(self.declaration.check_deadline(after, next)?)
    }
}
