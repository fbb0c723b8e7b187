//! `ContextSlot`, which stores a submitted context between executions. A context is either in its slot or moved into
//! the one task that is running its code. The next execution or callback is deferred until that task returns it.

use std::future::poll_fn;
use std::time::Duration;

use tracing::{Instrument, Span};
use waltz_core_client::{
    self as client, CallId, CallLimits, ClientMachine, Conflict, Ending, Failure,
};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::time::Time;

use super::applier::{Committed, Owned};
use super::execution::{self, Due, Executed};
use super::stale::StaleExecutions;
use super::trials::{Candidate, Ticket};
use super::{Driver, Event, Slot, holds, in_words};
use crate::connection::channel::call::Submitted;
use crate::connection::channel::waiter::{End, Waiter};
use crate::connection::dynamic::{AnyContext, Ran, tell};
use crate::connection::telemetry::Count;
use crate::values::context::TransactionBuilder;
use crate::values::error::{AppendError, CallbackError, OnceError, Outcome, SubmitError};
use crate::values::gate::Gate;
use crate::values::request_name::{Repeated, RequestName};
use crate::values::stall::{DatabaseWentBack, StaleSnapshot, StaleUntilDeadline, is_caused_by};
use crate::values::trial::{Overloaded, TrialError};

/// A submitted context that has not ended.
pub(crate) struct ContextSlot {
    partition: PartitionId,
    /// When it was submitted.
    since: Time,
    span: Span,
    /// `None` while a task runs the context, or after the context has panicked.
    context: Option<Box<dyn AnyContext>>,
    next: Option<Next>,
    error: Option<CallbackError>,
    limits: CallLimits,
    /// The high-water mark of its latest execution.
    executed_at: Mark,
    stale: Option<StaleExecutions>,
    /// The denial of access that was in force when its deadline passed.
    denial: Option<String>,
    /// When its caller stops waiting for a committed transaction to be applied.
    pub(super) apply_deadline: Option<Time>,
    /// Whether it may have caused the log to refuse a trial.
    pub(super) is_tried_alone: bool,
    /// Set if the application has submitted the context.
    gate: Option<Gate>,
    pub(super) waiter: Waiter,
}

/// The action that is deferred until a task returns the context to its slot.
enum Next {
    Execute(Mark),
    End(Ending),
}

impl ContextSlot {
    pub(crate) fn new(
        partition: PartitionId,
        since: Time,
        limits: CallLimits,
        apply_deadline: Option<Time>,
        submitted: Submitted,
    ) -> Self {
        let Submitted { context, waiter, span, gate } = submitted;
        let context = Some(context);
        Self {
            partition,
            since,
            span,
            context,
            next: None,
            error: None,
            limits,
            executed_at: Mark::NONE,
            stale: None,
            denial: None,
            apply_deadline,
            is_tried_alone: false,
            gate,
            waiter,
        }
    }

    pub(crate) fn partition(&self) -> PartitionId {
        self.partition
    }

    /// The committed context, for the applier that applies its transaction.
    pub(crate) fn into_committed(self: Box<Self>, id: TransactionId) -> Committed {
        assert!(self.context.is_some(), "a context whose append committed is in its slot");
        Committed::new(id, self.since, Owned::Context(self))
    }

    /// Emits a tracing event (`say`) and runs a callback (`what`), both in the context's span.
    pub(crate) fn tell(&mut self, say: impl FnOnce(), what: impl FnOnce(&mut dyn AnyContext)) {
        let _entered = self.span.enter();
        say();
        told(&mut self.context, what);
    }

