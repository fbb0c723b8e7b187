//! The interface between the state machine and a driver.
//!
//! The rules are written as `async fn`s, which the compiler turns into state machines. No runtime
//! polls them: [`Operation::resume`] advances one to its next [`Step`], and the only thing that it
//! ever waits for is the driver's [`Reply`]. The same replies at the same times give the same steps.

use std::fmt;
use std::future::poll_fn;
use std::ops::{ControlFlow, Range};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use waltz_core_client::{TrialReply, TrialRequest};
use waltz_protocol::time::Time;

use crate::backend::Backend;
use crate::error::Error;
use crate::failure::Failure;
use crate::guard::Guard;
use crate::statement::{Mode, Statement};

/// What the driver has to do next. Indexes count from the first transaction of the batch, and leave out those
/// that are [`Skipped`](crate::Skipped).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Load the data of these transactions, and reply [`Reply::Loaded`]. No connection is held.
    Load(Range<usize>),
    /// Take a connection, open a transaction as the mode says, and execute the statements.
    Begin {
        /// The kind of transaction.
        mode: Mode,
        /// With [`Options::explicit_begin`](crate::Options::explicit_begin), these open it.
        statements: Vec<String>,
    },
    /// Execute a statement, and reply [`Reply::Rows`].
    Execute(Statement),
    /// Have the application apply one transaction, under the [guard](Operation::guard).
    Apply(usize),
    /// Have the application apply several transactions at once, or reply [`Reply::Declined`].
    ApplyTogether(Range<usize>),
    /// Commit the transaction.
    Commit,
    /// Roll back whatever is open, and give the connection back. It follows every [`Step::Begin`].
    Release {
        /// Close the connection instead of reusing it.
        discard: bool,
    },
    /// Wait. No connection is held.
    Sleep(Duration),
    /// Log a warning.
    Warn(String),
}

/// The outcome of a [`Step`].
#[derive(Debug)]
pub enum Reply<E> {
    /// The step succeeded, and has no result.
    Done,
    /// The requested transactions, or a non-empty prefix of them.
    Loaded(Vec<Loaded>),
    /// The result of a statement.
    Rows(Rows),
    /// The application wants the transactions one by one.
    Declined,
    /// The step failed with this error.
    Failed(Failure, E),
}

/// The result of a statement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rows {
    /// The number of rows that it returned or, if it has no result set, changed.
    pub count: u64,
    /// The first row that it returned; otherwise empty.
    pub first: Vec<Cell>,
}

impl Rows {
    /// The text in a column of the first row, unless it is empty.
    pub(crate) fn text(&self, column: usize) -> Option<&str> {
        match self.first.get(column) {
            Some(Cell::Text(text)) if !text.is_empty() => Some(text),
            _ => None,
        }
    }

    /// The number that a column of the first row has as text.
    pub(crate) fn number(&self, column: usize) -> Option<u64> {
        self.text(column)?.parse().ok()
    }
}

/// A value in a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cell {
    /// `NULL`.
    Null,
    /// An integer.
    Number(i64),
    /// A text.
    Text(String),
}

impl Cell {
    /// Returns the value as a text, or `None` for `NULL`.
    pub fn into_text(self) -> Option<String> {
        match self {
            Self::Null => None,
            Self::Number(number) => Some(number.to_string()),
            Self::Text(text) => Some(text),
        }
    }
}

/// What an operation yields.
#[derive(Debug)]
pub enum Next<T> {
    /// Perform the step, and resume the operation with the reply.
    Step(Step),
    /// The operation has ended. It must not be resumed again.
    End(T),
}

/// A running operation on the marks table, with the result `T` and the driver's error type `E`.
///
/// It may be dropped at any step. The driver then releases the connection itself.
pub struct Operation<T, E> {
    rules: Pin<Box<dyn Future<Output = T> + Send>>,
    port: Port<E>,
    guard: Guard,
    backend: Backend,
}

impl<T, E> Operation<T, E> {
    pub(crate) fn new(
        port: Port<E>,
        guard: Guard,
        backend: Backend,
        rules: impl Future<Output = T> + Send + 'static,
    ) -> Self {
        Self { rules: Box::pin(rules), port, guard, backend }
    }

