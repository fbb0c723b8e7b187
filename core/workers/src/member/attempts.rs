//! The life of an attempt up to its outcome: it is taken, prepared and begun. `outcomes.rs` continues from there.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rapidhash::fast::RandomState;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::time::Time;

use super::Member;
use super::crashes::{KilledProcess, LONG_ATTEMPT};
use super::database::Check;
use crate::config::Policy;
use crate::io::{AttemptId, Effect, FeedPosition, FlightId, Reply, Ticket};
use crate::planted::WorkerBug;
use crate::queue::claims::{Claim, Note, Watch};
use crate::queue::format::Step;
use crate::record::Record;
use crate::results::{AttemptError, Output};

/// No job is handed out while so many attempts are uncommitted.
pub(super) const MOST_ATTEMPTS: usize = 4096;
/// The same for the bytes of their results.
const MOST_RESULT_BYTES: usize = 16 << 20;
/// The same for submitted results. The application's own decisions wait behind them for a trial.
const MOST_SUBMITTED: usize = 64;

#[expect(
    clippy::disallowed_types,
    reason = "it is never iterated, so its random order has no effect"
)]
type JobSet = std::collections::HashSet<TransactionId, RandomState>;

/// An attempt moves from `running` to `finished`, and from there into a flight.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    pub(super) running: BTreeMap<Ticket, Attempt>,
    pub(super) finished: VecDeque<Finished>,
    /// The jobs of all attempts, including those in flight.
    pub(super) active: JobSet,
    /// The size of all uncommitted results.
    result_bytes: usize,
    /// How many of those results go through the application's client.
    submitted_results: usize,
    /// How many conflicts and stale snapshots in a row each job has had.
    pub(super) conflicts: BTreeMap<TransactionId, u32>,
}

impl Attempts {
    fn has_room(&self) -> bool {
        self.active.len() < MOST_ATTEMPTS
            && self.result_bytes < MOST_RESULT_BYTES
            && self.submitted_results < MOST_SUBMITTED
    }

    pub(super) fn count_result(&mut self, output: &Output) {
        self.result_bytes += output.bytes();
        self.submitted_results += usize::from(output.is_submitted);
    }

    pub(super) fn uncount_result(&mut self, output: &Output) {
        self.result_bytes -= output.bytes();
        self.submitted_results -= usize::from(output.is_submitted);
    }

    pub(super) fn assert_invariants(&self) {
        let active = self.active.len();
        assert!(active <= MOST_ATTEMPTS, "the number of attempts is bounded");
        assert!(self.running.len() + self.finished.len() <= active, "each attempt holds a job");
        assert!(
            self.submitted_results + self.running.len() <= active,
            "each result has an attempt"
        );
        assert!(active > 0 || self.result_bytes == 0, "the bytes of a result leave with it");
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Taken,
    /// It waits for its claim to be committed, and for a check of the database.
    Preparing {
        check: Check,
        since: Time,
    },
    Prepared,
    Begun(Time),
}

#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) ticket: Ticket,
    pub(super) job: TransactionId,
    pub(super) slot: usize,
    pub(super) policy: Policy,
    pub(super) phase: Phase,
    /// The claim that the log should have for this attempt.
    pub(super) watch: Option<Watch>,
    /// Whether it runs the function that ends an exhausted job, and not the handler.
    pub(super) is_exhausted: bool,
}

impl Attempt {
    pub(super) fn has_begun(&self) -> bool {
        matches!(self.phase, Phase::Begun(_))
    }

    /// Lets a failure of this attempt use up the job's attempts. An exhausted job is then parked.
    pub(super) fn make_last(&mut self) {
        self.policy.attempts = 1;
        if self.is_exhausted {
            self.park_on_failure();
        }
    }

    pub(super) fn park_on_failure(&mut self) {
        self.policy.attempts = 1;
        self.policy.hands_out_exhausted = false;
    }

    pub(super) fn is_overdue(&self, now: Time) -> bool {
        matches!(self.phase, Phase::Begun(then) if now.since(then) >= self.policy.timeout)
    }
}

