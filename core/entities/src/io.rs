//! The machine's inputs and outputs. `E` is the driver's error, which the machine only passes on.

use std::sync::Arc;
use std::time::Duration;

use waltz_protocol::id::{ClientId, Mark, TransactionId};
use waltz_protocol::locks::{LockId, PartitionLocalLock};
use waltz_protocol::planted::Planted;
use waltz_protocol::time::Time;

use crate::claims::Claims;

/// What the machine has to know of the driver's errors.
pub trait Failure: Clone {
    /// Whether a read has got no answer for a long time. A call with a deadline goes on waiting then.
    fn is_outage(&self) -> bool;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// The id that the log shows on this client's transactions. It is [`ANY_REMOTE_CALLER`](crate::ANY_REMOTE_CALLER) in a
    /// machine whose calls were decided elsewhere, on condition of versions. Each of those has a round of its own.
    pub client: ClientId,
    /// How many calls may be unanswered.
    pub max_calls: usize,
    pub planted: Planted,
}

/// The driver numbers calls in the order in which they are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RoundId(pub u64);

/// Identifies a job, in all of its attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobId(pub u64);

/// An entity in one cache of the driver.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entity {
    pub lock: LockId,
    /// Two handles may have states of different types for the same entity. Their calls never share a round.
    pub handle: u64,
    pub key: Arc<str>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// At least one, and none of them twice, not even through different handles.
    pub entities: Vec<Entity>,
    pub deadline: Option<Time>,
    /// Set if a job appends the decision's transactions, together with its completion.
    pub job: Option<Job>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Job {
    pub id: JobId,
    /// How many earlier results of the job have had a conflict, in a row.
    pub conflicts: u32,
}

/// A request name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Name {
    pub lock: PartitionLocalLock,
    /// A hash of the request's contents.
    pub fingerprint: Option<String>,
    /// Whether an earlier attempt without a fingerprint was another request. Otherwise only two fingerprints can differ.
    pub is_strict: bool,
}

impl Name {
    /// Whether the earlier attempt with this name was another request.
    pub(crate) fn is_reused_after(&self, earlier: &Earlier) -> bool {
        match (&self.fingerprint, &earlier.fingerprint) {
            (Some(own), Some(its)) => own != its,
            _ => self.is_strict,
        }
    }
}

