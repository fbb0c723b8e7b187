//! Runs a Python or Java decision as a `TransactionContext`. The binding calls `next` repeatedly, and receives a
//! request to execute the decision, a conflict notification, or the outcome. After a failure of the application,
//! `repeated` returns the earlier transaction if the decision was discarded because of its request name.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::task::{Context, Poll, Waker};

use futures_util::future::BoxFuture;
use waltz_client::errors::{Conflict, SubmitError};
use waltz_client::{
    CallbackError, Client, Mark, Outcome, PartitionId, SubmitOptions, TransactionBuilder,
    TransactionContext, TransactionId,
};

use crate::asking::{Answer, Asker, Asking};
use crate::engine::{Listener, locked};
use crate::trial::tried_decision;
use crate::value::call::{Call, Ended};
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, list};

/// Dropping it withdraws the decision.
pub(crate) struct Submitted {
    /// `None` once it has ended.
    in_flight: Mutex<Option<InFlight>>,
    repeated: OnceLock<TransactionId>,
    pub(crate) exchange: Arc<Mutex<Exchange>>,
}

struct InFlight {
    submission: BoxFuture<'static, Outcome>,
    /// Kept until the conflicts before it are told.
    outcome: Option<Outcome>,
}

/// What the client's thread and the caller share. It needs fewer allocations than a channel for each decision.
#[derive(Default)]
pub(crate) struct Exchange {
    /// How many conflicts the caller has not been told.
    conflicts: usize,
    /// The executions that the caller has not fetched. They follow the conflicts.
    executions: VecDeque<Execution>,
    /// The latest execution outside a trial, which fails when the caller leaves.
    untried: Weak<Asker>,
    /// Who waits for the next step.
    waker: Option<Waker>,
    has_caller_left: bool,
    is_applied: bool,
    /// The partition and mark of the last execution, and the id of its transaction, for the checks of tests.
    pub(crate) last_execution: Option<(PartitionId, Mark, Option<TransactionId>)>,
}

/// What takes an execution's answer, its mark, and its number in a trial.
type Execution = (Arc<Asker>, Mark, Option<u64>);

/// Changes the exchange, and then wakes the caller.
fn wake_after(exchange: &Mutex<Exchange>, change: impl FnOnce(&mut Exchange)) {
    let mut exchange = locked(exchange);
    change(&mut exchange);
    let waker = exchange.waker.take();
    drop(exchange);
    waker.into_iter().for_each(Waker::wake);
}

/// Reports that a transaction was committed or applied. It uses the client's task queue, so that these reports are
/// ordered with the task that applies the transaction.
pub(crate) struct Reporter {
    pub(crate) tasks: Asking,
    pub(crate) number: u64,
}

impl Submitted {
    pub(crate) fn new(
        client: &Client,
        (partition, options): (PartitionId, SubmitOptions),
        closing: Listener,
        reporter: Option<Reporter>,
    ) -> Self {
        Self::start(partition, closing, reporter, |decision| {
            let submission = client.submit_with(decision, options);
            let client = client.clone();
            async move {
                match submission.await {
                    Outcome::Failed(error @ SubmitError::Deadline) => {
                        Outcome::Failed(with_stall(error, &client, partition))
                    }
                    outcome => outcome,
                }
            }
        })
    }