    /// Reports the outcome to the context's callbacks and to its caller.
    fn end(self, ending: Ending) {
        let Self { partition, context, error, stale, denial, mut waiter, span, .. } = self;
        let _entered = span.enter();
        let mut context = context;
        let outcome = match ending {
            Ending::Committed(id) => {
                tracing::debug!(%id, "committed");
                told(&mut context, |context| context.on_commit(id));
                Outcome::Committed(id)
            }
            Ending::Ignored => {
                tracing::debug!("declined");
                told(&mut context, |context| context.on_completion(false));
                Outcome::Ignored
            }
            Ending::Failed(failure) => {
                let error = match (failure, error) {
                    (Failure::Context, Some(error)) => SubmitError::Context(error),
                    (Failure::Deadline, _) => deadline_error(partition, denial, stale),
                    (failure, _) => SubmitError::new(partition, failure),
                };
                tracing::debug!(%error, "failed");
                told(&mut context, |context| context.on_exception(&error));
                Outcome::Failed(error)
            }
            Ending::InDoubt(in_doubt) => {
                tracing::debug!(%in_doubt, "in doubt");
                told(&mut context, |context| context.on_in_doubt(&in_doubt));
                Outcome::InDoubt(in_doubt)
            }
        };
        waiter.end(End::Context(Box::new(outcome)));
    }
}

/// [`SubmitError::Deadline`] has no field for a cause, so a known cause takes another variant of the same kind.
fn deadline_error(
    partition: PartitionId,
    denial: Option<String>,
    stale: Option<StaleExecutions>,
) -> SubmitError {
    match (denial, stale) {
        (Some(reason), _) => SubmitError::MountTimeout { partition, reason },
        (None, Some(stale)) => SubmitError::Context(StaleUntilDeadline(stale.last_error).into()),
        (None, None) => SubmitError::Deadline,
    }
}

/// Whether the client has failed an execution. Any other error is the application's, and may be a refusal.
fn is_clients_own(error: &CallbackError) -> bool {
    error.is::<Repeated>()
        || error.is::<OnceError>()
        || error.is::<Overloaded>()
        || error.is::<SubmitError>()
        || error.is::<TrialError>()
}

fn told(context: &mut Option<Box<dyn AnyContext>>, what: impl FnOnce(&mut dyn AnyContext)) {
    if let Some(context) = context {
        tell(context.as_mut(), what);
    }
}

impl Driver {
    pub(super) fn execute(&mut self, call: CallId, at: Mark) {
        if self.sender.is_none() {
            return;
        }
        let Some(Slot::Context(slot)) = self.slots.get_mut(call) else { return };
        let Some(context) = slot.context.take() else {
            slot.next = Some(Next::Execute(at));
            return;
        };
        slot.executed_at = at;
        slot.error = None;
        let partition = slot.partition;
        let submitted = slot.since;
        let timeout = slot.limits.timeout;
        let span = slot.span.clone();
        let is_alone = slot.is_tried_alone;
        let gate = slot.gate.clone();
        if let Some(queue) = self.trial_queue(partition) {
            let ticket = Ticket {
                call,
                span,
                submitted,
                queued: self.timer.now(),
                timeout,
                gate,
                is_alone,
                is_last: false,
                setbacks: 0,
            };
            return queue.push(Candidate { ticket, context });
        }
        self.tally.add(Count::Executions, 1);
        let span = tracing::debug_span!(parent: &span, "waltz.execute", %at);
        let mut builder = TransactionBuilder::new(partition, at);
        builder.gate = gate;
        builder.time_left = timeout.map(|timeout| (submitted + timeout).since(self.timer.now()));
        self.due.push(Due { call, context, builder, span, interrupt: self.interrupt.clone() });
    }

    /// Executes a context again after a pause. It stays in its slot, so it can end meanwhile.
    fn execute_later(&self, call: CallId, at: Mark, pause: Duration) {
        let Some(events) = self.sender.as_ref().map(|events| events.downgrade()) else { return };
        let mut timer = self.runtime.timer();
        let due = Some(timer.now() + pause);
        self.runtime.spawn(async move {
            poll_fn(|cx| timer.poll_until(cx, due)).await;
            // If the driver has stopped, it has already ended every context.
            let _ = events.upgrade().map(|events| events.send(Event::ExecuteAgain { call, at }));
        });
    }

    /// Spawns tasks for the contexts that are due to execute.
    pub(super) fn spawn_due(&mut self) {
        if let Some(events) = &self.sender {
            let took = &self.shared.telemetry.executions;
            execution::spawn(&self.runtime, &mut self.due, events, took);
        }
    }