    /// Advances to the next step. The first call passes [`Reply::Done`].
    ///
    /// # Panics
    /// When the operation has ended.
    pub fn resume(&mut self, now: Time, reply: Reply<E>) -> Next<T> {
        match self.advance(now, reply, TrialReply::No) {
            ControlFlow::Break(result) => Next::End(result),
            ControlFlow::Continue(Yielded::Step(step)) => Next::Step(step),
            ControlFlow::Continue(_) => unreachable!("only a trial talks to the client"),
        }
    }

    pub(crate) fn advance(
        &mut self,
        now: Time,
        reply: Reply<E>,
        answer: TrialReply,
    ) -> ControlFlow<T, Yielded<E>> {
        let longest_step = self.port.longest_step().max(now.since(self.port.now()));
        *self.port.lock() =
            Exchange { now, longest_step, step: None, reply: Some((reply, answer)) };
        match self.rules.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => ControlFlow::Break(result),
            Poll::Pending => ControlFlow::Continue(
                self.port.lock().step.take().expect("the rules only wait for a reply"),
            ),
        }
    }

    /// The guard for the application's statements within this operation's transactions.
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// The database session of this operation.
    pub fn backend(&self) -> &Backend {
        &self.backend
    }

    /// Converts the result.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U + Send + 'static) -> Operation<U, E>
    where
        T: 'static,
    {
        let Self { rules, port, guard, backend } = self;
        Operation::new(port, guard, backend, async move { convert(rules.await) })
    }
}

impl<T, E> fmt::Debug for Operation<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Operation").field("guard", &self.guard).finish_non_exhaustive()
    }
}

/// Passes steps from the rules to [`Operation::resume`], and replies back.
pub(crate) struct Port<E>(Arc<Mutex<Exchange<E>>>);

struct Exchange<E> {
    now: Time,
    longest_step: Duration,
    step: Option<Yielded<E>>,
    reply: Option<(Reply<E>, TrialReply)>,
}

/// What the rules wait for.
pub(crate) enum Yielded<E> {
    Step(Step),
    Ask(TrialRequest),
    Reject(Error<E>),
    /// The checks have left a step in their mailbox.
    Check,
}

impl<E> Port<E> {
    /// Makes the two ends of a port.
    pub(crate) fn pair() -> (Self, Self) {
        let exchange =
            Exchange { now: Time::ZERO, longest_step: Duration::ZERO, step: None, reply: None };
        let shared = Arc::new(Mutex::new(exchange));
        (Self(shared.clone()), Self(shared))
    }

    /// Yields a step to the driver, and returns its reply.
    pub(crate) async fn ask(&self, step: Step) -> Reply<E> {
        self.exchange(Yielded::Step(step)).await.0
    }

    pub(crate) async fn ask_client(&self, request: TrialRequest) -> TrialReply {
        self.exchange(Yielded::Ask(request)).await.1
    }

    pub(crate) async fn reject(&self, error: Error<E>) {
        self.exchange(Yielded::Reject(error)).await;
    }

    pub(crate) async fn ask_for_check(&self) -> Reply<E> {
        self.exchange(Yielded::Check).await.0
    }

    async fn exchange(&self, step: Yielded<E>) -> (Reply<E>, TrialReply) {
        {
            let mut exchange = self.lock();
            exchange.step = Some(step);
            exchange.reply = None;
        }
        poll_fn(|_| self.lock().reply.take().map_or(Poll::Pending, Poll::Ready)).await
    }

    /// The time of the latest reply.
    pub(crate) fn now(&self) -> Time {
        self.lock().now
    }

    /// The longest time between two replies since [`Self::reset_longest_step`].
    pub(crate) fn longest_step(&self) -> Duration {
        self.lock().longest_step
    }

    pub(crate) fn reset_longest_step(&self) {
        self.lock().longest_step = Duration::ZERO;
    }

    fn lock(&self) -> MutexGuard<'_, Exchange<E>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A transaction that a driver has loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Loaded {
    /// The length of its data.
    pub bytes: usize,
    /// Whether the next transaction belongs to the same atomic group.
    pub group_continues: bool,
}
