//! The member's part in a result that `submission.rs` commits through the application's client.
//!
//! Such a result is a flight, numbered by its ticket, from before its first execution until its verdict. So the member
//! keeps the job's slot, and does not start the job again, while the result may still commit.

use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::time::Time;

use super::attempts::Finished;
use super::{Flight, Member, Output, Ticket};
use crate::values::context::AppendRequest;
use crate::values::error::AppendError;
use crate::values::planted::ClientBug;
use crate::workers::JobError;
use crate::workers::discards::Discard;

/// How the submission of a result has ended.
#[derive(Debug)]
pub(in crate::workers) enum Verdict {
    /// It is committed, has a conflict, or is in doubt.
    Sent(Result<TransactionId, AppendError>),
    /// The final decision has nothing to append.
    Declined,
    /// The result's request name is already in the log.
    Repeated,
    Refused(String),
    /// The final decision has failed with a [`FinalFailure`](crate::workers::FinalFailure).
    Hopeless(String),
    Lost,
}

impl Member {
    /// Lets a result be submitted, by reporting its ticket as prepared.
    pub(super) fn allow_submission(&mut self, result: Finished) {
        let ticket = result.attempt.ticket;
        self.flights.insert(ticket, Flight::alone(result));
        self.prepared.push(ticket);
    }

    /// Whether a handler is running, or a final decision or tried result has no verdict yet. Each of these has a
    /// deadline, so a closing worker can wait for them even while the cluster is unavailable.
    pub(in crate::workers) fn is_busy(&self, now: Time) -> bool {
        let queued = self.finished.iter().filter(|it| now < it.check.1);
        let flying = self.flights.values().filter(|it| it.outcome.is_none());
        let mut results = queued.chain(flying.flat_map(|it| &it.results));
        let waits_for_verdict = !self.queue.planted.has(ClientBug::CloseDropsTriedResult);
        self.is_running() || (waits_for_verdict && results.any(|it| it.output.is_submitted))
    }

    /// Returns the record that finishes a job, and the mark from which its locks have to be checked. Returns `None` if
    /// the attempt has lost its job.
    pub(in crate::workers) fn completion_record(
        &self,
        ticket: Ticket,
    ) -> Option<(AppendRequest, Mark)> {
        let results = &self.flights.get(&ticket)?.results;
        let record = self.progress_record(Vec::new(), Vec::new(), results);
        if self.queue.planted.has(ClientBug::SubmitResultOfLostJob) {
            return Some((record, self.queue.mark));
        }
        let attempt = &results.first()?.attempt;
        let owned = self.membership()?.owned;
        let has_job = owned & 1 << attempt.slot != 0 && self.queue.backlog.contains(attempt.job);
        // With a condition in place of these read locks, every result would need a trial of its own.
        let record = record.read_lock(self.id.fence()).read_lock(self.queue.name.parked_lock());
        has_job.then_some((record, self.queue.mark))
    }

    /// Takes the verdict on a result. Returns `false` if the member has already given the attempt up.
    pub(in crate::workers) fn submitted(&mut self, ticket: Ticket, verdict: Verdict) -> bool {
        let Some(mut result) = self.flights.remove(&ticket).and_then(|mut it| it.results.pop())
        else {
            return false;
        };
        match verdict {
            Verdict::Sent(outcome) => {
                let flight = Flight { outcome: Some(outcome), ..Flight::alone(result) };
                self.flights.insert(ticket, flight);
            }
            Verdict::Declined => self.complete_without_result(result),
            Verdict::Repeated => {
                self.discarded.push((result.attempt.job, Discard::Repeated));
                self.complete_without_result(result);
            }
            Verdict::Refused(reason) => self.refuse(result, reason),
            Verdict::Hopeless(reason) => {
                result.attempt.make_last();
                self.refuse(result, reason);
            }
            Verdict::Lost => self.settle(result, Err(JobError::Lost)),
        }
        true
    }

    fn complete_without_result(&mut self, result: Finished) {
        self.release_result(&result, &Ok(()));
        let output = Output { timer: result.output.timer, ..Output::default() };
        self.finished.push_back(Finished { output, ..result });
    }
}
