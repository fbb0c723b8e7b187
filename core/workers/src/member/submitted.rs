//! The member's part in a result that the driver commits through the application's client, as a decision.
//!
//! Such a result is a flight, numbered by its ticket, from before its first execution until its verdict. So the member
//! keeps the job's slot, and does not start the job again, while the result may still commit.

use waltz_protocol::id::Mark;
use waltz_protocol::time::Time;

use super::Member;
use super::appends::Flight;
use super::attempts::Finished;
use crate::io::{Effect, FlightId, Report, Ticket};
use crate::planted::WorkerBug;
use crate::record::Request;
use crate::results::{AttemptError, Discard, Output, Verdict};

impl Member {
    pub(super) fn allow_submission(&mut self, result: Finished, effects: &mut Vec<Effect>) {
        let ticket = result.attempt.ticket;
        self.appends.flights.insert(FlightId(ticket), Flight::alone(result));
        effects.push(Effect::Proceed(self.attempt_id(ticket)));
    }

    /// Whether a handler is running, or a final decision or tried result has no verdict yet. Each of these has a
    /// deadline, so a closing worker can wait for them even while the cluster is unavailable.
    pub(crate) fn is_busy(&self, now: Time) -> bool {
        let queued = self.attempts.finished.iter().filter(|it| now < it.check_deadline);
        let undecided = self.appends.flights.values().filter(|it| it.outcome.is_none());
        let mut results = queued.chain(undecided.flat_map(|it| &it.results));
        let waits_for_verdict = !self.has_bug(WorkerBug::CloseDropsTriedResult);
        self.is_running() || (waits_for_verdict && results.any(|it| it.output.is_submitted))
    }

    pub(crate) fn completion_record(&self, ticket: Ticket) -> Option<(Request, Mark)> {
        let results = &self.appends.flights.get(&FlightId(ticket))?.results;
        let record = self.progress_record(Vec::new(), Vec::new(), results);
        if self.has_bug(WorkerBug::SubmitResultOfLostJob) {
            return Some((record, self.queue.mark));
        }
        let attempt = &results.first()?.attempt;
        let has_job =
            self.owned_slots() & 1 << attempt.slot != 0 && self.queue.backlog.contains(attempt.job);
        // With a condition in place of these read locks, every result would need a trial of its own.
        let record =
            record.read_lock(self.identity.id.fence()).read_lock(self.queue.name.parked_lock());
        has_job.then_some((record, self.queue.mark))
    }

    /// Takes the verdict on a result. Returns `false` if the member has already given the attempt up.
    pub(crate) fn on_verdict(
        &mut self,
        ticket: Ticket,
        verdict: Verdict,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let flight = self.appends.flights.remove(&FlightId(ticket));
        let Some(mut result) = flight.and_then(|mut it| it.results.pop()) else { return false };
        assert!(result.output.is_submitted, "only a submitted result gets a verdict");
        match verdict {
            Verdict::Sent(outcome) => {
                let flight = Flight { outcome: Some(outcome), ..Flight::alone(result) };
                self.appends.flights.insert(FlightId(ticket), flight);
            }
            Verdict::Declined => self.complete_without_result(result),
            Verdict::Repeated => {
                let job = result.attempt.job;
                self.report(Report::Discarded { job, why: Discard::Repeated }, effects);
                self.complete_without_result(result);
            }
            Verdict::Refused(reason) => self.refuse(result, reason, effects),
            Verdict::Hopeless(reason) => {
                result.attempt.make_last();
                self.refuse(result, reason, effects);
            }
            Verdict::BrokeRule(reason) => {
                result.attempt.park_on_failure();
                self.refuse(result, reason, effects);
            }
            Verdict::Unreadable(error) => {
                self.wait_for_reader(&result.attempt, &error, now, effects);
                self.settle(result, Err(AttemptError::Unreadable(error)), effects);
            }
            Verdict::Lost => self.settle(result, Err(AttemptError::Lost), effects),
        }
        true
    }

    /// The job is done all the same, and the member records that in its next batch.
    fn complete_without_result(&mut self, result: Finished) {
        self.attempts.uncount_result(&result.output);
        let Output { timer, next_part, .. } = result.output;
        let output = Output { timer, next_part, ..Output::default() };
        self.attempts.finished.push_back(Finished { output, ..result });
    }
}
