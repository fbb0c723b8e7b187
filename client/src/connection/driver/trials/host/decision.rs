//! Executes one decision of a trial, and hands its result to the batch or back to the queue.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Poll, ready};

use waltz_core_client::TrialReply;
use waltz_protocol::id::Mark;
use waltz_protocol::locks::LockId;

use super::stage::{Deciding, Records, Stage};
use super::{MOST_SETBACKS, TrialHost};
use crate::connection::driver::execution::{Due, Executed, Running};
use crate::connection::driver::holds;
use crate::connection::driver::trials::queue::{Candidate, Queue, Ticket};
use crate::connection::dynamic::{Done, Ran};
use crate::connection::telemetry::Count;
use crate::values::classify::{Classify, ErrorKind};
use crate::values::context::TransactionBuilder;
use crate::values::error::{AppendError, CallbackError, OnceError};
use crate::values::planted::ClientBug;
use crate::values::request_name::{Repeated, RequestName};
use crate::values::trial::{Trial, TrialError};

/// A decision that has ended, and was looked up in the log.
pub(super) struct Decided {
    executed: Executed,
    names: Vec<LockId>,
    /// Whether it has read through the trial, and has declared no other read with `computed_at`.
    is_current: bool,
    /// Whether its own code has returned before any eviction.
    is_in_time: bool,
}

impl TrialHost {
    /// Takes the next decision out of the queue, unless its caller has left meanwhile.
    fn begin_decision(&self, trial: Trial) -> Option<()> {
        let mut running = self.running();
        let mut state = self.state();
        let queue = self.queue.clone();
        let now = self.queue.clock.now();
        state.end_apply(&queue);
        state.batch.next_decision();
        self.has_next(&state, now).then_some(())?;
        let (call, Candidate { ticket, context }) = queue.state().waiting.pop_first()?;
        let at = state.committed;
        let start = state.batch.start;
        let evicted = self.evicted.clone();
        let mut builder = TransactionBuilder::new(queue.partition, at);
        builder.time_left = ticket.timeout.map(|timeout| (ticket.submitted + timeout).since(now));
        builder.trial = Some(trial.clone());
        builder.gate.clone_from(&ticket.gate);
        let span = tracing::debug_span!(parent: &ticket.span, "waltz.execute", %at);
        let mut execution =
            Running::new(Due { call, context, builder, span, interrupt: evicted.clone() }, now);
        queue.shared.telemetry.add(Count::Executions, 1);
        state.stage.advance(Stage::Deciding(Deciding { ticket, began: now, has_read: false }));
        *running = Some(Box::pin(async move {
            let mut executed = poll_fn(|cx| trial.enter(|| execution.poll(cx))).await;
            let mut names = Vec::new();
            if let Ran::Named(given, ran) = executed.ran {
                names = given;
                executed.ran = *ran;
            }
            let mut is_current = trial.host.has_read();
            if let Ran::Append { at: declared, .. } = &mut executed.ran {
                is_current &= declared.is_none();
                *declared = (!is_current).then(|| declared.map_or(at, |declared| declared.min(at)));
            }
            let is_in_time = !evicted.is_raised();
            let looked_up =
                evicted.run(pin!(queue.look_up(&mut executed.ran, &names, start))).await;
            if let Some(Err(error)) = looked_up {
                executed.ran = Ran::Failed(error);
            }
            Decided {
                executed,
                names: names.iter().map(|name| name.lock.id()).collect(),
                is_current,
                is_in_time,
            }
        }));
        Some(())
    }

    pub(super) async fn decide(&self, trial: Trial) -> TrialReply {
        if self.begin_decision(trial).is_none() {
            return TrialReply::Decided { count: 0, end: self.state().batch.end() };
        }
        let deciding = poll_fn(|cx| {
            let mut running = self.running();
            let Some(decision) = running.as_mut() else {
                return Poll::Ready(TrialReply::Interrupted);
            };
            let decided = ready!(decision.as_mut().poll(cx));
            *running = None;
            Poll::Ready(self.end_decision(decided))
        });
        self.left.run(pin!(deciding)).await.unwrap_or_else(|| self.detach_decision())
    }

