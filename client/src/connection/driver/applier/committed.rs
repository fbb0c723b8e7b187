//! The calls of this client that are committed, and wait for their transactions to be applied.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use waltz_protocol::id::TransactionId;
use waltz_protocol::time::Time;
use waltz_runtime::Timer;

use crate::connection::channel::call::Appended;
use crate::connection::channel::permits::Taken;
use crate::connection::channel::waiter::{End, Waiter};
use crate::connection::driver::context_slot::ContextSlot;
use crate::connection::shared::Shared;
use crate::connection::telemetry::Telemetry;

/// A committed call of this client whose transaction is not applied yet.
pub(crate) struct Committed {
    pub(super) id: TransactionId,
    /// When the call was made.
    since: Time,
    /// Whether the commit was traced, and the context's `on_completion` was called.
    completed: bool,
    call: Owned,
}

pub(crate) enum Owned {
    Append(Appended),
    Context(Box<ContextSlot>),
}

impl Committed {
    pub(crate) fn new(id: TransactionId, since: Time, call: Owned) -> Self {
        Self { id, since, completed: false, call }
    }

    /// When its caller stops waiting for the transaction to be applied, unless the caller was told.
    fn deadline(&self) -> Option<Time> {
        match &self.call {
            Owned::Context(slot) => slot.apply_deadline.filter(|_| !slot.waiter.has_ended()),
            Owned::Append(_) => None,
        }
    }

    pub(crate) fn complete(&mut self) {
        if std::mem::replace(&mut self.completed, true) {
            return;
        }
        let id = self.id;
        match &mut self.call {
            Owned::Append(append) => append.trace(|| tracing::debug!(%id, "committed")),
            Owned::Context(slot) => {
                slot.tell(|| tracing::debug!(%id, "committed"), |context| context.on_commit(id))
            }
        }
    }

    /// Returns an append's permit to the caller. A context releases its permit immediately, because the next callback
    /// may submit another context.
    pub(super) fn applied(&mut self, shared: &Shared, now: Time) -> Option<Taken> {
        let id = self.id;
        match &mut self.call {
            Owned::Append(append) => append.trace(|| tracing::debug!(%id, "applied")),
            Owned::Context(slot) => {
                slot.tell(|| tracing::debug!(%id, "applied"), |context| context.on_application());
            }
        }
        let taken = self.count(&shared.telemetry, now)?;
        if matches!(self.call, Owned::Append(_)) {
            return Some(taken);
        }
        shared.permits.free(taken);
        None
    }

    /// Records the call's latency, releases its permit and notifies its caller, unless that was already done.
    pub(crate) fn report(&mut self, shared: &Shared, now: Time) {
        shared.permits.free(self.count(&shared.telemetry, now).unwrap_or_default());
        self.tell();
    }

    /// Measures how long the call took and returns its permit, unless its caller was told.
    fn count(&mut self, telemetry: &Telemetry, now: Time) -> Option<Taken> {
        let took = match &self.call {
            Owned::Append(append) => append.is_counted.then_some(&telemetry.appends),
            Owned::Context(_) => Some(&telemetry.submissions),
        };
        let taken = self.waiter().take_permit();
        taken.inspect(|_| took.iter().for_each(|took| took.record(now - self.since)))
    }

    pub(super) fn tell(&mut self) {
        let id = self.id;
        self.waiter().end(End::Committed(id));
    }

    fn waiter(&mut self) -> &mut Waiter {
        match &mut self.call {
            Owned::Append(append) => &mut append.waiter,
            Owned::Context(slot) => &mut slot.waiter,
        }
    }
}

/// Returns the time once a caller's deadline or `warn_at` has passed.
pub(super) fn poll_deadlines(
    committed: &VecDeque<Committed>,
    warn_at: Option<Time>,
    timer: &mut dyn Timer,
    cx: &mut Context<'_>,
) -> Poll<Time> {
    match committed.iter().filter_map(Committed::deadline).chain(warn_at).min() {
        Some(next) => timer.poll_until(cx, Some(next)).map(|()| timer.now().max(next)),
        None => Poll::Pending,
    }
}

/// Tells the callers whose deadline has passed while their batch is applied.
pub(super) fn report_overdue(committed: &mut VecDeque<Committed>, shared: &Shared, now: Time) {
    let is_due = |one: &&mut Committed| one.deadline().is_some_and(|deadline| deadline <= now);
    committed.iter_mut().filter(is_due).for_each(|one| one.report(shared, now));
}
