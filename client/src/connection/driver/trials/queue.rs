//! The decisions of one partition that wait for a trial, and what its trials have learned. The state machine's limit on
//! executing contexts bounds the queue.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::sync::mpsc::WeakUnboundedSender;
use tracing::Span;
use waltz_core_client::{CallId, EventHash, Events, Pace, Treatment};
use waltz_protocol::id::{ClientId, Mark, PartitionId};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::planted::Planted;
use waltz_protocol::time::Time;
use waltz_runtime::Clock;

use crate::connection::client::Client;
use crate::connection::driver::Event;
use crate::connection::driver::execution::Executed;
use crate::connection::dynamic::{AnyContext, Boxed, Ran};
use crate::connection::interrupt::Interrupt;
use crate::connection::shared::Shared;
use crate::values::gate::Gate;
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;
use crate::values::trial::{Overloaded, TrialError};

/// A trial applies at most this many transactions from the log, because its rollback wastes that work.
const MOST_MISSING: usize = 32;
/// After its append, a trial applies at most as many transactions as a batch does.
const MOST_APPLIED_AGAIN: usize = 256;
/// Applying this many transactions again costs about as much as another database transaction.
const FEW_MISSING: usize = 4;

/// What trials know about a submission.
pub(crate) struct Ticket {
    pub(crate) call: CallId,
    pub(crate) span: Span,
    pub(crate) submitted: Time,
    /// When it entered the queue.
    pub(crate) queued: Time,
    pub(crate) timeout: Option<Duration>,
    /// The declaration that the decision is checked against, if any.
    pub(crate) gate: Option<Gate>,
    /// Whether it gets a trial of its own.
    pub(crate) is_alone: bool,
    /// Whether its trial takes no further decision, because such a decision has made it run again before.
    pub(crate) is_last: bool,
    /// How many trials had to restart during its turn.
    pub(crate) setbacks: u32,
}

pub(crate) struct Candidate {
    pub(crate) ticket: Ticket,
    pub(crate) context: Box<dyn AnyContext>,
}

impl Candidate {
    pub(super) fn ended(self, ran: Ran) -> Executed {
        Executed { call: self.ticket.call, context: Some(self.context), ran }
    }
}

pub(crate) struct Queue {
    pub(super) client: ClientId,
    pub(super) partition: PartitionId,
    pub(super) lock: PartitionLocalLock,
    pub(super) declared: Events,
    /// Whether the feed brings the data of its transactions.
    pub(super) is_fed_data: bool,
    pub(super) planted: Planted,
    pub(super) shared: Arc<Shared>,
    pub(super) events: WeakUnboundedSender<Event>,
    pub(super) clock: Clock,
    pub(super) closing: Interrupt,
    /// Returns a client for searches, unless all handles were dropped.
    pub(super) handle: Box<dyn Fn() -> Option<Client> + Send + Sync>,
    pub(super) spawn: Box<dyn Fn(Boxed<'static, ()>) + Send + Sync>,
    pub(crate) arrived: Notify,
    pub(super) state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) waiting: BTreeMap<CallId, Candidate>,
    /// No trial begins until the client has applied this mark.
    not_before: Mark,
    /// A trial has seen the database at this mark.
    pub(super) stored: Mark,
    /// Whether the callbacks have applied a batch since the last trial.
    has_caught_up: bool,
    /// Whether the last trial has left its decisions to the next one.
    was_without_decisions: bool,
    /// Whether another writer's record has come between the last trial and its append.
    pub(super) has_other_writers: bool,
    /// Whether the log has not answered the append of the last trial. Another trial would only hold the database's locks.
    pub(super) is_appending: bool,
    /// When the trials that the database has failed in a row began, and when the last of them ended.
    pub(super) failing: Option<Range<Time>>,
    pub(super) has_warned_of_times: bool,
    pub(super) trial_pace: Pace,
    pub(super) decision_pace: Pace,
    pub(super) apply_pace: Pace,
}

