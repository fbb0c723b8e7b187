//! The building blocks of all operations: transactions, statements, and retries.

pub(crate) mod apply;
pub(crate) mod claim;
mod events;
mod facts;
mod feeds;
mod fingerprints;
mod fixtures;
mod generated;
mod hashed_rows;
mod identity;
pub(crate) mod imports;
mod key_partitions;
mod lookalikes;
pub(crate) mod migrate;
mod migrations;
pub(crate) mod observe;
mod owner;
pub(crate) mod position;
mod prepared;
mod repairs;
mod rows;
mod skips;
pub(crate) mod snapshot;
mod trial;
mod tried_writes;
mod turn;
pub(crate) mod watch;

use std::collections::BTreeSet;
use std::time::Duration;

use waltz_protocol::id::{CreationId, PartitionId, TransactionId};
use waltz_protocol::time::Time;

use crate::backend::{self, Backend, Identity};
use crate::backoff::Backoff;
use crate::dialect::Dialect;
use crate::error::Error;
use crate::failure::{Failure, Severity};
use crate::guard::{Guard, TriedWrites};
use crate::instance::Instance;
use crate::operation::{Port, Reply, Rows, Step};
use crate::options::Options;
use crate::prepared::Sql;
use crate::session::prepared::Opening;
use crate::session::watch::WATCH_AFTER;
use crate::settings::postgres;
use crate::statement::{self, Layout, Mode, Purpose, Statement};

/// The state of one operation.
pub(crate) struct Session<E> {
    pub(crate) instance: Instance,
    pub(crate) port: Port<E>,
    pub(crate) guard: Guard,
    pub(crate) backend: Backend,
    pub(crate) backoff: Backoff,
    /// Whether a batch of this operation has lost against a concurrent database transaction.
    pub(crate) has_conflicted: bool,
    /// Whether this operation has logged that it waits for the lock on its mark.
    pub(crate) has_reported_wait: bool,
    /// The longest step of this operation's batches, and of the partition's batch before them.
    pub(crate) longest_step: Duration,
    /// Whether the current batch may take locks that only save work.
    pub(crate) uses_optional_locks: bool,
    /// Whether the current batch has waited in PostgreSQL's queue for its mark.
    pub(crate) is_queued: bool,
    /// Whether the current trial has taken its [turn] without waiting for batches.
    passes_batches: bool,
    /// Whether the current trial has asked for its turn, and does not know yet that it has it.
    awaits_turn: bool,
    /// Whether the latest failure was for lack of a privilege.
    pub(crate) was_denied: bool,
    /// Whether the latest failure was an answer of the server.
    pub(crate) was_answered: bool,
    /// Whether the latest failure was a serialization failure.
    pub(crate) was_overtaken: bool,
    /// When the driver was asked for its connection, until that has answered a statement.
    connecting_since: Option<Time>,
    /// Statements whose results don't matter. They are sent with the next one, if the driver joins statements.
    unsent: Vec<Sql>,
    /// `Some` until a transaction that may use prepared statements has listed them.
    opening: Option<Opening>,
    /// What the `apply` of the current batch has written and nobody has judged yet, each with its event.
    unjudged_writes: BTreeSet<(String, TriedWrites)>,
    /// `Some` while the driver holds a connection; `Some(true)` if it has to be discarded.
    pub(crate) discard: Option<bool>,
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
    pub(crate) fn new(instance: Instance, port: Port<E>, guard: Guard, backend: Backend) -> Self {
        Self {
            instance,
            port,
            guard,
            backend,
            backoff: Backoff::default(),
            has_conflicted: false,
            has_reported_wait: false,
            longest_step: Duration::ZERO,
            uses_optional_locks: false,
            is_queued: false,
            passes_batches: false,
            awaits_turn: false,
            was_denied: false,
            was_answered: false,
            was_overtaken: false,
            connecting_since: None,
            unsent: Vec::new(),
            opening: None,
            unjudged_writes: BTreeSet::new(),
            discard: None,
        }
    }

    pub(crate) fn options(&self) -> &Options {
        self.instance.options()
    }

    /// The log that the client follows in a partition, if the table stores it.
    pub(crate) fn followed(&self, partition: PartitionId) -> Option<CreationId> {
        self.instance.known().logs.get(&partition).copied()
    }

    /// Begins a transaction, in which the caller then executes a statement.
    pub(crate) async fn begin(&mut self, mode: Mode) -> Result<(), Setback<E>> {
        self.begin_joined(mode, statement::begin(self.options(), mode), None).await
    }

    /// Like [`Self::begin_with`], but the statements wait for the next one if the driver can join them.
    pub(crate) async fn begin_joined(
        &mut self,
        mode: Mode,
        statements: Vec<String>,
        cleanup: Option<&'static str>,
    ) -> Result<(), Setback<E>> {
        if !self.instance.joins_statements || self.options().explicit_begin {
            return self.begin_with(mode, statements, cleanup).await;
        }
        self.begin_with(mode, Vec::new(), cleanup).await?;
        self.unsent = statements.into_iter().map(Sql::Text).collect();
        Ok(())
    }

    /// Has the next statement wait for the end of another instance's batch, unless the mark has reached `end`. That
    /// saves polling, but needs a driver that joins statements.
    pub(crate) fn await_running_batch(&mut self, layout: Layout, partition: PartitionId, end: i64) {
        if self.instance.joins_statements && self.instance.known().may_use_optional_locks {
            self.unsent.push(statement::await_batch(self.options(), layout, partition, end).into());
        }
    }

