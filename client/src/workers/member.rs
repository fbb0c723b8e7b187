//! The state machine of one process in one partition. It hands out the jobs of its slots, and turns their outcomes into
//! appends. It does no I/O.
//!
//! A result is committed at most once because:
//!
//! - it is in one atomic group with the step that finishes its job;
//! - the group is sent at a mark at which the job is unfinished and this member owns its slot, on condition that the
//!   member's fence has not changed since;
//! - a slot moves only by an eviction, which changes the fence, or when its owner has nothing of it in flight;
//! - a group is sent again only if it has certainly failed. After an append in doubt the member takes a new identity.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::planted::PlantedBug;
use waltz_protocol::query::Query;
use waltz_protocol::time::{Random, Time};
use waltz_protocol::wire::AppendRefusal;

use super::detector::Detector;
use super::format::{MemberId, Step};
use super::log_clock::{LogClock, Now};
use super::queue::Queue;
use super::roster::{Membership, slot_of};
use super::{JobError, WorkerOptions};
use crate::context::AppendRequest;
use crate::error::{AppendError, RefusedAppend};
use crate::transaction::Transaction;

/// No job is handed out while so many attempts, or results of so many bytes, are uncommitted.
const MOST_ATTEMPTS: usize = 4096;
const MOST_BYTES: usize = 16 << 20;
/// The limits of a batch. The count is halved whenever a server refuses a batch.
pub(super) const BATCH_JOBS: usize = 512;
pub(super) const BATCH_BYTES: usize = 256 << 10;
const LONGEST_ERROR: usize = 500;
/// The wait after an append has failed, and the longest time between two polls.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// How long other members leave a timer to the owner of its slot.
const OWNER_LEAD: Duration = Duration::from_millis(20);

/// Identifies an attempt within a member.
pub(super) type Ticket = u64;

/// Whether the process wants jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Demand {
    Wanted,
    /// Nobody has asked for a job for a while. The member leaves if it has none.
    Idle,
    Closing,
}

#[derive(Debug)]
pub(super) struct Assignment {
    pub(super) ticket: Ticket,
    pub(super) job: TransactionId,
    pub(super) attempt: u32,
    pub(super) cached: Option<Transaction>,
}

/// What a handler has produced.
#[derive(Debug, Default)]
pub(super) struct Output {
    pub(super) request: Option<AppendRequest>,
    pub(super) unless: Option<Query>,
    /// The mark of the state that the handler has read.
    pub(super) read_at: Mark,
    /// The lock of the job's timer.
    pub(super) timer: Option<LockId>,
}

impl Output {
    /// Such a result has a mark and conflicts of its own, so it can't share a group.
    fn is_conditional(&self) -> bool {
        self.unless.is_some()
            || self.request.as_ref().is_some_and(|it| it.draft.checked_locks().next().is_some())
    }

    fn bytes(&self) -> usize {
        self.request.as_ref().map_or(0, |it| it.draft.data_bytes())
    }
}

#[derive(Debug, Clone, Copy)]
struct Attempt {
    ticket: Ticket,
    job: TransactionId,
    slot: usize,
    deadline: Time,
}

/// An attempt whose outcome is not committed yet.
#[derive(Debug)]
struct Finished {
    attempt: Attempt,
    step: Step,
    output: Output,
}

#[derive(Debug, Default)]
struct Flight {
    results: Vec<Finished>,
    is_conditional: bool,
    /// The slots that the record gives up.
    releasing: u64,
    outcome: Option<Result<TransactionId, AppendError>>,
}

/// A conditional append. Its outcome goes to [`Member::appended`].
#[derive(Debug)]
pub(super) struct Write {
    pub(super) flight: u64,
    pub(super) request: AppendRequest,
    pub(super) unless: Query,
    pub(super) at: Mark,
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) queue: Queue,
    /// The attempts that have ended, for the driver to report.
    pub(super) settled: Vec<(Ticket, Result<(), JobError>)>,
    options: WorkerOptions,
    id: MemberId,
    has_joined: bool,
    random: Random,
    serial: u64,
    running: BTreeMap<Ticket, Attempt>,
    finished: VecDeque<Finished>,
    flights: BTreeMap<u64, Flight>,
    /// The number of attempts in these three collections, and the size of their results.
    load: (usize, usize),
    /// The slots that the batch in flight gives up, if there is such a batch.
    batch: Option<u64>,
    batch_jobs: usize,
    paused_until: Time,
    /// The newest message that this process knows to be delivered, by destination.
    delivered: BTreeMap<PartitionId, TransactionId>,
    detector: Detector,
    clock: LogClock,
}

