//! The building blocks of all operations: transactions, statements, and retries.

use waltz_protocol::id::{CreationId, PartitionId, TransactionId};

use crate::backoff::Backoff;
use crate::error::Error;
use crate::failure::{Failure, Severity};
use crate::guard::Guard;
use crate::marks::{Marks, Options};
use crate::operation::{Mode, Port, Reply, Rows, Step};
use crate::statement::{self, Layout, Purpose, Statement};

/// The state of one operation.
pub(crate) struct Session<E> {
    pub(crate) marks: Marks,
    pub(crate) port: Port<E>,
    pub(crate) guard: Guard,
    pub(crate) backoff: Backoff,
    /// `Some` while the driver holds a connection; `Some(true)` if it has to be discarded.
    discard: Option<bool>,
}

/// Why one try of an operation did not succeed.
pub(crate) enum Setback<E> {
    /// Another try may succeed.
    Transient { severity: Severity, reason: String, cause: Option<E> },
    /// The operation ends with this error.
    Final(Error<E>),
}

impl<E> Setback<E> {
    pub(crate) fn transient(reason: &str) -> Self {
        Self::Transient { severity: Severity::Contention, reason: reason.to_owned(), cause: None }
    }
}

impl<E> From<Error<E>> for Setback<E> {
    fn from(error: Error<E>) -> Self {
        Self::Final(error)
    }
}

/// Evaluates one try of an operation until it succeeds or fails for good. The connection is
/// released after each try that fails.
macro_rules! retry {
    ($session:ident, $one_try:expr) => {
        loop {
            match $one_try.await {
                Ok(result) => break Ok(result),
                Err(setback) => {
                    if let Err(error) = $session.recover(setback).await {
                        break Err(error);
                    }
                }
            }
        }
    };
}
pub(crate) use retry;

impl<E> Session<E> {
    pub(crate) fn new(marks: Marks, port: Port<E>, guard: Guard) -> Self {
        Self { marks, port, guard, backoff: Backoff::default(), discard: None }
    }

    pub(crate) fn options(&self) -> &Options {
        self.marks.options()
    }

    /// The log that the client follows in a partition, if the table stores it.
    pub(crate) fn followed(&self, partition: PartitionId) -> Option<CreationId> {
        self.marks.known().logs.get(&partition).copied()
    }

    pub(crate) async fn begin(&mut self, mode: Mode) -> Result<(), Setback<E>> {
        self.begin_with(mode, statement::begin(self.options(), mode)).await
    }

    pub(crate) async fn begin_with(
        &mut self,
        mode: Mode,
        statements: Vec<String>,
    ) -> Result<(), Setback<E>> {
        assert!(self.discard.is_none(), "an operation holds one connection at a time");
        self.discard = Some(false);
        self.guard.reset();
        let Reply::Failed(failure, cause) = self.port.ask(Step::Begin { mode, statements }).await
        else {
            return Ok(());
        };
        // Some of the statements may have been executed.
        self.discard = Some(true);
        let severity = failure.severity_at_begin(self.options().dialect);
        let action = if mode == Mode::Autocommit { "connect" } else { "begin a transaction" };
        Err(self.setback(action, severity, failure, cause))
    }

    /// Executes a statement. `action` completes "could not ..." in its error.
    pub(crate) async fn execute(
        &mut self,
        action: &'static str,
        layout: Layout,
        purpose: Purpose,
    ) -> Result<Rows, Setback<E>> {
        let statement = Statement::new(self.options(), layout, purpose);
        self.perform(action, Step::Execute(statement)).await
    }

    pub(crate) async fn commit(&mut self) -> Result<(), Setback<E>> {
        self.perform("commit", Step::Commit).await.map(drop)
    }

    async fn perform(&mut self, action: &'static str, step: Step) -> Result<Rows, Setback<E>> {
        assert!(self.discard.is_some(), "statements need a connection");
        match self.port.ask(step).await {
            Reply::Failed(failure, cause) => {
                let severity = failure.severity(self.options().dialect);
                Err(self.setback(action, severity, failure, cause))
            }
            Reply::Rows(rows) => Ok(rows),
            _ => Ok(Rows::default()),
        }
    }

    fn setback(
        &mut self,
        action: &'static str,
        severity: Severity,
        Failure { message: reason, .. }: Failure,
        cause: E,
    ) -> Setback<E> {
        match severity {
            Severity::Permanent => Error::Database { action, reason, cause }.into(),
            _ => self.transient(severity, reason, Some(cause)),
        }
    }

    /// Notes a transient failure of the connection that the driver holds.
    pub(crate) fn transient(
        &mut self,
        severity: Severity,
        reason: String,
        cause: Option<E>,
    ) -> Setback<E> {
        self.discard = self.discard.map(|discard| discard || severity != Severity::Contention);
        Setback::Transient { severity, reason, cause }
    }

    /// Gives the connection back, if the driver holds one.
    pub(crate) async fn release(&mut self) {
        if let Some(discard) = self.discard.take() {
            self.port.ask(Step::Release { discard }).await;
        }
    }

    /// Releases the connection after a setback, and waits until the next try is due.
    ///
    /// # Errors
    /// When there is no next try.
    pub(crate) async fn recover(&mut self, setback: Setback<E>) -> Result<(), Error<E>> {
        if matches!(&setback, Setback::Final(error) if error.went_back()) {
            // The connection may lead to a standby that lags, while new ones reach the primary.
            self.discard =
                self.discard.map(|discard| discard || !self.options().dialect.has_one_writer());
        }
        self.release().await;
        let (reason, cause) = match setback {
            Setback::Transient { reason, cause, .. } => (reason, cause),
            Setback::Final(error) => return Err(error),
        };
        let (now, options) = (self.port.now(), self.marks.options());
        let pause = self.backoff.failed(now, options, &mut self.marks.known().random);
        let pause = pause.ok_or(Error::Unavailable { timeout: options.timeout, reason, cause })?;
        if !pause.is_zero() {
            self.port.ask(Step::Sleep(pause)).await;
        }
        Ok(())
    }

    pub(crate) async fn warn(&mut self, text: String) {
        self.port.ask(Step::Warn(text)).await;
    }
}

/// Converts an id to a `BIGINT` whose claim is one, too.
pub(crate) fn bigint<E>(partition: PartitionId, id: TransactionId) -> Result<i64, Error<E>> {
    i64::try_from(id.0).ok().filter(|id| *id < i64::MAX).ok_or(Error::TooLarge { partition, id })
}
