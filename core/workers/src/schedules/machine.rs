//! [`ScheduleMachine`]: one process of a schedule. It keeps the log in line with the process's declaration, and computes
//! the results of the timer's jobs.

use waltz_protocol::id::TransactionId;
use waltz_protocol::planted::Planted;
use waltz_protocol::time::{Time, WallTime};

use super::challenge::Challenger;
use super::format::{Conflicts, Name};
use super::planning::{Declaration, Evaluation, Interrupt, Occasion, Planner, Review};
use super::stored::{ChainView, Plan, Snapshot, Stored};
use crate::record::{Append, Request};

/// `Observed`, `Read` and `Fired` begin a piece of work, and the other inputs continue it. The machine does one piece at a
/// time, so a process handles its timer's jobs with a clone of it.
#[derive(Debug)]
pub enum ScheduleInput {
    /// A periodic look at the schedule's worker in memory. There is no view while its partition is not loaded.
    Observed { view: Option<ChainView>, wall_time: WallTime },
    /// Compares the schedule in the log with the declaration.
    Read(Snapshot),
    /// The timer has fired. The worker also gets the timers of partitions for which this process has not declared the
    /// schedule. `is_declared` is false for those.
    Fired { stored: Stored, is_declared: bool, wall_time: WallTime },
    /// The answer to [`ScheduleEffect::Evaluate`].
    Evaluated(Result<WallTime, String>),
    /// The change was committed, or had a conflict.
    Appended { is_committed: bool },
    /// The read or append has failed. The next look repeats the review.
    Failed,
}

#[derive(Debug)]
pub enum ScheduleEffect {
    /// Read the schedule at this view's mark.
    Read(ChainView),
    /// Call the application's function for the first deadline after this time.
    Evaluate(WallTime),
    Append(Append),
    /// The review has ended, and the log has all that this process may change.
    Reviewed,
    /// Complete the timer's job with this result.
    Complete(Request),
    /// The work has ended, because no next deadline can be computed.
    Invalid(String),
    /// For the application's log: this process has changed the schedule.
    Changed {
        before: Option<Stored>,
        plan: Plan,
    },
    /// For the application's log: from now on, another process's definition holds.
    Overruled,
}

#[derive(Debug, Clone)]
pub struct ScheduleMachine {
    declaration: Declaration,
    started: WallTime,
    /// Orders the processes by their start, even if their clocks differ.
    seniority: WallTime,
    planted: Planted,
    /// Whether the process has not completed a review yet.
    is_starting: bool,
    /// This process's date at its last change.
    wrote_at: WallTime,
    /// Present while the declaration is overruled.
    challenger: Option<Challenger>,
    /// Present from the first look on.
    watch: Option<Watch>,
    work: Option<Work>,
}

/// What the periodic looks compare the worker's state with.
#[derive(Debug, Clone, Default)]
struct Watch {
    members: Vec<u64>,
    /// The last review, unless it has failed or had a conflict.
    reviewed: Option<Reviewed>,
}

#[derive(Debug, Clone)]
struct Reviewed {
    timer: Option<TransactionId>,
    stored: Option<Stored>,
}

#[derive(Debug, Clone)]
enum Work {
    /// The computation waits for the application's function, which has given these results so far.
    Evaluating(Computation, Vec<Evaluation>),
    Appending {
        snapshot: Snapshot,
        plan: Plan,
        is_overruled: bool,
    },
}

#[derive(Debug, Clone)]
enum Computation {
    Review { snapshot: Snapshot, occasion: Occasion },
    Fire { stored: Stored, is_declared: bool, now: WallTime },
}

impl ScheduleMachine {
    /// `snapshot` is the schedule as the process finds it at its start.
    pub fn new(declaration: Declaration, snapshot: &Snapshot, planted: Planted) -> Self {
        let author = snapshot.stored.as_ref().map_or(0, |stored| stored.state.author.0);
        Self {
            declaration,
            started: snapshot.now,
            seniority: snapshot.now.max(WallTime(author.saturating_add(1))),
            planted,
            is_starting: true,
            wrote_at: WallTime(0),
            challenger: None,
            watch: None,
            work: None,
        }
    }

    /// Takes one input, and appends its effects. At most one of them needs an answer.
    ///
    /// # Panics
    /// If an invariant is broken, or the input does not answer the last effect.
    pub fn step(&mut self, now: Time, input: ScheduleInput, effects: &mut Vec<ScheduleEffect>) {
        match (input, self.work.take()) {
            (ScheduleInput::Observed { view, wall_time }, None) => {
                self.on_observed(view, wall_time, now, effects);
            }
            (ScheduleInput::Read(snapshot), None) => {
                let occasion = self.occasion(&snapshot, now);
                self.compute(Computation::Review { snapshot, occasion }, Vec::new(), effects);
            }
            (ScheduleInput::Fired { stored, is_declared, wall_time }, None) => {
                let computation = Computation::Fire { stored, is_declared, now: wall_time };
                self.compute(computation, Vec::new(), effects);
            }
            (
                ScheduleInput::Evaluated(result),
                Some(Work::Evaluating(computation, mut results)),
            ) => {
                results.push(result);
                self.compute(computation, results, effects);
            }
            (
                ScheduleInput::Appended { is_committed: true },
                Some(Work::Appending { snapshot, plan, is_overruled }),
            ) => {
                self.wrote_at = snapshot.now;
                if let Some(challenger) = &mut self.challenger {
                    challenger.observe(plan.state.challenge, now);
                }
                effects.push(ScheduleEffect::Changed { before: snapshot.stored.clone(), plan });
                self.end_review(snapshot, is_overruled, effects);
            }
            (ScheduleInput::Appended { is_committed: false }, Some(Work::Appending { .. }))
            | (ScheduleInput::Failed, _) => {}
            (input, work) => panic!("{input:?} does not continue {work:?}"),
        }
        assert!(
            !self.is_starting || self.challenger.is_none(),
            "only a review overrules a process"
        );
    }

