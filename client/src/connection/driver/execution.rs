//! Executes contexts outside the driver task.
//!
//! Contexts that become due in the same driver turn share tasks, because most finish without waiting and cost less than
//! spawning a task. A context that does wait is moved to its own task.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};

use metrics::Histogram;
use tokio::sync::mpsc::UnboundedSender;
use tracing::Span;
use waltz_core_client::CallId;
use waltz_protocol::time::Time;

use super::Event;
use crate::connection::dynamic::{AnyContext, AnyRuntime, Execution, Ran, said_by};
use crate::connection::interrupt::Interrupt;
use crate::values::context::TransactionBuilder;

/// The maximum number of contexts per task. A long computation delays the later contexts of its task.
const CONTEXTS_PER_TASK: usize = 32;

/// A context to be executed.
pub(crate) struct Due {
    pub(super) call: CallId,
    pub(super) context: Box<dyn AnyContext>,
    pub(super) builder: TransactionBuilder,
    pub(super) span: Span,
    pub(super) interrupt: Interrupt,
}

/// A context that was executed.
pub(crate) struct Executed {
    pub(super) call: CallId,
    /// `None` when it panicked.
    pub(super) context: Option<Box<dyn AnyContext>>,
    pub(super) ran: Ran,
}

/// Spawns tasks that execute the due contexts. `took` records the duration of each execution.
pub(super) fn spawn(
    runtime: &AnyRuntime,
    due: &mut Vec<Due>,
    events: &UnboundedSender<Event>,
    took: &Histogram,
) {
    while !due.is_empty() {
        let share: Vec<Due> = due.drain(..due.len().min(CONTEXTS_PER_TASK)).collect();
        runtime.spawn(execute(runtime.clone(), share, events.clone(), took.clone()));
    }
}

/// Executes contexts in sequence. A context that has to wait moves to its own task, so it delays no others.
async fn execute(
    runtime: AnyRuntime,
    share: Vec<Due>,
    events: UnboundedSender<Event>,
    took: Histogram,
) {
    let timer = runtime.timer();
    let mut now = timer.now();
    let mut ended = Vec::with_capacity(share.len());
    for due in share {
        let mut running = Running::new(due, now);
        match poll_fn(|cx| Poll::Ready(running.poll(cx))).await {
            Poll::Ready(executed) => {
                let began = std::mem::replace(&mut now, timer.now());
                took.record(now - began);
                ended.push(executed);
            }
            Poll::Pending => {
                let events = events.clone();
                let took = took.clone();
                let timer = runtime.timer();
                runtime.spawn(async move {
                    let executed = poll_fn(|cx| running.poll(cx)).await;
                    took.record(timer.now() - running.began);
                    tell(&events, vec![executed]);
                });
            }
        }
    }
    if !ended.is_empty() {
        tell(&events, ended);
    }
}

fn tell(events: &UnboundedSender<Event>, ended: Vec<Executed>) {
    // If the driver has stopped, it has already ended every context.
    let _ = events.send(Event::Executed(ended));
}

/// A context that executes.
pub(super) struct Running {
    call: CallId,
    execution: Pin<Box<dyn Execution>>,
    span: Span,
    began: Time,
}

impl Running {
    pub(super) fn new(due: Due, began: Time) -> Self {
        let Due { call, context, mut builder, span, interrupt } = due;
        builder.is_submitted = true;
        Self { call, execution: context.execute(builder, interrupt), span, began }
    }

    /// Runs the application's code. A panic of it ends the context as failed.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Executed> {
        let Self { call, execution, span, .. } = self;
        let _entered = span.enter();
        let polled = catch_unwind(AssertUnwindSafe(|| execution.as_mut().poll(cx)));
        let (context, ran) = match polled {
            Ok(polled) => {
                let (context, ran) = std::task::ready!(polled);
                (Some(context), ran)
            }
            Err(panic) => {
                let error = format!("the context panicked: {}", said_by(&*panic));
                (None, Ran::Failed(error.into()))
            }
        };
        Poll::Ready(Executed { call: *call, context, ran })
    }
}