/// Whether a smaller record might be accepted.
pub(super) fn is_unfit(error: &AppendError) -> bool {
    matches!(
        error,
        AppendError::Refused(
            RefusedAppend::Record(_) | RefusedAppend::Server(AppendRefusal::Limit(_))
        )
    )
}

impl Member {
    pub(super) fn new(queue: Queue, options: WorkerOptions, seed: u64) -> Self {
        let mut random = Random::new(seed);
        Self {
            queue,
            settled: Vec::new(),
            options,
            id: MemberId(random.bits()),
            has_joined: false,
            random,
            serial: 0,
            running: BTreeMap::new(),
            finished: VecDeque::new(),
            flights: BTreeMap::new(),
            load: (0, 0),
            batch: None,
            batch_jobs: BATCH_JOBS,
            paused_until: Time::ZERO,
            delivered: BTreeMap::new(),
            detector: Detector::default(),
            clock: LogClock::default(),
        }
    }

    fn membership(&self) -> Option<Membership> {
        self.queue.roster.members.get(&self.id).copied()
    }

    /// This member's index in the roster.
    pub(super) fn rank(&self) -> Option<usize> {
        self.queue.roster.members.keys().position(|id| *id == self.id)
    }

    pub(super) fn has_left(&self) -> bool {
        self.membership().is_none() && self.flights.is_empty()
    }

    /// Whether a timer is overdue because the partition's commit time does not reach its deadline.
    pub(super) fn is_clock_stuck(&self) -> bool {
        self.queue.next_timer().is_some_and(|(deadline, _)| self.clock.is_stuck_before(deadline))
    }

    pub(super) fn is_running(&self) -> bool {
        !self.running.is_empty()
    }

    /// The slots whose jobs may be started.
    fn open_slots(&self) -> u64 {
        let has_room = self.load.0 < MOST_ATTEMPTS && self.load.1 < MOST_BYTES;
        self.membership()
            .filter(|_| has_room)
            .map_or(0, |it| it.owned & !it.surplus() & !self.batch.unwrap_or(0))
    }

    pub(super) fn has_job(&self) -> bool {
        self.queue.backlog.next(self.open_slots(), self.queue.scanned).is_some()
    }

    pub(super) fn take(&mut self, now: Time) -> Option<Assignment> {
        let (job, slot, cached) = self.queue.backlog.take(self.open_slots(), self.queue.scanned)?;
        self.serial += 1;
        self.load.0 += 1;
        // An eviction may be applied before the next poll has seen the membership.
        self.has_joined = true;
        let ticket = self.serial;
        self.running
            .insert(ticket, Attempt { ticket, job, slot, deadline: now + self.options.timeout });
        Some(Assignment {
            ticket,
            job,
            attempt: self.queue.backlog.attempts(job).saturating_add(1),
            cached,
        })
    }

    /// Takes back a job that no handler has seen.
    pub(super) fn put_back(&mut self, ticket: Ticket) {
        if let Some(attempt) = self.running.remove(&ticket) {
            self.load.0 -= 1;
            self.queue.backlog.release(attempt.job);
        }
    }

    /// Takes a handler's result or error. Returns `false` if the attempt has lost its job.
    pub(super) fn finish(&mut self, ticket: Ticket, result: Result<Output, String>) -> bool {
        let Some(attempt) = self.running.remove(&ticket) else { return false };
        match result {
            Ok(output) => {
                self.load.1 += output.bytes();
                self.finished.push_back(Finished {
                    attempt,
                    step: Step::Done(attempt.job),
                    output,
                });
            }
            Err(error) => self.fail(attempt, error),
        }
        true
    }

    fn fail(&mut self, attempt: Attempt, mut error: String) {
        error.truncate(error.floor_char_boundary(LONGEST_ERROR));
        let backoff =
            self.options.backoff_after(self.queue.backlog.attempts(attempt.job).saturating_add(1));
        // The jitter spreads the retries of jobs that failed together.
        let retry_after = backoff.map(|wait| self.random.between(wait, wait + wait / 4));
        let step = Step::Failed { job: attempt.job, retry_after, error };
        self.finished.push_back(Finished { attempt, step, output: Output::default() });
    }

    pub(super) fn appended(&mut self, flight: u64, outcome: Result<TransactionId, AppendError>) {
        self.flights.entry(flight).and_modify(|flight| flight.outcome = Some(outcome));
    }

    /// The destinations that this member delivers to, each with its undelivered messages.
    pub(super) fn outgoing(
        &self,
    ) -> impl Iterator<Item = (PartitionId, impl Iterator<Item = TransactionId>)> {
        let owned = self.membership().map_or(0, |it| it.owned);
        let own =
            self.queue.outbox.iter().filter(move |(to, _)| owned & 1 << slot_of(to.0.into()) != 0);
        own.map(|(to, ids)| {
            let first = self.delivered.get(to).map_or(Mark::NONE, |last| last.mark()).next();
            (*to, ids.range(first..).copied())
        })
    }