impl Queue {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn push(&self, candidate: Candidate) {
        self.state().waiting.insert(candidate.ticket.call, candidate);
        self.arrived.notify_one();
    }

    /// Takes out the context of a call that has ended.
    pub(crate) fn withdraw(&self, call: CallId) -> Option<Box<dyn AnyContext>> {
        self.state().waiting.remove(&call).map(|candidate| candidate.context)
    }

    /// Queues a decision again. If its call has ended while a trial had it, the driver is waiting for the context.
    pub(super) fn push_again(&self, candidate: Candidate) {
        let call = candidate.ticket.call;
        self.push(candidate);
        if !self.is_wanted(call)
            && let Some(context) = self.withdraw(call)
        {
            self.tell(Event::Back { call, context });
        }
    }

    /// Whether a caller still waits for this decision.
    pub(super) fn is_wanted(&self, call: CallId) -> bool {
        self.shared.inspect(|machine| machine.is_executing(self.partition, call)) == Ok(true)
    }

    pub(crate) fn is_ready(&self, applied: Mark) -> bool {
        let state = self.state();
        !state.waiting.is_empty() && state.not_before <= applied && !state.is_appending
    }

    pub(super) fn append_ended(&self) {
        let mut state = self.state();
        state.is_appending = false;
        if !state.waiting.is_empty() {
            self.arrived.notify_one();
        }
    }

    pub(super) fn shortest_timeout(&self) -> Option<Duration> {
        self.state().waiting.values().filter_map(|one| one.ticket.timeout).min()
    }

    /// The database needs no transaction up to this mark.
    pub(crate) fn stored(&self) -> Mark {
        self.state().stored
    }

    pub(crate) fn caught_up(&self) {
        self.state().has_caught_up = true;
    }

    /// Decides whether a trial commits its missing transactions without any decision, which never happens twice in a
    /// row. Beside other writers a trial is usually rolled back, and each waiting instance would apply them again. Nor
    /// should a decision that is to be tried alone follow them.
    pub(super) fn only_catches_up(&self, missing: usize) -> bool {
        let mut state = self.state();
        let is_next_alone = state.waiting.values().next().is_some_and(|next| next.ticket.is_alone);
        let is_wasteful = state.has_other_writers && missing > FEW_MISSING;
        state.was_without_decisions =
            (is_wasteful || is_next_alone && missing > 0) && !state.was_without_decisions;
        state.was_without_decisions
    }

    /// Forgets all marks, because the feed restarts.
    pub(crate) fn detached(&self) {
        let mut state = self.state();
        state.not_before = Mark::NONE;
        state.stored = Mark::NONE;
    }

    pub(super) fn wait_for(&self, mark: Mark) {
        self.state().not_before = mark;
        self.tell(Event::Hurry(self.partition, mark));
    }

    /// Returns the transactions that a trial has to apply first to a database at `mark`, or `None` if it has to wait for
    /// an ordinary batch. Without the records of other trials, it would conflict. Other writers' records may keep
    /// coming, so they are left out directly after a batch.
    pub(super) fn missing_at(&self, mark: Mark) -> Option<Vec<Transaction>> {
        let awaits_quiet = self.planted.has(ClientBug::TrialAwaitsQuietLog);
        let has_caught_up = {
            let mut state = self.state();
            state.stored = mark;
            std::mem::take(&mut state.has_caught_up) && !awaits_quiet
        };
        let missing = self.received_after(mark);
        let is_needed =
            |one: &Transaction| one.has_lock(self.lock) || !has_caught_up && self.is_applied(one);
        let Some(last) = missing.last().filter(|_| missing.iter().any(is_needed)) else {
            return Some(Vec::new());
        };
        if missing.len() <= MOST_MISSING && self.can_trial_apply(&missing) && !awaits_quiet {
            return Some(missing);
        }
        self.wait_for(last.id().mark());
        None
    }

