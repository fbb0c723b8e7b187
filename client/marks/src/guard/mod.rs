//! The guard on the application's statements.
//!
//! The application runs its statements in the database transaction that also moves the mark, or in
//! a snapshot. The guard refuses those that could end that transaction. It also remembers failed
//! statements, because an application may catch an error after which the database has rolled back.
//!
//! The guard protects against mistakes, not against an application that means to get past it.
//! [`Marks::apply`](crate::Marks::apply) detects a commit that does.
//!
//! [`WriteGuard`] judges the statements on all other connections of the application.

mod calls;
mod cascades;
mod effects;
mod lexer;
mod named_tables;
mod outside;
mod rules;
mod table_identity;
#[cfg(test)]
mod tests;
mod traces;
mod tried_writes;
mod writes;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use cascades::ForeignKeyRow;
use effects::{Effects, READING};
use lexer::Lexer;
pub(crate) use named_tables::NamedTables;
pub use outside::{Admission, LogBypass, WriteGuard};
use rules::Verdict;
pub use table_identity::{TableRow, database_query};
use thiserror::Error;
pub(crate) use traces::{Traces, may_generate_value};
pub(crate) use tried_writes::TriedWrites;
use waltz_protocol::planted::Planted;
pub(crate) use writes::{Insert, Writes};

use crate::backend::Backend;
use crate::dialect::Dialect;
use crate::failure::{Failure, Severity};
use crate::options::Options;
use crate::planted::MarksBug;

/// Why a statement fails after [`Backend::interrupt`].
pub(crate) const INTERRUPTED: &str =
    "the trial was interrupted, because its `apply` has taken too long";

/// Judges the application's statements within one operation. Clones share their state.
#[derive(Debug, Clone)]
pub struct Guard {
    dialect: Dialect,
    abort_on_error: bool,
    planted: Planted,
    state: Arc<Mutex<State>>,
    writes: Option<Writes>,
    backend: Backend,
}

/// What has happened in the current database transaction.
#[derive(Debug, Default)]
struct State {
    /// The savepoints that were set for the transaction that is being applied, oldest first.
    savepoints: Vec<String>,
    /// The failure that no rollback to a savepoint has undone.
    failure: Option<(Severity, String)>,
    /// The first failure that a new snapshot may avoid.
    snapshot_failure: Option<String>,
    has_outdated_statement: bool,
    is_used: bool,
    /// Like `is_used`, but it lasts beyond the end of a snapshot, which may take another database transaction.
    has_read: bool,
    has_failed: bool,
    went_on_after_failure: bool,
    /// Whether the transaction that is being applied has called a procedure that may commit.
    has_called_procedure: bool,
    is_commit_requested: bool,
    /// `None` outside of a trial.
    phase: Option<Phase>,
    has_changed_setting: bool,
    /// What the `apply` of a trial's latest decision has done.
    traces: Traces,
    /// Whether there may have been a rollback to a savepoint, also in an earlier phase.
    has_rolled_back: bool,
    tried_writes: TriedWrites,
    /// Whether the statements of a batch are added to `tried_writes` too.
    records_batch: bool,
    /// Whether the after-commit hooks of the transaction that is being applied may have run before.
    are_hooks_in_doubt: bool,
    /// Whether the transaction that is being applied counts among the `skipped_hooks`.
    has_skipped_hook: bool,
    skipped_hooks: u64,
    /// The tables that `apply` has named, if the checks of a test observe it.
    named_tables: NamedTables,
}

/// Whose statements a trial is running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Decision,
    Apply,
}

/// SQL text that the guard has accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Accepted {
    /// The number of statements in it.
    pub count: usize,
    /// Whether any of them sets, releases or rolls back to a savepoint.
    pub is_about_savepoint: bool,
}