    pub(super) fn delivered(&mut self, to: PartitionId, last: TransactionId) {
        self.delivered.insert(to, last);
    }

    /// Adds the appends that are due to `writes`. Returns how soon to poll again if nothing else happens.
    pub(super) fn poll(&mut self, now: Now, demand: Demand, writes: &mut Vec<Write>) -> Duration {
        self.has_joined |= self.membership().is_some();
        self.land_flights(now.time);
        if self.has_joined && self.membership().is_none() {
            self.renew_identity();
        }
        while let Some(late) = self.running.first_entry().filter(|it| it.get().deadline <= now.time)
        {
            let attempt = late.remove();
            self.fail(
                attempt,
                format!("the handler did not finish within {:?}", self.options.timeout),
            );
        }
        if now.time < self.paused_until {
            return self.paused_until.since(now.time);
        }
        let Some(membership) = self.membership() else {
            if demand == Demand::Wanted && self.batch.is_none() {
                writes.push(self.send(vec![Step::Join], Flight::default()));
            }
            return PAUSE;
        };
        let log_time = self.clock.estimate(self.queue.time, now);
        let mut wait = self
            .queue
            .backlog
            .end_backoffs(self.queue.time, now.time)
            .map_or(PAUSE, |next| next.since(now.time));
        let mut steps = Vec::new();
        let mut batch = Flight::default();
        if self.batch.is_none() {
            batch.releasing = self.plan(membership, demand, now.time, &mut steps);
        }
        self.collect_results(&mut batch, writes);
        if self.batch.is_none() {
            let mut is_due = membership.heard < self.queue.roster.call;
            if let Some((deadline, key)) = self.queue.next_timer() {
                let lead = if membership.owned & 1 << slot_of(key.0) != 0 {
                    Duration::ZERO
                } else {
                    OWNER_LEAD
                };
                let left =
                    (deadline.since(log_time) + lead).saturating_sub(log_time.since(deadline));
                match left.max(self.clock.pause(now.time)) {
                    Duration::ZERO => {
                        self.clock.ticked(deadline, now.time);
                        is_due = true;
                    }
                    left => wait = wait.min(left),
                }
            }
            if is_due || !steps.is_empty() || !batch.results.is_empty() {
                writes.push(self.send(steps, batch));
            }
        }
        wait.min(PAUSE)
    }

    /// Adds the steps about membership and messages. Returns the slots that they give up.
    fn plan(
        &mut self,
        membership: Membership,
        demand: Demand,
        now: Time,
        steps: &mut Vec<Step>,
    ) -> u64 {
        let outbox = &self.queue.outbox;
        self.delivered.retain(|to, last| outbox.get(to).is_some_and(|ids| ids.contains(last)));
        steps.extend(self.delivered.iter().map(|(&to, &last)| Step::Delivered { to, last }));
        if demand != Demand::Wanted && self.load.0 == 0 {
            steps.push(Step::Leave);
            return u64::MAX;
        }
        steps.extend(self.detector.steps(&self.queue, self.id, self.options.lease, now));
        if membership.surplus() == 0 {
            return 0;
        }
        let results =
            self.finished.iter().chain(self.flights.values().flat_map(|flight| &flight.results));
        let attempts = self.running.values().chain(results.map(|result| &result.attempt));
        let drained =
            attempts.fold(membership.surplus(), |slots, attempt| slots & !(1 << attempt.slot));
        steps.extend((drained != 0).then_some(Step::HandOver(drained)));
        drained
    }

    /// Sends conditional results on their own. The others fill the next batch, unless one is in flight.
    fn collect_results(&mut self, batch: &mut Flight, writes: &mut Vec<Write>) {
        let mut bytes = 0;
        while let Some(result) = self.finished.pop_front_if(|next| {
            next.output.is_conditional()
                || self.batch.is_none()
                    && batch.results.len() < self.batch_jobs
                    && bytes < BATCH_BYTES
        }) {
            if !self.queue.backlog.contains(result.attempt.job) {
                self.settle(result, Err(JobError::Lost));
            } else if result.output.is_conditional() {
                let flight =
                    Flight { results: vec![result], is_conditional: true, ..Flight::default() };
                writes.push(self.send(Vec::new(), flight));
            } else {
                bytes += result.output.bytes();
                batch.results.push(result);
            }
        }
    }

