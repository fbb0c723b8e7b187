//! The life of an attempt: it is taken, prepared, begun and finished. `member.rs` then commits its outcome.

use std::sync::Arc;
use std::time::Duration;

use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::query::Query;
use waltz_protocol::time::Time;

use super::{Demand, Member, PAUSE};
use crate::connection::mark_checks::Checked;
use crate::connection::watches::FeedPlace;
use crate::values::context::AppendRequest;
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;
use crate::workers::JobError;
use crate::workers::backlog::Entry;
use crate::workers::claims::{Claim, Note, Watch};
use crate::workers::database::Check;
use crate::workers::definitions::Definitions;
use crate::workers::format::Step;
use crate::workers::options::Policy;
use crate::workers::registry::Permit;

/// No job is handed out while so many attempts, or results of so many bytes, are uncommitted.
const MOST_ATTEMPTS: usize = 4096;
const MOST_BYTES: usize = 16 << 20;
/// The same for submitted results. The application's own decisions wait behind them for a trial.
const MOST_SUBMITTED: usize = 64;
const LONGEST_ERROR: usize = 500;
/// An attempt is claimed once it has run for this time.
pub(in crate::workers) const LONG_ATTEMPT: Duration = Duration::from_secs(1);
/// So many conflicts in a row are one failed attempt. The wait between them doubles from 1 ms up to the maximum.
const MOST_CONFLICTS: u32 = 16;
const LONGEST_CONFLICT_WAIT: Duration = Duration::from_millis(200);

/// Identifies an attempt within a member.
pub(in crate::workers) type Ticket = u64;

#[derive(Debug)]
pub(in crate::workers) struct Assignment {
    pub(in crate::workers) ticket: Ticket,
    pub(in crate::workers) job: TransactionId,
    pub(in crate::workers) attempt: u32,
    pub(in crate::workers) cached: Option<Transaction>,
    pub(in crate::workers) definitions: Arc<Definitions>,
    pub(in crate::workers) runs_alone: bool,
    pub(in crate::workers) lacks_key: bool,
    /// Set if the attempt has to end without a handler.
    pub(in crate::workers) verdict: Option<Outcome>,
}

#[derive(Debug)]
pub(in crate::workers) enum Outcome {
    Done(Box<Output>),
    Failed(String),
    /// The handler's reads can't be trusted.
    Stale(String),
    /// No retry can help.
    Hopeless(String),
    /// The previous attempt ran alone, and its process died.
    Crashed,
}

/// Why a job runs again without a failed attempt.
#[derive(Debug)]
pub(super) enum Rerun {
    Conflict(TransactionId),
    Stale(String),
}

/// What a handler has produced.
#[derive(Debug, Clone, Default)]
pub(in crate::workers) struct Output {
    pub(in crate::workers) request: Option<AppendRequest>,
    pub(in crate::workers) unless: Option<Query>,
    /// The mark of the state that the handler has read.
    pub(in crate::workers) read_at: Mark,
    /// The lock of the job's timer.
    pub(in crate::workers) timer: Option<LockId>,
    /// Whether the application's client commits it. Without a request, it stands for a final decision.
    pub(in crate::workers) is_submitted: bool,
}

impl Output {
    /// Such a result has a mark and conflicts of its own, so it can't share a group.
    pub(in crate::workers) fn is_conditional(&self) -> bool {
        self.unless.is_some()
            || self.request.as_ref().is_some_and(|it| it.draft.checked_locks().next().is_some())
    }

    pub(super) fn bytes(&self) -> usize {
        self.request.as_ref().map_or(0, |it| it.draft.data_bytes())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Taken,
    /// It waits for its claim to be committed, and for a check of the database, since a time.
    Preparing(Check, Time),
    Prepared,
    Begun(Time),
}

#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) ticket: Ticket,
    pub(super) job: TransactionId,
    pub(super) slot: usize,
    policy: Policy,
    phase: Phase,
    watch: Option<Watch>,
    permit: Option<Permit>,
}

impl Attempt {
    pub(super) fn has_begun(&self) -> bool {
        matches!(self.phase, Phase::Begun(_))
    }

