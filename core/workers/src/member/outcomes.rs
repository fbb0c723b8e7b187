//! The outcome of an attempt: it is queued for an append, and settled once it is committed or discarded.

use std::time::Duration;

use waltz_protocol::id::TransactionId;
use waltz_protocol::time::Time;

use super::Member;
use super::attempts::{Attempt, Finished};
use super::database::NO_CHECK;
use crate::io::{Effect, Report, Ticket};
use crate::planted::WorkerBug;
use crate::queue::backlog::Source;
use crate::queue::claims::Note;
use crate::queue::format::Step;
use crate::queue::reason;
use crate::queue::roster::mix;
use crate::results::{AttemptError, Discard, Outcome, Output, refusal_text};

/// An error is cut to so many bytes.
const LONGEST_ERROR: usize = 500;
/// So many conflicts in a row count as one failed attempt.
const MOST_CONFLICTS: u32 = 16;
/// The wait between two conflicts doubles from 1 ms up to this time.
const LONGEST_CONFLICT_WAIT: Duration = Duration::from_millis(200);

/// Why a job runs again without a failed attempt.
#[derive(Debug)]
pub(super) enum Rerun {
    Conflict(TransactionId),
    Stale(String),
}

/// Why an attempt has failed.
struct Cause {
    text: String,
    /// What the log stores instead, if `text` may come from the application.
    substitute: Option<&'static str>,
}

impl Cause {
    /// A reason in Waltz's own words.
    fn own(text: String) -> Self {
        Self { text, substitute: None }
    }

    fn of_application(text: String, substitute: &'static str) -> Self {
        Self { text, substitute: Some(substitute) }
    }
}

impl Member {
    /// Takes an attempt's outcome. Returns `false` if the attempt has lost its job.
    pub(crate) fn finish(
        &mut self,
        ticket: Ticket,
        outcome: Outcome,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Some(mut attempt) = self.attempts.running.remove(&ticket) else { return false };
        if attempt.is_overdue(now) {
            self.time_out(attempt, effects);
            return false;
        }
        // What a handler has read counts only if the database still has everything afterwards.
        let has_begun = attempt.has_begun();
        let check = if has_begun { self.application.database.next_check() } else { NO_CHECK };
        let check_deadline = now + attempt.policy.timeout;
        let done = |attempt: Attempt, output| {
            let step = Step::Done(attempt.job);
            Finished {
                attempt,
                step,
                error: String::new(),
                note: None,
                output,
                check,
                check_deadline,
            }
        };
        let cause = match outcome {
            Outcome::Done(output) => {
                self.attempts.count_result(&output);
                self.attempts.finished.push_back(done(attempt, *output));
                return true;
            }
            Outcome::Stale(error) => {
                self.run_again(done(attempt, Output::default()), Rerun::Stale(error), now, effects);
                return true;
            }
            Outcome::Unreadable(error) if !self.has_bug(WorkerBug::UnreadableUsesAttempt) => {
                self.wait_for_reader(&attempt, &error, now, effects);
                self.attempts.active.remove(&attempt.job);
                let id = self.attempt_id(ticket);
                effects.push(Effect::Released(id));
                effects.push(Effect::Answer(id, Err(AttemptError::Unreadable(error))));
                return true;
            }
            Outcome::Failed(error) | Outcome::Unreadable(error) => {
                Cause::of_application(error, "the handler has failed; see the log of its process")
            }
            Outcome::FinalFailure(error) => {
                if !self.has_bug(WorkerBug::RetryFinalFailure) {
                    attempt.make_last();
                }
                Cause::of_application(
                    error,
                    "the handler has failed finally; see the log of its process",
                )
            }
            Outcome::Aborted(error) => {
                if !has_begun {
                    self.notice(attempt.job, error.clone(), effects);
                }
                Cause::own(error)
            }
            Outcome::Hopeless(error) => {
                attempt.park_on_failure();
                Cause::own(error)
            }
        };
        let failure = self.failure(attempt, cause, effects);
        self.attempts.finished.push_back(Finished { check, check_deadline, ..failure });
        true
    }

