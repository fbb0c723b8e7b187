//! The building blocks of all operations: transactions, statements, and retries.

use waltz_protocol::id::{CreationId, PartitionId, TransactionId};

use crate::backoff::Backoff;
use crate::dialect::Dialect;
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
    /// Whether a batch of this operation has lost against a concurrent database transaction.
    pub(crate) has_conflicted: bool,
    /// Statements whose results don't matter. They are sent with the next one, if the driver joins statements.
    unsent: Vec<String>,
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
        let (backoff, unsent) = (Backoff::default(), Vec::new());
        Self { marks, port, guard, backoff, has_conflicted: false, unsent, discard: None }
    }

    pub(crate) fn options(&self) -> &Options {
        self.marks.options()
    }

    /// The log that the client follows in a partition, if the table stores it.
    pub(crate) fn followed(&self, partition: PartitionId) -> Option<CreationId> {
        self.marks.known().logs.get(&partition).copied()
    }

    /// Begins a transaction, in which the caller then executes a statement.
    pub(crate) async fn begin(&mut self, mode: Mode) -> Result<(), Setback<E>> {
        let is_exclusive = mode == Mode::Write && self.marks.known().collisions.is_exclusive();
        let statements = statement::begin(self.options(), mode, is_exclusive);
        if !self.marks.joins_statements || self.options().explicit_begin {
            return self.begin_with(mode, statements).await;
        }
        self.begin_with(mode, Vec::new()).await?;
        self.unsent = statements;
        Ok(())
    }

    /// Has the next statement wait for the end of another instance's batch, unless the mark has reached `end`. That
    /// saves polling, but needs a driver that joins statements.
    pub(crate) fn await_running_batch(&mut self, layout: Layout, partition: PartitionId, end: i64) {
        if self.marks.joins_statements {
            self.unsent.push(statement::await_batch(self.options(), layout, partition, end));
        }
    }

    /// Has the next [`Purpose::Finish`] do the work of [`Purpose::CheckTransaction`]: it changes no row if the
    /// transaction has ended. Returns `false` if the driver can't join statements.
    pub(crate) fn check_with_finish(&mut self) -> bool {
        if self.marks.joins_statements {
            self.unsent.push(statement::POSTGRES_CHECK_TRANSACTION.to_owned());
        }
        self.marks.joins_statements
    }

    pub(crate) async fn begin_with(
        &mut self,
        mode: Mode,
        statements: Vec<String>,
    ) -> Result<(), Setback<E>> {
        assert!(self.discard.is_none(), "an operation holds one connection at a time");
        assert!(self.unsent.is_empty(), "a statement follows those that wait for one");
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
        let mut statement = Statement::new(self.options(), layout, purpose);
        if self.unsent.is_empty() {
            return self.perform(action, Step::Execute(statement), Failure::severity).await;
        }
        self.unsent.push(statement.sql);
        statement.sql = std::mem::take(&mut self.unsent).join("; ");
        self.perform(action, Step::Execute(statement), Failure::severity_at_begin).await
    }

    pub(crate) async fn commit(&mut self) -> Result<(), Setback<E>> {
        self.perform("commit", Step::Commit, Failure::severity).await.map(drop)
    }

    async fn perform(
        &mut self,
        action: &'static str,
        step: Step,
        classify: fn(&Failure, Dialect) -> Severity,
    ) -> Result<Rows, Setback<E>> {
        assert!(self.discard.is_some(), "statements need a connection");
        match self.port.ask(step).await {
            Reply::Failed(failure, cause) => {
                let severity = classify(&failure, self.options().dialect);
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