    /// Lets a failure of this attempt park the job.
    pub(super) fn make_last(&mut self) {
        self.policy.attempts = 1;
    }

    fn is_overdue(&self, now: Time) -> bool {
        matches!(self.phase, Phase::Begun(then) if now.since(then) >= self.policy.timeout)
    }
}

/// An attempt whose outcome is not committed yet.
#[derive(Debug)]
pub(super) struct Finished {
    pub(super) attempt: Attempt,
    pub(super) step: Step,
    pub(super) note: Option<Note>,
    pub(super) output: Output,
    /// The check of the database that has to pass first, and until when the outcome waits for it.
    pub(super) check: (Check, Time),
}

impl Member {
    /// The slots whose jobs may be started.
    fn open_slots(&self) -> u64 {
        let has_room = self.active.len() < MOST_ATTEMPTS
            && self.result_bytes < MOST_BYTES
            && self.submitted_results < MOST_SUBMITTED;
        self.membership().filter(|_| has_room).map_or(0, |it| {
            it.owned & !self.lending.closed_slots(it.surplus()) & !self.batch.unwrap_or(0)
        })
    }

    /// The mark that the application has applied.
    fn applied(&self) -> Option<Mark> {
        match self.queue.planted.has(ClientBug::StartBeforeApply) {
            true => Some(self.queue.mark),
            false => self.database.applied(),
        }
    }

    fn has_job_at(&self, applied: Mark) -> bool {
        self.queue.backlog.next(self.open_slots(), self.queue.startable(), applied).is_some()
    }

    pub(in crate::workers) fn has_job(&self) -> bool {
        self.applied().is_some_and(|applied| self.has_job_at(applied))
    }

    pub(in crate::workers) fn take(&mut self, policy: Policy, now: Time) -> Option<Assignment> {
        let upto = self.queue.startable();
        let applied = self.applied()?;
        let (job, slot, cached) = loop {
            let (job, slot, cached) = self.queue.backlog.take(self.open_slots(), upto, applied)?;
            // An operator can park and retry a job while it runs. It is offered again when that attempt ends.
            if !self.hold_for_loan(job, slot, policy, now) && self.active.insert(job) {
                break (job, slot, cached);
            }
        };
        self.serial += 1;
        // An eviction may be applied before the next poll has seen the membership.
        self.has_joined = true;
        let ticket = self.serial;
        let watch = self.watch_for(job);
        let verdict = watch.is_err().then_some(Outcome::Crashed);
        let watch = watch.unwrap_or(None);
        let phase = Phase::Taken;
        self.running
            .insert(ticket, Attempt { ticket, job, slot, policy, phase, watch, permit: None });
        Some(Assignment {
            ticket,
            job,
            attempt: self.queue.backlog.attempts(job).saturating_add(1),
            cached,
            definitions: self.queue.definitions.clone(),
            runs_alone: watch == Some(Watch::Alone),
            lacks_key: self.queue.backlog.entry(job).is_some_and(Entry::lacks_key),
            verdict,
        })
    }

    /// Decides how closely an attempt is watched. An error means that the job has killed a process.
    fn watch_for(&mut self, job: TransactionId) -> Result<Option<Watch>, ()> {
        // A dead member's attempts were the oldest jobs of its slots, and their number is bounded.
        if self.after_eviction.0 != self.queue.last_eviction {
            self.after_eviction = (self.queue.last_eviction, MOST_ATTEMPTS);
        }
        let (eviction, left) = &mut self.after_eviction;
        let may_be_interrupted = *left > 0 && eviction.includes(job);
        *left = left.saturating_sub(1);
        match self.queue.claims.get(&job) {
            _ if !self.isolates_jobs => Ok(None),
            None => Ok(may_be_interrupted.then_some(Watch::Announced)),
            Some(&Claim { member: Some(own), watch })
                if [self.id, self.former_id].contains(&own) =>
            {
                Ok(Some(watch))
            }
            Some(Claim { watch: Watch::Running, .. }) => Ok(Some(Watch::Announced)),
            Some(Claim { watch: Watch::Announced, .. }) => Ok(Some(Watch::Alone)),
            Some(Claim { watch: Watch::Alone, .. }) => Err(()),
        }
    }

