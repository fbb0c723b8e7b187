//! Runs one trial: answers the database integration's requests, and bounds the time of each of its steps.
//!
//! The integration may call from a thread without a runtime, so only the applier's task has a timer.

mod decision;
mod limits;
mod stage;

use std::future::poll_fn;
use std::panic::RefUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use waltz_core_client::{TrialReply, TrialRequest, TrialVerdict};
use waltz_protocol::id::Mark;
use waltz_protocol::time::Time;
use waltz_runtime::Timer;

use self::decision::Decided;
use self::limits::TICK;
use self::stage::{Appending, Records, Stage};
use super::batch::Batch;
use super::queue::Queue;
use crate::connection::driver::Event;
use crate::connection::dynamic::{AnyCallbacks, Boxed, Done};
use crate::connection::interrupt::Interrupt;
use crate::connection::telemetry::Count;
use crate::values::error::CallbackError;
use crate::values::planted::ClientBug;
use crate::values::stall::{DatabaseWentBack, is_caused_by};
use crate::values::transaction::{Guess, Transaction};
use crate::values::trial::{Host, OnInterrupt, Resource, Trial};

/// After this many restarts a decision is tried alone. It fails at the next one once it is as old as
/// [`OLD_DECISION`], and at the latest after [`MOST_SETBACKS`].
const FEW_SETBACKS: u32 = 3;
const MOST_SETBACKS: u32 = 20;
/// The age, counted from its submission, at which a decision gets no more than [`FEW_SETBACKS`].
const OLD_DECISION: Duration = Duration::from_secs(4);
/// A trial that begins this soon after a failed one continues its delay.
const SAME_OUTAGE: Duration = Duration::from_secs(1);

struct TrialHost {
    queue: Arc<Queue>,
    state: Mutex<State>,
    /// The running decision. It is kept here so that its context is recovered even if the integration stops polling.
    running: Mutex<Option<Boxed<'static, Decided>>>,
    evicted: Interrupt,
    left: Interrupt,
    append_is_slow: Notify,
    append_is_overdue: Interrupt,
}

/// Its locks ignore poisoning, and a panic ends the trial.
impl RefUnwindSafe for TrialHost {}

#[derive(Default)]
struct State {
    stage: Stage,
    batch: Batch,
    /// The mark that other connections see.
    committed: Mark,
    /// The last transaction that the trial applies from the log, before its decisions or in place of its own records.
    caught_up_to: Option<Mark>,
    /// The time of the latest `HasNext`.
    asked: Time,
    to_apply: Vec<Transaction>,
    on_interrupt: Option<OnInterrupt>,
    resource: Option<Resource>,
}

/// Ends a trial, also if the applier is interrupted or the callbacks panic.
struct Ending(Arc<TrialHost>);