/// An attempt whose outcome is not committed yet.
#[derive(Debug)]
pub(super) struct Finished {
    pub(super) attempt: Attempt,
    pub(super) step: Step,
    /// Why the attempt has failed, for the process's log. It is empty for a result.
    pub(super) error: String,
    pub(super) note: Option<Note>,
    pub(super) output: Output,
    /// The check of the database that has to pass before the outcome is sent.
    pub(super) check: Check,
    /// When the outcome is discarded if that check has not passed.
    pub(super) check_deadline: Time,
}

/// A new attempt.
#[derive(Debug)]
pub(crate) struct Taken {
    pub(crate) ticket: Ticket,
    pub(crate) job: TransactionId,
    pub(crate) cached: Option<Record>,
    /// Whether the previous attempt ran alone and its process died, which this attempt has to record.
    pub(crate) has_killed_process: bool,
    pub(crate) is_exhausted: bool,
}

impl Member {
    pub(crate) fn is_running(&self) -> bool {
        !self.attempts.running.is_empty()
    }

    pub(super) fn uncommitted(&self) -> impl Iterator<Item = &Finished> {
        let in_flight = self.appends.flights.values().flat_map(|flight| &flight.results);
        self.attempts.finished.iter().chain(in_flight)
    }

    pub(super) fn all_attempts(&self) -> impl Iterator<Item = &Attempt> {
        self.attempts.running.values().chain(self.uncommitted().map(|it| &it.attempt))
    }

    /// The slots whose jobs may be started.
    fn open_slots(&self) -> u64 {
        self.membership().filter(|_| self.attempts.has_room()).map_or(0, |it| {
            it.owned & !self.lending.closed_slots(it.surplus()) & !self.appends.releasing()
        })
    }

    /// Whether a job could start if the application had applied this mark.
    pub(super) fn has_job_at(&self, applied: Mark) -> bool {
        self.queue.backlog.next(self.open_slots(), self.queue.startable(), applied).is_some()
    }

    pub(super) fn has_job(&self) -> bool {
        self.applied().is_some_and(|applied| self.has_job_at(applied))
    }

