//! One process's part of a worker in one partition. The member hands out the jobs of the slots that it owns, and turns
//! their outcomes into appends.
//!
//! A result is committed at most once because:
//!
//! - it is in one atomic group with the step that finishes its job;
//! - the group is sent at a mark at which the job is unfinished and this member owns its slot, on condition that the
//!   member's fencing lock has not changed since, and that no operator has changed a job;
//! - a slot moves only by an eviction, which changes the fencing lock, or when its owner has no attempt in it;
//! - a group is sent again only if it has certainly failed. After an append in doubt the member takes a new identity,
//!   and the old one has to be evicted before anybody runs its jobs.
//!
//! Each part of [`Member`] has a module, which also has the methods that mainly concern that part.

mod appends;
mod application;
mod attempts;
mod crashes;
mod database;
mod detector;
mod lending;
mod log_clock;
mod membership;
mod outcomes;
mod outdated;
mod relays;
mod submitted;
mod triage;
mod unreadable;
mod upkeep;

use std::sync::Arc;
use std::time::Duration;

use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::record::Records;
use waltz_protocol::time::{Random, Time};

use self::appends::{Appends, Flight};
use self::application::Application;
use self::attempts::Attempts;
pub(crate) use self::attempts::Taken;
use self::crashes::CrashWatch;
pub(crate) use self::crashes::LONG_ATTEMPT;
use self::detector::Detector;
use self::lending::Lending;
use self::log_clock::{LogClock, Now};
use self::membership::Identity;
use self::outdated::UnknownEvents;
use self::relays::Relays;
use self::unreadable::UnreadableChanges;
use self::upkeep::Upkeep;
use crate::config::Config;
use crate::io::{AttemptId, Effect, IoOutcome, Page, Problem, Reply, Report, Surroundings, Ticket};
use crate::planted::WorkerBug;
use crate::queue::Queue;
use crate::queue::roster::{Membership, slot_bit};
use crate::record::Unreadable;

/// The longest time between two polls of a member that is not dormant.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A dormant member waits one [`POLL_INTERVAL`] for every so many workers of its client.
const WORKERS_PER_INTERVAL: usize = 8;
const LONGEST_DORMANT_WAIT: Duration = Duration::from_secs(1);
/// How long other members leave the firing of a timer to the owner of its slot, so that one record usually suffices.
const OWNER_LEAD: Duration = Duration::from_millis(20);

/// Whether the process wants jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Demand {
    Wanted,
    /// Nobody has asked for a job for a while, or a job runs in isolation. The member leaves once it has no attempts.
    Idle,
    Closing,
}

/// What a member needs to know of the rest of its process when it is polled.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) demand: Demand,
    /// The slots of the messages that this process could deliver, because it has loaded their destinations.
    pub(crate) deliverable_slots: u64,
    /// Whether the current definition is unconfirmed, although all partitions of the log have it.
    pub(crate) can_confirm_definition: bool,
}

#[derive(Debug)]
pub(crate) struct Member {
    partition: PartitionId,
    config: Arc<Config>,
    random: Random,
    /// The number of the newest attempt or append. They share a sequence, because a submitted result is both.
    serial: u64,
    queue: Queue,
    identity: Identity,
    attempts: Attempts,
    appends: Appends,
    application: Application,
    crashes: CrashWatch,
    lending: Lending,
    relays: Relays,
    unknown_events: UnknownEvents,
    unreadable: UnreadableChanges,
    upkeep: Upkeep,
    detector: Detector,
    clock: LogClock,
}

impl Member {
    /// The member's attempts get tickets above `serial`.
    pub(crate) fn new(
        partition: PartitionId,
        queue: Queue,
        config: Arc<Config>,
        seed: u64,
        serial: u64,
        now: Time,
    ) -> Self {
        let mut random = Random::new(seed);
        Self {
            identity: Identity::new(&mut random, queue.mark),
            attempts: Attempts::default(),
            appends: Appends::default(),
            application: Application::new(&config, queue.mark),
            crashes: CrashWatch::default(),
            lending: Lending::default(),
            relays: Relays::default(),
            unknown_events: UnknownEvents::default(),
            unreadable: UnreadableChanges::default(),
            upkeep: Upkeep::new(now),
            detector: Detector::default(),
            clock: LogClock::default(),
            partition,
            config,
            random,
            serial,
            queue,
        }
    }

    pub(crate) fn queue(&self) -> &Queue {
        &self.queue
    }

    pub(crate) fn serial(&self) -> u64 {
        self.serial
    }

    pub(crate) fn on_records(&mut self, mut records: Records<'_>) -> Result<(), Unreadable> {
        self.update_queue(|queue| {
            records.try_for_each(|record| {
                assert!(record.id() <= queue.mark.next(), "a gap could hide a control record");
                queue.apply(&record)
            })
        })
    }