    pub(super) fn lock_failed(&mut self, call: CallId, conflict: Conflict) {
        let (Some(Slot::Context(slot)), Some(events)) = (self.slots.get_mut(call), &self.sender)
        else {
            return;
        };
        let Some(mut context) = slot.context.take() else {
            unreachable!("a context whose append met a conflict is in its slot");
        };
        let events = events.clone();
        self.tally.add(Count::Conflicts, 1);
        let telling = async move {
            tracing::debug!(%conflict, "conflict");
            tell(context.as_mut(), |context| context.on_lock_failure(&conflict));
            // If the driver has stopped, it has already ended every context.
            let _ = events.send(Event::Back { call, context });
        };
        self.runtime.spawn(telling.instrument(slot.span.clone()));
    }

    /// Handles the result of a context's execution.
    pub(super) fn executed(&mut self, executed: Executed) {
        let Executed { call, context, ran } = executed;
        let Some(Slot::Context(slot)) = self.slots.get_mut(call) else { return };
        slot.context = context;
        if let Some(Next::End(_)) = slot.next {
            return self.go_on(call);
        }
        let partition = slot.partition;
        let deadline = slot.limits.timeout.map(|timeout| slot.since + timeout);
        let (ran, is_current) = match ran {
            Ran::Current(ran) => (*ran, true),
            ran => (ran, false),
        };
        let result = match ran {
            Ran::Current(_) => unreachable!("only one trial confirms an execution"),
            Ran::Named(names, ran) => {
                let context = slot.context.take();
                return self.look_up(
                    (partition, deadline),
                    names,
                    Executed { call, context, ran: *ran },
                );
            }
            Ran::Append { ref draft, .. }
                if holds::are_missing(&self.shared, partition, draft, self.timer.now()) =>
            {
                let context = slot.context.take();
                return self.look_up(
                    (partition, deadline),
                    Vec::new(),
                    Executed { call, context, ran },
                );
            }
            Ran::Append { draft, at, .. } => client::Executed::Append { draft, at },
            Ran::Ignored if is_current => client::Executed::Ignored,
            Ran::Ignored => client::Executed::Refused { is_error: false },
            Ran::Failed(error) if is_caused_by::<DatabaseWentBack>(&error) => {
                self.shared.watches.count_rewind(partition);
                self.shared.mark_checks.went_back();
                client::Executed::WentBack(in_words(&error))
            }
            Ran::Failed(error) if is_caused_by::<StaleSnapshot>(&error) => {
                slot.span.in_scope(|| tracing::debug!(%error, "stale snapshot"));
                self.shared.mark_checks.check_all();
                let now = self.timer.now();
                let at = slot.executed_at;
                let stale = StaleExecutions::after(slot.stale.take(), error, now);
                if let Some(pause) = stale.next_pause(slot.limits, self.config.mount_timeout, now) {
                    slot.stale = Some(stale);
                    return self.execute_later(call, at, pause);
                }
                slot.error = Some(stale.last_error);
                client::Executed::Failed
            }
            Ran::Failed(error) => {
                // A context that has panicked can't be executed again.
                let is_final = is_current || slot.context.is_none() || is_clients_own(&error);
                slot.error = Some(error);
                if is_final {
                    client::Executed::Failed
                } else {
                    client::Executed::Refused { is_error: true }
                }
            }
        };
        slot.stale = None;
        self.order.executed(call, partition, result);
    }

    /// Searches the log for the request names of an execution and registers its holds, and then reports it again.
    fn look_up(
        &self,
        (partition, deadline): (PartitionId, Option<Time>),
        names: Vec<RequestName>,
        mut executed: Executed,
    ) {
        let events = self.sender.clone().expect("the driver listens while a context has a slot");
        let client = self.handle();
        self.runtime.spawn(async move {
            let earlier = match client {
                Some(client) => match client
                    .repeat_until(deadline, || client.earlier_attempt(partition, &names))
                    .await
                {
                    Ok(None) => {
                        holds::register_for(&client, partition, &executed.ran).await.map(|()| None)
                    }
                    found => found,
                },
                None => Err(AppendError::Closed.into()),
            };
            match earlier {
                Ok(None) => {}
                Ok(Some(id)) => executed.ran = Ran::Failed(Repeated(id).into()),
                Err(error) => executed.ran = Ran::Failed(error.into()),
            }
            // If the driver has stopped, it has already ended every context.
            let _ = events.send(Event::Executed(vec![executed]));
        });
    }