    fn send(&mut self, mut steps: Vec<Step>, flight: Flight) -> Write {
        let (planted, owned) = (self.queue.planted, self.membership().map_or(0, |it| it.owned));
        let evicted = steps.iter().filter_map(|step| match step {
            Step::Evict { member, .. } if !planted.has(PlantedBug::CommitLostJob) => {
                Some(member.fence())
            }
            _ => None,
        });
        let fences: Vec<_> = evicted.collect();
        steps.extend(flight.results.iter().map(|result| result.step.clone()));
        // The progress record comes first, so that a timer's handler can schedule the same timer again.
        let request = self.queue.name.progress(Some(self.id), steps);
        let timers = flight.results.iter().filter_map(|result| result.output.timer);
        let timers = timers.filter(|_| !planted.has(PlantedBug::CompleteCancelledTimer));
        let mut request = timers.fold(
            fences.into_iter().fold(request, AppendRequest::append_lock),
            AppendRequest::write_lock,
        );
        let (mut unless, mut at) = (Query::new().lock(self.id.fence()), self.queue.mark);
        for Finished { attempt, output, .. } in &flight.results {
            assert!(
                owned & 1 << attempt.slot != 0,
                "a member keeps a slot while it has attempts in it"
            );
            request = output.request.clone().into_iter().fold(request, AppendRequest::followed_by);
            if flight.is_conditional {
                unless = output.unless.clone().into_iter().fold(unless, Query::or);
                at = at.min(output.read_at);
            }
        }
        if !flight.is_conditional {
            self.batch = Some(flight.releasing);
        }
        request.limits = Default::default();
        self.serial += 1;
        self.flights.insert(self.serial, flight);
        Write { flight: self.serial, request: request.retries(u32::MAX), unless, at }
    }

    /// Handles the outcomes of appends, each once the queue includes the transaction that it names.
    fn land_flights(&mut self, now: Time) {
        let mark = self.queue.mark;
        let has_landed = |_: &u64, flight: &mut Flight| match flight.outcome {
            Some(Ok(id) | Err(AppendError::Conflict { id, .. })) => mark.includes(id),
            ref outcome => outcome.is_some(),
        };
        let mut is_in_doubt = false;
        for (_, flight) in self.flights.extract_if(.., has_landed).collect::<Vec<_>>() {
            let Flight { results, is_conditional, outcome: Some(outcome), .. } = flight else {
                continue;
            };
            self.batch.take_if(|_| !is_conditional);
            let ending = match outcome {
                Ok(_) => {
                    self.batch_jobs = BATCH_JOBS.min(self.batch_jobs + 1);
                    Ok(())
                }
                Err(AppendError::InDoubt(_) | AppendError::Abandoned) => {
                    is_in_doubt = true;
                    Err(JobError::InDoubt)
                }
                Err(AppendError::Conflict { id, .. }) if is_conditional => {
                    Err(JobError::Conflict(id))
                }
                Err(error) => {
                    self.resend(results, &error, now);
                    continue;
                }
            };
            results.into_iter().for_each(|result| self.settle(result, ending.clone()));
        }
        if is_in_doubt {
            self.renew_identity();
        }
    }

    /// Queues the results of an append that is certainly not in the log.
    fn resend(&mut self, results: Vec<Finished>, error: &AppendError, now: Time) {
        match &results[..] {
            [only] if is_unfit(error) && only.output.request.is_some() => {
                let refused = JobError::Refused(error.to_string());
                self.load.1 -= only.output.bytes();
                self.fail(only.attempt, refused.to_string());
                return self.settled.push((only.attempt.ticket, Err(refused)));
            }
            [_, _, ..] if is_unfit(error) => self.batch_jobs = results.len() / 2,
            _ if matches!(error, AppendError::Conflict { .. }) => {}
            _ => self.paused_until = now + PAUSE,
        }
        results.into_iter().rev().for_each(|result| self.finished.push_front(result));
    }

    fn settle(&mut self, Finished { attempt, output, .. }: Finished, ending: Result<(), JobError>) {
        self.load = (self.load.0 - 1, self.load.1 - output.bytes());
        if ending.is_err() {
            self.queue.backlog.release(attempt.job);
        }
        self.settled.push((attempt.ticket, ending));
    }

    /// Gives up all attempts. If the old identity is still a member, it is evicted like any silent one.
    fn renew_identity(&mut self) {
        while let Some((&ticket, _)) = self.running.first_key_value() {
            self.put_back(ticket);
        }
        while let Some(result) = self.finished.pop_front() {
            self.settle(result, Err(JobError::Lost));
        }
        for result in
            std::mem::take(&mut self.flights).into_values().flat_map(|flight| flight.results)
        {
            self.settle(result, Err(JobError::InDoubt));
        }
        (self.id, self.has_joined, self.batch) = (MemberId(self.random.bits()), false, None);
        self.detector = Detector::default();
    }
}
