//! Runs a Python or Java decision as a `TransactionContext`. The binding calls `next` repeatedly, and receives a
//! request to execute the decision, a conflict notification, or the outcome. After a failure of the application,
//! `repeated` returns the earlier transaction if the decision was discarded because of its request name.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};

use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use waltz_client::errors::{Conflict, SubmitError};
use waltz_client::{
    CallbackError, Client, Mark, Outcome, PartitionId, SubmitOptions, TransactionBuilder,
    TransactionContext, TransactionId,
};

use crate::asking::Asking;
use crate::engine::{Listener, locked};
use crate::trial::tried_decision;
use crate::value::call::{Call, Ended};
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

/// The step that asks the language to execute the decision.
const EXECUTE: &str = "execute";

/// The partition and mark of a decision's last execution, and the id of its transaction, for the checks of tests.
pub(crate) type LastExecution = Arc<Mutex<Option<(PartitionId, Mark, Option<TransactionId>)>>>;

/// Dropping it withdraws the decision.
pub(crate) struct Submitted {
    /// `None` once it has ended.
    in_flight: Mutex<Option<InFlight>>,
    repeated: OnceLock<TransactionId>,
    pub(crate) last_execution: LastExecution,
}

struct InFlight {
    submission: BoxFuture<'static, Outcome>,
    /// Kept until the conflicts before it are told.
    outcome: Option<Outcome>,
    is_applied: Arc<AtomicBool>,
    steps: mpsc::UnboundedReceiver<Value>,
    /// Who waits for the next step.
    waker: Option<Waker>,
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
        let (tasks, steps) = mpsc::unbounded_channel();
        let asking = Asking { tasks, closing };
        let is_applied = Arc::<AtomicBool>::default();
        let last_execution = LastExecution::default();
        let decision = Decision {
            partition,
            steps: asking,
            reporter,
            is_applied: is_applied.clone(),
            last_execution: last_execution.clone(),
        };
        let submission = Box::pin(submit(decision));
        let in_flight = InFlight { submission, outcome: None, is_applied, steps, waker: None };
        Self { in_flight: Mutex::new(Some(in_flight)), repeated: OnceLock::new(), last_execution }
    }

    fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Ended> {
        let mut state = locked(&self.in_flight);
        let Some(in_flight) = &mut *state else { return Poll::Ready(Err(Fault::closed())) };
        if in_flight.outcome.is_none()
            && let Poll::Ready(outcome) = in_flight.submission.as_mut().poll(cx)
        {
            if let (Outcome::Committed(id), Some((_, _, committed))) =
                (&outcome, &mut *locked(&self.last_execution))
            {
                *committed = Some(*id);
            }
            in_flight.outcome = Some(outcome);
        }
        while let Poll::Ready(Some(step)) = in_flight.steps.poll_recv(cx) {
            // An execution that was not fetched before the deadline is of no use.
            if in_flight.outcome.is_none() || !is_execution(&step) {
                return Poll::Ready(Ok(step));
            }
        }
        let Some(outcome) = in_flight.outcome.take() else {
            in_flight.waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        let is_applied = in_flight.is_applied.load(Ordering::Acquire);
        *state = None;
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

fn is_execution(step: &Value) -> bool {
    matches!(step, Value::List(items) if matches!(&items[..], [Value::Text(name), ..] if name == EXECUTE))
}

impl Target for Submitted {
    fn call(self: Arc<Self>, name: &str, _: Arguments) -> Result<Call, Fault> {
        match name {
            "next" => Ok(Call::polled(poll_fn(move |cx| self.poll_next(cx)))),
            "repeated" => Ok(Call::answer(self.repeated.get().copied())),
            "cancel" => {
                let waker = locked(&self.in_flight).take().and_then(|in_flight| in_flight.waker);
                waker.into_iter().for_each(Waker::wake);
                Ok(Call::answer(()))
            }
            _ => Err(Fault::unknown(name)),
        }
    }
}

pub(crate) struct Decision {
    partition: PartitionId,
    steps: Asking,
    reporter: Option<Reporter>,
    is_applied: Arc<AtomicBool>,
    last_execution: LastExecution,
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
        let task = |asker| list![EXECUTE, asker, mark, number];
        let answer = match number {
            // After its caller has left, a tried decision still uses the connection until it returns or is evicted.
            Some(_) => self.steps.ask_until(task, std::future::pending()).await,
            None => self.steps.ask(task).await,
        };
        *locked(&self.last_execution) = Some((self.partition, mark, None));
        if tried.is_some_and(|tried| tried.guard.has_read()) {
            builder.note_database_read();
        }
        answer.build(builder)
    }

    fn on_lock_failure(&mut self, _: &Conflict) {
        if self.reporter.is_some() {
            self.steps.tell(list!["conflict"]);
        }
    }

    fn on_completion(&mut self, committed: bool) {
        if committed {
            self.report("committed");
        }
    }

    fn on_application(&mut self) {
        self.is_applied.store(true, Ordering::Release);
        self.report("applied");
    }
}

impl Drop for Decision {
    fn drop(&mut self) {
        self.report("gone");
    }
}