    /// Takes a context back from a trial, or from the task that ran its `on_lock_failure`.
    pub(super) fn back(&mut self, call: CallId, context: Box<dyn AnyContext>) {
        if let Some(Slot::Context(slot)) = self.slots.get_mut(call) {
            slot.context = Some(context);
            self.go_on(call);
        }
    }

    fn go_on(&mut self, call: CallId) {
        let Some(Slot::Context(slot)) = self.slots.get_mut(call) else { return };
        match slot.next.take() {
            Some(Next::Execute(at)) => self.execute(call, at),
            Some(Next::End(ending)) => {
                if let Some(Slot::Context(slot)) = self.slots.remove(call) {
                    self.overdue -= usize::from(slot.waiter.has_ended());
                    self.spawn_end(*slot, ending);
                }
            }
            None => {}
        }
    }

    /// Ends a context, now or when its task returns it. An expired deadline is reported to the caller at once, even
    /// while the context executes.
    pub(super) fn end_context(&mut self, call: CallId, mut slot: Box<ContextSlot>, ending: Ending) {
        self.order.remove(call);
        self.forget_apply_deadline(call, &slot);
        if matches!(ending, Ending::Committed(_)) && !slot.waiter.has_ended() {
            self.shared.telemetry.submissions.record(self.timer.now() - slot.since);
        }
        if let Ending::Failed(failure) = &ending
            && let Some(reason) = self.overdue_by(slot.partition, failure)
        {
            let partition = slot.partition;
            slot.span.in_scope(|| tracing::warn!(%partition, reason, "a submission was given up"));
            slot.denial = self.shared.denial(partition);
        }
        if slot.context.is_none() {
            slot.context = self.trial_queue(slot.partition).and_then(|queue| queue.withdraw(call));
        }
        let away = slot.context.is_none() && slot.error.is_none();
        if away {
            // Telling the caller frees the context's permit, so contexts that never return need their own bound.
            if matches!(ending, Ending::Failed(Failure::Deadline))
                && self.overdue < self.config.max_pending
            {
                self.overdue += 1;
                let error = deadline_error(slot.partition, slot.denial.clone(), slot.stale.take());
                let outcome = Outcome::Failed(error);
                slot.waiter.end(End::Context(Box::new(outcome)));
            }
            slot.next = Some(Next::End(ending));
            self.slots.insert(call, Slot::Context(slot));
        } else {
            self.spawn_end(*slot, ending);
        }
    }

    /// Notifies the callers whose deadline has passed while their committed transaction waits behind another batch. The
    /// state machine expires uncommitted calls, and the applier expires the calls of batches that it has received.
    pub(super) fn expire_queued_commits(&mut self, machine: &ClientMachine, now: Time) {
        while let Some(&(deadline, call)) = self.apply_deadlines.first()
            && deadline <= now
        {
            self.apply_deadlines.pop_first();
            if let Some(Slot::Context(slot)) = self.slots.get_mut(call)
                && let Some(id) = machine.queued_commit(slot.partition, call)
            {
                self.shared.telemetry.submissions.record(now - slot.since);
                slot.waiter.end(End::Committed(id));
            }
        }
    }

    pub(super) fn forget_apply_deadline(&mut self, call: CallId, slot: &ContextSlot) {
        if let Some(deadline) = slot.apply_deadline {
            self.apply_deadlines.remove(&(deadline, call));
        }
    }

    /// Application code never runs in the driver's own task.
    fn spawn_end(&self, slot: ContextSlot, ending: Ending) {
        let events = self.sender.clone();
        self.runtime.spawn(async move {
            slot.end(ending);
            drop(events);
        });
    }
}