    /// Has the next [`Purpose::Finish`] do the work of [`Purpose::CheckTransaction`]: it changes no row if the
    /// transaction has ended. Returns `false` if the driver can't join statements.
    pub(crate) fn check_with_finish(&mut self) -> bool {
        if self.instance.joins_statements {
            self.unsent.push(postgres::RESTORE_ROLE.into());
        }
        self.instance.joins_statements
    }

    pub(crate) async fn begin_with(
        &mut self,
        mode: Mode,
        statements: Vec<String>,
        cleanup: Option<&'static str>,
    ) -> Result<(), Setback<E>> {
        assert!(self.discard.is_none(), "an operation holds one connection at a time");
        assert!(self.unsent.is_empty(), "a statement follows those that wait for one");
        self.discard = Some(false);
        self.opening = None;
        self.guard.reset();
        *self.backend.lock() = backend::State { cleanup, ..Default::default() };
        self.connecting_since = Some(self.port.now());
        let reply = self.port.ask(Step::Begin { mode, statements }).await;
        self.port.reset_longest_step();
        let Reply::Failed(failure, cause) = reply else { return Ok(()) };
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
        let sql = statement::text(self.options(), layout, &purpose);
        self.send(action, layout, purpose, sql).await
    }

    /// Executes a statement that is not about a row of the marks table.
    pub(crate) async fn query(
        &mut self,
        action: &'static str,
        sql: impl Into<Sql>,
    ) -> Result<Rows, Setback<E>> {
        let sql = sql.into();
        self.send(action, Layout::Current, Purpose::Define(sql.text()), sql).await
    }

    /// Like [`Self::query`], but shares the round trip of the next statement if the driver can join them.
    pub(crate) async fn send_with_next(
        &mut self,
        action: &'static str,
        sql: impl Into<Sql>,
    ) -> Result<(), Setback<E>> {
        let sql = sql.into();
        if !self.instance.joins_statements {
            return self.query(action, sql).await.map(drop);
        }
        self.unsent.push(sql);
        Ok(())
    }

    /// Records the session's [`Identity`], before statements that may take long. It asks the server, unless an earlier
    /// statement has `returned` the [`Self::session_expression`].
    pub(crate) async fn identify(&mut self, returned: Option<&str>) -> Result<(), Setback<E>> {
        let dialect = self.options().dialect;
        self.note_listing(returned)?;
        self.backend.lock().identify(returned.unwrap_or_default());
        let is_known = self.backend.lock().identity.is_some();
        if !is_known && dialect.has_server() {
            let sql = format!("SELECT {}", Identity::expression(dialect));
            let rows = self.query("identify the session", sql).await?;
            self.backend.lock().identify(rows.text(0).unwrap_or_default());
        }
        Ok(())
    }

    /// Executes `sql`, which has the given purpose, after the statements that wait for it.
    pub(crate) async fn send(
        &mut self,
        action: &'static str,
        layout: Layout,
        purpose: Purpose,
        sql: impl Into<Sql>,
    ) -> Result<Rows, Setback<E>> {
        assert!(self.discard.is_some(), "statements need a connection");
        let mut parts = std::mem::take(&mut self.unsent);
        let classify =
            if parts.is_empty() { Failure::severity } else { Failure::severity_at_begin };
        parts.push(sql.into());
        let reply = self.round_trip(Statement { sql: String::new(), purpose, layout }, parts).await;
        self.rows_of(action, reply, classify)
    }

    pub(crate) async fn commit(&mut self) -> Result<(), Setback<E>> {
        assert!(self.discard.is_some(), "a commit needs a connection");
        let reply = self.port.ask(Step::Commit).await;
        self.rows_of("commit", reply, Failure::severity).map(drop)
    }

    fn rows_of(
        &mut self,
        action: &'static str,
        reply: Reply<E>,
        classify: fn(&Failure, Dialect) -> Severity,
    ) -> Result<Rows, Setback<E>> {
        match reply {
            Reply::Failed(failure, cause) => {
                // asyncpg prepares Waltz's own queries too.
                self.guard.note_if_outdated(&failure);
                let severity = match self.blames_preparing(&failure) {
                    true => Severity::Contention,
                    false => classify(&failure, self.options().dialect),
                };
                Err(self.setback(action, severity, failure, cause))
            }
            Reply::Rows(rows) => {
                let since = self.connecting_since.take();
                if since.is_some_and(|since| self.port.now().since(since) < WATCH_AFTER) {
                    self.instance.known().connect_timeout = Duration::ZERO;
                }
                Ok(rows)
            }
            _ => Ok(Rows::default()),
        }
    }

    fn setback(
        &mut self,
        action: &'static str,
        severity: Severity,
        failure: Failure,
        cause: E,
    ) -> Setback<E> {
        self.was_denied = failure.is_denial();
        self.was_answered = failure.is_answer();
        // MySQL's JDBC driver gives a lock timeout the same SQLSTATE.
        self.was_overtaken = self.options().dialect == Dialect::Postgres
            && failure.sqlstate.as_deref() == Some("40001");
        let reason = failure.message;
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
            if discard && self.guard.has_outdated_statement() {
                self.deallocate_all().await;
            }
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
        let now = self.port.now();
        let options = self.instance.options();
        let pause = self.backoff.failed(now, options, &mut self.instance.known().random);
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

/// Converts an id to a `BIGINT`. `i64::MAX` is refused too, because its claim value would not fit.
pub(crate) fn bigint<E>(partition: PartitionId, id: TransactionId) -> Result<i64, Error<E>> {
    i64::try_from(id.0).ok().filter(|id| *id < i64::MAX).ok_or(Error::TooLarge { partition, id })
}