    /// Returns what a trial has to apply to a database at `mark` in place of its own records, which the log has committed
    /// up to `last`. Returns `None` if only an ordinary batch can do that.
    pub(super) fn to_apply_again(&self, mark: Mark, last: Mark) -> Option<Vec<Transaction>> {
        let mut received = self.received_after(mark);
        received.retain(|one| last.includes(one.id()));
        let is_complete = mark.count() + received.len() as u64 == last.count();
        (is_complete && received.len() <= MOST_APPLIED_AGAIN && self.can_trial_apply(&received))
            .then(|| self.to_apply(&received))
    }

    /// A trial loads no data, splits no group, does not know which imports are skipped, and reports no stall.
    fn can_trial_apply(&self, transactions: &[Transaction]) -> bool {
        self.is_fed_data
            && transactions.last().is_some_and(|last| !last.group_continues())
            && transactions.iter().all(|one| {
                one.import_id().is_none()
                    && self.declared.treatment(one.event()) != Treatment::Stall
            })
    }

    /// Selects the transactions that the application's `apply` gets. The slice must hold whole groups.
    pub(super) fn to_apply(&self, transactions: &[Transaction]) -> Vec<Transaction> {
        let mut selected = Vec::new();
        for group in transactions.split_inclusive(|one| !one.group_continues()) {
            let applied = group.iter().filter(|one| self.is_applied(one));
            if let Some(last) = applied.clone().next_back().map(|last| last.untracked().id()) {
                selected.extend(applied.map(|one| one.clone().with_group_end(last)));
            }
        }
        selected
    }

    pub(super) fn received_after(&self, mark: Mark) -> Vec<Transaction> {
        let runs = self.shared.inspect(|it| it.buffered_after(self.partition, mark));
        let mut received = Vec::new();
        runs.iter().flatten().for_each(|run| Transaction::of_run(run, None, &mut received));
        received
    }

    /// Whether the application's `apply` may get a transaction. Only an ordinary batch knows which imports are skipped.
    pub(super) fn is_applied(&self, transaction: &Transaction) -> bool {
        matches!(self.declared.treatment(transaction.event()), Treatment::Apply | Treatment::Stall)
    }

    /// The rows of the marks table that have to allow a trial to pass these transactions.
    pub(super) fn passed_events(&self, transactions: &[Transaction]) -> Vec<EventHash> {
        let events = transactions.iter().map(Transaction::event);
        let passed = events.filter(|event| self.declared.treatment(*event) == Treatment::Pass);
        let items = passed.flat_map(|event| self.declared.items_of(event.unwrap_or(Events::NONE)));
        items.map(EventHash::of).collect()
    }

    /// Refuses the oldest decisions while they would expire in a trial, unless they would delay nobody.
    pub(super) fn shed(&self, now: Time, has_company: bool) {
        let mut state = self.state();
        let mut refused = Vec::new();
        let pace = state.trial_pace;
        while (has_company || state.waiting.len() > 1)
            && let Some(first) = state.waiting.first_entry()
            && let Ticket { submitted, timeout: Some(timeout), .. } = first.get().ticket
            && now.since(submitted) > pace.longest_wait(timeout)
        {
            refused.push(first.remove().ended(Ran::Failed(Overloaded.into())));
        }
        drop(state);
        self.report(refused);
    }

    /// Fails the decisions that have waited since before a trial that the database has failed.
    pub(super) fn fail_since(&self, began: Time, reason: &str) {
        let failure = || Ran::Failed(TrialError::Unavailable(reason.to_owned()).into());
        let mut state = self.state();
        let failed = state.waiting.extract_if(.., |_, one| one.ticket.submitted <= began);
        let failed = failed.map(|(_, one)| one.ended(failure())).collect();
        drop(state);
        self.report(failed);
    }

    pub(super) fn report(&self, executed: Vec<Executed>) {
        if !executed.is_empty() {
            self.tell(Event::Executed(executed));
        }
    }

    pub(super) fn tell(&self, event: Event) {
        // If the driver has stopped, it has already ended every context.
        let _ = self.events.upgrade().map(|events| events.send(event));
    }
}