/// Why the driver must not execute a statement.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The statement could end or change the database transaction, or is a write of a decision.
    #[error("{word} is refused here, because {}", match *allowed == READING {
        true => "a decision is read-only: append an event, and change the rows in `apply`",
        false => "it could end or change the database transaction that Waltz manages",
    })]
    Statement {
        /// The first word of the statement, as it was written.
        word: String,
        /// The words that statements may begin with.
        allowed: &'static [&'static str],
    },
    /// The statement names a savepoint that is not the application's, or that was set while an
    /// earlier transaction of the batch was applied.
    #[error(
        "{word} is refused here, because the savepoint {name:?} does not belong to the transaction that is being applied"
    )]
    Savepoint {
        /// The first word of the statement, as it was written.
        word: String,
        /// The savepoint.
        name: String,
    },
    /// The database transaction will be rolled back because of this earlier error.
    #[error("an earlier statement failed, so this one was not executed: {0}")]
    Aborted(String),
}

impl Guard {
    pub(crate) fn new(options: &Options) -> Self {
        let &Options { dialect, abort_on_error, planted, .. } = options;
        Self {
            dialect,
            abort_on_error,
            planted,
            state: Arc::default(),
            writes: None,
            backend: Backend::default(),
        }
    }

    /// Has the guard refuse all statements once this session is [interrupted](Backend::interrupt).
    pub(crate) fn of_session(self, backend: Backend) -> Self {
        Self { backend, ..self }
    }

    /// Has the guard record which tables the accepted statements write.
    pub(crate) fn recording(self, writes: Option<Writes>) -> Self {
        Self { writes, ..self }
    }

    /// Checks SQL text before the driver executes it.
    ///
    /// # Errors
    /// When any of the statements is refused. The driver then executes none of them.
    pub fn check(&self, sql: &str) -> Result<Accepted, Refusal> {
        if self.backend.is_interrupted() {
            return Err(Refusal::Aborted(INTERRUPTED.to_owned()));
        }
        let tokens = Vec::from_iter(Lexer::new(self.dialect, sql));
        let statements = rules::judge(self.dialect, &tokens);
        let effects = Effects::of(self.dialect, sql, &tokens, &statements);
        let mut state = self.lock();
        let mut savepoints = state.savepoints.clone();
        let mut failure = state.failure.as_ref();
        if let Some((_, reason)) = failure.filter(|(it, _)| self.ends_transaction(*it)) {
            return Err(Refusal::Aborted(reason.clone()));
        }
        for &(word, ref verdict) in &statements {
            let recovers = matches!(verdict, Verdict::RollbackTo(_));
            if let Some((_, reason)) = failure.filter(|_| self.abort_on_error && !recovers) {
                return Err(Refusal::Aborted(reason.clone()));
            }
            let foreign =
                |name: &String| Refusal::Savepoint { word: word.to_owned(), name: name.clone() };
            let find = |name: &String| savepoints.iter().rposition(|known| known == name);
            match verdict {
                Verdict::Harmless | Verdict::Call => {}
                Verdict::Savepoint(name) => savepoints.push(name.clone()),
                Verdict::Release(name) => savepoints.truncate(find(name).unwrap_or(usize::MAX)),
                Verdict::RollbackTo(name) => {
                    savepoints.truncate(find(name).ok_or_else(|| foreign(name))? + 1);
                    failure = None;
                }
                Verdict::ReservedSavepoint(name) => return Err(foreign(name)),
                Verdict::Refused => return Err(self.refusal_of(word)),
            }
        }
        if state.phase == Some(Phase::Decision)
            && let Some(word) = effects.writing_word
        {
            return Err(Refusal::Statement { word: word.to_owned(), allowed: READING });
        }
        state.failure = failure.cloned();
        state.savepoints = savepoints;
        state.has_changed_setting |= state.phase.is_some() && effects.changes_setting;
        if state.phase == Some(Phase::Apply) || state.records_batch {
            state.tried_writes.record(self.dialect, &tokens);
        }
        if state.phase == Some(Phase::Apply) {
            state.traces.record(self.dialect, &tokens, &effects);
            if self.writes.is_some() {
                state.named_tables.record(&tokens);
            }
        }
        // The next transaction of the log must not find the table, or its rows.
        state.is_commit_requested |= effects.awaits_commit;
        let rolls_back = statements.iter().any(|(_, it)| matches!(it, Verdict::RollbackTo(_)));
        state.has_rolled_back |= rolls_back;
        state.is_used = true;
        state.has_read = true;
        self.writes.iter().for_each(|writes| writes.record(self.dialect, &tokens));
        state.went_on_after_failure = state.has_failed;
        state.has_called_procedure |= statements.iter().any(|(_, it)| *it == Verdict::Call);
        let is_about_savepoint =
            statements.iter().any(|(_, it)| !matches!(it, Verdict::Harmless | Verdict::Call));
        Ok(Accepted { count: statements.len(), is_about_savepoint })
    }