    /// Uses a new attempt to record the failure of the previous one, whose process has died while it ran alone.
    pub(crate) fn fail_for_crash(&mut self, ticket: Ticket, effects: &mut Vec<Effect>) {
        let mut attempt = self.attempts.running.remove(&ticket).expect("it was just taken");
        if attempt.is_exhausted {
            // Nothing else limits the attempts of an exhausted job.
            attempt.park_on_failure();
        }
        let error = "the process ended while this job was the only one that it ran";
        self.notice(attempt.job, error, effects);
        let note = Some(Note::Suspected(attempt.job));
        let failure = self.failure(attempt, Cause::own(error.to_owned()), effects);
        self.attempts.finished.push_back(Finished { note, ..failure });
    }

    fn failure(
        &mut self,
        attempt: Attempt,
        Cause { mut text, substitute }: Cause,
        effects: &mut Vec<Effect>,
    ) -> Finished {
        text.truncate(text.floor_char_boundary(LONGEST_ERROR));
        let mut error = match substitute {
            None => reason::stored(&text),
            Some(substitute) => {
                let reference = mix(self.identity.id.0 ^ mix(attempt.ticket));
                let report = Report::ErrorText { job: attempt.job, reference, text: text.clone() };
                self.report(report, effects);
                reason::stored_with_reference(substitute, reference)
            }
        };
        let number = self.queue.backlog.attempts(attempt.job).saturating_add(1);
        let mut backoff = attempt.policy.backoff_after(number);
        self.report(Report::AttemptFailed, effects);
        let is_exhausted = self.is_exhausted_after(&attempt, backoff);
        if backoff.is_some() || is_exhausted && attempt.is_exhausted {
            self.lending.failed(attempt.job, number);
        }
        if is_exhausted {
            // The backoff begins anew.
            let failures = number.saturating_sub(attempt.policy.attempts).max(1);
            let wait = attempt.is_exhausted.then(|| attempt.policy.wait_after(failures));
            backoff = Some(wait.unwrap_or_default());
            if !(attempt.is_exhausted && self.has_bug(WorkerBug::ForgetExhaustion)) {
                error = reason::as_exhausted(&error);
            }
        }
        // The jitter spreads the retries of jobs that failed together.
        let retry_after = backoff.map(|wait| self.random.between(wait, wait + wait / 4));
        Finished {
            step: Step::Failed { job: attempt.job, retry_after, error },
            error: text,
            attempt,
            note: None,
            output: Output::default(),
            check: NO_CHECK,
            check_deadline: Time::ZERO,
        }
    }

    /// Whether a job is exhausted once this attempt has failed. `backoff` is `None` after the handler's last attempt.
    ///
    /// An exhausted job stays so however often it fails. Its function may have undone the handler's call to another system,
    /// so the handler must not run again.
    fn is_exhausted_after(&self, attempt: &Attempt, backoff: Option<Duration>) -> bool {
        let entry = self.queue.backlog.entry(attempt.job);
        attempt.policy.hands_out_exhausted
            && (attempt.is_exhausted || backoff.is_none())
            && entry.is_none_or(|it| it.source != Source::Diverted)
            && !self.has_bug(WorkerBug::ParkExhaustedJob)
    }

    /// Fails an attempt for a reason that its handler does not know, and logs that reason.
    fn fail(&mut self, attempt: Attempt, cause: Cause, effects: &mut Vec<Effect>) {
        self.notice(attempt.job, cause.text.clone(), effects);
        let failure = self.failure(attempt, cause, effects);
        self.attempts.finished.push_back(failure);
    }

    pub(super) fn time_out(&mut self, attempt: Attempt, effects: &mut Vec<Effect>) {
        let error = format!("the handler did not finish within {:?}", attempt.policy.timeout);
        self.fail(attempt, Cause::own(error), effects);
    }

