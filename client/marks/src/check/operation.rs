//! The interface between the checks and their driver.

use std::ops::ControlFlow::{Break, Continue};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use waltz_core_client::TrialReply;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::time::{Time, WallTime};

use super::outcome::Outcome;
use super::record::Record;
use crate::backend::Backend;
use crate::guard::Guard;
use crate::operation::{Operation, Port, Reply, Step, Yielded};

/// What the driver of the checks has to do next.
#[derive(Debug)]
pub enum CheckStep<E> {
    /// Perform the step, and call [`CheckOperation::resume`]. It never loads, applies or commits.
    Database(Step),
    /// Wait until the database has applied the log, read the log, and answer [`CheckReply::Log`]. No connection is held.
    ReadLog,
    /// Have the application apply the record with empty caches, and resume.
    Apply(Record),
    /// Have the application apply the records at once, or resume with [`Reply::Declined`].
    ApplyTogether(Vec<Record>),
    /// Execute a decision on the connection, and answer [`CheckReply::Decided`].
    Decide(Rerun),
    /// The checks have ended.
    End(Result<Checked, CheckFailure<E>>),
}

/// Another execution of a decision.
#[derive(Debug, Clone, Copy)]
pub struct Rerun {
    /// The driver's number for the decision.
    pub number: usize,
    /// Its partition.
    pub partition: PartitionId,
    /// The mark that the decision is told.
    pub mark: Mark,
    /// The id that its first record gets.
    pub first: TransactionId,
    /// The commit time that its records get.
    pub time: WallTime,
}

/// The driver's answer to a step that needs the client.
#[derive(Debug)]
pub enum CheckReply {
    /// All records, each partition's in their order, or why they can't be read.
    Log(Result<Vec<Record>, String>),
    /// What the decision has done.
    Decided(Outcome),
}

/// What checks that have passed have covered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checked {
    /// How many transactions of the log the application has applied.
    pub transactions: usize,
    /// How many decisions were executed again and have read the database.
    pub decisions: usize,
}

/// A check has found a mistake, or could not run.
#[derive(Debug)]
pub struct CheckFailure<E> {
    /// The text for the developer.
    pub message: String,
    /// The error of the application or the database, if one is involved.
    pub cause: Option<E>,
}

impl<E> From<String> for CheckFailure<E> {
    fn from(message: String) -> Self {
        Self { message, cause: None }
    }
}

/// Running checks. Like an [`Operation`], they may be dropped at any step.
#[derive(Debug)]
pub struct CheckOperation<E> {
    pub(super) operation: Operation<Result<Checked, CheckFailure<E>>, E>,
    pub(super) mailbox: Arc<Mailbox<E>>,
}

impl<E> CheckOperation<E> {
    /// Advances to the next step. The first call passes [`Reply::Done`].
    ///
    /// # Panics
    /// When the checks have ended.
    pub fn resume(&mut self, now: Time, reply: Reply<E>) -> CheckStep<E> {
        match self.operation.advance(now, reply, TrialReply::No) {
            Break(result) => CheckStep::End(result),
            Continue(Yielded::Step(step)) => CheckStep::Database(step),
            Continue(_) => self.mailbox.lock().0.take().expect("the rules have left a step"),
        }
    }

    /// Like [`Self::resume`], after [`CheckStep::ReadLog`] or [`CheckStep::Decide`].
    pub fn answer(&mut self, now: Time, reply: CheckReply) -> CheckStep<E> {
        self.mailbox.lock().1 = Some(reply);
        self.resume(now, Reply::Done)
    }

    /// The guard for the statements of decisions and of `apply`.
    pub fn guard(&self) -> &Guard {
        self.operation.guard()
    }

    /// The database session of the checks.
    pub fn backend(&self) -> &Backend {
        self.operation.backend()
    }
}

/// Carries the steps and answers that other operations don't have.
#[derive(Debug)]
pub(super) struct Mailbox<E>(Mutex<(Option<CheckStep<E>>, Option<CheckReply>)>);

impl<E> Mailbox<E> {
    pub(super) fn new() -> Self {
        Self(Mutex::new((None, None)))
    }

    pub(super) async fn ask(
        &self,
        port: &Port<E>,
        step: CheckStep<E>,
    ) -> (Reply<E>, Option<CheckReply>) {
        self.lock().0 = Some(step);
        let reply = port.ask_for_check().await;
        (reply, self.lock().1.take())
    }

    fn lock(&self) -> MutexGuard<'_, (Option<CheckStep<E>>, Option<CheckReply>)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
