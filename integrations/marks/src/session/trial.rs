//! The database's side of a trial (`docs/contributing/trials.md`).
//!
//! ```text
//!   lock ─▶ open ─▶ decide ─▶ close ─▶ apply ─▶ finish ─▶ append ─▶ commit, or roll back
//!            ▲                           │
//!            └─── the next decision ─────┘      "open" and "finish" check the constraints of the latest apply
//! ```
//!
//! One savepoint exists from the first decision on. It confines a decision, keeps PostgreSQL's locks after an error,
//! and proves that the application has not ended the transaction.

use std::time::Duration;

use waltz_core_client::{TrialReply, TrialRequest};
use waltz_protocol::id::{Mark, PartitionId};

use crate::backend::{self, Identity};
use crate::dialect::Dialect;
use crate::error::{Error, Stale};
use crate::failure::Severity;
use crate::guard::Phase;
use crate::operation::Step;
use crate::planted::MarksBug;
use crate::session::apply::{Attempt, FINISH, migrated};
use crate::session::claim::LOCK_MARK;
use crate::session::position::parse;
use crate::session::{Session, Setback, bigint};
use crate::settings::postgres;
use crate::statement::{self, Layout, Purpose, Statement, claim_of};

const SAVE: &str = "SAVEPOINT waltz_batch";
const RELEASE: &str = "RELEASE SAVEPOINT waltz_batch";
const UNDO: &str = "ROLLBACK TO SAVEPOINT waltz_batch";
const READ_ONLY: &str = "SET TRANSACTION READ ONLY";
const CHECK_DEFERRED: &str = "SET CONSTRAINTS ALL IMMEDIATE";

/// Returns null without triggers, and otherwise whether one is deferred.
const POSTGRES_TRIGGERS: &str =
    "SELECT bool_or(tginitdeferred)::int::text FROM pg_trigger WHERE NOT tgisinternal";
const SQLITE_TRIGGERS: &str = "SELECT '0' FROM sqlite_master WHERE type = 'trigger' \
    UNION SELECT '0' FROM sqlite_temp_master WHERE type = 'trigger'";
/// MySQL restores `LAST_INSERT_ID()` after a trigger or a stored function. It also hides triggers from a user without
/// the privilege `TRIGGER`, who therefore has to assume that there are some.
const MYSQL_TRIGGERS: &str = "SELECT '1' FROM DUAL \
    WHERE EXISTS (SELECT 1 FROM information_schema.triggers WHERE event_object_schema = DATABASE()) \
    OR EXISTS (SELECT 1 FROM information_schema.routines WHERE routine_schema = DATABASE() AND routine_type = 'FUNCTION') \
    OR NOT EXISTS (SELECT 1 FROM information_schema.user_privileges \
        WHERE privilege_type = 'TRIGGER' AND REPLACE(grantee, '''', '') = CURRENT_USER()) \
    AND NOT EXISTS (SELECT 1 FROM information_schema.schema_privileges \
        WHERE privilege_type = 'TRIGGER' AND REPLACE(grantee, '''', '') = CURRENT_USER() AND DATABASE() LIKE table_schema)";
const POSTGRES_USED_SEQUENCE: &str = "SELECT 1 FROM pg_lock_status() \
    WHERE pid = pg_backend_pid() AND (SELECT true FROM pg_sequence WHERE seqrelid = relation) LIMIT 1";
/// SQLite tells only a commit whether deferred foreign keys hold, so this lists the rows that violate them.
const SQLITE_VIOLATIONS: &str = "SELECT group_concat(own.name || ' (rowid ' || ifnull(bad.rowid, '?') || ')', ', ') \
    FROM sqlite_master own CROSS JOIN pragma_foreign_key_check(own.name) bad \
    WHERE own.type = 'table' AND (SELECT * FROM pragma_foreign_keys) \
    AND (instr(upper(own.sql), 'DEFERRED') OR (SELECT * FROM pragma_defer_foreign_keys))";

const TRY: &str = "try a decision";

/// The database transaction of a trial.
struct Trial {
    partition: PartitionId,
    layout: Layout,
    start: Mark,
    /// The mark after the trial's records, if no others come in between.
    end: Mark,
    /// How many records of the log precede the decisions, until the first decision begins.
    missing: usize,
    /// The missing records count as one.
    decisions: usize,
    /// Whether the latest decision has changed rows, whose deferred constraints are not checked yet.
    is_unchecked: bool,
    /// Whether the database has triggers, which may insert rows. It is known after the first decision.
    has_triggers: bool,
    /// The foreign keys of SQLite that were violated before the trial.
    violations: String,
}

