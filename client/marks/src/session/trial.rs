//! The database's side of a trial (`docs/contributing/trials.md`).
//!
//! ```text
//!   lock ─▶ open ─▶ decide ─▶ close ─▶ apply ─▶ finish ─▶ append ─▶ commit, or roll back
//!            ▲                           │
//!            └─── the next decision ─────┘      "open" and "finish" check the constraints of the latest apply
//! ```
//!
//! One savepoint exists from the first decision on. It confines a decision, keeps PostgreSQL's locks after an error,
//! and proves that the application has not ended the transaction. An outer one lets the trial apply the log's records in
//! place of its own, if the two differ.
//!
//! A trial appends all its decisions or none. If one fails or is interrupted, the others run again in the next trial.

use std::time::Duration;

use waltz_core_client::{TrialReply, TrialRequest};
use waltz_protocol::id::{Mark, PartitionId};

use crate::backend;
use crate::dialect::Dialect;
use crate::error::{DeclarationError, Error, Stale};
use crate::failure::Severity;
use crate::guard::Phase;
use crate::operation::{Rows, Step};
use crate::planted::MarksBug;
use crate::session::apply::{Attempt, FINISH};
use crate::session::claim::{LOCK_MARK, Writer};
use crate::session::generated::RuledOut;
use crate::session::migrations::migrated;
use crate::session::position::parse;
use crate::session::{Session, Setback, bigint};
use crate::settings::postgres;
use crate::statement::{self, Layout, Purpose, claim_of};

const SAVE: &str = "SAVEPOINT waltz_batch";
const RELEASE: &str = "RELEASE SAVEPOINT waltz_batch";
const UNDO: &str = "ROLLBACK TO SAVEPOINT waltz_batch";
const SAVE_ALL: &str = "SAVEPOINT waltz_trial";
const UNDO_ALL: &str = "ROLLBACK TO SAVEPOINT waltz_trial";
const READ_ONLY: &str = "SET TRANSACTION READ ONLY";
const CHECK_DEFERRED: &str = "SET CONSTRAINTS ALL IMMEDIATE";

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
    /// How many records of the log are being applied. It is zero from the first decision until the append.
    missing: usize,
    /// The missing records count as one.
    decisions: usize,
    /// Whether the latest decision has changed rows, whose deferred constraints are not checked yet.
    is_unchecked: bool,
    /// Whether the savepoint of the next decision is set already.
    is_open: bool,
    /// Whether a decision has appended an ignored event that the database has not recorded as passed.
    passes_unknown_event: bool,
    ruled_out: RuledOut,
    /// The foreign keys of SQLite that were violated before the trial.
    violations: String,
}

/// The state of a trial after its decisions have run.
enum Tried {
    /// The transaction has exactly the rows of the accepted decisions.
    Complete,
    /// The only decision has failed. Its caller gets the error, and the transaction is rolled back.
    Rejected,
    /// The decisions have to run again.
    Discarded,
}