    pub(crate) fn on_control_page(&mut self, page: &Page) -> Result<(), Unreadable> {
        self.update_queue(|queue| queue.apply_page(&page.records, page.upto))
    }

    /// Applies records to the queue, and notes the slots that they take from this member.
    fn update_queue<T>(&mut self, apply: impl FnOnce(&mut Queue) -> T) -> T {
        let owned = self.owned_slots();
        let outcome = apply(&mut self.queue);
        self.identity.lost_slots |= owned & !self.owned_slots();
        outcome
    }

    pub(crate) fn on_event_page(&mut self, page: Page) {
        self.queue.scan(page.records, page.upto);
    }

    pub(crate) fn on_memory(&mut self, is_short: bool) {
        self.queue.backlog.is_short_of_memory = is_short;
    }

    pub(crate) fn on_io(&mut self, outcome: IoOutcome, now: Time, effects: &mut Vec<Effect>) {
        match outcome {
            IoOutcome::Appended(flight, outcome) => self.on_appended(flight, outcome, effects),
            IoOutcome::Checked(outcome) => self.on_checked(outcome, now, effects),
            IoOutcome::Relayed { to, relayed } => self.relays.on_relayed(to, relayed),
            IoOutcome::Checkpointed => self.upkeep.on_checkpointed(now),
            IoOutcome::Confirmed => self.upkeep.on_confirmed(),
            IoOutcome::Found(page) => self.on_found_unknown(page),
            IoOutcome::Held { is_stored } => self.on_held(is_stored, now),
        }
    }

    /// Starts all I/O that is due, and returns when to poll again.
    pub(crate) fn poll(
        &mut self,
        now: Time,
        surroundings: Surroundings,
        process: &Process,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        self.review_definitions(process, now, effects);
        self.observe(surroundings.application, now, effects);
        let wait = self.advance(Now { time: now, wall: surroundings.wall_time }, process, effects);
        self.start_check(now, effects);
        self.answer_applied(surroundings.application.applied, effects);
        self.hurry_application(effects);
        if self.has_job() {
            effects.push(Effect::JobReady);
        }
        self.start_relays(effects);
        self.start_checkpoint(now, effects);
        self.start_holds(now, effects);
        if let Some(problem) = self.problem() {
            self.report(Report::Problem(problem), effects);
        }
        if process.demand == Demand::Closing && self.has_left() && self.are_results_applied() {
            Reply::Left
        } else if self.is_dormant(now) {
            Reply::Sleep(wait.max(self.dormant_wait(surroundings.workers, now)))
        } else {
            Reply::Sleep(wait)
        }
    }

    /// Handles ended appends and timeouts, and sends what follows from them. Returns how long the next poll can wait.
    fn advance(&mut self, now: Now, process: &Process, effects: &mut Vec<Effect>) -> Duration {
        self.identity.has_joined |= self.membership().is_some();
        self.land_flights(now.time, effects);
        let is_removed = self.identity.has_joined && self.membership().is_none();
        if self.has_lost_a_busy_slot() || is_removed {
            self.renew_identity(effects);
        }
        self.advance_attempts(now.time, effects);
        self.review_unreadable(now.time);
        let is_lagging = self.is_lagging(now.time, effects);
        let demand = match process.demand {
            Demand::Wanted if is_lagging => Demand::Idle,
            demand => demand,
        };
        self.update_loans(demand, now.time);
        if now.time < self.appends.paused_until {
            return self.appends.paused_until.since(now.time);
        }
        let Some(membership) = self.membership() else {
            self.join_or_answer(demand, effects);
            return POLL_INTERVAL;
        };
        let process = Process { demand, ..*process };
        self.send_progress(membership, &process, now, effects).min(POLL_INTERVAL)
    }