    /// Returns whether the attempt can begin. If not, its ticket is reported as prepared or as settled later.
    pub(in crate::workers) fn prepare(
        &mut self,
        ticket: Ticket,
        permit: Permit,
        now: Time,
    ) -> bool {
        let check = self.database.check_for_start(now);
        let Some(attempt) = self.running.get_mut(&ticket) else { return true };
        let is_prepared = attempt.watch.is_none() && self.database.has_passed(check);
        attempt.permit = Some(permit);
        attempt.phase = if is_prepared { Phase::Prepared } else { Phase::Preparing(check, now) };
        is_prepared
    }

    /// Starts the attempt's timeout. Returns the mark of the database, or `None` if the attempt has lost its job.
    pub(in crate::workers) fn begin(&mut self, ticket: Ticket, now: Time) -> Option<Mark> {
        let job = self.running.get(&ticket)?.job;
        let Some(applied) = self.applied().filter(|_| self.queue.may_run(job)) else {
            self.put_back(ticket);
            return None;
        };
        self.running.get_mut(&ticket)?.phase = Phase::Begun(now);
        self.starved_since = None;
        Some(applied)
    }

    /// Takes back a job without counting the attempt.
    pub(in crate::workers) fn put_back(&mut self, ticket: Ticket) {
        if let Some(attempt) = self.running.remove(&ticket) {
            self.active.remove(&attempt.job);
            self.queue.backlog.release(attempt.job);
            self.settled.push((ticket, Err(JobError::Lost)));
        }
    }

    /// Takes back a job that only another process can handle. This member does not offer it again.
    pub(in crate::workers) fn set_aside(&mut self, ticket: Ticket) {
        if let Some(attempt) = self.running.remove(&ticket) {
            self.active.remove(&attempt.job);
            self.queue.backlog.set_aside(attempt.job);
        }
    }

    /// Takes back a job without counting the attempt, and offers it again after a pause.
    pub(in crate::workers) fn defer(&mut self, ticket: Ticket, now: Time) {
        if let Some(attempt) = self.running.remove(&ticket) {
            self.active.remove(&attempt.job);
            self.queue.backlog.postpone(attempt.job, now + PAUSE);
        }
    }

    /// Takes an attempt's outcome. Returns `false` if the attempt has lost its job.
    pub(in crate::workers) fn finish(
        &mut self,
        ticket: Ticket,
        outcome: Outcome,
        now: Time,
    ) -> bool {
        let Some(mut attempt) = self.running.remove(&ticket) else { return false };
        if attempt.is_overdue(now) {
            self.time_out(attempt);
            return false;
        }
        let has_begun = attempt.has_begun();
        let check = if has_begun { self.database.next_check() } else { 0 };
        let check = (check, now + attempt.policy.timeout);
        let finished = match outcome {
            Outcome::Done(output) => {
                self.result_bytes += output.bytes();
                self.submitted_results += usize::from(output.is_submitted);
                let step = Step::Done(attempt.job);
                Finished { attempt, step, note: None, output: *output, check }
            }
            Outcome::Failed(error) => {
                if !has_begun {
                    self.notices.push((attempt.job, error.clone()));
                }
                Finished { check, ..self.failure(attempt, error) }
            }
            Outcome::Stale(error) => {
                let step = Step::Done(attempt.job);
                let output = Output::default();
                let discarded = Finished { attempt, step, note: None, output, check };
                self.run_again(discarded, Rerun::Stale(error), now);
                return true;
            }
            Outcome::Hopeless(error) => {
                attempt.make_last();
                Finished { check, ..self.failure(attempt, error) }
            }
            Outcome::Crashed => {
                let error = "the process ended while this job was the only one that it ran";
                self.notices.push((attempt.job, error.to_owned()));
                let note = Some(Note::Suspected(attempt.job));
                Finished { note, ..self.failure(attempt, error.to_owned()) }
            }
        };
        self.finished.push_back(finished);
        true
    }

