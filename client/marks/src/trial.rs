//! The interface between a [trial](crate::Marks::trial) and its driver.

use std::ops::ControlFlow::{Break, Continue};

use waltz_core_client::{TrialReply, TrialRequest};
use waltz_protocol::time::Time;

use crate::backend::Backend;
use crate::error::Error;
use crate::guard::Guard;
use crate::operation::{Operation, Reply, Step, Yielded};

/// What the driver of a trial has to do next.
#[derive(Debug)]
pub enum TrialStep<E> {
    /// Perform the step, and call [`TrialOperation::resume`]. [`Step::Apply`] counts the latest decision's records.
    Database(Step),
    /// Pass the request to the client, and its reply to [`TrialOperation::answer`]. During [`TrialRequest::Decide`],
    /// lend the connection to the decision, under the guard.
    Ask(TrialRequest),
    /// Have the client fail the latest decision with this error, and resume with [`Reply::Done`].
    Reject(Error<E>),
    /// The trial has ended. An error is one of the database, and fails the decisions that are waiting.
    End(Result<(), Error<E>>),
}

/// A running trial. Like an [`Operation`], it may be dropped at any step.
#[derive(Debug)]
pub struct TrialOperation<E>(pub(crate) Operation<Result<(), Error<E>>, E>);

impl<E> TrialOperation<E> {
    /// Advances to the next step. The first call passes [`Reply::Done`].
    ///
    /// # Panics
    /// When the trial has ended.
    pub fn resume(&mut self, now: Time, reply: Reply<E>) -> TrialStep<E> {
        self.advance(now, reply, TrialReply::No)
    }

    /// Like [`Self::resume`], with the client's reply to [`TrialStep::Ask`].
    pub fn answer(&mut self, now: Time, reply: TrialReply) -> TrialStep<E> {
        self.advance(now, Reply::Done, reply)
    }

    /// The guard for the statements of decisions and of `apply`.
    pub fn guard(&self) -> &Guard {
        self.0.guard()
    }

    /// The database session of this trial.
    pub fn backend(&self) -> &Backend {
        self.0.backend()
    }

    fn advance(&mut self, now: Time, reply: Reply<E>, answer: TrialReply) -> TrialStep<E> {
        match self.0.advance(now, reply, answer) {
            Break(result) => TrialStep::End(result),
            Continue(Yielded::Step(step)) => TrialStep::Database(step),
            Continue(Yielded::Ask(request)) => TrialStep::Ask(request),
            Continue(Yielded::Reject(error)) => TrialStep::Reject(error),
            Continue(Yielded::Check) => unreachable!("a trial runs no checks"),
        }
    }
}
