//! Runs one trial: answers the database integration's requests, and bounds the time of decisions and of the append.
//!
//! The integration may call from a thread without a runtime, so only the applier's task has a timer.

mod decision;

use std::future::poll_fn;
use std::panic::RefUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use waltz_core_client::{TrialReply, TrialRequest, TrialVerdict};
use waltz_protocol::id::Mark;
use waltz_protocol::time::Time;
use waltz_runtime::Timer;

use self::decision::Decided;
use super::batch::Batch;
use super::queue::{Queue, Ticket};
use crate::connection::driver::Event;
use crate::connection::dynamic::{AnyCallbacks, Boxed, Done};
use crate::connection::interrupt::Interrupt;
use crate::connection::telemetry::Count;
use crate::values::error::CallbackError;
use crate::values::planted::ClientBug;
use crate::values::stall::{DatabaseWentBack, is_caused_by};
use crate::values::transaction::{Guess, Transaction};
use crate::values::trial::{Host, Resource, Trial};

const TICK: Duration = Duration::from_millis(25);
/// The database ends a transaction that is idle for 5 s.
const LONGEST_DECISION: Duration = Duration::from_secs(4);
/// A decision may take this long, whatever the timeouts of other calls are.
const SHORT_DECISION: Duration = Duration::from_millis(250);
const LONGEST_APPEND: Duration = Duration::from_secs(2);
/// After this many restarts a decision is tried alone. It fails at the next one once it is as old as
/// [`LONGEST_DECISION`], and at the latest after [`MOST_SETBACKS`].
const FEW_SETBACKS: u32 = 3;
const MOST_SETBACKS: u32 = 20;

struct TrialHost {
    queue: Arc<Queue>,
    state: Mutex<State>,
    /// The running decision. It is kept here so that its context is recovered even if the integration stops polling.
    running: Mutex<Option<Boxed<'static, Decided>>>,
    evicted: Interrupt,
    left: Interrupt,
    append_is_overdue: Interrupt,
}

/// Its locks ignore poisoning, and a panic ends the trial.
impl RefUnwindSafe for TrialHost {}

#[derive(Default)]
struct State {
    batch: Batch,
    /// The running decision, and when it began.
    deciding: Option<(Ticket, Time)>,
    has_read: bool,
    /// The mark that other connections see.
    committed: Mark,
    /// The last transaction that the trial applies from the log.
    caught_up_to: Option<Mark>,
    /// The time of the latest `HasNext`.
    asked: Time,
    to_apply: Vec<Transaction>,
    appending_since: Option<Time>,
    /// Whether the log has committed the trial, and the database has not.
    needs_commit: bool,
    resource: Option<Resource>,
    /// Whether no decision may begin any more, not even after a restart.
    is_over: bool,
}

/// Ends a trial, also if the applier is interrupted or the callbacks panic.
struct Ending(Arc<TrialHost>);

impl Queue {
    /// Runs one trial. Fails only if the database has gone back.
    pub(crate) async fn run(
        self: &Arc<Self>,
        callbacks: &dyn AnyCallbacks,
        applied: Mark,
        timer: &mut impl Timer,
    ) -> Done {
        let [evicted, left, append_is_overdue] = [(); 3].map(|()| Interrupt::new());
        let (queue, (state, running)) = (self.clone(), Default::default());
        let host =
            Ending(Arc::new(TrialHost { queue, state, running, evicted, left, append_is_overdue }));
        let trial =
            Trial { client: self.client, partition: self.partition, applied, host: host.0.clone() };
        let began = timer.now();
        let (mut running, mut tick) = (callbacks.run_trial(trial), began + TICK);
        let result = poll_fn(|cx| {
            let polled = running.as_mut().poll(cx);
            while polled.is_pending() && timer.poll_until(cx, Some(tick)).is_ready() {
                let now = timer.now().max(tick);
                host.0.bound_waits(now);
                tick = now + TICK;
            }
            polled
        })
        .await;
        drop(host);
        match result {
            Err(error) if !is_caused_by::<DatabaseWentBack>(&error) => {
                self.shared.mark_checks.check_all();
                self.fail_since(began, &error.to_string());
                Ok(())
            }
            other => other,
        }
    }
}

impl TrialHost {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn running(&self) -> MutexGuard<'_, Option<Boxed<'static, Decided>>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn bound_waits(&self, now: Time) {
        let (state, queue) = (self.state(), &self.queue);
        if state.appending_since.is_some_and(|since| now.since(since) > LONGEST_APPEND)
            && !queue.planted.has(ClientBug::HoldMarkWithoutLog)
        {
            self.append_is_overdue.raise();
        }
        let Some((ticket, began)) = &state.deciding else { return };
        let (is_wanted, known) = (queue.is_wanted(ticket.call), queue.state());
        let others = known.waiting.values().map(|one| &one.ticket).chain(state.batch.tickets());
        let limit = match is_wanted {
            true => others.filter_map(|other| Some(SHORT_DECISION.max(other.timeout? / 2))).min(),
            false => Some(TICK),
        };
        let limit = limit.unwrap_or(LONGEST_DECISION).max(4 * known.decision_pace.typical());
        if now.since(*began) > limit.min(LONGEST_DECISION)
            && !queue.planted.has(ClientBug::AwaitSlowDecision)
        {
            self.evicted.raise();
        }
    }

    fn has_next(&self, state: &State, now: Time) -> bool {
        self.queue.shed(now, !state.batch.is_empty());
        !state.is_over && state.batch.takes_next(&self.queue, now)
    }

