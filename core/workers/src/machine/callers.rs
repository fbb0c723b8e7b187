//! The application's side of the machine: callers that ask for jobs, and the handlers that they run.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::time::Time;

use super::WorkerMachine;
use crate::config::Policy;
use crate::io::{AttemptId, AttemptInput, Effect, FeedPosition, Reply, Report, Start};
use crate::member::{Demand, LONG_ATTEMPT, Taken};
use crate::planted::WorkerBug;
use crate::results::{AttemptError, Discard, Outcome};

/// A job is not started while this process still runs so many of its earlier attempts.
const MOST_OVERLAPS: usize = 2;
/// How long a handler gets to react to its timeout before it counts as stuck.
const CANCELLATION_TIME: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(super) struct Callers {
    /// How many callers wait for a job.
    waiting: usize,
    /// When a caller last waited for a job or had one.
    active_at: Option<Time>,
    /// Since when a job of any of the client's workers has run in isolation.
    isolated_since: Option<Time>,
    /// The partition of the last job. Partitions take turns, so that a long backlog in one does not starve the others.
    last_partition: u32,
    handlers: BTreeMap<AttemptId, Handler>,
}

/// A handler or final decision that has not returned. Its attempt may have lost the job.
#[derive(Debug)]
struct Handler {
    job: TransactionId,
    deadline: Time,
    /// Whether it is the function that ends an exhausted job.
    is_exhausted: bool,
}

impl Callers {
    pub(super) fn on_left(&mut self) {
        self.waiting = self.waiting.checked_sub(1).expect("only a waiting caller leaves");
    }

    pub(super) fn on_isolation(&mut self, is_isolated: bool, now: Time) {
        self.isolated_since = is_isolated.then(|| self.isolated_since.unwrap_or(now));
    }

    pub(super) fn renew_demand(&mut self, is_running: bool, now: Time) {
        if self.waiting > 0 || is_running {
            self.active_at = Some(now);
        }
    }

    pub(super) fn demand(&self, lease: Duration, now: Time) -> Demand {
        // A short isolation is not worth moving all slots away and back.
        let is_blocked = self.isolated_since.is_some_and(|then| now.since(then) >= LONG_ATTEMPT);
        let is_active =
            self.waiting > 0 || self.active_at.is_some_and(|then| now.since(then) < lease);
        if is_active && !is_blocked { Demand::Wanted } else { Demand::Idle }
    }
}

impl WorkerMachine {
    /// Whether any caller has asked for a job yet.
    pub fn has_had_caller(&self) -> bool {
        self.callers.active_at.is_some()
    }

    /// The attempts whose handlers still run after their timeout.
    pub fn stuck(&self, now: Time) -> impl Iterator<Item = AttemptId> {
        let handlers = self.callers.handlers.iter();
        let stuck = handlers.filter(move |(_, it)| now.since(it.deadline) >= CANCELLATION_TIME);
        stuck.map(|(attempt, _)| *attempt)
    }

    pub(super) fn on_caller_waits(&mut self, now: Time, effects: &mut Vec<Effect>) {
        // The members of an idle process have left their rosters, and have to join again.
        if self.demand(now) == Demand::Idle {
            self.wake_all(effects);
        }
        self.callers.waiting += 1;
        self.callers.active_at = Some(now);
    }