/// Why a trial can't commit.
enum Spoiled<E> {
    /// The latest decision's `apply` has failed.
    Rejected(Error<E>),
    /// The latest decision may still be using the connection.
    Interrupted,
    /// A missing record has registered a hook, which must not see the records after it.
    NeedsBatch,
    /// A commit or rollback got past the guard.
    Ended,
    /// Nothing may be appended either.
    Setback(Setback<E>),
}

impl<E> From<Setback<E>> for Spoiled<E> {
    fn from(setback: Setback<E>) -> Self {
        Self::Setback(setback)
    }
}

impl<E> Session<E> {
    pub(crate) async fn trial(
        &mut self,
        partition: PartitionId,
        applied: Mark,
        is_fresh: bool,
    ) -> Result<(), Error<E>> {
        self.instance.known().may_queue = is_fresh && self.instance.joins_statements;
        while self.confirm(TrialRequest::HasNext).await {
            let outcome = match self.lock_mark(partition, applied).await {
                Ok(Some(trial)) => self.run(trial).await,
                Ok(None) => Ok(()),
                Err(setback) => Err(self.not_claimed(partition, setback).await),
            };
            let Err(setback) = outcome else { break };
            self.port.ask_client(TrialRequest::Restart).await;
            self.recover(setback).await?;
        }
        self.release().await;
        self.warn_of_sequences().await;
        Ok(())
    }

    async fn confirm(&self, request: TrialRequest) -> bool {
        self.port.ask_client(request).await == TrialReply::Yes
    }

    /// Claims the partition's row at whatever mark it has. Returns `None` if the client has to apply the log first.
    async fn lock_mark(
        &mut self,
        partition: PartitionId,
        applied: Mark,
    ) -> Result<Option<Trial>, Setback<E>> {
        let (layout, joins) = (self.layout().await?, self.instance.joins_statements);
        let version = self.instance.known().schema_version;
        self.begin_batch(partition).await?;
        self.backend.lock().schema_version = version;
        let (dialect, waited) =
            (self.options().dialect, if self.is_queued { statement::WAITED } else { "'0'" });
        let further = joins.then(|| format!("{}, {waited}", Identity::expression(dialect)));
        let mut sql = statement::read(self.options(), layout, partition, further);
        sql.extend(dialect.has_server().then_some(" FOR UPDATE"));
        let read = Statement { sql, purpose: Purpose::Read { partition }, layout };
        let rows = self.send(LOCK_MARK, read).await?;
        let position = parse(layout, partition, &rows)?;
        let missing = Error::Gap { partition, mark: Mark::NONE, id: applied.next() };
        let position = position.ok_or(missing)?;
        self.check(partition, position, applied)?;
        let start = position.mark;
        let waited = Duration::from_micros(rows.number(layout.columns_read() + 1).unwrap_or(0));
        let snapshot_after = (dialect == Dialect::Postgres).then_some(waited);
        let request = TrialRequest::Start { mark: start, snapshot_after };
        let TrialReply::Decided { count, end } = self.port.ask_client(request).await else {
            self.instance.known().observed.remove(&partition);
            return Ok(None);
        };
        let first = bigint(partition, start.next())?;
        let claim = Purpose::Claim {
            partition,
            from: Some(layout.encode(first)),
            to: claim_of(first),
            log: None,
        };
        if joins {
            // The row is locked, so the claim needs no round trip of its own.
            self.identify(rows.text(layout.columns_read())).await?;
            self.send_with_next(LOCK_MARK, self.claim_statement(layout, partition, claim).sql)
                .await?;
        } else if !self.claim(layout, partition, claim).await? {
            return Err(Setback::transient("the high-water mark changed concurrently"));
        }
        if dialect == Dialect::MySql {
            self.query(TRY, "DO LAST_INSERT_ID(0)").await?;
        }
        let violations = self.sqlite_violations().await?;
        Ok(Some(Trial {
            partition,
            layout,
            start,
            end,
            missing: count,
            decisions: 0,
            is_unchecked: false,
            has_triggers: false,
            violations,
        }))
    }