    /// Checks SQL text that is being prepared. The driver still calls [`Self::check`] for each
    /// execution, since savepoints and errors change what is allowed.
    ///
    /// # Errors
    /// When a statement in it is never allowed.
    pub fn check_prepared(&self, sql: &str) -> Result<(), Refusal> {
        let tokens = Vec::from_iter(Lexer::new(self.dialect, sql));
        let statements = rules::judge(self.dialect, &tokens);
        match statements.iter().find(|(_, verdict)| *verdict == Verdict::Refused) {
            Some((word, _)) => Err(self.refusal_of(word)),
            None => Ok(()),
        }
    }

    fn refusal_of(&self, word: &str) -> Refusal {
        Refusal::Statement { word: word.to_owned(), allowed: self.dialect.allowed_statements() }
    }

    /// Records that a statement failed, whether or not the application catches the error.
    pub fn statement_failed(&self, failure: &Failure) {
        if self.planted.has(MarksBug::IgnoreCaughtDeadlock) {
            return;
        }
        self.note_if_outdated(failure);
        let mut state = self.lock();
        state.has_failed = true;
        state.has_rolled_back = true;
        // A snapshot locks no rows, so it can only deadlock with a migration. A trial restarts after any deadlock.
        let has_met_migration = state.phase.is_none() && failure.is_deadlock(self.dialect);
        if failure.spoils_snapshot(self.dialect) || has_met_migration {
            state.snapshot_failure.get_or_insert_with(|| failure.message.clone());
        }
        let severity = failure.severity(self.dialect);
        // Later errors may only be consequences of the first, but a transient one asks for a retry.
        let replaces = |(first, _): &(Severity, String)| {
            *first == Severity::Permanent && severity != Severity::Permanent
        };
        if state.failure.as_ref().is_none_or(replaces) {
            state.failure = Some((severity, failure.message.clone()));
        }
    }

    pub(crate) fn note_if_outdated(&self, failure: &Failure) {
        self.lock().has_outdated_statement |= failure.is_outdated_statement();
    }

    /// Whether PostgreSQL has refused a prepared statement that a migration has outdated. If the operation then discards
    /// its connection, it has deallocated the session's statements, so a driver that keeps the connection must forget them.
    pub fn has_outdated_statement(&self) -> bool {
        self.lock().has_outdated_statement
    }

    /// Records a successful rollback to a savepoint through the driver's API instead of SQL.
    pub fn rolled_back_to_savepoint(&self) {
        self.may_have_rolled_back();
        self.lock().failure.take_if(|(severity, _)| !self.ends_transaction(*severity));
    }

    /// Records that the driver can roll back to a savepoint without telling the guard. A driver may deallocate its
    /// prepared statements after such a rollback.
    pub fn may_have_rolled_back(&self) {
        self.lock().has_rolled_back = true;
    }

    /// A driver calls this when the application has registered a hook that runs after the commit. Returns whether the
    /// hook may run: otherwise it may have run before, and the driver drops it. If it may run, the batch ends after this
    /// transaction or its atomic group, so that the hook does not see later transactions.
    pub fn request_commit(&self) -> bool {
        let mut state = self.lock();
        if !state.are_hooks_in_doubt {
            state.is_commit_requested = true;
        } else if !std::mem::replace(&mut state.has_skipped_hook, true) {
            state.skipped_hooks += 1;
        }
        !state.are_hooks_in_doubt
    }