    pub(crate) fn take(
        &mut self,
        policy: Policy,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Option<Taken> {
        let upto = self.queue.startable();
        let applied = self.applied()?;
        let (job, slot, cached) = loop {
            let (job, slot, cached) = self.queue.backlog.take(self.open_slots(), upto, applied)?;
            if self.hold_for_loan(job, slot, policy, now) {
                effects.push(Effect::Wake(self.partition));
                continue;
            }
            // An operator can park and retry a job while it runs. It is offered again when that attempt ends.
            if self.attempts.active.insert(job) {
                break (job, slot, cached);
            }
        };
        assert!(self.queue.may_run(job), "finished and parked jobs are not offered");
        // An eviction may be applied before the next poll has seen the membership.
        self.identity.has_joined = true;
        let ticket = self.next_serial();
        let watch = self.watch_for(job);
        let has_killed_process = matches!(watch, Err(KilledProcess));
        let watch = watch.unwrap_or(None);
        let is_exhausted =
            policy.hands_out_exhausted && self.queue.backlog.exhaustion(job).is_some();
        let attempt =
            Attempt { ticket, job, slot, policy, phase: Phase::Taken, watch, is_exhausted };
        self.attempts.running.insert(ticket, attempt);
        Some(Taken { ticket, job, cached, has_killed_process, is_exhausted })
    }

    /// Starts the attempt's timeout if the attempt is prepared, and prepares it otherwise. Returns `None` if it has lost
    /// its job.
    pub(crate) fn begin(
        &mut self,
        ticket: Ticket,
        application: FeedPosition,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Option<Reply> {
        self.observe(application, now, effects);
        let attempt = self.attempts.running.get_mut(&ticket)?;
        let database = &mut self.application.database;
        match attempt.phase {
            Phase::Taken => {
                let check = database.check_for_start(now);
                if attempt.watch.is_some() || !database.has_passed(check) {
                    attempt.phase = Phase::Preparing { check, since: now };
                    effects.push(Effect::Wake(self.partition));
                    return Some(Reply::Wait);
                }
            }
            Phase::Prepared => {}
            Phase::Preparing { .. } | Phase::Begun(_) => {
                panic!("an attempt begins once, and waits until it may proceed")
            }
        }
        let job = attempt.job;
        let Some(applied) = self.applied().filter(|_| self.queue.may_run(job)) else {
            self.put_back(ticket, effects);
            return None;
        };
        self.attempts.running.get_mut(&ticket)?.phase = Phase::Begun(now);
        self.application.on_job_begun();
        Some(Reply::Begun(applied))
    }

    /// The job of a running attempt, and how long its handler may take.
    pub(crate) fn job_and_timeout(&self, ticket: Ticket) -> Option<(TransactionId, Duration)> {
        self.attempts.running.get(&ticket).map(|attempt| (attempt.job, attempt.policy.timeout))
    }

    /// Whether an attempt that is running, or whose result is submitted, has an exhausted job.
    pub(crate) fn is_exhausted(&self, ticket: Ticket) -> bool {
        let submitted = || self.appends.flights.get(&FlightId(ticket))?.results.first();
        let attempt = self.attempts.running.get(&ticket).or_else(|| Some(&submitted()?.attempt));
        attempt.is_some_and(|it| it.is_exhausted)
    }

    /// Ends a running attempt without counting it, and returns its job. The caller decides when that is offered again.
    pub(super) fn withdraw(
        &mut self,
        ticket: Ticket,
        effects: &mut Vec<Effect>,
    ) -> Option<TransactionId> {
        let attempt = self.attempts.running.remove(&ticket)?;
        self.attempts.active.remove(&attempt.job);
        effects.push(Effect::Released(self.attempt_id(ticket)));
        effects.push(Effect::Answer(self.attempt_id(ticket), Err(AttemptError::Lost)));
        Some(attempt.job)
    }

    /// Ends a running attempt without counting it, and offers its job again at once.
    pub(crate) fn put_back(&mut self, ticket: Ticket, effects: &mut Vec<Effect>) {
        if let Some(job) = self.withdraw(ticket, effects) {
            self.queue.backlog.release(job);
        }
    }

    /// Puts back the jobs whose handlers have not returned, so that a closing member can leave. Returns whether any
    /// handler, final decision or trial was still running.
    pub(crate) fn give_up_running(&mut self, now: Time, effects: &mut Vec<Effect>) -> bool {
        let was_busy = self.is_busy(now);
        self.application.stop_waiting();
        if !self.has_bug(WorkerBug::CloseIsCrash) {
            self.put_back_all(effects);
        }
        was_busy
    }

    fn put_back_all(&mut self, effects: &mut Vec<Effect>) {
        while let Some((&ticket, _)) = self.attempts.running.first_key_value() {
            self.put_back(ticket, effects);
        }
    }

    /// Ends all attempts whose outcomes are not in flight.
    pub(super) fn give_up_unsent(&mut self, effects: &mut Vec<Effect>) {
        self.put_back_all(effects);
        while let Some(result) = self.attempts.finished.pop_front() {
            self.settle(result, Err(AttemptError::Lost), effects);
        }
    }

    /// Fails the attempts that have timed out, lets prepared attempts proceed, and starts to watch long ones.
    pub(super) fn advance_attempts(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let running = &mut self.attempts.running;
        let overdue: Vec<_> = running.extract_if(.., |_, it| it.is_overdue(now)).collect();
        overdue.into_iter().for_each(|(_, attempt)| self.time_out(attempt, effects));
        for attempt in self.attempts.running.values_mut() {
            let claim = attempt.watch.map(|watch| Claim { member: Some(self.identity.id), watch });
            // The claim of a finished or parked job never appears. Its attempt proceeds, and then fails to begin.
            let is_claimed = || {
                claim.is_none()
                    || self.queue.claims.get(&attempt.job) == claim.as_ref()
                    || !self.queue.may_run(attempt.job)
            };
            match attempt.phase {
                Phase::Preparing { check, .. }
                    if self.application.database.has_passed(check) && is_claimed() =>
                {
                    attempt.phase = Phase::Prepared;
                    let id = AttemptId { partition: self.partition, ticket: attempt.ticket };
                    effects.push(Effect::Proceed(id));
                }
                Phase::Begun(then) if now.since(then) >= LONG_ATTEMPT => {
                    attempt.watch.get_or_insert(Watch::Running);
                }
                _ => {}
            }
        }
    }
}
