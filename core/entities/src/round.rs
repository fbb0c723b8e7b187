//! The state of a round, and of a call that has not been answered. `machine/` has the rules that change them.

use std::collections::{BTreeMap, BTreeSet};

use waltz_protocol::id::Mark;
use waltz_protocol::locks::{LockId, PartitionLocalLock};
use waltz_protocol::time::Time;

use crate::claims::{Claims, Contention};
use crate::io::{Answer, Call, CallId, Earlier, Entity, Job, Name, Proposal, RoundId, Task};
use crate::queue::Rank;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pending<E> {
    pub(crate) call: Call,
    pub(crate) rank: Rank,
    /// `None` while it waits in its lines.
    pub(crate) round: Option<RoundId>,
    /// The result of its decision in the round's current run.
    pub(crate) verdict: Option<Verdict<E>>,
    pub(crate) names: Vec<Name>,
    /// Whether its transactions are on their way to the log or to its job, so that it can't be withdrawn.
    pub(crate) is_sent: bool,
    /// When it times out. That is later than its deadline if the deadline has passed while it was sent.
    pub(crate) timer: Option<Time>,
    /// Set once an append that it has shared was refused. It then gets a round of its own.
    pub(crate) is_isolated: bool,
    /// When it had its first conflict as the first call of a round.
    pub(crate) losing_since: Option<Time>,
}

impl<E> Pending<E> {
    pub(crate) fn is_writer(&self) -> bool {
        matches!(self.verdict, Some(Verdict::Writes))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict<E> {
    Writes,
    /// It has no transaction: it has read, declined, or failed in its own code.
    Reads,
    /// It is refused, or it repeats a request.
    Refused(Answer<E>),
}

/// What a round waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step<E> {
    Starting,
    FindingEnd,
    Loading(Vec<Entity>),
    Waiting,
    Claiming,
    Deciding,
    Applying(Proposal<E>),
    Preparing,
    Searching(Vec<PartitionLocalLock>),
    Appending,
    Staging,
    /// All calls are answered or deferred. The round loads the entities that it has claimed.
    FindingClaims,
    Unclaiming,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Round<E> {
    pub(crate) id: RoundId,
    pub(crate) step: Step<E>,
    /// In call order. It may still list calls that were answered.
    pub(crate) calls: Vec<CallId>,
    /// The entities of all calls that it has gathered. It owns their lines.
    pub(crate) entities: BTreeSet<Entity>,
    /// Set if its only call belongs to a job.
    pub(crate) job: Option<Job>,
    /// How many calls it may gather.
    pub(crate) capacity: usize,
    /// The limit for an append of several decisions, as far as it was known before the current run.
    pub(crate) max_bytes: usize,
    /// Whether it gathers calls after the next load. It does so once for each append, or else a stream of new calls could
    /// keep it from ever running.
    pub(crate) may_gather: bool,
    /// How many calls it has kept, if it has deferred any. It then gathers no more.
    pub(crate) kept: Option<usize>,
    /// `None` if the entities have to be loaded.
    pub(crate) view: Option<View>,
    /// The lowest mark for the next load.
    pub(crate) needed: Mark,
    /// The log's end at some time after all of its calls began.
    pub(crate) end: Option<Mark>,
    /// When its last load began.
    pub(crate) attempted_at: Time,
    pub(crate) run: Run,
    /// Set once a change was rejected after others. See [`Task::Apply`](crate::Task::Apply).
    pub(crate) is_careful: bool,
    pub(crate) contention: Contention,
    pub(crate) claimed: BTreeSet<Entity>,
    /// The committed attempts that its searches have found. Its states include them.
    pub(crate) earlier: ByName<Earlier>,
}

/// A map from request names. It keeps apart names whose locks have the same id, although those compare equal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ByName<T>(BTreeMap<LockId, Vec<(PartitionLocalLock, T)>>);

impl<T> ByName<T> {
    pub(crate) fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub(crate) fn get(&self, name: PartitionLocalLock) -> Option<&T> {
        self.0.get(&name.id())?.iter().find(|(it, _)| it.has_key_of(name)).map(|(_, value)| value)
    }

    pub(crate) fn insert(&mut self, name: PartitionLocalLock, value: T) {
        self.0.entry(name.id()).or_default().push((name, value));
    }
}

/// What a round knows of the log at the mark of its states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) at: Mark,
    /// Only the entities that have any.
    pub(crate) claims: BTreeMap<Entity, Claims>,
    /// The request names that the log does not have up to that mark.
    pub(crate) absent_names: ByName<()>,
}

/// One pass over a round's decisions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Run {
    /// The index of the next call to run.
    pub(crate) next: usize,
    /// Whether the driver has got a decision of this run.
    pub(crate) has_begun: bool,
    /// The size of the append. It is 0 if no decision has a transaction.
    pub(crate) bytes: usize,
    pub(crate) names: usize,
    /// The names of the decisions that have transactions.
    pub(crate) used_names: BTreeSet<LockId>,
    pub(crate) is_prepared: bool,
    /// Whether the states have changes of a call that has been answered since.
    pub(crate) is_spoiled: bool,
}

impl<E> Round<E> {
    pub(crate) fn new(
        id: RoundId,
        job: Option<Job>,
        contention: Contention,
        capacity: usize,
        max_bytes: usize,
    ) -> Self {
        Self {
            id,
            step: Step::Starting,
            calls: Vec::new(),
            entities: BTreeSet::new(),
            job,
            capacity,
            max_bytes,
            may_gather: true,
            kept: None,
            view: None,
            needed: Mark::NONE,
            end: None,
            attempted_at: Time::ZERO,
            run: Run::default(),
            is_careful: false,
            contention,
            claimed: BTreeSet::new(),
            earlier: ByName::new(),
        }
    }

    pub(crate) fn view(&self) -> &View {
        self.view.as_ref().expect("decisions run on loaded entities")
    }

    pub(crate) fn has_writers(&self) -> bool {
        self.run.bytes > 0
    }

    /// Discards the current run.
    pub(crate) fn restart(&mut self) {
        self.run = Run::default();
    }

    /// Discards the current run, and has the entities brought to at least this mark.
    pub(crate) fn reload(&mut self, needed: Mark) {
        self.restart();
        self.view = None;
        self.needed = self.needed.max(needed);
    }

    /// Whether one of its entities has this lock.
    pub(crate) fn has_lock(&self, lock: LockId) -> bool {
        let lowest = Entity { lock, handle: 0, key: Default::default() };
        self.entities.range(lowest..).next().is_some_and(|entity| entity.lock == lock)
    }
}

/// What a round does next.
pub(crate) enum Next<E> {
    Perform(Step<E>, Task),
    /// It waits for a search, which it shares with other rounds.
    Search(Step<E>),
    /// Its state has changed, and the next task is chosen anew.
    Again,
    End,
}
