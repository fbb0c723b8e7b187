//! A database transaction that is never committed, in which the tables can be moved to the state after any records.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use waltz_protocol::id::TransactionId;
use waltz_protocol::time::WallTime;

use super::operation::{CheckReply, CheckStep, Mailbox, Rerun};
use super::outcome::Outcome;
use super::record::{Group, Record};
use super::setup::SubmittedDecision;
use crate::dialect::Dialect;
use crate::error::Error;
use crate::failure::Severity;
use crate::guard::{NamedTables, Phase};
use crate::observer::Fixtures;
use crate::operation::{Reply, Rows};
use crate::rows::{Constraints, Contents, Reading, Scope, Table};
use crate::session::{Session, Setback};
use crate::statement::{self, Layout, Mode};

const PREPARE: &str = "prepare the tables for a replay";
const POSTGRES_DISABLE_KEYS: &str = "SELECT set_config('session_replication_role', 'replica', true) \
    WHERE current_setting('is_superuser') = 'on'";

/// Why the checks end without a verdict.
pub(super) enum Stop<E> {
    Setback(Setback<E>),
    /// The text completes "could not run: ...".
    Unable(String),
}

impl<E> From<Setback<E>> for Stop<E> {
    fn from(setback: Setback<E>) -> Self {
        Self::Setback(setback)
    }
}

/// The application or a constraint has refused a group.
pub(super) struct Refused<E> {
    /// The group's position in the list that was applied.
    pub(super) position: usize,
    pub(super) error: Error<E>,
}

/// The result of applying groups. After a refusal, the sandbox starts a new database transaction when it is next moved.
pub(super) type Applying<T, E> = Result<Result<T, Refused<E>>, Stop<E>>;

pub(super) struct Sandbox<'a, E> {
    pub(super) session: &'a mut Session<E>,
    mailbox: &'a Mailbox<E>,
    layout: Layout,
    /// The tables and columns to compare.
    scope: Scope,
    /// `None` until rows are read.
    constraints: Option<Constraints>,
    pub(super) fixtures: Fixtures,
    /// The tables that are reset to their fixtures.
    written: Vec<Table>,
    /// The tables that the statements of `apply` have named in any replay.
    pub(super) named_tables: NamedTables,
    applied: Vec<Group>,
    /// The lengths of `applied` that have a savepoint. It is empty until the tables are reset.
    savepoints: Vec<usize>,
    /// The rows of SQLite that violate a deferred foreign key after the reset.
    violations: String,
}

impl<'a, E> Sandbox<'a, E> {
    pub(super) fn new(
        session: &'a mut Session<E>,
        mailbox: &'a Mailbox<E>,
        layout: Layout,
        scope: Scope,
    ) -> Self {
        Self {
            session,
            mailbox,
            layout,
            scope,
            constraints: None,
            fixtures: Fixtures::new(),
            written: Vec::new(),
            named_tables: NamedTables::default(),
            applied: Vec::new(),
            savepoints: Vec::new(),
            violations: String::new(),
        }
    }

    pub(super) fn dialect(&self) -> Dialect {
        self.session.options().dialect
    }

    pub(super) fn ignores(&self, table: &str) -> bool {
        self.scope.ignores(table)
    }

    /// The indexes of the columns by which `table` refers to `parent`.
    pub(super) fn references(&self, table: &Table, parent: &Table) -> Vec<usize> {
        self.constraints.iter().flat_map(|keys| keys.references(table, parent)).collect()
    }

    /// Logs a suspicion that the checks can't prove. All tests of a suite would repeat it, so a process logs it once.
    pub(super) async fn warn_once(&mut self, text: String) {
        static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
        let is_new = LOGGED.lock().unwrap_or_else(PoisonError::into_inner).insert(text.clone());
        if is_new {
            self.close().await;
            self.session.warn(text).await;
        }
    }

    pub(super) fn written(&self) -> &[Table] {
        &self.written
    }

    pub(super) async fn set_written(&mut self, tables: Vec<Table>) {
        if !self.savepoints.is_empty() {
            self.close().await;
        }
        self.written = tables;
    }

    pub(super) async fn read_log(&mut self) -> Result<Vec<Record>, Stop<E>> {
        self.close().await;
        let mut log = match self.mailbox.ask(&self.session.port, CheckStep::ReadLog).await.1 {
            Some(CheckReply::Log(log)) => log.map_err(Stop::Unable)?,
            _ => return Err(Stop::Unable("the log could not be read".to_owned())),
        };
        // The rows of a skipped import are among the fixtures.
        let imports = log.iter().filter_map(|record| record.import.clone()).collect();
        let skipped = self
            .session
            .skipped_imports(imports)
            .await
            .map_err(|error| Stop::Unable(error.to_string()))?;
        for record in &mut log {
            record.is_skipped |= record.import.as_ref().is_some_and(|id| skipped.contains(id));
        }
        Ok(log)
    }