    /// Has `submit` submit the decision.
    pub(crate) fn start<F: Future<Output = Outcome> + Send + 'static>(
        partition: PartitionId,
        closing: Listener,
        reporter: Option<Reporter>,
        submit: impl FnOnce(Decision) -> F,
    ) -> Self {
        let exchange = Arc::<Mutex<Exchange>>::default();
        let decision = Decision { partition, exchange: exchange.clone(), closing, reporter };
        let in_flight = InFlight { submission: Box::pin(submit(decision)), outcome: None };
        Self { in_flight: Mutex::new(Some(in_flight)), repeated: OnceLock::new(), exchange }
    }

    /// Withdraws the decision unless it has ended. A tried execution that was fetched still uses the trial's connection,
    /// so the client waits until it returns or is evicted.
    fn leave(&self) {
        drop(locked(&self.in_flight).take());
        wake_after(&self.exchange, |exchange| {
            exchange.has_caller_left = true;
            exchange.executions.clear();
            exchange.untried.upgrade().into_iter().for_each(|asker| asker.give_up());
        });
    }

    fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Ended> {
        let mut state = locked(&self.in_flight);
        let Some(in_flight) = &mut *state else { return Poll::Ready(Err(Fault::closed())) };
        if in_flight.outcome.is_none()
            && let Poll::Ready(outcome) = in_flight.submission.as_mut().poll(cx)
        {
            in_flight.outcome = Some(outcome);
        }
        let mut exchange = locked(&self.exchange);
        if exchange.conflicts > 0 {
            exchange.conflicts -= 1;
            return Poll::Ready(Ok(list!["conflict"]));
        }
        // An execution that was not fetched before the outcome is of no use.
        let Some(outcome) = in_flight.outcome.take() else {
            if let Some((asker, mark, number)) = exchange.executions.pop_front() {
                return Poll::Ready(Ok(list!["execute", asker, mark, number]));
            }
            exchange.waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        if let (Outcome::Committed(id), Some((_, _, committed))) =
            (&outcome, &mut exchange.last_execution)
        {
            *committed = Some(*id);
        }
        let is_applied = exchange.is_applied;
        exchange.waker = None;
        drop((exchange, state));
        self.leave();
        Poll::Ready(match outcome {
            Outcome::Committed(id) => Ok(list!["end", id, is_applied]),
            Outcome::Ignored => Ok(list!["end", (), false]),
            Outcome::Failed(error) => {
                error.repeated().into_iter().for_each(|id| _ = self.repeated.set(id));
                Err(error.into())
            }
            Outcome::InDoubt(attempt) => Err(attempt.into()),
            Outcome::Abandoned => Err(Fault::abandoned()),
        })
    }
}

/// Says why the partition is stalled or not mounted, if it is. The Rust error has no room for that.
fn with_stall(deadline: SubmitError, client: &Client, partition: PartitionId) -> SubmitError {
    let problem = || client.health().partitions.remove(&partition)?.problem;
    match client.standstills().remove(&partition).or_else(problem) {
        Some(why) => SubmitError::Context(Fault::timed_out(format!("{deadline}: {why}")).into()),
        None => deadline,
    }
}

impl Drop for Submitted {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Target for Submitted {
    fn call(self: Arc<Self>, name: &str, _: Arguments) -> Result<Call, Fault> {
        match name {
            "next" => Ok(Call::polled(poll_fn(move |cx| self.poll_next(cx)))),
            "repeated" => Ok(Call::answer(self.repeated.get().copied())),
            "cancel" => {
                self.leave();
                Ok(Call::answer(()))
            }
            _ => Err(Fault::unknown(name)),
        }
    }
}

pub(crate) struct Decision {
    partition: PartitionId,
    exchange: Arc<Mutex<Exchange>>,
    closing: Listener,
    reporter: Option<Reporter>,
}

impl Decision {
    fn report(&self, event: &str) {
        if let Some(Reporter { tasks, number }) = &self.reporter {
            tasks.tell(list![event, self.partition, *number]);
        }
    }
}

impl TransactionContext for Decision {
    fn partition(&self, _: u32) -> PartitionId {
        self.partition
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let mark = builder.high_water_mark();
        let tried = builder.trial().and_then(tried_decision);
        let number = tried.as_ref().map(|tried| tried.number);
        let (asker, answer) = Asker::new();
        let asking = async {
            wake_after(&self.exchange, |exchange| {
                if !exchange.has_caller_left {
                    exchange.untried =
                        number.map_or_else(|| Arc::downgrade(&asker), |_| Weak::new());
                    exchange.executions.push_back((asker, mark, number));
                }
            });
            answer.await.ok()
        };
        let answer = Answer::unless_closing(&self.closing, asking).await;
        locked(&self.exchange).last_execution = Some((self.partition, mark, None));
        if tried.is_some_and(|tried| tried.guard.has_read()) {
            builder.note_database_read();
        }
        answer.build(builder)
    }

    fn on_lock_failure(&mut self, _: &Conflict) {
        if self.reporter.is_some() {
            wake_after(&self.exchange, |exchange| exchange.conflicts += 1);
        }
    }

    fn on_completion(&mut self, committed: bool) {
        if committed {
            self.report("committed");
        }
    }

    fn on_application(&mut self) {
        locked(&self.exchange).is_applied = true;
        self.report("applied");
    }
}

impl Drop for Decision {
    fn drop(&mut self) {
        self.report("gone");
    }
}