    fn start(&self, mark: Mark, snapshot_after: Option<Duration>, now: Time) -> TrialReply {
        let mut state = self.state();
        assert!(state.batch.is_empty(), "a trial restarts before it locks the mark again");
        state.batch = Batch::new(mark, now, snapshot_after.map(|after| state.asked + after));
        let missing = self.has_next(&state, now).then(|| self.queue.missing_at(mark));
        let Some(missing) = missing.flatten() else { return TrialReply::No };
        state.committed = mark;
        state.batch.is_closed = self.queue.only_catches_up(missing.len());
        state.caught_up_to = missing.last().map(|last| last.id().mark());
        (state.batch.start, state.to_apply) =
            (state.caught_up_to.unwrap_or(mark), self.queue.to_apply(&missing));
        TrialReply::Decided { count: state.to_apply.len(), end: state.batch.start }
    }

    /// Counts a restart against the latest decision, and returns whether that has to fail.
    fn suspect(&self, now: Time) -> bool {
        let batch = &mut self.state().batch;
        let is_only = batch.tickets().count() == 1;
        let Some(ticket) = batch.latest() else { return false };
        ticket.setbacks += 1;
        ticket.is_alone |= ticket.setbacks >= FEW_SETBACKS;
        let is_old = now.since(ticket.submitted) > LONGEST_DECISION;
        is_only && ticket.setbacks > if is_old { FEW_SETBACKS } else { MOST_SETBACKS }
    }

    async fn append(&self) -> TrialReply {
        let ((sender, verdict), queue) = (oneshot::channel(), &*self.queue);
        {
            let mut state = self.state();
            let Some(appending) = state.batch.take_append(queue, sender) else {
                return state.caught_up_to.map_or(TrialReply::No, TrialReply::Commit);
            };
            state.appending_since = Some(queue.clock.now());
            queue.tell(Event::AppendTrial(Box::new(appending)));
        }
        let verdict = self.append_is_overdue.run(pin!(verdict)).await.and_then(Result::ok);
        let mut state = self.state();
        match state.appending_since.take().and(verdict) {
            Some(TrialVerdict::Committed(last)) => {
                let last = last.mark();
                {
                    let mut known = queue.state();
                    known.has_other_writers = last != state.batch.end();
                    known.trial_pace.record(queue.clock.now().since(state.batch.began));
                }
                // The callers get their outcomes before the next trial begins.
                queue.wait_for(last);
                queue.shared.telemetry.add(Count::Trials, 1);
                state.needs_commit = true;
                if state.batch.committed(queue, last) {
                    return TrialReply::Commit(last);
                }
            }
            Some(TrialVerdict::Conflict(_)) => queue.state().has_other_writers = true,
            _ => {}
        }
        TrialReply::No
    }
}

impl Host for TrialHost {
    fn answer(&self, trial: Trial, request: TrialRequest) -> Boxed<'_, TrialReply> {
        let (queue, now) = (&*self.queue, self.queue.clock.now());
        let is_yes = match request {
            TrialRequest::Decide => return Box::pin(self.decide(trial)),
            TrialRequest::Append => return Box::pin(self.append()),
            TrialRequest::HasNext => {
                let mut state = self.state();
                state.asked = now;
                self.has_next(&state, now)
            }
            TrialRequest::Suspect => self.suspect(now),
            TrialRequest::Start { mark, snapshot_after } => {
                return Box::pin(std::future::ready(self.start(mark, snapshot_after, now)));
            }
            TrialRequest::Defer => {
                let mut state = self.state();
                if !std::mem::replace(&mut state.is_over, true) {
                    queue.wait_for(state.batch.start);
                }
                true
            }
            TrialRequest::Restart => {
                std::mem::take(&mut self.state().batch).dissolve(queue);
                true
            }
            TrialRequest::Committed(mark) => {
                let mut state = self.state();
                if std::mem::take(&mut state.needs_commit) {
                    queue.state().stored = mark;
                } else if state.caught_up_to.is_some() {
                    queue.state().stored = mark;
                    queue.caught_up();
                }
                true
            }
            _ => false,
        };
        Box::pin(std::future::ready(if is_yes { TrialReply::Yes } else { TrialReply::No }))
    }

    fn record(&self, index: usize) -> Transaction {
        self.state().to_apply[index].clone()
    }

    fn reject(&self, error: CallbackError) {
        self.state().batch.reject(error);
    }

    fn offer(&self, resource: Resource) {
        self.state().resource = Some(resource);
    }

    fn offered(&self) -> Option<Resource> {
        self.state().resource.clone()
    }

    fn mark_as_read(&self) {
        self.state().has_read = true;
    }

    fn has_read(&self) -> bool {
        self.state().has_read
    }

    fn leave(&self) {
        if self.state().deciding.is_some() {
            self.left.raise();
        }
    }
}

impl Drop for Ending {
    fn drop(&mut self) {
        let (host, queue) = (&*self.0, &*self.0.queue);
        host.detach_decision();
        host.left.raise();
        host.append_is_overdue.raise();
        let mut state = host.state();
        (state.resource, state.appending_since, state.caught_up_to) = (None, None, None);
        queue
            .shared
            .telemetry
            .add(Count::TrialRollbacks, std::mem::take(&mut state.needs_commit).into());
        let batch = std::mem::take(&mut state.batch);
        drop(state);
        if batch.guess() == Guess::Unknowable
            && !std::mem::replace(&mut queue.state().has_warned_of_times, true)
        {
            tracing::warn!(
                partition = %queue.partition,
                "`apply` reads the commit time or the ReqId, which a trial can't know, so such decisions are tried one at a time and applied twice; put the time into the event instead"
            );
        }
        batch.dissolve(queue);
    }
}