    fn failure(&mut self, attempt: Attempt, mut error: String) -> Finished {
        error.truncate(error.floor_char_boundary(LONGEST_ERROR));
        let number = self.queue.backlog.attempts(attempt.job).saturating_add(1);
        let backoff = attempt.policy.backoff_after(number);
        self.failures += 1;
        if backoff.is_some() {
            self.lending.failed(attempt.job, number);
        }
        // The jitter spreads the retries of jobs that failed together.
        let retry_after = backoff.map(|wait| self.random.between(wait, wait + wait / 4));
        let step = Step::Failed { job: attempt.job, retry_after, error };
        Finished { attempt, step, note: None, output: Output::default(), check: (0, Time::ZERO) }
    }

    /// Fails an attempt for a reason that its handler does not know, and logs that.
    pub(super) fn fail(&mut self, attempt: Attempt, error: String) {
        self.notices.push((attempt.job, error.clone()));
        let failure = self.failure(attempt, error);
        self.finished.push_back(failure);
    }

    fn time_out(&mut self, attempt: Attempt) {
        let error = format!("the handler did not finish within {:?}", attempt.policy.timeout);
        self.fail(attempt, error);
    }

    /// Runs a job again after a short wait, or fails the attempt if that has happened too often in a row.
    pub(super) fn run_again(&mut self, result: Finished, cause: Rerun, now: Time) {
        let error = match &cause {
            Rerun::Conflict(rival) => JobError::Conflict(*rival),
            Rerun::Stale(error) => JobError::Stale(error.clone()),
        };
        let job = result.attempt.job;
        self.conflicts.retain(|job, _| self.queue.backlog.contains(*job));
        if !self.queue.backlog.contains(job) {
            self.note_cancelled(job);
            return self.settle(result, Err(error));
        }
        let count = self.conflicts.remove(&job).unwrap_or(0) + 1;
        if count >= MOST_CONFLICTS && !self.queue.planted.has(ClientBug::ConflictForEver) {
            let stored = match cause {
                Rerun::Conflict(rival) => format!(
                    "its result had {count} conflicts in a row, the last with transaction {rival}"
                ),
                Rerun::Stale(error) => {
                    format!("its snapshot was still stale after {count} runs: {error}")
                }
            };
            return self.fail_result(result, error, stored);
        }
        self.conflicts.insert(job, count);
        if count > 1 {
            let longest =
                LONGEST_CONFLICT_WAIT.min(Duration::from_millis(1 << (count - 2).min(16)));
            self.queue.backlog.postpone(job, now + self.random.between(longest / 2, longest));
        }
        self.settle(result, Err(error));
    }

    pub(super) fn note_cancelled(&mut self, job: TransactionId) {
        let text =
            "its timer was cancelled or replaced, or it was discarded, while its handler ran";
        self.notices.push((job, text.to_owned()));
    }

    /// Takes the position of the application's feed. Attempts may have read a database that has gone back.
    pub(in crate::workers) fn observe(&mut self, place: FeedPlace, now: Time) {
        if self.database.observe(place, now) {
            let text = "the database went back during this attempt; the job will run again";
            let attempts = self.running.values().chain(self.finished.iter().map(|it| &it.attempt));
            self.notices.extend(attempts.map(|attempt| (attempt.job, text.to_owned())));
            self.give_up_unsent();
        }
    }

    pub(in crate::workers) fn start_check(&mut self, now: Time) -> bool {
        self.database.start_check(now)
    }

    pub(in crate::workers) fn checked(&mut self, outcome: Checked, now: Time) {
        self.database.checked(outcome, now);
        if outcome == Checked::Failed {
            self.put_back_unchecked(Duration::ZERO, now);
        }
    }

    /// Takes back the jobs that have waited for a check for at least `time`. Returns whether there were any.
    fn put_back_unchecked(&mut self, time: Duration, now: Time) -> bool {
        let waits = |attempt: &&Attempt| match attempt.phase {
            Phase::Preparing(check, since) => {
                !self.database.has_passed(check) && now.since(since) >= time
            }
            _ => false,
        };
        let tickets: Vec<_> = self.running.values().filter(waits).map(|it| it.ticket).collect();
        tickets.iter().for_each(|ticket| self.put_back(*ticket));
        !tickets.is_empty()
    }