    /// Asks for a review if the timer has changed or needs renewal, or a challenge has to begin or end.
    fn on_observed(
        &mut self,
        view: Option<ChainView>,
        wall_time: WallTime,
        now: Time,
        effects: &mut Vec<ScheduleEffect>,
    ) {
        let watch = self.watch.get_or_insert_default();
        let Some(view) = view else {
            watch.reviewed = None;
            return;
        };
        let needs_renewal = |stored: &Stored| stored.needs_renewal(wall_time, self.wrote_at);
        let mut is_due = watch.reviewed.as_ref().is_none_or(|last| {
            last.timer != view.timer || last.stored.as_ref().is_some_and(needs_renewal)
        });
        if let Some(challenger) = &mut self.challenger {
            if watch.members.iter().any(|member| !view.members.contains(member)) {
                challenger.process_left();
            }
            is_due |= challenger.may_challenge(now) || challenger.has_won(now);
        }
        watch.members.clone_from(&view.members);
        if is_due {
            watch.reviewed = None;
            effects.push(ScheduleEffect::Read(view));
        }
    }

    fn occasion(&mut self, snapshot: &Snapshot, now: Time) -> Occasion {
        let mut occasion = Occasion {
            now: snapshot.now,
            wrote_at: self.wrote_at,
            is_starting: self.is_starting,
            is_unopposed: self.is_starting && snapshot.view.members.is_empty(),
            may_challenge: false,
        };
        if let Some(challenger) = &mut self.challenger {
            challenger.observe(snapshot.stored.as_ref().and_then(|it| it.state.challenge), now);
            occasion.is_unopposed = challenger.has_won(now);
            occasion.may_challenge = challenger.may_challenge(now);
        }
        occasion
    }

    /// Runs a computation from its beginning, with the results that the application's function has given so far.
    fn compute(
        &mut self,
        computation: Computation,
        results: Vec<Evaluation>,
        effects: &mut Vec<ScheduleEffect>,
    ) {
        let mut planner = Planner {
            declaration: &self.declaration,
            started: self.started,
            seniority: self.seniority,
            planted: self.planted,
            results: results.iter(),
        };
        let interrupt = match &computation {
            Computation::Review { snapshot, occasion } => {
                match planner.review(snapshot.stored.as_ref(), *occasion) {
                    Ok(review) => return self.on_computed(snapshot.clone(), review, effects),
                    Err(interrupt) => interrupt,
                }
            }
            Computation::Fire { stored, is_declared, now } => {
                match planner.fire(stored, *is_declared, *now) {
                    Ok((plan, run)) => return effects.push(self.completion(&plan, run)),
                    Err(interrupt) => interrupt,
                }
            }
        };
        match interrupt {
            Interrupt::Evaluate(after) => {
                self.work = Some(Work::Evaluating(computation, results));
                effects.push(ScheduleEffect::Evaluate(after));
            }
            Interrupt::Invalid(problem) => effects.push(ScheduleEffect::Invalid(problem)),
        }
    }

    fn on_computed(
        &mut self,
        snapshot: Snapshot,
        Review { change, is_overruled }: Review,
        effects: &mut Vec<ScheduleEffect>,
    ) {
        let Some(plan) = change else { return self.end_review(snapshot, is_overruled, effects) };
        let name = Name(&self.declaration.name);
        let record = name.record(&plan.state, Some(plan.deadline));
        let append = name.change(record, snapshot.view.mark, Conflicts::ChangesAndRuns);
        effects.push(ScheduleEffect::Append(append));
        self.work = Some(Work::Appending { snapshot, plan, is_overruled });
    }

    fn end_review(
        &mut self,
        snapshot: Snapshot,
        is_overruled: bool,
        effects: &mut Vec<ScheduleEffect>,
    ) {
        if is_overruled && self.challenger.is_none() {
            effects.push(ScheduleEffect::Overruled);
        }
        self.challenger = is_overruled.then(|| self.challenger.take().unwrap_or_default());
        self.is_starting = false;
        if let Some(watch) = &mut self.watch {
            watch.reviewed = Some(Reviewed { timer: snapshot.view.timer, stored: snapshot.stored });
        }
        effects.push(ScheduleEffect::Reviewed);
    }

    /// The result of the timer's job: the next timer, and then the run if there is one.
    fn completion(&self, plan: &Plan, run: Option<WallTime>) -> ScheduleEffect {
        let name = Name(&self.declaration.name);
        let timer = name.record(&plan.state, Some(plan.deadline));
        let run = run.map(|due| name.run(due, self.declaration.time_format));
        ScheduleEffect::Complete(run.into_iter().fold(timer, Request::followed_by))
    }
}