    /// Sends the results that are ready, with all that the member has to record. Returns the time until the next backoff
    /// ends or timer is due.
    fn send_progress(
        &mut self,
        membership: Membership,
        process: &Process,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Duration {
        self.clock.observe(self.queue.time, now);
        let backoff_end = self.queue.backlog.end_backoffs(self.queue.time, now.time);
        let backoff_wait = backoff_end.map_or(Duration::MAX, |end| end.since(now.time));
        let mut batch = Flight::default();
        if self.appends.has_batch() {
            // Only one batch is in flight at a time, which lets the next one grow with the load.
            self.collect_results(&mut batch, now.time, effects);
            return backoff_wait;
        }
        let mut steps = Vec::new();
        let mut notes = Vec::new();
        batch.releasing = self.plan(membership, process, now.time, &mut steps, &mut notes);
        self.collect_results(&mut batch, now.time, effects);
        notes.extend(self.claim_notes(process.demand));
        let needs_heartbeat = self.needs_heartbeat(membership, now.time);
        let timer_wait = self.tick_for_next_timer(membership, now);
        let has_content = !steps.is_empty() || !notes.is_empty() || !batch.results.is_empty();
        if has_content || needs_heartbeat || timer_wait.is_none() {
            self.send(steps, notes, batch, effects);
        }
        self.assert_attempts_match_slots();
        backoff_wait.min(timer_wait.unwrap_or(Duration::MAX))
    }

    /// A timer fires at the first progress record after its deadline. Returns how long that record can wait, or `None` if
    /// the caller has to send it now.
    fn tick_for_next_timer(&mut self, membership: Membership, now: Now) -> Option<Duration> {
        let Some((deadline, key)) = self.queue.next_timer() else { return Some(Duration::MAX) };
        let is_owner = membership.owned & slot_bit(key.0) != 0;
        let lead = if is_owner { Duration::ZERO } else { OWNER_LEAD };
        let wait = self.clock.wait_for(deadline, lead, now);
        if wait.is_zero() {
            self.clock.ticked(deadline, now.time);
            return None;
        }
        Some(wait)
    }

    /// Whether only a new transaction can give the member work: it has joined, and has no job, timer, message or append,
    /// and no other member to watch.
    fn is_dormant(&self, now: Time) -> bool {
        self.attempts.active.is_empty()
            && self.appends.flights.is_empty()
            && !self.application.has_unanswered()
            && self.queue.size() == 0
            && self.membership().is_some()
            && now >= self.appends.paused_until
            && !self.detector.is_watching()
    }

    /// The time until a dormant member's next poll. It is longer in a client with many workers, whose polls would
    /// otherwise keep the processor busy. A transaction or a close still wakes the member at once.
    fn dormant_wait(&self, workers: usize, now: Time) -> Duration {
        // Polls renew the process's demand for jobs, which expires after a lease.
        let longest = LONGEST_DORMANT_WAIT.min(self.config.lease / 3);
        let wait = longest.min(POLL_INTERVAL * (workers / WORKERS_PER_INTERVAL) as u32);
        self.upkeep.holds_due_at().map_or(wait, |due| wait.min(due.since(now)))
    }

    /// A job that needs a person, and that the list of parked jobs does not explain.
    fn problem(&self) -> Option<Problem> {
        let queue = &self.queue;
        let parked_with_old_key = || {
            let barrier = queue.barrier()?;
            let mut parked = queue.backlog.parked();
            parked.find(|id| barrier.includes(*id) && queue.oldest_event() == Some(*id))
        };
        let outdated = self.left_to_newer().map(Problem::Outdated);
        let unreadable = || self.left_to_reader().map(Problem::UnreadableChange);
        outdated.or_else(unreadable).or_else(|| parked_with_old_key().map(Problem::OldKey))
    }

    /// Gives up all attempts, and reports the results that are discarded with them.
    pub(crate) fn unload(mut self, effects: &mut Vec<Effect>) {
        // These outcomes are committed, although the application has not applied them.
        self.answer_all(effects);
        self.appends.flights.retain(|_, flight| !flight.is_committed());
        let mut given_up = Vec::new();
        self.renew_identity(&mut given_up);
        // The driver tells all remaining callers that their outcome is in doubt.
        effects.extend(given_up.into_iter().filter(|it| matches!(it, Effect::Report(..))));
    }

    /// The invariants that take constant time, for every step.
    pub(crate) fn assert_invariants(&self) {
        self.attempts.assert_invariants();
        assert!(
            !self.appends.has_batch() || !self.appends.flights.is_empty(),
            "the batch in flight is one of the flights"
        );
    }

    /// The invariants that visit each attempt. They are checked for each batch, and not in the many polls while a batch
    /// is in flight, so that their cost per job is constant.
    fn assert_attempts_match_slots(&self) {
        let mut attempts = 0;
        let mut slots = 0_u64;
        for attempt in self.all_attempts() {
            attempts += 1;
            slots |= 1 << attempt.slot;
        }
        assert_eq!(attempts, self.attempts.active.len(), "a job has one attempt at a time");
        assert_eq!(
            slots & !self.owned_slots(),
            0,
            "a member keeps a slot while it has attempts in it"
        );
        assert_eq!(slots & self.appends.releasing(), 0, "a slot is given up only without attempts");
        let batches = self.appends.flights.values().filter(|it| !it.is_conditional).count();
        assert_eq!(
            batches,
            usize::from(self.appends.has_batch()),
            "one batch is in flight at most"
        );
    }

    fn has_bug(&self, bug: WorkerBug) -> bool {
        self.config.planted.has(bug)
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    fn attempt_id(&self, ticket: Ticket) -> AttemptId {
        AttemptId { partition: self.partition, ticket }
    }

    fn report(&self, report: Report, effects: &mut Vec<Effect>) {
        effects.push(Effect::Report(self.partition, report));
    }

    fn notice(&self, job: TransactionId, text: impl Into<String>, effects: &mut Vec<Effect>) {
        self.report(Report::Notice { job, text: text.into() }, effects);
    }
}
