//! The state machine of one process in one partition. It hands out the jobs of its slots, and turns their outcomes into
//! appends. It does no I/O.
//!
//! A result is committed at most once because:
//!
//! - it is in one atomic group with the step that finishes its job;
//! - the group is sent at a mark at which the job is unfinished and this member owns its slot, on condition that the
//!   member's fence has not changed since, and that no operator has changed a job;
//! - a slot moves only by an eviction, which changes the fence, or when its owner has nothing of it in flight;
//! - a group is sent again only if it has certainly failed. After an append in doubt the member takes a new identity.

mod attempts;
mod lending;
mod outdated;
mod submitted;

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::Duration;

pub(super) use attempts::{Assignment, LONG_ATTEMPT, Outcome, Output, Ticket};
use attempts::{Attempt, Finished, Rerun};
use lending::Lending;
use rapidhash::fast::RandomState;
pub(super) use submitted::Verdict;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;
use waltz_protocol::time::{Random, Time};
use waltz_protocol::wire::AppendRefusal;

use super::claims::Note;
use super::database::Database;
use super::definitions::Definition;
use super::detector::Detector;
use super::discards::Discard;
use super::format::{MemberId, Step};
use super::log_clock::{LogClock, Now};
use super::queue::Queue;
use super::relay::Relayed;
use super::roster::{Membership, Priority, SMALL_ROSTER, slot_of};
use super::{JobError, WorkerError, WorkerOptions};
use crate::values::context::AppendRequest;
use crate::values::error::{AppendError, RefusedAppend};
use crate::values::planted::ClientBug;

/// The limits of a batch. The count is halved whenever a server refuses a batch.
pub(super) const BATCH_JOBS: usize = 512;
pub(super) const BATCH_BYTES: usize = 256 << 10;
/// The wait after an append has failed, and the longest time between two polls of a member that is not dormant.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// How long other members leave a timer to the owner of its slot.
const OWNER_LEAD: Duration = Duration::from_millis(20);

/// Whether the process wants jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Demand {
    Wanted,
    /// Nobody has asked for a job for a while, or a job runs in isolation. The member leaves if it has none.
    Idle,
    Closing,
}

#[derive(Debug, Default)]
struct Flight {
    results: Vec<Finished>,
    is_conditional: bool,
    /// The slots that the record gives up.
    releasing: u64,
    outcome: Option<Result<TransactionId, AppendError>>,
}

impl Flight {
    /// A result that shares its group with no other.
    fn alone(result: Finished) -> Self {
        Self { results: vec![result], is_conditional: true, ..Self::default() }
    }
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
    /// The attempts that may begin or submit their result, and those that have ended, for the driver to report.
    pub(super) prepared: Vec<Ticket>,
    pub(super) settled: Vec<(Ticket, Result<(), JobError>)>,
    /// What has happened to jobs without their handlers knowing, for the driver to log.
    pub(super) notices: Vec<(TransactionId, String)>,
    /// The results that were not committed, for the driver to log and count.
    pub(super) discarded: Vec<(TransactionId, Discard)>,
    /// The number of failed attempts that the driver has not counted yet.
    pub(super) failures: u64,
    /// The destinations of undelivered messages that this process has loaded. The driver sets it.
    pub(super) reachable: Vec<PartitionId>,
    definition: Definition,
    lease: Duration,
    isolates_jobs: bool,
    id: MemberId,
    /// The previous identity, whose claims don't mean that a process has died.
    former_id: MemberId,
    has_joined: bool,
    random: Random,
    serial: u64,
    running: BTreeMap<Ticket, Attempt>,
    finished: VecDeque<Finished>,
    flights: BTreeMap<u64, Flight>,
    /// The jobs of the attempts in these three collections. It is never iterated, so its random order has no effect.
    active: HashSet<TransactionId, RandomState>,
    result_bytes: usize,
    /// How many of the uncommitted results go through the application's client.
    submitted_results: usize,
    /// The mark at which a result of this member was last committed.
    last_result: Mark,
    /// How many conflicts and stale snapshots in a row each job has had.
    conflicts: BTreeMap<TransactionId, u32>,
    /// The newest eviction, and how many of the next jobs it may have interrupted.
    after_eviction: (Mark, usize),
    /// The jobs up to this mark are set aside if this process lacks their events.
    searched_for_unknown: Mark,
    lending: Lending,
    /// Whether a close has timed out, so that the member no longer waits for the application.
    has_given_up: bool,
    database: Database,
    /// Since when ready jobs wait only for the application.
    starved_since: Option<Time>,
    /// The mark that the application has to reach before this process wants jobs.
    resumes_at: Option<Mark>,
    owes_heartbeat: bool,
    /// This process has answered the operators' roll calls up to this mark, or has started after them.
    answered: Mark,
    /// The slots that the batch in flight gives up, if there is such a batch.
    batch: Option<u64>,
    batch_jobs: usize,
    paused_until: Time,
    /// The newest message that this process knows to be delivered, by destination.
    delivered: BTreeMap<PartitionId, TransactionId>,
    /// The next message to each destination and its route, if it has to be diverted.
    diverting: BTreeMap<PartitionId, (TransactionId, u64)>,
    detector: Detector,
    clock: LogClock,
}

