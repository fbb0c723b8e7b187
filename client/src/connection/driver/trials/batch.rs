//! The decisions of one trial: which may join, what is appended, and whether the rows may be committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use waltz_core_client::{Draft, EventHash, TrialAppend, TrialVerdict};
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::locks::{LockId, LockKind};
use waltz_protocol::query::Query;
use waltz_protocol::time::Time;

use super::queue::{Candidate, Queue, Ticket};
use super::{Appending, InFlight};
use crate::connection::dynamic::Ran;
use crate::values::error::CallbackError;
use crate::values::planted::ClientBug;
use crate::values::shared_group::label_parts;
use crate::values::transaction::{Guess, Transaction};

/// PostgreSQL slows down beyond 64 savepoints that write, and `apply` may set one of its own.
const MOST_DECISIONS: usize = 32;
/// A trial starts no decision after this time.
const LONGEST: Duration = Duration::from_millis(100);
/// Several decisions share a trial up to this much data, which is far below the default limit of a group.
const MOST_BYTES: usize = 256 << 10;

struct Member {
    candidate: Candidate,
    /// Whether earlier decisions of the trial have records.
    is_dependent: bool,
    result: Result<Draft, Ran>,
}

/// Which answers may be passed on.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Confirmed {
    /// A migration may have hidden rows.
    #[default]
    None,
    /// The answers that depend only on the committed rows.
    Independent,
    /// Both the log and the database have committed the rows that the other answers depend on.
    All,
}

#[derive(Default)]
pub(super) struct Batch {
    pub(super) start: Mark,
    pub(super) began: Time,
    /// The trial may miss what the database has committed after this time.
    snapshot: Option<Time>,
    members: Vec<Member>,
    /// Whether the latest decision is the last member.
    has_latest: bool,
    /// The records of all members, with guessed ids.
    records: Vec<Transaction>,
    changed: BTreeSet<LockId>,
    bytes: usize,
    pub(super) is_closed: bool,
    /// Whether a decision has seen rows that were written with a guessed id.
    needs_exact_ids: bool,
    confirmed: Confirmed,
    /// The events that the trial passes, each with whether the database's side has been told.
    passed: BTreeMap<EventHash, bool>,
}

impl Batch {
    pub(super) fn new(start: Mark, began: Time, snapshot: Option<Time>) -> Self {
        Self { start, began, snapshot, ..Self::default() }
    }