    fn end_decision(
        &self,
        Decided { executed, names, is_current, is_in_time }: Decided,
    ) -> TrialReply {
        let mut state = self.state();
        let queue = &*self.queue;
        let Stage::Deciding(Deciding { ticket, began, .. }) = state.stage.advance(Stage::Open)
        else {
            unreachable!("a decision runs only while its trial is deciding");
        };
        let took = queue.clock.now().since(began);
        queue.shared.telemetry.executions.record(took);
        if self.left.is_raised() {
            run_again(queue, ticket, executed, TrialError::KeepsLeaving);
        } else if self.evicted.is_raised() && is_in_time {
            let reason = "the log does not answer the search for its request name or its conflicts, or the registration of its timers' and messages' workers";
            run_again(queue, ticket, executed, TrialError::Unavailable(reason.to_owned()));
        } else if self.evicted.is_raised() {
            queue.report(vec![Executed {
                ran: Ran::Failed(TrialError::TooSlow(took).into()),
                ..executed
            }]);
        } else {
            queue.state().decision_pace.record(took);
            let records = match executed {
                Executed { call, context: Some(context), ran } if queue.is_wanted(call) => {
                    state.batch.add(queue, Candidate { ticket, context }, ran, &names, is_current)
                }
                // The decision has panicked, or its call has ended.
                executed => {
                    queue.report(vec![executed]);
                    Vec::new()
                }
            };
            let count = state.begin_apply(records, Records::Tried, queue.clock.now());
            return TrialReply::Decided { count, end: state.batch.end() };
        }
        state.stage.advance(Stage::Over);
        TrialReply::Interrupted
    }

    /// Lets the running decision, if there is one, go on outside of the trial.
    pub(super) fn detach_decision(&self) -> TrialReply {
        let mut running = self.running();
        let mut state = self.state();
        let ended = state.abandon(&self.queue, Stage::Over);
        if let (Some(mut decision), Stage::Deciding(Deciding { ticket, .. })) =
            (running.take(), ended)
        {
            let queue = self.queue.clone();
            let evicted = self.evicted.clone();
            (self.queue.spawn)(Box::pin(async move {
                let decided = match queue.closing.run(pin!(&mut decision)).await {
                    Some(decided) => decided,
                    None => {
                        evicted.raise();
                        decision.await
                    }
                };
                run_again(&queue, ticket, decided.executed, TrialError::KeepsLeaving);
            }));
        }
        TrialReply::Interrupted
    }
}

/// Discards the result of a decision that its trial could not wait for. In the end it fails with `error`.
fn run_again(queue: &Queue, mut ticket: Ticket, mut executed: Executed, error: TrialError) {
    ticket.setbacks += 1;
    if ticket.setbacks > MOST_SETBACKS {
        executed.ran = Ran::Failed(error.into());
    } else if let Some(context) = executed.context.take() {
        return queue.push_again(Candidate { ticket, context });
    }
    queue.report(vec![executed]);
}

impl Queue {
    /// Searches the log for what the server will not check: the request's names, and conflicts between an older mark and
    /// the trial's. If there is no such conflict, the decision holds at the trial's mark. Also registers the holds of
    /// its timers and messages.
    async fn look_up(&self, ran: &mut Ran, names: &[RequestName], start: Mark) -> Done {
        // A replica that can't be read says nothing about the decision, so the caller may try again.
        let unread = |error: OnceError| match error {
            OnceError::Search(cause) if names.is_empty() || cause.kind() == ErrorKind::Failed => {
                TrialError::Unavailable(format!("the log can't be searched: {cause}")).into()
            }
            error => CallbackError::from(error),
        };
        let client = || (self.handle)().ok_or(OnceError::from(AppendError::Closed));
        if !names.is_empty()
            && let Some(id) =
                client()?.earlier_attempt(self.partition, names).await.map_err(unread)?
        {
            return Err(Repeated(id).into());
        }
        if let Ran::Append { draft, at: Some(at), unless } = ran
            && *at < start
            && (self.planted.has(ClientBug::RaiseMarkUnchecked)
                || !client()?
                    .has_conflict(self.partition, draft, unless.as_ref(), *at, start)
                    .await
                    .map_err(unread)?)
        {
            *at = start;
        }
        if let Ran::Append { draft, .. } = ran
            && holds::are_missing(&self.shared, self.partition, draft, self.clock.now())
        {
            holds::register_for(&client()?, self.partition, ran).await?;
        }
        Ok(())
    }
}