    /// Runs a job again after a short wait, or fails the attempt if that has happened too often in a row.
    pub(super) fn run_again(
        &mut self,
        result: Finished,
        cause: Rerun,
        now: Time,
        effects: &mut Vec<Effect>,
    ) {
        let error = match &cause {
            Rerun::Conflict(rival) => AttemptError::Conflict(*rival),
            Rerun::Stale(error) => AttemptError::Stale(error.clone()),
        };
        let job = result.attempt.job;
        self.attempts.conflicts.retain(|job, _| self.queue.backlog.contains(*job));
        if !self.queue.backlog.contains(job) {
            self.notice_cancelled(job, effects);
            return self.settle(result, Err(error), effects);
        }
        let count = self.attempts.conflicts.remove(&job).unwrap_or(0) + 1;
        if count >= MOST_CONFLICTS && !self.has_bug(WorkerBug::ConflictForEver) {
            let cause = match cause {
                Rerun::Conflict(rival) => Cause::own(format!(
                    "its result had {count} conflicts in a row, the last with transaction {rival}"
                )),
                Rerun::Stale(error) => Cause::of_application(
                    format!("its snapshot was still stale after {count} runs: {error}"),
                    "its snapshot was stale; see the log of its process",
                ),
            };
            return self.fail_result(result, error, cause, effects);
        }
        self.attempts.conflicts.insert(job, count);
        // A single conflict is common, and needs no wait. After that, random waits keep two jobs from colliding again.
        if count > 1 {
            let doubled = Duration::from_millis(1 << (count - 2).min(16));
            let longest = doubled.min(LONGEST_CONFLICT_WAIT);
            self.queue.backlog.postpone(job, now + self.random.between(longest / 2, longest));
        }
        self.settle(result, Err(error), effects);
    }

    pub(super) fn notice_cancelled(&self, job: TransactionId, effects: &mut Vec<Effect>) {
        let text =
            "its timer was cancelled or replaced, or it was discarded, while its handler ran";
        self.notice(job, text, effects);
    }

    /// Fails an attempt because its result was refused.
    pub(super) fn refuse(&mut self, result: Finished, reason: String, effects: &mut Vec<Effect>) {
        // Databases quote the refused row after the first line.
        let text = refusal_text(reason.lines().next().unwrap_or_default());
        let cause =
            Cause::of_application(text, "its result was refused; see the log of its process");
        self.fail_result(result, AttemptError::Refused(reason), cause, effects);
    }

    /// Replaces a result with a failure. The attempt's caller gets `error` at once.
    fn fail_result(
        &mut self,
        result: Finished,
        error: AttemptError,
        cause: Cause,
        effects: &mut Vec<Effect>,
    ) {
        self.discard_result(&result, error, effects);
        self.fail(result.attempt, cause, effects);
    }

    /// Every outcome that is not committed passes through this call, so no result is discarded without a report.
    fn discard_result(
        &mut self,
        result: &Finished,
        error: AttemptError,
        effects: &mut Vec<Effect>,
    ) {
        self.attempts.uncount_result(&result.output);
        if let Step::Done(job) = result.step
            && result.attempt.has_begun()
        {
            self.report(Report::Discarded { job, why: Discard::Error(error.clone()) }, effects);
        }
        effects.push(Effect::Answer(self.attempt_id(result.attempt.ticket), Err(error)));
    }

    /// Ends an attempt whose outcome is committed, or will never be sent again.
    pub(super) fn settle(
        &mut self,
        result: Finished,
        ending: Result<(), AttemptError>,
        effects: &mut Vec<Effect>,
    ) {
        let Attempt { ticket, job, .. } = result.attempt;
        self.attempts.active.remove(&job);
        effects.push(Effect::Released(self.attempt_id(ticket)));
        if let Err(error) = ending {
            self.discard_result(&result, error, effects);
            return self.queue.backlog.release(job);
        }
        self.attempts.uncount_result(&result.output);
        let is_result = matches!(result.step, Step::Done(_));
        self.application.on_committed(ticket, is_result, self.queue.mark);
        match result.step {
            Step::Done(_) if result.output.next_part.is_some() => {
                self.attempts.conflicts.remove(&job);
                self.queue.backlog.release(job);
            }
            Step::Done(_) => {}
            Step::Failed { retry_after: None, .. } if self.queue.backlog.is_parked(job) => {
                self.notice(job, format!("it is parked: {}", result.error), effects);
            }
            // Its backoff may be over already, or an operator may have retried it.
            _ => self.queue.backlog.release(job),
        }
    }
}