    pub(super) fn end(&self) -> Mark {
        Mark::before(TransactionId(self.start.count() + self.records.len() as u64))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn tickets(&self) -> impl Iterator<Item = &Ticket> {
        self.members.iter().map(|member| &member.candidate.ticket)
    }

    /// The latest decision's ticket, if that is still in the trial.
    pub(super) fn latest(&self) -> Option<&Ticket> {
        self.tickets().last().filter(|_| self.has_latest)
    }

    pub(super) fn latest_mut(&mut self) -> Option<&mut Ticket> {
        self.members
            .last_mut()
            .filter(|_| self.has_latest)
            .map(|member| &mut member.candidate.ticket)
    }

    /// The least certain of the guesses that `apply` has read.
    pub(super) fn guess(&self) -> Guess {
        self.records.iter().map(Transaction::guess_read).max().unwrap_or(Guess::None)
    }

    /// Whether the queue's first decision may run in this trial.
    pub(super) fn takes_next(&self, queue: &Queue, now: Time) -> bool {
        let state = queue.state();
        let Some(next) = state.waiting.values().next().filter(|_| !self.is_closed) else {
            return false;
        };
        if self.snapshot.is_some_and(|taken| taken < next.ticket.queued)
            && !queue.planted.has(ClientBug::JoinOlderSnapshot)
        {
            return false;
        }
        let is_certain = match self.guess() {
            Guess::None => true,
            Guess::Id => !state.has_other_writers,
            Guess::Unknowable => false,
        };
        self.is_empty()
            || (is_certain || queue.planted.has(ClientBug::DecideOnGuess))
                && !next.ticket.is_alone
                && self.members.len() < MOST_DECISIONS
                && now.since(self.began) < LONGEST
    }

    /// Notes events that the trial's mark will pass.
    pub(super) fn note_passed(&mut self, events: Vec<EventHash>) {
        events.into_iter().for_each(|event| _ = self.passed.entry(event).or_default());
    }

    pub(super) fn next_passed_event(&mut self) -> Option<EventHash> {
        let (event, is_told) = self.passed.iter_mut().find(|(_, is_told)| !**is_told)?;
        *is_told = true;
        Some(*event)
    }

    /// Notes that another decision begins.
    pub(super) fn next_decision(&mut self) {
        self.has_latest = false;
    }

    /// Takes the result of a decision, which has read only through the trial if it `is_current`. Returns the records
    /// that the application has to apply.
    pub(super) fn add(
        &mut self,
        queue: &Queue,
        candidate: Candidate,
        ran: Ran,
        names: &[LockId],
        is_current: bool,
    ) -> Vec<Transaction> {
        let is_dependent = !self.records.is_empty();
        if is_dependent && !self.may_follow(queue, &ran, names, is_current) {
            self.is_closed = true;
            queue.push_again(candidate);
            return Vec::new();
        }
        self.is_closed |= candidate.ticket.is_alone || candidate.ticket.is_last;
        self.needs_exact_ids |=
            self.guess() == Guess::Id && !queue.planted.has(ClientBug::DecideOnGuess);
        let known = self.records.len();
        let result = match ran {
            Ran::Append { draft, at, .. } if at.is_none_or(|at| at >= self.start) => {
                self.add_records(queue, draft)
            }
            // A draft that keeps an older mark has a conflict, which the server will report.
            answer => Err(answer),
        };
        self.members.push(Member { candidate, is_dependent, result });
        self.has_latest = true;
        self.note_passed(queue.passed_events(&self.records[known..]));
        queue.to_apply(&self.records[known..])
    }

    /// The log does not check the members of a group against each other.
    fn may_follow(&self, queue: &Queue, ran: &Ran, names: &[LockId], is_current: bool) -> bool {
        if names.iter().any(|name| self.changed.contains(name))
            && !queue.planted.has(ClientBug::RepeatNameInTrial)
        {
            return false;
        }
        let Ran::Append { draft, .. } = ran else { return true };
        let is_unaffected = checked_locks(draft).is_some_and(|locks| {
            is_current || !locks.iter().any(|lock| self.changed.contains(lock))
        });
        (is_unaffected || queue.planted.has(ClientBug::IgnoreOwnTrial))
            && self.bytes + draft.data_bytes() <= MOST_BYTES
    }

    #[expect(clippy::result_large_err, reason = "both results hold a draft")]
    fn add_records(&mut self, queue: &Queue, mut draft: Draft) -> Result<Draft, Ran> {
        if !queue.planted.has(ClientBug::TrialWithoutLock) {
            draft.add_lock(LockKind::Write, queue.lock);
        }
        let first = self.end().next();
        let time = queue.clock.wall_time();
        let Ok(records) = Transaction::guessed(queue.partition, &draft, self.start, first, time)
        else {
            // The state machine can't encode it either, and reports why.
            return Err(Ran::Append { draft, at: None, unless: None });
        };
        self.records.extend(records);
        let locks = draft.stored_locks();
        self.changed.extend(locks.filter(|(kind, _)| kind.changes()).map(|(_, lock)| lock));
        self.bytes += draft.data_bytes();
        Ok(draft)
    }

    /// Replaces the latest decision's result by an error.
    pub(super) fn reject(&mut self, error: CallbackError) {
        self.is_closed = true;
        let Some(member) = self.members.last_mut().filter(|_| self.has_latest) else { return };
        member.candidate.ticket.is_alone = true;
        if let Ok(draft) = std::mem::replace(&mut member.result, Err(Ran::Failed(error))) {
            self.records.truncate(self.records.len() - draft.members().count());
        }
    }

    /// Fails the latest decision at once, with an error that does not depend on any rows. The trial has to restart.
    pub(super) fn fail_latest(&mut self, queue: &Queue, error: CallbackError) {
        if std::mem::take(&mut self.has_latest)
            && let Some(member) = self.members.pop()
        {
            queue.report(vec![member.candidate.ended(Ran::Failed(error))]);
        }
    }

    /// Makes the decisions so far a trial of their own when they run again. Otherwise a stream of failing or slow calls
    /// behind them could keep them from committing.
    pub(super) fn protect_members(&mut self) {
        self.members.last_mut().into_iter().for_each(|last| last.candidate.ticket.is_last = true);
    }

    /// Takes out the decisions that have records, if there are any.
    pub(super) fn take_append(
        &mut self,
        queue: &Queue,
        verdict: tokio::sync::oneshot::Sender<TrialVerdict>,
    ) -> Option<Appending> {
        self.is_closed = true;
        self.has_latest = false;
        self.confirmed = Confirmed::Independent;
        let mut drafts = Vec::new();
        let mut contexts = Vec::new();
        let mut checks = Vec::new();
        for member in std::mem::take(&mut self.members) {
            let Member { candidate: Candidate { ticket, context }, result: Ok(draft), .. } = member
            else {
                self.members.push(member);
                continue;
            };
            checks.push((ticket.call, checked_locks(&draft)));
            drafts.push((ticket.call, draft));
            contexts.push(context);
        }
        let (_, first) = drafts.first_mut()?;
        if self.needs_exact_ids {
            first.labels.add_condition(&Query::new());
        }
        if drafts.len() > 1 && !queue.planted.has(ClientBug::MergeGroupsOfTrial) {
            drafts.iter_mut().for_each(|(_, draft)| label_parts(draft));
        }
        let append = TrialAppend {
            at: self.start,
            is_shared: drafts.len() > 1 || self.needs_exact_ids,
            drafts,
        };
        Some(Appending {
            partition: queue.partition,
            append,
            contexts,
            in_flight: InFlight { checks, verdict },
        })
    }

    /// Handles the commit of the records up to `last`. Returns whether the rows are what applying the log would give.
    pub(super) fn committed(&mut self, queue: &Queue, last: Mark) -> bool {
        let mut received = queue.received_after(self.start);
        received.retain(|one| last.includes(one.id()));
        self.note_passed(queue.passed_events(&received));
        if self.start.count() + received.len() as u64 != last.count() || last < self.end() {
            return false;
        }
        let (between, own) = received.split_at(received.len() - self.records.len());
        let is_guessed_right = match self.guess() {
            Guess::None => true,
            Guess::Id => between.is_empty(),
            Guess::Unknowable => false,
        };
        // A hook that runs after the commit may still read the ids and times.
        self.records.iter().zip(own).for_each(|(guessed, own)| guessed.correct_guesses(own));
        (is_guessed_right || queue.planted.has(ClientBug::CommitGuess))
            && (!between.iter().any(|one| queue.is_applied(one))
                || queue.planted.has(ClientBug::CommitTrialOverOthers))
    }

    /// Notes that the database has committed the rows. After a rollback, `apply` might write other ones.
    pub(super) fn rows_committed(&mut self) {
        self.confirmed = Confirmed::All;
    }

    /// Passes on the answers that hold, and queues the other decisions again.
    pub(super) fn dissolve(self, queue: &Queue) {
        let mut answers = Vec::new();
        for Member { candidate, is_dependent, result } in self.members {
            let holds = self.confirmed == Confirmed::Independent && !is_dependent
                || queue.planted.has(ClientBug::AnswerBeforeAppend)
                || queue.planted.has(ClientBug::FailInSharedTrial);
            match result {
                // The log has committed the trial with no other transaction to apply before it.
                Err(answer) if self.confirmed == Confirmed::All => {
                    answers.push(candidate.ended(Ran::Current(Box::new(answer))));
                }
                Err(answer) if holds => answers.push(candidate.ended(answer)),
                _ => queue.push_again(candidate),
            }
        }
        queue.report(answers);
    }
}

/// Returns `None` if the draft has a condition, with which any record may conflict.
fn checked_locks(draft: &Draft) -> Option<Vec<LockId>> {
    let has_condition = draft.members().any(|member| member.labels.has_condition());
    (!has_condition).then(|| draft.checked_locks().map(|lock| lock.id()).collect())
}