impl Queue {
    /// Runs one trial. Fails only if the database has gone back.
    pub(crate) async fn run(
        self: &Arc<Self>,
        callbacks: &dyn AnyCallbacks,
        applied: Mark,
        timer: &mut dyn Timer,
    ) -> Done {
        let host = Ending(Arc::new(TrialHost {
            queue: self.clone(),
            state: Mutex::default(),
            running: Mutex::default(),
            evicted: Interrupt::new(),
            left: Interrupt::new(),
            append_is_slow: Notify::new(),
            append_is_overdue: Interrupt::new(),
        }));
        let trial =
            Trial { client: self.client, partition: self.partition, applied, host: host.0.clone() };
        let began = timer.now();
        let failing = self.state().failing.take().filter(|it| began.since(it.end) < SAME_OUTAGE);
        let delayed_since = failing.map_or(began, |failing| failing.start);
        let mut running = callbacks.run_trial(trial);
        let mut tick = began + TICK;
        let result = poll_fn(|cx| {
            let polled = running.as_mut().poll(cx);
            while polled.is_pending() && timer.poll_until(cx, Some(tick)).is_ready() {
                let now = timer.now().max(tick);
                host.0.bound_waits(now, delayed_since);
                tick = now + TICK;
            }
            polled
        })
        .await;
        drop(host);
        match result {
            Err(error) if !is_caused_by::<DatabaseWentBack>(&error) => {
                self.state().failing = Some(delayed_since..timer.now());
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

    fn has_next(&self, state: &State, now: Time) -> bool {
        self.queue.shed(now, !state.batch.is_empty());
        !matches!(state.stage, Stage::Over) && state.batch.takes_next(&self.queue, now)
    }

    fn start(&self, mark: Mark, snapshot_after: Option<Duration>, now: Time) -> TrialReply {
        let mut state = self.state();
        let is_restarted =
            matches!(state.stage, Stage::Locking | Stage::Over) && state.batch.is_empty();
        assert!(is_restarted, "a trial restarts before it locks the mark again");
        state.batch = Batch::new(mark, now, snapshot_after.map(|after| state.asked + after));
        let missing = self.has_next(&state, now).then(|| self.queue.missing_at(mark));
        let Some(missing) = missing.flatten() else { return TrialReply::No };
        state.stage.advance(Stage::Open);
        state.committed = mark;
        state.batch.is_closed = self.queue.only_catches_up(missing.len());
        state.caught_up_to = missing.last().map(|last| last.id().mark());
        state.batch.start = state.caught_up_to.unwrap_or(mark);
        state.batch.note_passed(self.queue.passed_events(&missing));
        let count = state.begin_apply(self.queue.to_apply(&missing), Records::Missing, now);
        TrialReply::Decided { count, end: state.batch.start }
    }

    /// Counts a restart against the latest decision, and returns whether that has to fail.
    fn suspect(&self, now: Time) -> bool {
        let batch = &mut self.state().batch;
        let is_only = batch.tickets().count() == 1;
        let Some(ticket) = batch.latest_mut() else { return false };
        ticket.setbacks += 1;
        ticket.is_alone |= ticket.setbacks >= FEW_SETBACKS;
        let is_old = now.since(ticket.submitted) > OLD_DECISION;
        is_only && ticket.setbacks > if is_old { FEW_SETBACKS } else { MOST_SETBACKS }
    }

    /// Has the latest decision tried again by itself. Returns `false` if that has been attempted too often.
    fn retry_alone(&self) -> bool {
        let mut state = self.state();
        state.stop_apply();
        if self.queue.planted.has(ClientBug::FailInSharedTrial) {
            return false;
        }
        let Some(ticket) = state.batch.latest_mut() else { return true };
        ticket.setbacks += 1;
        let was_alone = std::mem::replace(&mut ticket.is_alone, true);
        !was_alone || ticket.setbacks <= MOST_SETBACKS
    }

    async fn append(&self) -> TrialReply {
        let queue = &*self.queue;
        let mut verdict = {
            let mut state = self.state();
            state.end_apply(queue);
            let waiting = match &mut state.stage {
                Stage::Appending(appending) => appending.verdict.take(),
                _ => state.begin_append(queue),
            };
            match waiting {
                Some(verdict) => verdict,
                None => return state.caught_up_to.map_or(TrialReply::No, TrialReply::Commit),
            }
        };
        let mut is_slow = pin!(self.append_is_slow.notified());
        let answer = poll_fn(|cx| match Pin::new(&mut verdict).poll(cx) {
            Poll::Ready(answer) => Poll::Ready(Some(answer)),
            Poll::Pending => is_slow.as_mut().poll(cx).map(|()| None),
        });
        let answer = self.append_is_overdue.run(pin!(answer)).await;
        let mut state = self.state();
        // The trial may have ended meanwhile.
        let Stage::Appending(appending) = &mut state.stage else { return TrialReply::No };
        let answer = match answer {
            Some(None) => {
                appending.verdict = Some(verdict);
                return TrialReply::Pending;
            }
            answer => answer.flatten().and_then(Result::ok),
        };
        let is_committed = matches!(answer, Some(TrialVerdict::Committed(_)));
        state.stage.advance(if is_committed { Stage::Logged } else { Stage::Open });
        match answer {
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
                if state.batch.committed(queue, last) {
                    return TrialReply::Commit(last);
                }
                if let Some(records) = queue.to_apply_again(state.committed, last) {
                    state.caught_up_to = Some(last);
                    queue.shared.telemetry.add(Count::TrialRollbacks, 1);
                    let count = state.begin_apply(records, Records::Again, queue.clock.now());
                    return TrialReply::Decided { count, end: last };
                }
            }
            Some(TrialVerdict::Conflict(_)) => queue.state().has_other_writers = true,
            _ => {}
        }
        TrialReply::No
    }
}

impl State {
    /// Starts the clock for the records that the integration has to apply next.
    fn begin_apply(&mut self, to_apply: Vec<Transaction>, records: Records, since: Time) -> usize {
        self.stage.advance(if to_apply.is_empty() {
            Stage::Open
        } else {
            Stage::Applying { since, records }
        });
        self.to_apply = to_apply;
        self.to_apply.len()
    }

    /// Stops that clock, and returns when it was started.
    fn stop_apply(&mut self) -> Option<Time> {
        let Stage::Applying { since, .. } = self.stage else { return None };
        self.stage.advance(Stage::Open);
        Some(since)
    }

    /// Stops that clock, after the records were applied and their constraints were checked.
    fn end_apply(&mut self, queue: &Queue) {
        if let Some(began) = self.stop_apply() {
            queue.state().apply_pace.record(queue.clock.now().since(began));
        }
    }

    /// Leaves the current stage without a commit of the tried rows.
    fn abandon(&mut self, queue: &Queue, next: Stage) -> Stage {
        let ended = self.stage.advance(next);
        queue.shared.telemetry.add(Count::TrialRollbacks, matches!(ended, Stage::Logged).into());
        ended
    }

    /// Passes the records to the driver, unless there are none.
    fn begin_append(&mut self, queue: &Queue) -> Option<oneshot::Receiver<TrialVerdict>> {
        let (sender, verdict) = oneshot::channel();
        let appending = self.batch.take_append(queue, sender)?;
        let began = queue.clock.now();
        self.stage.advance(Stage::Appending(Appending { began, reported: began, verdict: None }));
        queue.state().is_appending = true;
        queue.tell(Event::AppendTrial(Box::new(appending)));
        Some(verdict)
    }

    /// Forgets the database transaction, and queues its decisions again.
    fn restart(&mut self, queue: &Queue) {
        self.abandon(queue, Stage::Locking);
        self.caught_up_to = None;
        let mut batch = std::mem::take(&mut self.batch);
        batch.protect_members();
        batch.dissolve(queue);
    }
}

impl Host for TrialHost {
    fn answer(&self, trial: Trial, request: TrialRequest) -> Boxed<'_, TrialReply> {
        let queue = &*self.queue;
        let now = self.queue.clock.now();
        let is_yes = match request {
            TrialRequest::Decide => return Box::pin(self.decide(trial)),
            TrialRequest::Append => return Box::pin(self.append()),
            TrialRequest::HasNext => {
                let mut state = self.state();
                state.asked = now;
                self.has_next(&state, now)
            }
            TrialRequest::NextPassedEvent => {
                let event = self.state().batch.next_passed_event();
                return Box::pin(std::future::ready(
                    event.map_or(TrialReply::No, TrialReply::Event),
                ));
            }
            TrialRequest::Suspect => self.suspect(now),
            TrialRequest::RetryAlone => self.retry_alone(),
            TrialRequest::Start { mark, snapshot_after } => {
                return Box::pin(std::future::ready(self.start(mark, snapshot_after, now)));
            }
            TrialRequest::Defer => {
                let mut state = self.state();
                if !matches!(state.abandon(queue, Stage::Over), Stage::Over) {
                    queue.wait_for(state.batch.start);
                }
                true
            }
            TrialRequest::Restart => {
                // The integration may have stopped waiting for a decision.
                let is_deciding = matches!(self.state().stage, Stage::Deciding(_));
                if is_deciding {
                    self.detach_decision();
                }
                self.state().restart(queue);
                true
            }
            TrialRequest::Committed(mark) => {
                let mut state = self.state();
                if let Stage::Logged = state.stage.advance(Stage::Open) {
                    state.batch.rows_committed();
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
        let mut state = self.state();
        state.stop_apply();
        state.batch.reject(error);
    }

    fn offer(&self, resource: Resource) {
        self.state().resource = Some(resource);
    }

    fn offered(&self) -> Option<Resource> {
        self.state().resource.clone()
    }

    fn mark_as_read(&self) {
        if let Stage::Deciding(deciding) = &mut self.state().stage {
            deciding.has_read = true;
        }
    }

    fn has_read(&self) -> bool {
        matches!(&self.state().stage, Stage::Deciding(deciding) if deciding.has_read)
    }

    fn leave(&self) {
        if let Stage::Deciding(_) = self.state().stage {
            self.left.raise();
        }
    }

    fn on_interrupt(&self, interrupt: OnInterrupt) {
        self.state().on_interrupt = Some(interrupt);
    }
}

impl Drop for Ending {
    fn drop(&mut self) {
        let host = &*self.0;
        let queue = &*self.0.queue;
        host.detach_decision();
        host.left.raise();
        host.append_is_overdue.raise();
        let mut state = host.state();
        state.resource = None;
        state.caught_up_to = None;
        queue.shared.trial_delays.trial_ended(queue.partition);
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