    /// Begins the database transaction unless it is open. Its locks on the marks keep all batches out.
    pub(super) async fn open(&mut self) -> Result<(), Setback<E>> {
        if self.session.discard.is_some() {
            return Ok(());
        }
        self.session.begin(Mode::Write).await?;
        let options = self.session.options();
        let column = self.layout.column();
        let lock = match options.dialect.has_server() {
            true => statement::lock_all_marks(options),
            false => format!("UPDATE {} SET {column} = {column}", options.table),
        };
        self.execute(lock).await?;
        self.session.identify(None).await
    }

    pub(super) async fn close(&mut self) {
        self.session.release().await;
        self.applied.clear();
        self.savepoints.clear();
    }

    pub(super) async fn execute(&mut self, sql: impl Into<String>) -> Result<Rows, Setback<E>> {
        self.session.query(PREPARE, sql.into()).await
    }

    pub(super) async fn tables(&mut self) -> Result<Vec<Table>, Stop<E>> {
        let reading = Reading::tables(self.session.options(), Scope::default());
        self.session.read_rows(reading).await?.map_err(|error| Stop::Unable(error.to_string()))
    }

    pub(super) async fn contents(&mut self) -> Result<Contents, Stop<E>> {
        if self.constraints.is_none() {
            self.read_constraints().await?;
        }
        let reading = Reading::contents(self.session.options(), self.scope.clone());
        self.session.read_rows(reading).await?.map_err(|error| Stop::Unable(error.to_string()))
    }

    /// Also takes the ids of link tables out of the scope.
    async fn read_constraints(&mut self) -> Result<(), Stop<E>> {
        let tables = self.tables().await?;
        let mut constraints = Constraints::default();
        if !tables.is_empty() {
            let rows = self.execute(Constraints::query(self.dialect(), &tables)).await?;
            constraints = Constraints::parse(rows.text(0).unwrap_or_default());
        }
        let link_id = |table| constraints.link_id(table).map(|id| (table, id));
        let ids = tables.iter().filter_map(link_id);
        let ids = ids.map(|(table, id)| format!("{}.{}", table.name, id.name));
        self.scope = std::mem::take(&mut self.scope).ignore(ids);
        self.constraints = Some(constraints);
        Ok(())
    }

    /// Resets the tables to their fixtures. Sequences keep their values, so they are shifted against the test's.
    pub(super) async fn rewind(&mut self) -> Result<(), Setback<E>> {
        if !self.savepoints.is_empty() {
            return self.roll_back(0).await;
        }
        self.open().await?;
        // Tables that `apply` does not write may refer to the rows. H2 would commit if its keys were disabled.
        let enable_keys = match self.dialect() {
            Dialect::Postgres => (self.execute(POSTGRES_DISABLE_KEYS).await?.count > 0)
                .then_some("SET LOCAL session_replication_role = DEFAULT"),
            Dialect::MySql => {
                // After a failure, the connection must not return to its pool without them.
                self.session.discard = Some(true);
                self.execute("SET @waltz_keys = @@foreign_key_checks, foreign_key_checks = 0")
                    .await?;
                Some("SET foreign_key_checks = @waltz_keys")
            }
            Dialect::Sqlite => {
                self.execute("PRAGMA defer_foreign_keys = ON").await?;
                Some("PRAGMA defer_foreign_keys = OFF")
            }
            Dialect::Other => None,
        };
        let tables = self.written.iter();
        let inserts =
            tables.clone().filter_map(|it| self.fixtures.get(&it.name).cloned()).collect();
        let deletes = tables.map(|table| format!("DELETE FROM {}", table.sql_name)).collect();
        self.execute_in_any_order(deletes).await?;
        self.execute_in_any_order(inserts).await?;
        if let Some(sql) = enable_keys {
            self.execute(sql).await?;
        }
        self.session.discard = Some(false);
        self.violations = self.session.sqlite_violations().await?;
        self.save().await
    }

    /// Repeats the statements that a foreign key has refused, for as long as others succeed.
    async fn execute_in_any_order(&mut self, mut pending: Vec<String>) -> Result<(), Setback<E>> {
        let mut failures = 0;
        while let Some(sql) = pending.pop() {
            self.execute("SAVEPOINT waltz_check").await?;
            match self.execute(&sql).await {
                Ok(_) => failures = 0,
                Err(Setback::Final(_)) if failures < pending.len() => {
                    self.execute("ROLLBACK TO SAVEPOINT waltz_check").await?;
                    pending.insert(0, sql);
                    failures += 1;
                }
                Err(setback) => return Err(setback),
            }
        }
        Ok(())
    }

    async fn save(&mut self) -> Result<(), Setback<E>> {
        let length = self.applied.len();
        if self.savepoints.last() != Some(&length) {
            self.execute(format!("SAVEPOINT waltz_check_{length}")).await?;
            self.savepoints.push(length);
        }
        Ok(())
    }

    /// Returns to the latest savepoint that has at most `length` groups.
    async fn roll_back(&mut self, length: usize) -> Result<(), Setback<E>> {
        self.savepoints.retain(|saved| *saved <= length);
        let saved = *self.savepoints.last().expect("the reset tables have a savepoint");
        self.applied.truncate(saved);
        self.execute(format!("ROLLBACK TO SAVEPOINT waltz_check_{saved}")).await.map(drop)
    }

