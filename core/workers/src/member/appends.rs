//! The member's appends. Unconditional results share a batch with the member's own steps. A conditional result is sent
//! alone, so that its conflict does not fail other results.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_protocol::query::Query;
use waltz_protocol::time::Time;

use super::Member;
use super::attempts::Finished;
use super::outcomes::Rerun;
use crate::config::{BATCH_BYTES, BATCH_JOBS};
use crate::io::{Effect, FlightId, Io, Problem, Report};
use crate::parts;
use crate::planted::WorkerBug;
use crate::queue::claims::Note;
use crate::queue::format::Step;
use crate::record::{Append, AppendOutcome, Request};
use crate::results::AttemptError;

/// How long nothing is sent after an append has failed.
const RESEND_WAIT: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Appends {
    pub(super) flights: BTreeMap<FlightId, Flight>,
    /// The slots that the batch in flight gives up, if there is such a batch.
    batch: Option<u64>,
    /// The most results in the next batch. It is halved when a server refuses a batch, and then grows again.
    batch_jobs: usize,
    pub(super) paused_until: Time,
}

/// An append that is in flight, or whose outcome the member has not handled yet.
#[derive(Debug, Default)]
pub(super) struct Flight {
    pub(super) results: Vec<Finished>,
    pub(super) is_conditional: bool,
    /// The slots that the record gives up.
    pub(super) releasing: u64,
    pub(super) outcome: Option<AppendOutcome>,
}

impl Flight {
    /// A result that shares its group with no other.
    pub(super) fn alone(result: Finished) -> Self {
        Self { results: vec![result], is_conditional: true, ..Self::default() }
    }

    pub(super) fn is_committed(&self) -> bool {
        matches!(self.outcome, Some(AppendOutcome::Committed(_)))
    }
}

impl Default for Appends {
    fn default() -> Self {
        Self {
            flights: BTreeMap::new(),
            batch: None,
            batch_jobs: BATCH_JOBS,
            paused_until: Time::ZERO,
        }
    }
}

impl Appends {
    pub(super) fn has_batch(&self) -> bool {
        self.batch.is_some()
    }

    /// The slots that may already belong to another member, because the batch in flight gives them up.
    pub(super) fn releasing(&self) -> u64 {
        self.batch.unwrap_or(0)
    }

    /// Forgets all flights, and returns their results.
    pub(super) fn abandon_flights(&mut self) -> impl Iterator<Item = Finished> + use<> {
        self.batch = None;
        std::mem::take(&mut self.flights).into_values().flat_map(|flight| flight.results)
    }
}

impl Member {
    /// Whether stopping now would discard a result, or leave it in doubt.
    pub(crate) fn has_unconfirmed_results(&self) -> bool {
        let mut flights = self.appends.flights.values().filter(|it| !it.is_committed());
        !self.attempts.finished.is_empty() || flights.any(|it| !it.results.is_empty())
    }

    /// Takes the outcomes that may be sent, in order. Submitted and conditional results leave on their own. The others
    /// fill `batch`, unless a batch is in flight.
    pub(super) fn collect_results(
        &mut self,
        batch: &mut Flight,
        now: Time,
        effects: &mut Vec<Effect>,
    ) {
        let mut bytes = 0;
        while let Some(result) = self.attempts.finished.pop_front_if(|next| {
            let is_checked = self.application.database.has_passed(next.check);
            let has_room = !self.appends.has_batch()
                && batch.results.len() < self.appends.batch_jobs
                && bytes < BATCH_BYTES;
            (is_checked || now >= next.check_deadline)
                && (next.output.is_submitted || next.output.is_sent_alone() || has_room)
        }) {
            let job = result.attempt.job;
            if !self.queue.backlog.contains(job) {
                self.notice_cancelled(job, effects);
                self.settle(result, Err(AttemptError::Lost), effects);
            } else if !self.application.database.has_passed(result.check) {
                let text = "the database did not report its mark after this attempt; the job will run again";
                self.notice(job, text, effects);
                self.settle(result, Err(AttemptError::Lost), effects);
            } else if self.queue.backlog.is_parked(job) && !matches!(result.step, Step::Done(_)) {
                // The failure would schedule a retry of a job that an operator has parked.
                self.settle(result, Err(AttemptError::Lost), effects);
            } else if result.output.is_submitted {
                self.allow_submission(result, effects);
            } else if result.output.is_sent_alone() {
                self.send(Vec::new(), Vec::new(), Flight::alone(result), effects);
            } else {
                bytes += result.output.bytes();
                batch.results.push(result);
            }
        }
    }