    /// Takes back the jobs whose handlers have not returned, so that a closing member can leave. Returns whether any
    /// handler, final decision or trial was still running.
    pub(in crate::workers) fn give_up_running(&mut self, now: Time) -> bool {
        let had_jobs = self.is_busy(now);
        self.has_given_up = true;
        if !self.queue.planted.has(ClientBug::CloseIsCrash) {
            self.put_back_all();
        }
        had_jobs
    }

    fn put_back_all(&mut self) {
        while let Some((&ticket, _)) = self.running.first_key_value() {
            self.put_back(ticket);
        }
    }

    pub(super) fn give_up_unsent(&mut self) {
        self.put_back_all();
        while let Some(result) = self.finished.pop_front() {
            self.settle(result, Err(JobError::Lost));
        }
    }

    /// Fails the attempts that have timed out, and lets those begin that are prepared.
    pub(super) fn advance_attempts(&mut self, now: Time) {
        let late: Vec<_> = self.running.extract_if(.., |_, it| it.is_overdue(now)).collect();
        late.into_iter().for_each(|(_, attempt)| self.time_out(attempt));
        for attempt in self.running.values_mut() {
            let claim = attempt.watch.map(|watch| Claim { member: Some(self.id), watch });
            let is_claimed = || {
                claim.is_none()
                    || self.queue.claims.get(&attempt.job) == claim.as_ref()
                    || !self.queue.may_run(attempt.job)
            };
            match attempt.phase {
                Phase::Preparing(check, _) if self.database.has_passed(check) && is_claimed() => {
                    attempt.phase = Phase::Prepared;
                    self.prepared.push(attempt.ticket);
                }
                Phase::Begun(then) if now.since(then) >= LONG_ATTEMPT => {
                    attempt.watch.get_or_insert(Watch::Running);
                }
                _ => {}
            }
        }
    }

    /// The notes that make this member's claims in the log match its attempts.
    pub(super) fn claim_notes(&self, demand: Demand) -> Vec<Note> {
        let claims = &self.queue.claims;
        let member = Some(self.id);
        // A closing process may be killed before its jobs end, which says nothing about them.
        let is_closing =
            demand == Demand::Closing && !self.queue.planted.has(ClientBug::CloseIsCrash);
        let submitted = is_closing.then(|| self.uncommitted().filter(|it| it.output.is_submitted));
        let attempts =
            self.running.values().chain(submitted.into_iter().flatten().map(|it| &it.attempt));
        let started = attempts.filter(|it| it.phase != Phase::Taken).filter_map(|it| {
            let watch = it.watch.map(|watch| if is_closing { Watch::Running } else { watch })?;
            let is_new =
                claims.get(&it.job) != Some(&Claim { member, watch }) && self.queue.may_run(it.job);
            is_new.then_some(Note::Started(it.job, watch))
        });
        let ended = claims
            .iter()
            .filter(|(job, claim)| claim.member == member && !self.active.contains(job));
        started.chain(ended.map(|(job, _)| Note::Released(*job))).collect()
    }

    /// Whether the application lags so much that other processes should get the jobs. That begins when it has kept
    /// ready jobs from starting for a lease, and ends when it has applied the log up to that moment.
    pub(super) fn is_lagging(&mut self, now: Time) -> bool {
        if self.put_back_unchecked(self.lease, now) {
            // The application may have nothing to apply, so it has to show with a new record that it works.
            self.resumes_at = Some(self.queue.mark.next().mark());
            self.owes_heartbeat = true;
        } else if !self.has_job() && self.has_job_at(self.queue.mark) {
            if now.since(*self.starved_since.get_or_insert(now)) >= self.lease {
                (self.starved_since, self.resumes_at) = (None, Some(self.queue.mark));
            }
        } else if !self.database.is_failing() {
            self.starved_since = None;
        }
        let applied = self.applied();
        self.resumes_at.take_if(|mark| applied >= Some(*mark));
        self.resumes_at.is_some()
    }
}