    async fn run(&mut self, mut trial: Trial) -> Result<(), Setback<E>> {
        let outcome = self.try_decisions(&mut trial).await;
        self.longest_step = self.longest_step.max(self.port.longest_step());
        self.note_collision(&outcome);
        match outcome {
            Ok(may_commit) => self.append(&trial, may_commit).await,
            Err(Setback::Transient { severity, reason, cause }) => {
                if !self.confirm(TrialRequest::Suspect).await {
                    return Err(Setback::Transient { severity, reason, cause });
                }
                let error = match cause {
                    Some(cause) => Error::Database { action: TRY, reason, cause },
                    None => Error::StatementFailed(reason),
                };
                self.port.reject(error).await;
                self.append(&trial, false).await;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// If this succeeds, the accepted decisions may be appended. Returns whether the transaction has exactly their rows.
    async fn try_decisions(&mut self, trial: &mut Trial) -> Result<bool, Setback<E>> {
        let (planted, session) = (self.options().planted, self.backend.lock().clone());
        let outcome = self.decide_all(trial).await;
        let is_deferred = outcome.is_err() && trial.missing > 0;
        if is_deferred {
            self.port.ask_client(TrialRequest::Defer).await;
        }
        match outcome {
            Err(Spoiled::NeedsBatch) => {}
            Err(Spoiled::Rejected(_)) if is_deferred => {}
            Ok(()) => return self.check_for_sequence().await.map(|()| true),
            Err(Spoiled::Setback(setback)) => {
                // The server may still be running the statement of a connection that the driver has closed.
                if self.guard.snapshot_failure().is_some() {
                    self.longest_step = self.longest_step.max(self.port.longest_step());
                    self.release().await;
                    self.cancel(session).await;
                }
                return Err(setback);
            }
            Err(Spoiled::Ended) => {
                self.release().await;
                let first = trial.start.next();
                let last = trial.end.id().map_or(first, |last| last.max(first));
                return Err(self.stop(trial.partition, first, last).await.into());
            }
            Err(Spoiled::Interrupted) => {
                self.discard = Some(true);
                self.release().await;
                self.cancel(session.clone()).await;
                self.check_for_migration(&session).await?;
            }
            Err(Spoiled::Rejected(error)) => {
                self.check_for_migration(&session).await?;
                if !planted.has(MarksBug::AppendRejectedDecision) {
                    self.port.reject(error).await;
                }
                if planted.has(MarksBug::CommitSpoiledTrial) && self.discard.is_some() {
                    return Ok(self.finish(trial).await.is_ok());
                }
            }
        }
        Ok(false)
    }

    async fn decide_all(&mut self, trial: &mut Trial) -> Result<(), Spoiled<E>> {
        if trial.missing > 0 {
            self.execute_all(&[SAVE]).await?;
            self.guard.enter(Phase::Apply);
            (trial.decisions, trial.is_unchecked) = (1, true);
            self.apply_records(trial, trial.missing).await?;
            if !self.takes_another(trial).await? {
                return self.finish(trial).await;
            }
        }
        loop {
            self.open_decision(trial).await?;
            trial.missing = 0;
            let TrialReply::Decided { count, end } =
                self.port.ask_client(TrialRequest::Decide).await
            else {
                return Err(Spoiled::Interrupted);
            };
            (trial.end, trial.decisions, trial.is_unchecked) =
                (end, trial.decisions + 1, count > 0);
            self.close_decision().await?;
            self.apply_records(trial, count).await?;
            if !self.takes_another(trial).await? {
                return self.finish(trial).await;
            }
        }
    }

    async fn takes_another(&mut self, trial: &mut Trial) -> Result<bool, Setback<E>> {
        if self.guard.is_commit_requested()
            || self.guard.has_changed_setting()
            || !self.confirm(TrialRequest::HasNext).await
        {
            return Ok(false);
        }
        let triggers = match self.options().dialect {
            Dialect::Postgres => Some(POSTGRES_TRIGGERS),
            Dialect::Sqlite => Some(SQLITE_TRIGGERS),
            Dialect::MySql => Some(MYSQL_TRIGGERS),
            Dialect::Other => None,
        };
        if let Some(sql) = triggers.filter(|_| trial.decisions == 1) {
            match self.query(TRY, sql).await?.number(0) {
                // The next decision would not see what a deferred trigger writes, or would see a key that MySQL does not report.
                Some(1) => return Ok(false),
                found => trial.has_triggers = found.is_some(),
            }
        }
        let may_have_inserted = trial.has_triggers || self.guard.has_inserted();
        Ok(!may_have_inserted || !self.has_generated_key().await?)
    }

    /// A key that the database generates is a guess too: it is another one if the record is applied again from the log.
    async fn has_generated_key(&mut self) -> Result<bool, Setback<E>> {
        let sql = match self.options().dialect {
            Dialect::Postgres => POSTGRES_USED_SEQUENCE,
            Dialect::MySql => "SELECT 1 FROM DUAL WHERE LAST_INSERT_ID() <> 0",
            _ => return Ok(true),
        };
        Ok(self.query(TRY, sql).await?.count > 0
            && !self.options().planted.has(MarksBug::DecideOnGeneratedKey))
    }

    async fn open_decision(&mut self, trial: &Trial) -> Result<(), Spoiled<E>> {
        let checks =
            trial.is_unchecked && !self.options().planted.has(MarksBug::CheckConstraintsOnce);
        let statements: &[&str] = match (self.options().dialect, trial.decisions) {
            (Dialect::Postgres, 0) => &[SAVE, READ_ONLY],
            (Dialect::Postgres, _) if checks => &[RELEASE, SAVE, CHECK_DEFERRED, UNDO, READ_ONLY],
            (Dialect::Postgres, _) => &[RELEASE, SAVE, READ_ONLY],
            (_, 0) => &[SAVE],
            _ => &[],
        };
        if let Err(setback) = self.execute_all(statements).await {
            return Err(self.check_failed(trial, setback).await);
        }
        self.guard.enter(Phase::Decision);
        Ok(())
    }

    /// Undoes the settings and errors of a decision, unless they call for a new transaction.
    async fn close_decision(&mut self) -> Result<(), Setback<E>> {
        if let Some(reason) = self.guard.snapshot_failure() {
            return Err(self.transient(Severity::Unavailable, reason, None));
        }
        if let Some((severity @ (Severity::Contention | Severity::Exhausted), reason)) =
            self.guard.failure()
        {
            return Err(self.transient(severity, reason, None));
        }
        // A rollback would release the table locks by which PostgreSQL shows a migration.
        let is_postgres = self.options().dialect == Dialect::Postgres;
        let mut closed = Ok(());
        let is_clean = is_postgres && !self.guard.has_failed() && !self.guard.has_changed_setting();
        if is_clean {
            closed = self.execute_all(&[RELEASE, SAVE]).await;
        } else if is_postgres
            && !self.guard.has_failed()
            && let Some(table) = self.changed_table().await?
        {
            return Err(migrated(table));
        }
        // Not every driver sees the errors of a decision's statements.
        if !is_clean || matches!(closed, Err(Setback::Final(_))) {
            closed = self.execute_all(&[UNDO]).await;
        }
        self.guard.enter(Phase::Apply);
        match closed {
            // The database or a framework has rolled the whole transaction back.
            Err(Setback::Final(error)) => {
                Err(self.transient(Severity::Unavailable, error.to_string(), None))
            }
            closed => closed,
        }
    }

    async fn apply_records(&mut self, trial: &Trial, count: usize) -> Result<(), Spoiled<E>> {
        let is_postgres = self.options().dialect == Dialect::Postgres;
        for index in 0..count {
            if trial.missing > 0 && self.guard.is_commit_requested() {
                return Err(Spoiled::NeedsBatch);
            }
            self.guard.next_transaction();
            let reply = self.port.ask(Step::Apply(index)).await;
            let error = self.judge(reply)?;
            // PostgreSQL's check is part of the next round trip.
            if is_postgres && error.is_none() && self.guard.failure().is_none() {
                continue;
            }
            match (self.check_transaction(trial.layout, error.is_some()).await?, error) {
                (Some(Attempt::Ended), _) => return Err(Spoiled::Ended),
                (_, Some(error)) | (Some(Attempt::NotCommitted(error)), _) => {
                    return Err(Spoiled::Rejected(error));
                }
                _ if is_postgres => {}
                _ => _ = self.execute(TRY, trial.layout, Purpose::Savepoint).await?,
            }
        }
        if count > 0
            && let Some(error) = self.new_sqlite_violation(&trial.violations).await?
        {
            return Err(Spoiled::Rejected(error));
        }
        Ok(())
    }

    /// The error for a violated foreign key that is not among the `known` ones.
    pub(crate) async fn new_sqlite_violation(
        &mut self,
        known: &str,
    ) -> Result<Option<Error<E>>, Setback<E>> {
        let violations = self.sqlite_violations().await?;
        let row =
            violations.split_terminator(", ").find(|row| !known.split(", ").any(|it| it == *row));
        Ok(row.map(|row| Error::StatementFailed(format!("FOREIGN KEY constraint failed in {row}"))))
    }

    pub(crate) async fn sqlite_violations(&mut self) -> Result<String, Setback<E>> {
        if self.options().dialect != Dialect::Sqlite {
            return Ok(String::new());
        }
        Ok(self.query(TRY, SQLITE_VIOLATIONS).await?.text(0).unwrap_or_default().to_owned())
    }

    /// Does all that can fail before the append, so that only the commit follows it.
    async fn finish(&mut self, trial: &Trial) -> Result<(), Spoiled<E>> {
        let &Trial { partition, layout, start, end, .. } = trial;
        let finishing = async {
            let (from, to) = (
                claim_of(bigint(partition, start.next())?),
                layout.encode(bigint(partition, end.next())?),
            );
            if self.options().dialect == Dialect::Postgres {
                let first = [RELEASE, SAVE, postgres::RESTORE_ROLE].map(str::to_owned);
                for sql in first.into_iter().chain(statement::postgres_before_finish()) {
                    self.send_with_next(FINISH, sql).await?;
                }
            }
            self.execute(FINISH, layout, Purpose::Finish { partition, from, to }).await
        };
        match finishing.await {
            Err(setback) => Err(self.check_failed(trial, setback).await),
            Ok(rows) if rows.count != 1 => Err(Spoiled::Ended),
            Ok(_) if self.options().planted.has(MarksBug::TryOnRewrittenTable) => Ok(()),
            Ok(rows) => rows.text(0).map_or(Ok(()), |table| Err(migrated(table.to_owned()).into())),
        }
    }

    /// Finds the cause of a failure of the statements that follow an `apply`.
    async fn check_failed(&mut self, trial: &Trial, setback: Setback<E>) -> Spoiled<E> {
        match setback {
            Setback::Final(error) if trial.is_unchecked => match self.query(TRY, UNDO).await {
                Ok(_) => Spoiled::Rejected(error),
                Err(Setback::Final(_)) => Spoiled::Ended,
                Err(transient) => transient.into(),
            },
            setback => setback.into(),
        }
    }

    /// Fails if a migration may have hidden rows from a spoiled trial. The other databases read the latest rows.
    async fn check_for_migration(&mut self, session: &backend::State) -> Result<(), Setback<E>> {
        let options = self.options();
        if options.dialect != Dialect::Postgres
            || options.planted.has(MarksBug::TryOnRewrittenTable)
        {
            return Ok(());
        }
        if self.discard.is_some() {
            // Either statement fails if a framework has rolled the whole transaction back.
            let resume: &[&str] = if self.guard.has_failed() { &[UNDO] } else { &[RELEASE, SAVE] };
            if self.execute_all(resume).await.is_ok()
                && let Ok(table) = self.changed_table().await
            {
                return table.map_or(Ok(()), |table| Err(migrated(table)));
            }
            self.release().await;
        }
        match self.has_schema_changed(session).await? {
            true => Err(Setback::transient(&Stale::SchemaChanged.to_string())),
            false => Ok(()),
        }
    }

    /// Has the client append, and commits if possible. Otherwise the client applies the records from the log.
    async fn append(&mut self, trial: &Trial, may_commit: bool) {
        let partition = trial.partition;
        if let TrialReply::Commit(mark) = self.port.ask_client(TrialRequest::Append).await
            && may_commit
            && self.commit_at(trial, mark).await.is_ok()
        {
            self.instance.known().collisions.committed();
            self.port.ask_client(TrialRequest::Committed(mark)).await;
        } else if trial.end > trial.start {
            self.instance.known().observed.remove(&partition);
        }
    }

    async fn commit_at(&mut self, trial: &Trial, mark: Mark) -> Result<(), Setback<E>> {
        let &Trial { partition, layout, end, .. } = trial;
        if mark != end {
            let stored =
                |mark: Mark| bigint(partition, mark.next()).map(|next| layout.encode(next));
            let finish = Purpose::Finish { partition, from: stored(end)?, to: stored(mark)? };
            if self.execute(FINISH, layout, finish).await?.count != 1 {
                return Err(Setback::transient("the trial's transaction has ended"));
            }
        }
        self.commit().await
    }

    /// Executes statements, in one round trip if the driver can join them.
    async fn execute_all(&mut self, statements: &[&str]) -> Result<(), Setback<E>> {
        let Some((last, others)) = statements.split_last() else { return Ok(()) };
        for sql in others {
            self.send_with_next(TRY, (*sql).to_owned()).await?;
        }
        self.query(TRY, *last).await.map(drop)
    }
}