    /// Moves the tables to the state after `groups`, and applies the missing records one by one.
    pub(super) async fn move_to(&mut self, groups: &[Group]) -> Applying<(), E> {
        let shared = self.applied.iter().zip(groups).take_while(|(a, b)| a == b).count();
        if self.savepoints.is_empty() {
            self.rewind().await?;
        } else if shared < self.applied.len() {
            self.roll_back(shared).await?;
        }
        for group in &groups[self.applied.len()..] {
            for record in group.applied() {
                if let Err(error) = self.apply(CheckStep::Apply(record.clone())).await? {
                    return Ok(Err(self.refused(error).await));
                }
            }
            if let Some(error) = self.violated_constraint().await? {
                return Ok(Err(self.refused(error).await));
            }
            self.applied.push(group.clone());
        }
        Ok(Ok(()))
    }

    /// Applies further groups of one partition as one batch. Returns `false` if the application declines.
    pub(super) async fn apply_together(&mut self, groups: &[Group]) -> Applying<bool, E> {
        self.save().await?;
        let records = groups.iter().flat_map(Group::applied).cloned().collect();
        match self.apply(CheckStep::ApplyTogether(records)).await? {
            Ok(true) => {
                self.applied.extend_from_slice(groups);
                Ok(Ok(true))
            }
            Ok(false) => Ok(Ok(self.roll_back(self.applied.len()).await.map(|()| false)?)),
            Err(error) => Ok(Err(self.refused(error).await)),
        }
    }

    async fn apply(&mut self, step: CheckStep<E>) -> Result<Result<bool, Error<E>>, Setback<E>> {
        self.session.guard.enter(Phase::Apply);
        let reply = self.mailbox.ask(&self.session.port, step).await.0;
        self.named_tables.add(self.session.guard.take_named_tables());
        let is_applied = !matches!(reply, Reply::Declined);
        Ok(self.session.judge(reply)?.map_or(Ok(is_applied), Err))
    }

    /// A framework may have given up its transaction after the error.
    async fn refused(&mut self, error: Error<E>) -> Refused<E> {
        let position = self.applied.len();
        self.close().await;
        Refused { position, error }
    }

    /// Checks the deferred constraints, since a batch could end here.
    pub(super) async fn violated_constraint(&mut self) -> Result<Option<Error<E>>, Setback<E>> {
        if self.dialect() != Dialect::Postgres {
            return self.session.new_sqlite_violation(&self.violations).await;
        }
        let action = "satisfy the deferred constraints";
        let checking = async {
            for sql in [
                "SAVEPOINT waltz_check",
                "SET CONSTRAINTS ALL IMMEDIATE",
                "ROLLBACK TO SAVEPOINT waltz_check",
            ] {
                self.session.send_with_next(action, sql.to_owned()).await?;
            }
            self.session.query(action, "RELEASE SAVEPOINT waltz_check").await
        };
        match checking.await {
            Ok(_) => Ok(None),
            Err(Setback::Final(error)) => Ok(Some(error)),
            Err(transient) => Err(transient),
        }
    }

    /// Executes a decision on the current state. Also returns whether it has read the database.
    pub(super) async fn decide(
        &mut self,
        decision: &SubmittedDecision,
        now: WallTime,
    ) -> Result<(Outcome, bool), Stop<E>> {
        self.save().await?;
        let &SubmittedDecision { number, partition, mark, .. } = decision;
        let latest = self.applied.iter().rfind(|group| group.partition() == partition);
        let first = TransactionId(latest.map_or(0, |group| group.last().view().id().0 + 1));
        let time = self.applied.last().map_or(now, |group| WallTime(group.time().0 + 1));
        let guard = self.session.guard.clone();
        guard.enter(Phase::Decision);
        let step = CheckStep::Decide(Rerun { number, partition, mark, first, time });
        let mut outcome = match self.mailbox.ask(&self.session.port, step).await {
            (_, Some(CheckReply::Decided(outcome))) => outcome,
            (Reply::Failed(failure, _), _) => return Err(Stop::Unable(failure.message)),
            _ => return Err(Stop::Unable(format!("{} was not executed", decision.name))),
        };
        if let Some((severity, reason)) = guard.failure().filter(|it| it.0 != Severity::Permanent) {
            return Err(self.session.transient(severity, reason, None).into());
        }
        // Not every driver sees the errors of a decision's statements.
        if outcome.appended.is_err() || guard.has_failed() || guard.has_changed_setting() {
            self.roll_back(self.applied.len()).await?;
        }
        let mut earlier = self.applied.iter().filter(|group| group.partition() == partition);
        if earlier.any(|group| outcome.request_names.iter().any(|name| group.changes(*name))) {
            outcome = Outcome::failed("its request name is in the log");
        }
        Ok((outcome, guard.is_used()))
    }
}