/// Whether a smaller record might be accepted.
pub(super) fn is_unfit(error: &AppendError) -> bool {
    match error {
        AppendError::Refused(RefusedAppend::Record(_)) => true,
        AppendError::Refused(RefusedAppend::Server(refusal @ AppendRefusal::Limit(_))) => {
            !refusal.is_read_only()
        }
        _ => false,
    }
}

impl Member {
    pub(super) fn new(
        queue: Queue,
        options: &WorkerOptions,
        has_callbacks: bool,
        seed: u64,
    ) -> Self {
        let mut random = Random::new(seed);
        let id = MemberId::random(&mut random);
        Self {
            database: Database::new(has_callbacks && !queue.planted.has(ClientBug::TrustDatabase)),
            starved_since: None,
            // A process whose database is being rebuilt could not run its share of the jobs.
            resumes_at: Some(queue.mark),
            owes_heartbeat: false,
            answered: queue.mark,
            isolates_jobs: !options.has_remote_handlers
                && !queue.planted.has(ClientBug::IgnoreCrashes),
            queue,
            prepared: Vec::new(),
            settled: Vec::new(),
            notices: Vec::new(),
            discarded: Vec::new(),
            failures: 0,
            reachable: Vec::new(),
            definition: options.definition.clone(),
            lease: options.lease,
            id,
            former_id: id,
            has_joined: false,
            random,
            serial: 0,
            running: BTreeMap::new(),
            finished: VecDeque::new(),
            flights: BTreeMap::new(),
            active: HashSet::default(),
            result_bytes: 0,
            submitted_results: 0,
            last_result: Mark::NONE,
            conflicts: BTreeMap::new(),
            after_eviction: (Mark::NONE, 0),
            searched_for_unknown: Mark::NONE,
            lending: Lending::default(),
            has_given_up: false,
            batch: None,
            batch_jobs: BATCH_JOBS,
            paused_until: Time::ZERO,
            delivered: BTreeMap::new(),
            diverting: BTreeMap::new(),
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

    /// Whether the member has joined, and has no job, timer, message or append, and no other member to watch. Only a new
    /// transaction can give it work.
    pub(super) fn is_dormant(&self, now: Time) -> bool {
        self.active.is_empty()
            && self.flights.is_empty()
            && self.queue.size() == 0
            && self.membership().is_some()
            && now >= self.paused_until
            && !self.detector.is_watching()
    }

    fn uncommitted(&self) -> impl Iterator<Item = &Finished> {
        self.finished.iter().chain(self.flights.values().flat_map(|flight| &flight.results))
    }

    /// Whether stopping now would discard a result, or leave it in doubt.
    pub(super) fn has_unconfirmed_results(&self) -> bool {
        let mut flights = self.flights.values().filter(|it| !matches!(it.outcome, Some(Ok(_))));
        !self.finished.is_empty() || flights.any(|it| !it.results.is_empty())
    }

    /// Whether the application has applied the results that this member has committed, or nobody waits for that.
    pub(super) fn are_results_applied(&self) -> bool {
        self.has_given_up
            || self.database.applied().is_none_or(|applied| applied >= self.last_result)
    }

    /// A job that waits for a person, and is not parked or holds up more than its key.
    pub(super) fn problem(&self, partition: PartitionId) -> Option<WorkerError> {
        let queue = &self.queue;
        let parked = || {
            let barrier = queue.barrier()?;
            queue
                .backlog
                .parked()
                .find(|id| barrier.includes(*id) && queue.oldest_event() == Some(*id))
        };
        self.left_to_newer()
            .map(|id| WorkerError::Outdated { partition, id })
            .or_else(|| parked().map(|id| WorkerError::OldKey { partition, id }))
    }

    pub(super) fn appended(&mut self, flight: u64, outcome: Result<TransactionId, AppendError>) {
        self.flights.entry(flight).and_modify(|flight| flight.outcome = Some(outcome));
    }

    /// The destinations that this member delivers to, each with its undelivered messages.
    pub(super) fn outgoing(
        &self,
    ) -> impl Iterator<Item = (PartitionId, impl Iterator<Item = TransactionId>)> {
        let owned = self.membership().map_or(0, |it| it.owned);
        let own = self.queue.outbox.iter().filter(move |(to, _)| {
            owned & 1 << slot_of(to.0.into()) != 0 && !self.diverting.contains_key(to)
        });
        own.map(|(to, ids)| {
            let first = self.delivered.get(to).map_or(Mark::NONE, |last| last.mark()).next();
            (*to, ids.range(first..).copied())
        })
    }

    pub(super) fn relayed(&mut self, to: PartitionId, relayed: Relayed) {
        match relayed {
            Relayed::Upto(last) => _ = self.delivered.insert(to, last),
            Relayed::Divert(message, key) => _ = self.diverting.insert(to, (message, key)),
        }
    }

    /// Adds the appends that are due to `writes`. Returns how soon to poll again if nothing else happens.
    pub(super) fn poll(&mut self, now: Now, demand: Demand, writes: &mut Vec<Write>) -> Duration {
        self.has_joined |= self.membership().is_some();
        self.land_flights(now.time);
        if self.has_joined && self.membership().is_none() {
            self.renew_identity();
        }
        self.advance_attempts(now.time);
        let is_lagging = self.is_lagging(now.time);
        let demand = if is_lagging && demand == Demand::Wanted { Demand::Idle } else { demand };
        self.update_loans(demand, now.time);
        if now.time < self.paused_until {
            return self.paused_until.since(now.time);
        }
        let Some(membership) = self.membership() else {
            if demand == Demand::Wanted && self.batch.is_none() {
                let steps = self.joining_steps();
                writes.push(self.send(steps, Vec::new(), Flight::default()));
            } else if demand == Demand::Idle
                && self.batch.is_none()
                && self.answered < self.queue.operator_call
            {
                self.answered = self.queue.operator_call;
                writes.push(self.send(Vec::new(), Vec::new(), Flight::default()));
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
        let mut notes = Vec::new();
        let mut batch = Flight::default();
        if self.batch.is_none() {
            batch.releasing = self.plan(membership, demand, now.time, &mut steps, &mut notes);
        }
        self.collect_results(&mut batch, writes, now.time);
        if self.batch.is_none() {
            notes.extend(self.claim_notes(demand));
            let heard =
                (self.is_running() && self.queue.roster.is_quiet()).then_some(membership.heard);
            let mut is_due = std::mem::take(&mut self.owes_heartbeat)
                || self.detector.needs_heartbeat(heard, self.lease, now.time)
                || membership.heard < self.queue.roster.call;
            if let Some((deadline, key)) = self.queue.next_timer() {
                let lead = if membership.owned & 1 << slot_of(key.0) != 0 {
                    Duration::ZERO
                } else {
                    OWNER_LEAD
                };
                let left = match self.clock.is_overdue(deadline, now) {
                    true => Duration::ZERO,
                    false => {
                        (deadline.since(log_time) + lead).saturating_sub(log_time.since(deadline))
                    }
                };
                match left.max(self.clock.pause(now.time)) {
                    Duration::ZERO => {
                        self.clock.ticked(deadline, now.time);
                        is_due = true;
                    }
                    left => wait = wait.min(left),
                }
            }
            if is_due || !steps.is_empty() || !notes.is_empty() || !batch.results.is_empty() {
                writes.push(self.send(steps, notes, batch));
            }
        }
        wait.min(PAUSE)
    }

    /// Dead members of an idle, quiet roster are found only by a roll call. Some joins add one, at a rate that gives a
    /// join the same average number of answers in a roster of any size.
    fn joining_steps(&mut self) -> Vec<Step> {
        let others = self.queue.roster.members.len();
        let calls = others >= SMALL_ROSTER
            && (self.random.bits().is_multiple_of(others as u64)
                || self.queue.planted.has(ClientBug::EveryJoinCallsRoll));
        let steps =
            [Some(Step::Join), calls.then_some(Step::RollCall), self.priority_step(Demand::Wanted)];
        steps.into_iter().flatten().collect()
    }

    /// Adds the steps about membership and messages. Returns the slots that they give up.
    fn plan(
        &mut self,
        membership: Membership,
        demand: Demand,
        now: Time,
        steps: &mut Vec<Step>,
        notes: &mut Vec<Note>,
    ) -> u64 {
        let outbox = &self.queue.outbox;
        self.delivered.retain(|to, last| outbox.get(to).is_some_and(|ids| ids.contains(last)));
        steps.extend(self.delivered.iter().map(|(&to, &last)| Step::Delivered { to, last }));
        self.diverting.retain(|to, (message, _)| {
            membership.owned & 1 << slot_of(to.0.into()) != 0
                && outbox.get(to).is_some_and(|ids| ids.contains(message))
        });
        steps.extend(self.diverting.iter().map(|(&to, &(message, key))| Step::Divert {
            message,
            to,
            key,
        }));
        if demand != Demand::Wanted && self.active.is_empty() {
            steps.push(Step::Leave);
            return u64::MAX;
        }
        steps.extend(self.detector.steps(&self.queue, self.id, &self.reachable, self.lease, now));
        steps.extend(self.priority_step(demand));
        let closed = self.lending.closed_slots(membership.surplus());
        if closed == 0 {
            return 0;
        }
        let attempts = self.running.values().chain(self.uncommitted().map(|it| &it.attempt));
        let drained = attempts.fold(closed, |slots, attempt| slots & !(1 << attempt.slot));
        let lent = drained & self.lending.outgoing_slots();
        if lent != 0 {
            self.lend(lent, demand, steps, notes);
        }
        let Queue { roster, backlog, outbox, .. } = &self.queue;
        let surplus = drained & !lent;
        let has_work = backlog.ready_in(surplus) > 0
            || outbox.keys().any(|to| surplus & 1 << slot_of(to.0.into()) != 0);
        if surplus == 0 || !(has_work || roster.owes_handover(self.id)) {
            return lent;
        }
        steps.push(Step::HandOver(surplus));
        drained
    }

    fn priority(&self, demand: Demand) -> Priority {
        match demand {
            Demand::Wanted if self.is_outdated() || self.lending.gives_way() => Priority::Outdated,
            Demand::Wanted => Priority::Current,
            Demand::Idle | Demand::Closing => Priority::Draining,
        }
    }

    fn priority_step(&self, demand: Demand) -> Option<Step> {
        let Queue { definitions, roster, .. } = &self.queue;
        let priority = self.priority(demand);
        (definitions.is_upgraded() && priority != roster.priority(self.id))
            .then_some(Step::Prioritize(priority))
    }

    /// Sends submitted and conditional results on their own. The others fill the next batch, unless one is in flight.
    fn collect_results(&mut self, batch: &mut Flight, writes: &mut Vec<Write>, now: Time) {
        let mut bytes = 0;
        while let Some(result) = self.finished.pop_front_if(|next| {
            let has_room = self.batch.is_none()
                && batch.results.len() < self.batch_jobs
                && bytes < BATCH_BYTES;
            (self.database.has_passed(next.check.0) || now >= next.check.1)
                && (next.output.is_submitted || next.output.is_conditional() || has_room)
        }) {
            let job = result.attempt.job;
            if !self.queue.backlog.contains(job) {
                self.note_cancelled(job);
                self.settle(result, Err(JobError::Lost));
            } else if !self.database.has_passed(result.check.0) {
                let text = "the database did not report its mark after this attempt; the job will run again";
                self.notices.push((job, text.to_owned()));
                self.settle(result, Err(JobError::Lost));
            } else if self.queue.backlog.is_parked(job) && !matches!(result.step, Step::Done(_)) {
                // The failure would schedule a retry of a job that an operator has parked.
                self.settle(result, Err(JobError::Lost));
            } else if result.output.is_submitted {
                self.allow_submission(result);
            } else if result.output.is_conditional() {
                writes.push(self.send(Vec::new(), Vec::new(), Flight::alone(result)));
            } else {
                bytes += result.output.bytes();
                batch.results.push(result);
            }
        }
    }

    /// The first record of a group. It precedes the results, so that a timer's handler can schedule the same timer again.
    fn progress_record(
        &self,
        mut steps: Vec<Step>,
        mut notes: Vec<Note>,
        results: &[Finished],
    ) -> AppendRequest {
        let planted = self.queue.planted;
        let evicted = steps.iter().filter_map(|step| match step {
            Step::Evict { member, .. } if !planted.has(ClientBug::CommitLostJob) => {
                Some(member.fence())
            }
            _ => None,
        });
        let fences: Vec<_> = evicted.collect();
        steps.extend(results.iter().map(|result| result.step.clone()));
        notes.extend(results.iter().filter_map(|result| result.note));
        let request = self.queue.name.progress_with(Some(self.id), steps, notes);
        let timers = results.iter().filter_map(|result| result.output.timer);
        let timers = timers.filter(|_| !planted.has(ClientBug::CompleteCancelledTimer));
        timers.fold(
            fences.into_iter().fold(request, AppendRequest::append_lock),
            AppendRequest::write_lock,
        )
    }

    fn send(&mut self, steps: Vec<Step>, notes: Vec<Note>, flight: Flight) -> Write {
        let owned = self.membership().map_or(0, |it| it.owned);
        let mut request = self.progress_record(steps, notes, &flight.results);
        let operators = Query::new().lock(self.queue.name.parked_lock());
        let mut unless = Query::new().lock(self.id.fence()).or(operators);
        let mut at = self.queue.mark;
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
                    for result in results {
                        self.run_again(result, Rerun::Conflict(id), now);
                    }
                    continue;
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
    fn resend(&mut self, mut results: Vec<Finished>, error: &AppendError, now: Time) {
        let is_only = results.len() == 1 && is_unfit(error);
        if let Some(only) = results.pop_if(|last| is_only && last.output.request.is_some()) {
            return self.refuse(only, error.to_string());
        }
        match &results[..] {
            [_, _, ..] if is_unfit(error) => self.batch_jobs = results.len() / 2,
            _ if matches!(error, AppendError::Conflict { .. }) => {}
            _ => self.paused_until = now + PAUSE,
        }
        results.into_iter().rev().for_each(|result| self.finished.push_front(result));
    }

    /// Fails an attempt because of its result.
    fn refuse(&mut self, result: Finished, reason: String) {
        // Databases quote the refused row after the first line, and an error can't be erased from the log.
        let stored = JobError::Refused(reason.lines().next().unwrap_or_default().to_owned());
        self.fail_result(result, JobError::Refused(reason), stored.to_string());
    }

    /// Replaces a result with a failure. The attempt's caller gets `error`, and the log gets `stored`.
    fn fail_result(&mut self, result: Finished, error: JobError, stored: String) {
        let ending = Err(error);
        self.release_result(&result, &ending);
        self.settled.push((result.attempt.ticket, ending));
        self.fail(result.attempt, stored);
    }

    /// Every outcome leaves the member through this call, so no result is discarded without a report.
    fn release_result(&mut self, result: &Finished, ending: &Result<(), JobError>) {
        self.result_bytes -= result.output.bytes();
        self.submitted_results -= usize::from(result.output.is_submitted);
        if let (Err(error), Step::Done(job)) = (ending, &result.step)
            && result.attempt.has_begun()
        {
            self.discarded.push((*job, Discard::Error(error.clone())));
        }
    }

    fn settle(&mut self, result: Finished, ending: Result<(), JobError>) {
        self.release_result(&result, &ending);
        let Finished { attempt, step, .. } = result;
        self.active.remove(&attempt.job);
        match (&ending, step) {
            (Ok(()), Step::Done(_)) => self.last_result = self.queue.mark,
            (Ok(()), Step::Failed { retry_after: None, error, .. })
                if self.queue.backlog.is_parked(attempt.job) =>
            {
                self.notices.push((attempt.job, format!("it is parked: {error}")));
            }
            // Its backoff may be over already, or an operator may have retried it.
            _ => self.queue.backlog.release(attempt.job),
        }
        self.settled.push((attempt.ticket, ending));
    }

    /// Gives up all attempts before the member is dropped. Returns the discarded results that are not reported yet.
    pub(super) fn abandon(&mut self) -> Vec<(TransactionId, Discard)> {
        self.flights.retain(|_, flight| !matches!(flight.outcome, Some(Ok(_))));
        self.renew_identity();
        std::mem::take(&mut self.discarded)
    }

    /// Gives up all attempts. If the old identity is still a member, it is evicted like any silent one.
    fn renew_identity(&mut self) {
        self.give_up_unsent();
        self.diverting.clear();
        for result in
            std::mem::take(&mut self.flights).into_values().flat_map(|flight| flight.results)
        {
            self.settle(result, Err(JobError::InDoubt));
        }
        self.former_id = self.id;
        self.id = MemberId::random(&mut self.random);
        self.has_joined = false;
        self.batch = None;
        self.detector = Detector::default();
    }
}