    /// The first record of a group. It precedes the results, so that a timer's handler can schedule the same timer again.
    pub(super) fn progress_record(
        &self,
        mut steps: Vec<Step>,
        mut notes: Vec<Note>,
        results: &[Finished],
    ) -> Request {
        // An eviction changes its member's fencing lock, so that no append of that member can follow it.
        let fences = steps.iter().filter_map(|step| match step {
            Step::Evict { member, .. } if !self.has_bug(WorkerBug::CommitLostJob) => {
                Some(member.fence())
            }
            _ => None,
        });
        let fences: Vec<_> = fences.collect();
        let mut part = None;
        for Finished { attempt, step, output, .. } in results {
            let Some(next) = output.next_part else {
                steps.push(step.clone());
                continue;
            };
            assert_eq!(results.len(), 1, "the result of a part is sent alone");
            part = Some((attempt.job, next));
            // A job that an operator has parked stays parked.
            if !self.queue.backlog.is_parked(attempt.job)
                && !self.has_bug(WorkerBug::PartInheritsFailures)
            {
                steps.extend(parts::restart(attempt.job));
            }
        }
        notes.extend(results.iter().filter_map(|result| result.note));
        let request = self.queue.name.progress_with(Some(self.identity.id), steps, notes);
        let request = match part.filter(|_| !self.has_bug(WorkerBug::PartLeavesNoTrace)) {
            Some((job, next)) => parts::mark(request, &self.queue.name, job, next),
            None => request,
        };
        let request = fences.into_iter().fold(request, Request::append_lock);
        let timers = results.iter().filter_map(|result| result.output.timer);
        let timers = timers.filter(|_| !self.has_bug(WorkerBug::CompleteCancelledTimer));
        timers.fold(request, Request::write_lock)
    }

    pub(super) fn send(
        &mut self,
        steps: Vec<Step>,
        notes: Vec<Note>,
        flight: Flight,
        effects: &mut Vec<Effect>,
    ) {
        let owned = self.owned_slots();
        let mut request = self.progress_record(steps, notes, &flight.results);
        let operators = Query::new().lock(self.queue.name.parked_lock());
        let mut unless = Query::new().lock(self.identity.id.fence()).or(operators);
        let mut at = self.queue.mark;
        for Finished { attempt, output, .. } in &flight.results {
            assert!(owned & 1 << attempt.slot != 0, "only the owner of a slot finishes its jobs");
            request = output.request.clone().into_iter().fold(request, Request::followed_by);
            if output.is_conditional() {
                unless = output.unless.clone().into_iter().fold(unless, Query::or);
                at = at.min(output.read_at);
            }
        }
        if !flight.is_conditional {
            assert!(!self.appends.has_batch(), "a batch is sent only after the previous one");
            self.appends.batch = Some(flight.releasing);
        }
        let id = FlightId(self.next_serial());
        self.appends.flights.insert(id, flight);
        effects.push(Effect::Io(Io::Append(id, Box::new(Append { request, unless, at }))));
    }

    pub(super) fn on_appended(
        &mut self,
        flight: FlightId,
        outcome: AppendOutcome,
        effects: &mut Vec<Effect>,
    ) {
        let next_timer = self.queue.next_timer();
        let is_stuck = next_timer.is_some_and(|(deadline, _)| self.clock.is_stuck_before(deadline));
        // Ticks that fail say nothing about the commit time.
        if is_stuck && matches!(outcome, AppendOutcome::Committed(_)) {
            self.report(Report::Problem(Problem::ClockStuck), effects);
        }
        // The flight is gone if the member has taken a new identity since.
        if let Some(flight) = self.appends.flights.get_mut(&flight) {
            assert!(flight.outcome.is_none(), "an append ends once");
            flight.outcome = Some(outcome);
        }
    }

    /// Handles the outcomes of appends. An outcome that names a transaction waits until the queue has applied that
    /// transaction, because the member would otherwise act on the state from before it.
    pub(super) fn land_flights(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let mark = self.queue.mark;
        let has_landed = |_: &FlightId, flight: &mut Flight| match flight.outcome {
            Some(AppendOutcome::Committed(id) | AppendOutcome::Conflict(id)) => mark.includes(id),
            ref outcome => outcome.is_some(),
        };
        let landed: Vec<_> = self.appends.flights.extract_if(.., has_landed).collect();
        let mut is_in_doubt = false;
        for (_, Flight { results, is_conditional, outcome, .. }) in landed {
            self.appends.batch.take_if(|_| !is_conditional);
            match outcome.expect("a flight lands after its outcome") {
                AppendOutcome::Committed(_) => {
                    self.appends.batch_jobs = BATCH_JOBS.min(self.appends.batch_jobs + 1);
                    results.into_iter().for_each(|result| self.settle(result, Ok(()), effects));
                }
                AppendOutcome::InDoubt => {
                    is_in_doubt = true;
                    for result in results {
                        self.settle(result, Err(AttemptError::InDoubt), effects);
                    }
                }
                AppendOutcome::Conflict(rival) if is_conditional => {
                    for result in results {
                        self.run_again(result, Rerun::Conflict(rival), now, effects);
                    }
                }
                failure => self.resend(results, failure, now, effects),
            }
        }
        if is_in_doubt {
            self.renew_identity(effects);
        }
    }

    /// Queues the results of an append that is certainly not in the log.
    fn resend(
        &mut self,
        mut results: Vec<Finished>,
        failure: AppendOutcome,
        now: Time,
        effects: &mut Vec<Effect>,
    ) {
        match (failure, &results[..]) {
            (AppendOutcome::Unfit(reason), [only]) if only.output.request.is_some() => {
                return self.refuse(results.remove(0), reason, effects);
            }
            // Halving the batch singles out the result that the server refuses.
            (AppendOutcome::Unfit(_), [_, _, ..]) => self.appends.batch_jobs = results.len() / 2,
            // The queue has the conflicting transaction by now, so the next batch will not meet it.
            (AppendOutcome::Conflict(_), _) => {}
            _ => self.appends.paused_until = now + RESEND_WAIT,
        }
        results.into_iter().rev().for_each(|result| self.attempts.finished.push_front(result));
    }
}