    /// A driver calls this when a framework has generated the key of an inserted row, which the statement does not show.
    /// The column is named as `table.column`.
    pub fn key_generated(&self, column: String) {
        self.lock().tried_writes.generators.insert(column);
    }

    /// Whether the application has executed any statement in this snapshot, or in this decision of a trial.
    pub fn has_read(&self) -> bool {
        self.lock().has_read
    }

    /// Whether a rollback to a savepoint can't undo an error. MySQL and SQLite may have rolled back
    /// the whole transaction. PostgreSQL never does that: it refuses statements until the application
    /// rolls back.
    fn ends_transaction(&self, severity: Severity) -> bool {
        match severity {
            Severity::Permanent => false,
            Severity::Contention | Severity::Unavailable => self.dialect != Dialect::Postgres,
            Severity::Exhausted => true,
        }
    }

    /// Starts a new database transaction.
    pub(crate) fn reset(&self) {
        let mut state = self.lock();
        *state = State { has_read: state.has_read, ..State::default() };
    }

    /// Starts the next transaction of a batch, which must not undo an earlier one.
    pub(crate) fn next_transaction(&self) {
        let mut state = self.lock();
        state.savepoints.clear();
        state.has_called_procedure = false;
    }

    /// Starts a decision of a trial, or the `apply` of its records. Earlier failures were dealt with.
    pub(crate) fn enter(&self, phase: Phase) {
        let mut state = self.lock();
        let has_rolled_back = state.has_rolled_back;
        *state = State { phase: Some(phase), has_rolled_back, ..State::default() };
    }

    pub(crate) fn take_named_tables(&self) -> NamedTables {
        std::mem::take(&mut self.lock().named_tables)
    }

    /// Has [`Self::take_tried_writes`] return the writes of the current batch.
    pub(crate) fn record_batch(&self) {
        self.lock().records_batch = true;
    }

    pub(crate) fn take_tried_writes(&self) -> TriedWrites {
        std::mem::take(&mut self.lock().tried_writes)
    }

    /// Decides about the hooks that the next call of the application registers.
    pub(crate) fn set_hooks_in_doubt(&self, is_in_doubt: bool) {
        let mut state = self.lock();
        state.are_hooks_in_doubt = is_in_doubt;
        state.has_skipped_hook = false;
    }

    pub(crate) fn take_skipped_hooks(&self) -> u64 {
        std::mem::take(&mut self.lock().skipped_hooks)
    }

    pub(crate) fn has_changed_setting(&self) -> bool {
        self.lock().has_changed_setting
    }

    pub(crate) fn take_traces(&self) -> Traces {
        std::mem::take(&mut self.lock().traces)
    }

    pub(crate) fn has_rolled_back(&self) -> bool {
        self.lock().has_rolled_back
    }

    pub(crate) fn has_called_procedure(&self) -> bool {
        self.lock().has_called_procedure
    }

    pub(crate) fn is_commit_requested(&self) -> bool {
        self.lock().is_commit_requested
    }

    pub(crate) fn failure(&self) -> Option<(Severity, String)> {
        self.lock().failure.clone()
    }

    pub(crate) fn snapshot_failure(&self) -> Option<String> {
        self.lock().snapshot_failure.clone()
    }

    /// Whether any statement has failed, even if a rollback to a savepoint has undone that.
    pub(crate) fn has_failed(&self) -> bool {
        self.lock().has_failed
    }

    /// Whether any statement was accepted.
    pub(crate) fn is_used(&self) -> bool {
        self.lock().is_used
    }

    /// Whether a statement failed, and none ran after it. A procedure may have run further ones itself.
    pub(crate) fn stopped_at_first_failure(&self) -> bool {
        let state = self.lock();
        state.has_failed && !state.went_on_after_failure && !state.has_called_procedure
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
