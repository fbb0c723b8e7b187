//! [`EntityMachine`]: the calls of one client in one partition, from their arrival to their answers.
//!
//! | file | contents |
//! |---|---|
//! | `gathering.rs` | which calls share a round, and what follows when it ends |
//! | `running.rs` | a round's next task; loading entities and running decisions |
//! | `settling.rs` | when the results of a run are final; the end of an append |
//! | `names.rs` | the search for request names |
//! | `turns.rs` | conflicts and claims |

mod gathering;
mod names;
mod running;
mod settling;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use waltz_protocol::codec::by_number::ByNumber;
use waltz_protocol::id::Mark;
use waltz_protocol::locks::LockId;
use waltz_protocol::time::Time;

use crate::claims::{ANY_REMOTE_CALLER, Leases};
use crate::io::{Answer, Call, CallId, Config, Effect, Failure, Input, JobId, RoundId};
use crate::planted::EntityBug;
use crate::queue::{Owner, Queue, Rank};
use crate::retries::Retries;
use crate::round::{Pending, Round};

/// How long a call whose deadline has passed waits for the result of its append, which has the same deadline.
pub const RESULT_DELAY: Duration = Duration::from_millis(100);
/// The size of a round's append, until a refusal shows that the nodes have a lower limit.
const ROUND_BYTES: usize = 256 << 10;
/// The most calls of a round.
const ROUND_CALLS: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Call(CallId),
    Job(JobId),
}

/// The lines that a job keeps until its result is committed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Hold {
    locks: BTreeSet<LockId>,
    until: Time,
}

/// Why an answer is true.
#[derive(Debug, Clone, Copy)]
enum Basis {
    /// It says nothing about the entities' states.
    NoState,
    /// The round's append has checked the states, and is committed.
    Commit,
    /// The states were at this mark, and the log had this end after the call began.
    Read { at: Mark, end: Mark },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntityMachine<E> {
    config: Config,
    now: Time,
    calls: ByNumber<CallId, Pending<E>>,
    queue: Queue,
    /// A round is taken out while the machine works on it.
    rounds: ByNumber<RoundId, Box<Round<E>>>,
    started_rounds: u64,
    holds: BTreeMap<JobId, Hold>,
    timers: BTreeSet<(Time, Timer)>,
    leases: Leases,
    retries: Retries,
    searches: names::Searches,
    round_bytes: usize,
    is_closed: bool,
    /// Lines whose first call may now be able to start a round, each with the capacity of that round.
    freed: Vec<(LockId, usize)>,
    effects: Vec<Effect<E>>,
}

impl<E: Failure> EntityMachine<E> {
    pub fn new(config: Config) -> Self {
        Self {
            config,
            now: Time::ZERO,
            calls: ByNumber::default(),
            queue: Queue::default(),
            rounds: ByNumber::default(),
            started_rounds: 0,
            holds: BTreeMap::new(),
            timers: BTreeSet::new(),
            leases: Leases::default(),
            retries: Retries::default(),
            searches: names::Searches::default(),
            round_bytes: ROUND_BYTES,
            is_closed: false,
            freed: Vec::new(),
            effects: Vec::new(),
        }
    }

    /// Takes one input, and appends its effects.
    ///
    /// # Panics
    /// If the input does not fit the task that it ends.
    pub fn step(&mut self, now: Time, input: Input<E>, effects: &mut Vec<Effect<E>>) {
        self.now = self.now.max(now);
        self.fire_timers();
        match input {
            Input::Call(id, call) => self.on_call(id, call),
            Input::Cancel(id) => self.answer(id, Answer::Cancelled, Basis::NoState),
            Input::Done(round, outcome) => self.on_outcome(round, outcome),
            Input::Searched(searched) => self.on_searched(searched),
            Input::JobEnded(job) => self.release_hold(job),
            Input::Tick => {}
            Input::Close => self.close(),
        }
        self.abandon_searches();
        self.start_rounds();
        self.start_search();
        effects.append(&mut self.effects);
    }

    /// When the machine needs its next input at the latest.
    pub fn next_wake(&self) -> Option<Time> {
        self.timers.first().map(|(time, _)| *time)
    }

    /// Whether it has no call, round, line or timer.
    pub fn is_idle(&self) -> bool {
        self.calls.is_empty()
            && self.rounds.is_empty()
            && self.queue.is_empty()
            && self.timers.is_empty()
    }

    fn has_bug(&self, bug: EntityBug) -> bool {
        self.config.planted.has(bug)
    }

    fn has_remote_callers(&self) -> bool {
        self.config.client == ANY_REMOTE_CALLER
    }

    /// Fails a call whose read has failed, unless it goes on waiting until its deadline. Returns whether it has failed.
    fn fail_read(&mut self, id: CallId, error: &E) -> bool {
        let has_deadline = self.calls.get(&id).is_some_and(|it| it.call.deadline.is_some());
        let fails = !(has_deadline && error.is_outage());
        if fails {
            self.answer(id, Answer::Failed(error.clone()), Basis::NoState);
        }
        fails
    }