/// A committed attempt of a named request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Earlier {
    pub id: TransactionId,
    pub fingerprint: Option<String>,
    /// The answer that the decision has stored, as JSON.
    pub answer: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input<E> {
    Call(CallId, Call),
    /// The caller has stopped waiting. The call may have been answered meanwhile.
    Cancel(CallId),
    /// The end of a round's task.
    Done(RoundId, Outcome<E>),
    /// The end of [`Effect::Search`].
    Searched(Searched<E>),
    /// A job's attempt has ended, other than with a conflict. After a conflict the job keeps its entities, because a change
    /// by any other call of this client would end the job's claim.
    JobEnded(JobId),
    /// The time of [`EntityMachine::next_wake`](crate::EntityMachine::next_wake) has come.
    Tick,
    /// The client is closed. Tasks and searches that have begun still have to end.
    Close,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect<E> {
    /// A round has at most one task at a time.
    Perform(RoundId, Task),
    /// The round has no further task. Its entities go back into the cache, without uncommitted changes.
    EndRound(RoundId),
    /// Searches the whole log for these names, up to an end that is learned from now on. Only one search runs at a time.
    Search(Vec<PartitionLocalLock>),
    Answer(CallId, Answer<E>),
}

/// Any task may end with [`Outcome::Failed`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Task {
    /// Asks for the log's end. It ends with [`Outcome::End`].
    FindEnd,
    /// Brings the entities to a common mark that is at least `needed`. It ends with [`Outcome::Loaded`].
    Load { entities: Vec<Entity>, needed: Mark },
    /// Waits until the lock of a loaded entity changes, or at most until this time. It ends with [`Outcome::Done`].
    Wait(Time),
    /// Appends a claim, or with a lease of zero gives it up. It ends with [`Outcome::Claimed`].
    Claim { entities: Vec<Entity>, lease: Duration },
    /// Runs a decision on the states with the changes that were applied so far. If `is_first` is set, those changes are
    /// discarded before. It ends with [`Outcome::Proposed`], with [`Outcome::Rejected`] if the decision can't be given
    /// those states, or with [`Outcome::Reload`].
    Decide { call: CallId, is_first: bool },
    /// Adds the decision that has just run to the round's append, and applies its changes. It ends with
    /// [`Outcome::Done`], [`Outcome::Rejected`] or [`Outcome::Reload`].
    ///
    /// With `is_careful`, it works on further copies, checks that the results can be copied, and leaves no trace after
    /// a rejection. Without, a rejection discards all changes that were applied so far.
    Apply { call: CallId, is_careful: bool },
    /// Registers the types that the round changes. If `tries_copies` is set, it first checks that the changed states can
    /// be copied. It ends with [`Outcome::Done`], [`Outcome::Rejected`] or [`Outcome::Refused`].
    Prepare { tries_copies: bool },
    /// Appends the applied decisions at the mark of the last load. It ends with [`Outcome::Done`] once their changes are
    /// committed and cached, or with the reason why they are not.
    Append(Append),
    /// Hands the round's only decision to its job. It ends with [`Outcome::Done`] or [`Outcome::Repeated`].
    Stage(CallId),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Append {
    /// The calls that were applied and have transactions, in order.
    pub writers: Vec<CallId>,
    /// Each of these needs a read lock, unless a transaction writes its lock.
    pub entities: Vec<Entity>,
    /// The names of the other calls, which need read locks.
    pub unused_names: Vec<PartitionLocalLock>,
    pub deadline: Option<Time>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome<E> {
    Done,
    End(Mark),
    Loaded(Loaded<E>),
    Claimed(TransactionId),
    Proposed(Proposal<E>),
    /// The application's code, or a condition, does not allow the changes.
    Rejected(E),
    /// A committed state has proved unusable. The next load says why, unless the entity has recovered.
    Reload,
    Conflict {
        id: TransactionId,
        lock: LockId,
    },
    /// The server has no room for the append at the moment.
    Busy(E),
    /// The job has already staged a decision with this request name.
    Repeated(PartitionLocalLock, Earlier),
    /// The append is longer than this limit, in bytes.
    TooLong {
        limit: usize,
        error: E,
    },
    /// Nothing was appended, and one of the decisions may be the cause.
    Refused(E),
    /// The cause is in none of the decisions: the log is unavailable, the append is in doubt, or the client is closed.
    Failed(E),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loaded<E> {
    /// The mark of the states.
    pub at: Mark,
    /// The log's end, if the task has learned it.
    pub end: Option<Mark>,
    /// For each entity of the task, its claims, or why it is unusable as of some moment during the task.
    pub entities: Vec<Result<Claims, E>>,
}

/// What one run of a decision wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal<E> {
    /// An upper bound for what it adds to the round's append. It is 0 if the decision has no transaction.
    pub bytes: usize,
    pub names: Vec<Name>,
    /// Whether it has attached a condition, a write lock or a read lock.
    pub is_conditional: bool,
    /// The locks that its attachments change.
    pub changed_locks: Vec<LockId>,
    /// Why it is invalid. It then has nothing but its names.
    pub refusal: Option<E>,
    /// Set if a remote caller has lost to another client. It is the newest version that the caller had read.
    pub lost_after: Option<Mark>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Searched<E> {
    /// The end of the searched range, unless the search has failed.
    pub end: Option<Mark>,
    /// The result for each name, in order.
    pub names: Vec<Result<Option<Earlier>, E>>,
}

/// Only [`Self::Final`], [`Self::Failed`], [`Self::InDoubt`] and [`Self::Cancelled`] can follow an append of the call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer<E> {
    /// The result of the decision's latest run holds. Its transactions, if any, are committed or staged.
    Final,
    Repeated(Earlier),
    /// This transaction has the call's request name, with another fingerprint.
    Reused(TransactionId),
    Failed(E),
    /// Other writers kept changing an entity, in spite of claims. One attempt has taken this long.
    Contended {
        key: Arc<str>,
        attempt: Duration,
    },
    /// This many calls are unanswered already.
    Overloaded(usize),
    TimedOut,
    /// The deadline has passed during the call's append.
    InDoubt,
    Cancelled,
    Closed,
}