    pub(super) fn on_take(
        &mut self,
        policy: Policy,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Option<Reply> {
        while !self.is_closing() {
            let (partition, taken) = self.take_in_turn(policy, now, effects)?;
            let attempt = AttemptId { partition, ticket: taken.ticket };
            let job = taken.job;
            match self.start(partition, taken, now, effects) {
                Some(start) => return Some(Reply::Taken { attempt, job, start }),
                // The attempt has ended without the caller, and its member has an outcome to send.
                None => effects.push(Effect::Wake(partition)),
            }
        }
        None
    }

    fn take_in_turn(
        &mut self,
        policy: Policy,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Option<(PartitionId, Taken)> {
        let last = PartitionId(self.callers.last_partition);
        let later = (Bound::Excluded(last), Bound::Unbounded);
        let earlier = (Bound::Unbounded, Bound::Included(last));
        let (partition, taken) = [later, earlier].into_iter().find_map(|range| {
            let mut members = self.members.range_mut(range);
            members.find_map(|(partition, member)| {
                Some((*partition, member.take(policy, now, effects)?))
            })
        })?;
        self.callers.last_partition = partition.0;
        self.callers.active_at = Some(now);
        Some((partition, taken))
    }

    fn start(
        &mut self,
        partition: PartitionId,
        Taken { ticket, job, cached, has_killed_process, is_exhausted }: Taken,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Option<Start> {
        let would_pile_up = self.would_pile_up(partition, job, is_exhausted);
        let member = self.loaded(partition);
        if has_killed_process {
            member.fail_for_crash(ticket, effects);
            None
        } else if would_pile_up {
            let error = "two earlier attempts have timed out, and their handlers still run";
            member.finish(ticket, Outcome::Aborted(error.to_owned()), now, effects);
            None
        } else if let Some(record) = cached {
            member.triage(ticket, record, now, effects)
        } else {
            Some(Start::Fetch)
        }
    }

    /// A handler that ignores its timeout keeps its thread. Without this limit, one hanging job would take all threads.
    /// Hanging handlers don't keep an exhausted job from being ended, because its function has a limit of its own.
    fn would_pile_up(
        &self,
        partition: PartitionId,
        job: TransactionId,
        is_exhausted: bool,
    ) -> bool {
        let has_failed = self.queue(partition).is_some_and(|it| it.backlog.attempts(job) > 0);
        let handlers = self.callers.handlers.iter();
        let earlier = handlers.filter(|(id, it)| {
            id.partition == partition && it.job == job && it.is_exhausted == is_exhausted
        });
        has_failed
            && earlier.count() >= MOST_OVERLAPS
            && !self.config.planted.has(WorkerBug::RetryWhileStuck)
    }

    fn add_handler(&mut self, attempt: AttemptId, job: TransactionId, deadline: Time) {
        let member = self.members.get(&attempt.partition);
        let is_exhausted = member.is_some_and(|it| it.is_exhausted(attempt.ticket));
        self.callers.handlers.insert(attempt, Handler { job, deadline, is_exhausted });
    }

    pub(super) fn on_attempt(
        &mut self,
        attempt: AttemptId,
        input: AttemptInput,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Option<Reply> {
        let AttemptId { partition, ticket } = attempt;
        match input {
            AttemptInput::Fetched(record) => {
                let job = record.id();
                match self.members.get_mut(&partition)?.triage(ticket, record, now, effects) {
                    Some(start) => return Some(Reply::Taken { attempt, job, start }),
                    None => effects.push(Effect::Wake(partition)),
                }
            }
            AttemptInput::Excluded if self.config.planted.has(WorkerBug::IsolationKeepsJobs) => {}
            // An excluded job is put back, so that its slot can move to a process that is able to run it.
            AttemptInput::Excluded | AttemptInput::PutBack => {
                self.callers.handlers.remove(&attempt);
                self.members.get_mut(&partition)?.put_back(ticket, effects);
                effects.push(Effect::Wake(partition));
            }
            AttemptInput::Begin(position) => return self.on_begin(attempt, position, now, effects),
            AttemptInput::Finish(outcome) => return self.on_finish(attempt, outcome, now, effects),
            AttemptInput::DecisionStarted { job, deadline } => {
                self.add_handler(attempt, job, deadline);
            }
            AttemptInput::DecisionEnded => _ = self.callers.handlers.remove(&attempt),
            AttemptInput::Submitted(verdict) => {
                if self.members.get_mut(&partition)?.on_verdict(ticket, verdict, now, effects) {
                    effects.push(Effect::Wake(partition));
                    return Some(Reply::Accepted);
                }
            }
        }
        None
    }

    fn on_begin(
        &mut self,
        attempt: AttemptId,
        application: FeedPosition,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Option<Reply> {
        let member = self.members.get_mut(&attempt.partition)?;
        let reply = member.begin(attempt.ticket, application, now, effects)?;
        if let Reply::Begun(_) = reply {
            let (job, timeout) = member.job_and_timeout(attempt.ticket).expect("it has just begun");
            self.add_handler(attempt, job, now + timeout);
        }
        Some(reply)
    }

    fn on_finish(
        &mut self,
        attempt: AttemptId,
        outcome: Outcome,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Option<Reply> {
        let handler = self.callers.handlers.remove(&attempt);
        let is_result = matches!(outcome, Outcome::Done(_) | Outcome::Stale(_));
        if let Some(member) = self.members.get_mut(&attempt.partition) {
            effects.push(Effect::Wake(attempt.partition));
            if member.finish(attempt.ticket, outcome, now, effects) {
                return Some(Reply::Accepted);
            }
        }
        if let Some(Handler { job, .. }) = handler.filter(|_| is_result) {
            let why = Discard::Error(AttemptError::Lost);
            effects.push(Effect::Report(attempt.partition, Report::Discarded { job, why }));
        }
        None
    }
}