    fn on_call(&mut self, id: CallId, call: Call) {
        assert!(!call.entities.is_empty(), "a decision is about an entity");
        let refusal = match self.calls.len() {
            _ if self.is_closed => Some(Answer::Closed),
            _ if call.deadline.is_some_and(|deadline| deadline <= self.now) => {
                Some(Answer::TimedOut)
            }
            count if count >= self.config.max_calls => Some(Answer::Overloaded(count)),
            _ => None,
        };
        let rank = match call.job.and_then(|job| self.holds.get(&job.id)) {
            Some(hold)
                if call.entities.iter().all(|it| hold.locks.contains(&it.lock))
                    && !self.has_bug(EntityBug::EntityJobWaitsForItself) =>
            {
                Rank::Returning(id)
            }
            Some(_) => Rank::Continuing(id),
            None => Rank::Ordinary(id),
        };
        let deadline = call.deadline;
        self.queue.enter(rank, &call);
        self.freed.push((call.entities[0].lock, ROUND_CALLS));
        let pending = Pending {
            call,
            rank,
            round: None,
            verdict: None,
            names: Vec::new(),
            is_sent: false,
            timer: None,
            is_isolated: false,
            losing_since: None,
        };
        assert!(self.calls.insert(id, pending).is_none(), "each call has its own id");
        match refusal {
            Some(answer) => self.answer(id, answer, Basis::NoState),
            None => self.set_timer(id, deadline),
        }
    }

    /// Every answer leaves through this function. It does nothing for a call that has its answer.
    fn answer(&mut self, id: CallId, answer: Answer<E>, basis: Basis) {
        let Some(pending) = self.calls.remove(&id) else { return };
        if self.config.planted == Default::default() {
            check_answer(&pending, &answer, basis);
        }
        if let Some(time) = pending.timer {
            self.timers.remove(&(time, Timer::Call(id)));
        }
        self.searches.forsaken.extend(pending.round.filter(|_| !pending.names.is_empty()));
        match pending.round {
            None => {
                self.queue.leave(pending.rank, &pending.call);
                self.freed.extend(pending.call.entities.iter().map(|it| (it.lock, ROUND_CALLS)));
            }
            Some(round) if pending.is_writer() && !pending.is_sent => {
                let is_ignored = self.has_bug(EntityBug::EntityAppendsWithdrawn);
                // A round that the machine is working on restarts by itself.
                if let Some(round) = self.rounds.get_mut(&round) {
                    round.run.is_spoiled |= round.run.has_begun && !is_ignored;
                }
            }
            Some(_) => {}
        }
        self.effects.push(Effect::Answer(id, answer));
    }

    fn set_timer(&mut self, id: CallId, time: Option<Time>) {
        let pending = self.calls.get_mut(&id).expect("only an unanswered call has a timer");
        if let Some(old) = std::mem::replace(&mut pending.timer, time) {
            self.timers.remove(&(old, Timer::Call(id)));
        }
        self.timers.extend(time.map(|time| (time, Timer::Call(id))));
    }

    fn fire_timers(&mut self) {
        while let Some(&(time, timer)) = self.timers.first().filter(|(time, _)| *time <= self.now) {
            match timer {
                Timer::Job(job) => self.release_hold(job),
                Timer::Call(id) => self.time_out(id, time),
            }
        }
    }

    fn time_out(&mut self, id: CallId, time: Time) {
        let Pending { call, is_sent, .. } = &self.calls[&id];
        if !is_sent || self.has_bug(EntityBug::EntityTimeoutHidesAppend) {
            self.answer(id, Answer::TimedOut, Basis::NoState);
        } else if call.deadline == Some(time) {
            self.set_timer(id, Some(time + RESULT_DELAY));
        } else {
            self.answer(id, Answer::InDoubt, Basis::NoState);
        }
    }

    /// Keeps a job's lines for a lease from now on.
    fn extend_hold(&mut self, job: JobId, locks: impl Iterator<Item = LockId>, lease: Duration) {
        let until = self.now + lease;
        let hold = self.holds.entry(job).or_insert(Hold { locks: BTreeSet::new(), until });
        self.timers.remove(&(std::mem::replace(&mut hold.until, until), Timer::Job(job)));
        self.timers.insert((until, Timer::Job(job)));
        hold.locks.extend(locks);
    }

    fn release_hold(&mut self, job: JobId) {
        let Some(Hold { locks, until }) = self.holds.remove(&job) else { return };
        self.timers.remove(&(until, Timer::Job(job)));
        for lock in locks {
            self.queue.pass_on(lock, Owner::Job(job), None);
            self.freed.push((lock, ROUND_CALLS));
        }
    }

    /// Fails all calls except those that may be committed, which get the outcome of their append.
    fn close(&mut self) {
        self.is_closed = true;
        // The ids are sorted, so the order of the map has no effect.
        let unsent = self.calls.iter().filter(|(_, pending)| !pending.is_sent);
        for id in BTreeSet::from_iter(unsent.map(|(id, _)| *id)) {
            self.answer(id, Answer::Closed, Basis::NoState);
        }
        while let Some(job) = self.holds.keys().next() {
            self.release_hold(*job);
        }
    }
}

fn check_answer<E>(pending: &Pending<E>, answer: &Answer<E>, basis: Basis) {
    match basis {
        Basis::NoState => assert!(!matches!(answer, Answer::Final), "a result rests on a state"),
        Basis::Commit => {
            assert!(pending.verdict.is_some(), "a result comes from the current run");
            assert_eq!(pending.is_sent, pending.is_writer(), "the append has the call's changes");
        }
        Basis::Read { at, end } => {
            assert!(pending.verdict.is_some(), "a result comes from the current run");
            assert!(at >= end, "a state includes all that was committed before the call");
            assert!(!pending.is_writer() || pending.call.job.is_some(), "changes need a commit");
        }
    }
    let denies_append =
        !matches!(answer, Answer::Final | Answer::Failed(_) | Answer::InDoubt | Answer::Cancelled);
    assert!(!(pending.is_sent && denies_append), "a call in an append may be committed");
}