/// Why a trial can't commit.
enum Spoiled<E> {
    /// The latest decision's `apply` has failed.
    Rejected(Error<E>),
    /// The latest decision has failed, perhaps only because it shares the trial. The client will try it alone.
    RetriedAlone,
    /// The latest decision or its `apply` may still be using the connection.
    Interrupted,
    /// A missing record is set to be skipped, or has registered a hook, which must not see the records after it.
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
        self.instance.known().may_queue =
            is_fresh && self.instance.joins_statements && !self.takes_turns();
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
        let layout = self.layout().await?;
        let joins = self.instance.joins_statements;
        self.begin_batch(partition, Writer::Trial).await?;
        let dialect = self.options().dialect;
        let rows = if joins {
            self.claim_and_open(layout, partition).await?
        } else {
            let read = statement::read_and_lock(self.options(), layout, partition);
            self.send(LOCK_MARK, layout, Purpose::Read { partition }, read).await?
        };
        self.awaits_turn = false;
        let position = parse(layout, partition, &rows)?;
        let missing = Error::Gap { partition, mark: Mark::NONE, id: applied.next() };
        let position = position.ok_or(missing)?;
        self.check(partition, position, applied)?;
        self.look_for_stuck_batch().await?;
        let start = position.mark;
        let waited = Duration::from_micros(rows.number(layout.columns_read() + 1).unwrap_or(0));
        let snapshot_after = (dialect == Dialect::Postgres).then_some(waited);
        let request = TrialRequest::Start { mark: start, snapshot_after };
        let TrialReply::Decided { count, end } = self.port.ask_client(request).await else {
            self.instance.known().observed.remove(&partition);
            return Ok(None);
        };
        let first = bigint(partition, start.next())?;
        let from = Some(layout.encode(first));
        if !joins && !self.claim(layout, partition, from, claim_of(first), None).await? {
            return Err(self.claim_missed());
        }
        // Only a batch records a passed event, waits for a newer release, or skips hooks.
        if count > 0 && self.are_hooks_in_doubt(partition, start.next())
            || !self.may_trial_pass_events(layout).await?
        {
            self.port.ask_client(TrialRequest::Defer).await;
            self.instance.known().observed.remove(&partition);
            return Ok(None);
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
            is_open: joins,
            passes_unknown_event: false,
            ruled_out: RuledOut::default(),
            violations,
        }))
    }

    /// Claims the partition's row and opens the first decision, in one round trip of PostgreSQL. Returns the row as it was
    /// before the claim, then the session, and then the wait in the queue.
    async fn claim_and_open(
        &mut self,
        layout: Layout,
        partition: PartitionId,
    ) -> Result<Rows, Setback<E>> {
        let after = self.after_claim();
        let claim = statement::claim_any_mark(self.options(), layout, partition, &after);
        self.send_with_next(LOCK_MARK, claim).await?;
        self.send_all_with_next(&[SAVE_ALL, SAVE, READ_ONLY]).await?;
        let waited = if self.is_queued { statement::WAITED } else { "'0'" };
        let further = format!("{}, {waited}", self.session_expression());
        let read = statement::read_claimed(layout, &further);
        let rows = self.send(LOCK_MARK, layout, Purpose::Read { partition }, read).await?;
        if rows.count == 1 {
            self.identify(rows.text(layout.columns_read())).await?;
            return Ok(rows);
        }
        // The row is missing, or its value is no mark, which the read reports.
        let missed = self.claim_missed();
        match self.read(layout, partition).await? {
            Some(_) => Err(missed),
            None => Ok(rows),
        }
    }

    async fn run(&mut self, mut trial: Trial) -> Result<(), Setback<E>> {
        let outcome = self.try_decisions(&mut trial).await;
        self.longest_step = self.longest_step.max(self.port.longest_step());
        self.note_collision(&outcome);
        if trial.decisions > 1 {
            self.instance.known().shared_trials.insert(trial.partition);
        } else {
            self.instance.known().shared_trials.remove(&trial.partition);
        }
        match outcome {
            Ok(Tried::Complete) => self.append(&mut trial, true).await?,
            Ok(Tried::Rejected) => self.append(&mut trial, false).await?,
            Ok(Tried::Discarded) => _ = self.port.ask_client(TrialRequest::Restart).await,
            Err(Setback::Transient { severity, reason, cause }) => {
                if !self.confirm(TrialRequest::Suspect).await {
                    return Err(Setback::Transient { severity, reason, cause });
                }
                let error = match cause {
                    Some(cause) => Error::Database { action: TRY, reason, cause },
                    None => Error::StatementFailed(reason),
                };
                self.port.reject(error).await;
                self.append(&mut trial, false).await?;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn try_decisions(&mut self, trial: &mut Trial) -> Result<Tried, Setback<E>> {
        let planted = self.options().planted;
        let session = self.backend.lock().clone();
        let mut outcome = self.decide_all(trial).await;
        // Whatever has failed after an interruption is only its consequence.
        if self.backend.is_interrupted() && !matches!(outcome, Err(Spoiled::Ended)) {
            outcome = Err(Spoiled::Interrupted);
        }
        let is_deferred = outcome.is_err() && trial.missing > 0;
        if is_deferred {
            self.port.ask_client(TrialRequest::Defer).await;
        }
        match outcome {
            Ok(()) => return Ok(Tried::Complete),
            Err(Spoiled::NeedsBatch | Spoiled::RetriedAlone) => {}
            Err(Spoiled::Rejected(error)) => {
                if is_deferred || self.retries_alone(trial).await {
                    return Ok(Tried::Discarded);
                }
                self.check_for_migration(&session).await?;
                if !planted.has(MarksBug::AppendRejectedDecision) {
                    self.port.reject(error).await;
                }
                let commits = planted.has(MarksBug::CommitSpoiledTrial)
                    && self.discard.is_some()
                    && self.finish(trial).await.is_ok();
                return Ok(if commits { Tried::Complete } else { Tried::Rejected });
            }
            Err(Spoiled::Setback(setback)) => {
                // The server may still be running the statement of a connection that the driver has closed.
                if self.guard.snapshot_failure().is_some() {
                    self.longest_step = self.longest_step.max(self.port.longest_step());
                    self.release().await;
                    self.cancel(session).await;
                }
                return Err(setback);
            }
            Err(Spoiled::Ended) => return Err(self.stop_after(trial).await),
            Err(Spoiled::Interrupted) => self.abandon(session).await,
        }
        Ok(Tried::Discarded)
    }

    /// Has the client try the latest decision again by itself, if its failure may be due to what has preceded it in the
    /// transaction.
    async fn retries_alone(&mut self, trial: &Trial) -> bool {
        let planted = self.options().planted;
        // These bugs show only if a trial appends after a failure.
        let is_blamed = planted.has(MarksBug::CommitSpoiledTrial)
            || planted.has(MarksBug::CheckConstraintsOnce);
        trial.decisions > 1 && !is_blamed && self.confirm(TrialRequest::RetryAlone).await
    }

    async fn check_tried_writes(
        &mut self,
        trial: &Trial,
    ) -> Result<Option<DeclarationError>, Spoiled<E>> {
        match self.check_writes(self.guard.take_tried_writes()).await {
            Ok(error) => Ok(error),
            Err(setback) => Err(self.check_failed(trial, setback).await),
        }
    }

    async fn decide_all(&mut self, trial: &mut Trial) -> Result<(), Spoiled<E>> {
        if trial.missing > 0 && self.may_skip_between(trial.partition, trial.start, trial.end) {
            return Err(Spoiled::NeedsBatch);
        }
        if !trial.is_open {
            self.send_with_next(TRY, SAVE_ALL).await?;
        }
        if trial.missing > 0 {
            let is_open = std::mem::take(&mut trial.is_open);
            self.execute_all(if is_open { &[RELEASE, SAVE] } else { &[SAVE] }).await?;
            self.guard.enter(Phase::Apply);
            trial.decisions = 1;
            trial.is_unchecked = true;
            self.apply_records(trial, trial.missing).await?;
            // Only a batch can tell which event has broken a rule.
            if self.check_tried_writes(trial).await?.is_some() {
                return Err(Spoiled::NeedsBatch);
            }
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
            trial.end = end;
            trial.decisions += 1;
            trial.is_unchecked = count > 0;
            let has_failed = self.close_decision().await?;
            if has_failed && self.retries_alone(trial).await {
                return Err(Spoiled::RetriedAlone);
            }
            self.apply_records(trial, count).await?;
            if let Some(error) = self.check_tried_writes(trial).await? {
                return Err(Spoiled::Rejected(error.into()));
            }
            trial.passes_unknown_event |= !self.may_trial_pass_events(trial.layout).await?;
            if trial.passes_unknown_event || !self.takes_another(trial).await? {
                return self.finish(trial).await;
            }
        }
    }

    /// Whether another decision is waiting, and will find what it would find in a transaction of its own.
    async fn takes_another(&mut self, trial: &mut Trial) -> Result<bool, Spoiled<E>> {
        if self.guard.is_commit_requested()
            || self.guard.has_changed_setting()
            || !self.confirm(TrialRequest::HasNext).await
        {
            return Ok(false);
        }
        if !trial.is_unchecked {
            return Ok(true);
        }
        // After one `apply` without generated values, the next is likely to have none either. So the question shares
        // the round trip that opens the next decision.
        let mut footprint = None;
        if trial.ruled_out.has_footprint() {
            let opening = async {
                self.send_all_with_next(self.opening_of_decision(trial)).await?;
                self.footprint().await
            };
            footprint = match opening.await {
                Ok(footprint) => footprint,
                Err(setback) => return Err(self.check_failed(trial, setback).await),
            };
            trial.is_open = true;
        }
        Ok(!self.may_have_generated_value(&mut trial.ruled_out, footprint).await?)
    }

    /// The statements that check the constraints of the latest `apply`, and set the savepoint of the next decision.
    fn opening_of_decision(&self, trial: &Trial) -> &'static [&'static str] {
        let checks =
            trial.is_unchecked && !self.options().planted.has(MarksBug::CheckConstraintsOnce);
        match (self.options().dialect, trial.decisions) {
            (Dialect::Postgres, 0) => &[SAVE, READ_ONLY],
            (Dialect::Postgres, _) if checks => &[RELEASE, SAVE, CHECK_DEFERRED, UNDO, READ_ONLY],
            (Dialect::Postgres, _) => &[RELEASE, SAVE, READ_ONLY],
            (_, 0) => &[SAVE],
            _ => &[],
        }
    }

    async fn open_decision(&mut self, trial: &mut Trial) -> Result<(), Spoiled<E>> {
        if !std::mem::take(&mut trial.is_open)
            && let Err(setback) = self.execute_all(self.opening_of_decision(trial)).await
        {
            return Err(self.check_failed(trial, setback).await);
        }
        self.guard.enter(Phase::Decision);
        Ok(())
    }

    /// Undoes the settings and errors of a decision, unless they call for a new transaction. Returns whether one of its
    /// statements has failed.
    async fn close_decision(&mut self) -> Result<bool, Setback<E>> {
        if let Some(reason) = self.guard.snapshot_failure() {
            return Err(self.transient(Severity::Unavailable, reason, None));
        }
        if let Some((severity @ (Severity::Contention | Severity::Exhausted), reason)) =
            self.guard.failure()
        {
            return Err(self.transient(severity, reason, None));
        }
        let is_postgres = self.options().dialect == Dialect::Postgres;
        let is_clean = is_postgres && !self.guard.has_failed() && !self.guard.has_changed_setting();
        let mut closed = if is_clean { self.execute_all(&[RELEASE, SAVE]).await } else { Ok(()) };
        // Not every driver sees the errors of a decision's statements.
        let has_failed = self.guard.has_failed() || matches!(closed, Err(Setback::Final(_)));
        if has_failed {
            self.guard.may_have_rolled_back();
        }
        if has_failed || !is_clean {
            closed = self.execute_all(&[UNDO]).await;
        }
        self.guard.enter(Phase::Apply);
        match closed {
            // The database or a framework has rolled the whole transaction back.
            Err(Setback::Final(error)) => {
                Err(self.transient(Severity::Unavailable, error.to_string(), None))
            }
            closed => closed.map(|()| has_failed),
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
            if self.backend.is_interrupted() {
                return Err(Spoiled::Interrupted);
            }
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
            let from = claim_of(bigint(partition, start.next())?);
            let to = layout.encode(bigint(partition, end.next())?);
            if self.options().dialect == Dialect::Postgres {
                for sql in [RELEASE, SAVE, postgres::RESTORE_ROLE] {
                    self.send_with_next(FINISH, sql).await?;
                }
            }
            self.check_and_finish(layout, partition, from, to, None).await
        };
        match finishing.await {
            Err(setback) => Err(self.check_failed(trial, setback).await),
            Ok(rows) if rows.count != 1 => Err(Spoiled::Ended),
            Ok(_) if self.options().planted.has(MarksBug::TryOnRewrittenTable) => Ok(()),
            Ok(rows) => Ok(self.refuse_migration(&rows).await?),
        }
    }

    /// Finds the cause of a failure of the statements that follow an `apply`.
    async fn check_failed(&mut self, trial: &Trial, setback: Setback<E>) -> Spoiled<E> {
        match setback {
            Setback::Final(error) if trial.is_unchecked => {
                self.guard.may_have_rolled_back();
                match self.query(TRY, UNDO).await {
                    Ok(_) => Spoiled::Rejected(error),
                    Err(Setback::Final(_)) => Spoiled::Ended,
                    Err(transient) => transient.into(),
                }
            }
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
                && let Ok(table) = self.changed_object().await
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
    async fn append(&mut self, trial: &mut Trial, may_commit: bool) -> Result<(), Setback<E>> {
        let mut reply = self.port.ask_client(TrialRequest::Append).await;
        while reply == TrialReply::Pending && !self.holds_up_others().await {
            reply = self.port.ask_client(TrialRequest::Append).await;
        }
        let may_commit = may_commit
            && !trial.passes_unknown_event
            && self.may_trial_pass_events(trial.layout).await.unwrap_or(false);
        if let TrialReply::Decided { count, end } = reply
            && may_commit
            && self.apply_again(trial, count, end).await?
        {
            reply = self.port.ask_client(TrialRequest::Append).await;
        }
        if let TrialReply::Commit(mark) = reply
            && may_commit
            && !self.may_skip_between(trial.partition, trial.start, mark)
            && self.commit_at(trial, mark).await.is_ok()
        {
            self.instance.known().collisions.committed();
            self.port.ask_client(TrialRequest::Committed(mark)).await;
        } else if trial.end > trial.start {
            self.instance.known().observed.remove(&trial.partition);
        }
        Ok(())
    }

    /// Replaces the tried rows by those of the log's records up to `end`. Returns whether the transaction can commit.
    ///
    /// A batch would write the same rows, but another partition could write before it. The records might then collide with
    /// its rows, or give other rows than the trial's later decisions have seen.
    async fn apply_again(
        &mut self,
        trial: &mut Trial,
        count: usize,
        end: Mark,
    ) -> Result<bool, Setback<E>> {
        // Only a rollback of the whole transaction makes a framework forget a hook.
        if self.guard.is_commit_requested()
            || self.are_hooks_in_doubt(trial.partition, trial.start.next())
            || self.options().planted.has(MarksBug::EndTurnBeforeApplyingAgain)
        {
            return Ok(false);
        }
        let session = self.backend.lock().clone();
        trial.end = end;
        trial.missing = count;
        trial.is_unchecked = true;
        self.guard.enter(Phase::Apply);
        let applying = async {
            self.execute_all(&[UNDO_ALL, SAVE]).await?;
            self.apply_records(trial, count).await?;
            self.finish(trial).await
        };
        match applying.await {
            Err(Spoiled::Ended) => Err(self.stop_after(trial).await),
            _ if self.backend.is_interrupted() => {
                self.abandon(session).await;
                Ok(false)
            }
            applied => Ok(applied.is_ok()),
        }
    }

    /// Stops the partition, because a commit or rollback got past the guard.
    async fn stop_after(&mut self, trial: &Trial) -> Setback<E> {
        self.release().await;
        let first = trial.start.next();
        let last = trial.end.id().map_or(first, |last| last.max(first));
        self.stop(trial.partition, first, last).await.into()
    }

    /// Gives up a connection whose statement may still be running.
    async fn abandon(&mut self, session: backend::State) {
        // Unlike `release`, this sends no further statement.
        self.discard = None;
        self.port.ask(Step::Release { discard: true }).await;
        self.cancel(session).await;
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
        self.observe_commit(partition, trial.start.count()..mark.count());
        self.commit().await
    }

    /// Executes statements, in one round trip if the driver can join them.
    async fn execute_all(&mut self, statements: &[&str]) -> Result<(), Setback<E>> {
        let Some((last, others)) = statements.split_last() else { return Ok(()) };
        self.send_all_with_next(others).await?;
        self.query(TRY, *last).await.map(drop)
    }

    async fn send_all_with_next(&mut self, statements: &[&str]) -> Result<(), Setback<E>> {
        for sql in statements {
            self.send_with_next(TRY, *sql).await?;
        }
        Ok(())
    }
}
