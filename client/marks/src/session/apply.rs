//! Applies a batch of transactions, in as many database transactions as it takes.

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::ops::{ControlFlow, Range};

use waltz_protocol::id::{PartitionId, TransactionId};

use crate::backoff::Backoff;
use crate::dialect::Dialect;
use crate::error::Error;
use crate::failure::Severity;
use crate::operation::{Loaded, Reply, Step};
use crate::options::Options;
use crate::planted::MarksBug;
use crate::progress::{Boundaries, Progress};
use crate::search_path;
use crate::session::claim::Writer;
use crate::session::migrations::migrated;
use crate::session::skips::Units;
use crate::session::{Session, Setback, bigint, retry};
use crate::skipped::Selection;
use crate::statement::{Layout, Mode, Purpose, claim_of};

/// How many transactions a driver is asked to load at a time.
const LOADS_AT_ONCE: usize = 32;

const MOVE_MARK: &str = "move the high-water mark";
pub(super) const FINISH: &str = "check the deferred constraints and move the high-water mark";

/// The result of [`Marks::apply`](crate::Marks::apply).
#[derive(Debug)]
pub struct Applied<E> {
    /// How many of the transactions are applied now, by whichever instance. It is at least one
    /// unless there is an error.
    pub count: usize,
    /// Why the transaction after these could not be applied.
    pub error: Option<Error<E>>,
}

/// Consecutive transactions that go into one database transaction.
struct Batch<'a> {
    partition: PartitionId,
    /// Their distances from the operation's first transaction.
    offsets: Range<usize>,
    selection: &'a Selection,
    boundaries: Boundaries<'a>,
    first: TransactionId,
    last: TransactionId,
}

impl<'a> Batch<'a> {
    fn units(&self) -> Units<'a> {
        let &Self { partition, selection, boundaries, .. } = self;
        let first = TransactionId(self.first.0 - self.offsets.start as u64);
        Units { partition, first, boundaries, selection }
    }
}

/// The outcome of one database transaction.
pub(super) enum Attempt<E> {
    /// The transactions before this offset are committed.
    Committed(usize),
    /// Another instance has applied this many transactions of the batch.
    AppliedElsewhere(usize),
    /// The application failed at this offset.
    Rejected(usize, Error<E>),
    /// The batch can't be committed, and it is not known which transaction is the cause.
    NotCommitted(Error<E>),
    /// The size of the batch may be why it failed. At most `most` transactions are tried next.
    Split { most: usize, warning: Option<String> },
    /// Applying the batch together did not work; the text is a warning, if it failed.
    NotTogether(Option<String>),
    /// A commit or rollback got past the guard.
    Ended,
}

impl<E> Session<E> {
    pub(crate) async fn apply(
        &mut self,
        partition: PartitionId,
        first: TransactionId,
        count: NonZeroUsize,
        selection: Selection,
    ) -> Applied<E> {
        self.forget_rejection(partition);
        if let Err(error) = self.check_feed(partition) {
            return Applied { count: 0, error: Some(error) };
        }
        let applied = self.apply_or_observe(partition, first, count, selection).await;
        self.report_skips(partition, first.0..first.0.saturating_add(applied.count as u64)).await;
        applied
    }

    async fn apply_or_observe(
        &mut self,
        partition: PartitionId,
        first: TransactionId,
        count: NonZeroUsize,
        mut selection: Selection,
    ) -> Applied<E> {
        self.observe_fixtures().await;
        if let Some(count) = self.observe(partition, first, count).await {
            return Applied { count, error: None };
        }
        let boundaries = match self.load(count, &selection).await {
            Ok(boundaries) => boundaries,
            Err(error) => return Applied { count: 0, error: Some(error) },
        };
        if boundaries.is_empty() {
            return Applied { count: 0, error: Some(Error::IncompleteGroup { partition, first }) };
        }
        let units =
            Units { partition, first, boundaries: Boundaries(&boundaries), selection: &selection };
        (selection.named, selection.with_skipped_change) = self.units_to_skip(units).await;
        let selection = &selection;
        let applied = self.apply_loaded(partition, first, count, selection, &boundaries).await;
        let is_refused = matches!(
            applied.error,
            Some(Error::Application { .. } | Error::Database { .. } | Error::StatementFailed(_))
        );
        // Groups of an import in two partitions may each need a row of the other. The whole group is tried first,
        // because with deferred constraints its rows may also refer to later ones.
        if applied.count == 0
            && is_refused
            && (2..=selection.imported_rows).contains(&boundaries[0])
        {
            let single_rows = Vec::from_iter(1..=boundaries[0]);
            return self.apply_loaded(partition, first, count, selection, &single_rows).await;
        }
        applied
    }

    async fn apply_loaded(
        &mut self,
        partition: PartitionId,
        first: TransactionId,
        count: NonZeroUsize,
        selection: &Selection,
        boundaries: &[usize],
    ) -> Applied<E> {
        let boundaries = Boundaries(boundaries);
        self.longest_step =
            self.instance.known().longest_steps.get(&partition).copied().unwrap_or_default();
        let mut progress = Progress::new(boundaries);
        let mut together = self.options().apply_together;
        while let Some(offsets) = progress.next(self.batch_limit(partition)) {
            let id = |offset: usize| TransactionId(first.0.saturating_add(offset as u64));
            let start = offsets.start;
            let first = id(offsets.start);
            let last = id(offsets.end - 1);
            let batch = Batch { partition, offsets, selection, boundaries, first, last };
            let attempt = match self.attempt(&batch, together).await {
                Ok(attempt) => attempt,
                Err(setback) => match self.recover(setback).await {
                    Ok(()) => continue,
                    Err(error) => {
                        // A deferred constraint fails here, once the batch is split down to one group.
                        if matches!(error, Error::Database { action: FINISH, .. }) {
                            self.note_rejection(batch.units(), start);
                        }
                        return Applied { count: start, error: Some(error) };
                    }
                },
            };
            self.release().await;
            self.backoff = Backoff::default();
            match attempt {
                Attempt::Committed(end) => {
                    {
                        let mut known = self.instance.known();
                        known.batch_limit(partition).committed();
                        known.collisions.committed();
                        known.feeds.skipped_hooks += self.guard.take_skipped_hooks();
                    }
                    progress.applied(end);
                    self.judge_batch().await;
                    self.report_passed_corrections(partition, selection, start..end).await;
                }
                Attempt::AppliedElsewhere(applied) => {
                    let mut known = self.instance.known();
                    known.observed.insert(partition);
                    known.longest_steps.remove(&partition);
                    let count = start.saturating_add(applied).min(count.get());
                    return Applied { count, error: None };
                }
                Attempt::Rejected(offset, error) => {
                    self.note_rejection(batch.units(), offset);
                    progress.rejected(offset, error);
                }
                Attempt::NotCommitted(error) => {
                    self.note_rejection(batch.units(), start);
                    progress.rejected(start, error);
                }
                Attempt::Split { most, warning } => {
                    self.instance.known().batch_limit(partition).lower_to(most);
                    if let Some(warning) = warning {
                        self.warn(warning).await;
                    }
                }
                Attempt::NotTogether(warning) => {
                    together = false;
                    if let Some(warning) = warning {
                        self.warn(warning).await;
                    }
                }
                Attempt::Ended => {
                    return Applied {
                        count: start,
                        error: Some(self.stop(partition, first, last).await),
                    };
                }
            }
        }
        let (count, error) = progress.ended();
        Applied { count, error }
    }

    fn batch_limit(&self, partition: PartitionId) -> usize {
        self.instance.known().batch_limit(partition).most()
    }

    /// Loads data before any lock is taken in the database. Returns the lengths at which the batch may be cut without
    /// splitting an atomic group. The last one is the length of the batch, which exceeds its limits only to complete a
    /// group.
    async fn load(
        &mut self,
        count: NonZeroUsize,
        selection: &Selection,
    ) -> Result<Vec<usize>, Error<E>> {
        let &Options { max_transactions, max_bytes, planted, .. } = self.options();
        let most = count.min(max_transactions).get();
        let count = count.get();
        let mut boundaries = Vec::new();
        let mut length = 0;
        let mut bytes = 0_usize;
        let mut ahead = VecDeque::new();
        while length < count {
            let skipped = selection.skipped(length);
            if skipped.is_none() && ahead.is_empty() {
                let rest = selection.indexes(length..if length < most { most } else { count });
                let wanted = rest.start..rest.end.min(rest.start + LOADS_AT_ONCE);
                let loaded = match self.port.ask(Step::Load(wanted.clone())).await {
                    Reply::Loaded(loaded) if !loaded.is_empty() => loaded,
                    // The transactions before the failed one are applied first.
                    Reply::Failed(..) if !boundaries.is_empty() => break,
                    Reply::Failed(failure, cause) => {
                        return Err(Error::Application { reason: failure.message, cause });
                    }
                    _ => vec![Loaded::default(); wanted.len()],
                };
                ahead.extend(loaded.into_iter().take(wanted.len()));
            }
            let one = match skipped {
                Some(skipped) => Loaded { bytes: 0, group_continues: skipped.group_continues },
                None => ahead.pop_front().expect("at least one transaction was loaded"),
            };
            length += 1;
            bytes = bytes.saturating_add(one.bytes);
            if !one.group_continues || planted.has(MarksBug::ApplyPartOfGroup) {
                boundaries.push(length);
                if length >= most || bytes >= max_bytes {
                    break;
                }
            }
        }
        Ok(boundaries)
    }

    /// Runs one database transaction: see the crate's documentation.
    async fn attempt(
        &mut self,
        batch: &Batch<'_>,
        together: bool,
    ) -> Result<Attempt<E>, Setback<E>> {
        let partition = batch.partition;
        let dialect = self.options().dialect;
        let planted = self.options().planted;
        let layout = self.layout().await?;
        let first = bigint(partition, batch.first)?;
        let last = bigint(partition, batch.last)?;
        let claim = match planted.has(MarksBug::MarkBeforeApply) {
            true => layout.encode(last + 1),
            false => claim_of(first),
        };
        if let Err(setback) = self.begin_batch(partition, Writer::Batch).await {
            return Err(self.not_claimed(partition, setback).await);
        }
        // A busy instance may never let this one write. It does not have to: it applies the same
        // transactions, which reading the mark reveals.
        if dialect.has_one_writer()
            && let Some(count @ 1..) =
                self.applied_elsewhere(layout, partition, batch.first).await?
        {
            return Ok(Attempt::AppliedElsewhere(count));
        }
        let from = (!planted.has(MarksBug::ClaimAnyMark)).then_some(layout.encode(first));
        let log = self.followed(partition).filter(|_| layout == Layout::Current);
        match self.claim(layout, partition, from, claim, log).await {
            Ok(true) => {}
            Ok(false) => return self.claim_failed(layout, batch).await,
            Err(setback) => return Err(self.not_claimed(partition, setback).await),
        }
        let outcome = self.apply_claimed(layout, batch, claim, together).await;
        let is_disconnected =
            matches!(outcome, Err(Setback::Transient { severity: Severity::Unavailable, .. }));
        if let Some(warning) = self.note_pace(batch, is_disconnected) {
            self.release().await;
            self.warn(warning).await;
        }
        self.note_collision(&outcome);
        let outcome = self.split_after_failure(batch, outcome);
        let is_refused = matches!(outcome, Ok(Attempt::Rejected(..) | Attempt::NotCommitted(_)));
        if is_refused && dialect == Dialect::Postgres && self.guard.has_failed() {
            self.blame_migration().await?;
        }
        outcome
    }

    /// Remembers the longest step of an attempt, from which the next one gets its idle timeout. Returns a warning if the
    /// attempt may have exceeded its own.
    fn note_pace(&mut self, batch: &Batch<'_>, is_disconnected: bool) -> Option<String> {
        let &Batch { partition, first, .. } = batch;
        let longest = self.port.longest_step();
        self.longest_step = self.longest_step.max(longest);
        self.instance.known().longest_steps.insert(partition, longest);
        let timeout = self.backend.lock().idle_timeout;
        (is_disconnected && longest >= timeout && self.options().dialect.has_server()).then(|| {
            format!(
                "partition {partition}: the batch from transaction {first} on was rolled back after a step of {} s, \
                 and is retried with a longer timeout; the database ends a batch that is idle for {} s",
                longest.as_secs(), timeout.as_secs()
            )
        })
    }

    /// Has the application apply the batch, replaces the `claim` by the new mark, and commits.
    async fn apply_claimed(
        &mut self,
        layout: Layout,
        batch: &Batch<'_>,
        claim: i64,
        together: bool,
    ) -> Result<Attempt<E>, Setback<E>> {
        let &Options { dialect, planted, .. } = self.options();
        let passed =
            match self.find_passed_events(layout, batch.selection, batch.offsets.clone()).await? {
                ControlFlow::Continue(passed) => passed,
                ControlFlow::Break((offset, error)) => return Ok(Attempt::Rejected(offset, error)),
            };
        if matches!(dialect, Dialect::MySql | Dialect::Sqlite) {
            self.execute(MOVE_MARK, layout, Purpose::Savepoint).await?;
        }
        let end = match self.run_application(layout, batch, together).await? {
            ControlFlow::Continue(end) => end,
            ControlFlow::Break(failed) => return Ok(failed),
        };
        let partition = batch.partition;
        let length = end - batch.offsets.start;
        let last = bigint(partition, TransactionId(batch.first.0 + (length as u64 - 1)))?;
        // After a failed statement, only a separate check can tell an aborted transaction from one that has ended.
        // Repairs, skips and events need it too: they must only be recorded in the transaction that has made the claim.
        let applied = batch.offsets.start..end;
        let has_records = !batch.selection.repairs.is_empty()
            || batch.selection.skips_in(applied.clone()).next().is_some()
            || !passed.is_empty();
        if (self.guard.has_failed() || has_records || !self.check_with_finish())
            && let Some(failed) = self.check_transaction(layout, false).await?
        {
            return Ok(failed);
        }
        self.record_passed_events(layout, passed, end).await?;
        self.record_skips(layout, batch.units(), applied.clone()).await?;
        if let Some((offset, error)) =
            self.settle_repairs(layout, partition, batch.first, applied, batch.selection).await?
        {
            return Ok(Attempt::Rejected(offset, error));
        }
        let is_rebuild = self.instance.known().is_rebuild;
        let serving_table =
            is_rebuild.then(|| search_path::written_serving_table(&self.options().table));
        let to = layout.encode(last + 1);
        let finished = self.check_and_finish(layout, partition, claim, to, serving_table).await?;
        if finished.count != 1 {
            return Ok(Attempt::Ended);
        }
        if !planted.has(MarksBug::ApplyToRewrittenTable) {
            self.refuse_migration(&finished).await?;
        }
        if let Some(table) = finished.text(1) {
            return Err(search_path::refusal(table).into());
        }
        self.observe_commit(partition, batch.first.0..batch.first.0 + length as u64);
        match self.commit().await {
            Ok(()) => Ok(Attempt::Committed(end)),
            // A deferred constraint, for example.
            Err(Setback::Final(error)) => Ok(Attempt::NotCommitted(error)),
            Err(_) if planted.has(MarksBug::TrustLostCommit) => Ok(Attempt::Committed(end)),
            Err(transient) => Err(transient),
        }
    }

    /// Turns a failure that a smaller batch might avoid into [`Attempt::Split`].
    fn split_after_failure(
        &self,
        batch: &Batch<'_>,
        outcome: Result<Attempt<E>, Setback<E>>,
    ) -> Result<Attempt<E>, Setback<E>> {
        let &Batch { partition, offsets: Range { start, end }, boundaries, first, last, .. } =
            batch;
        let is_one_group = boundaries.group_end(start) >= end;
        if is_one_group || self.options().planted.has(MarksBug::NeverSplitBatch) {
            return outcome;
        }
        let half = |warning| Ok(Attempt::Split { most: (end - start) / 2, warning });
        match &outcome {
            Err(Setback::Transient { severity: Severity::Contention, .. }) => {
                self.instance.known().batch_limit(partition).conflicted(end - start);
                outcome
            }
            Err(Setback::Transient { severity: Severity::Exhausted, reason, .. }) => {
                half(Some(format!(
                    "partition {partition}: transactions {first} to {last} are too much for one database \
                     transaction, and are applied in smaller batches: {reason}"
                )))
            }
            Err(_) | Ok(Attempt::NotCommitted(_)) => half(None),
            // The statement may succeed at the beginning of a database transaction.
            Ok(Attempt::Rejected(offset, _))
                if self.guard.failure().is_some() && boundaries.group_start(*offset) > start =>
            {
                Ok(Attempt::Split { most: boundaries.group_start(*offset) - start, warning: None })
            }
            Ok(_) => outcome,
        }
    }

    /// Finds out why the row was not as the claim expected.
    async fn claim_failed(
        &mut self,
        layout: Layout,
        batch: &Batch<'_>,
    ) -> Result<Attempt<E>, Setback<E>> {
        match self.applied_elsewhere(layout, batch.partition, batch.first).await? {
            Some(0) => Err(self.claim_missed()),
            Some(count) => Ok(Attempt::AppliedElsewhere(count)),
            None => {
                self.doubt_opening();
                self.release().await;
                self.begin(Mode::Autocommit).await?;
                self.read_or_insert(layout, batch.partition, 0).await?;
                Err(Setback::transient("the partition had no row"))
            }
        }
    }

    /// Has the application apply the batch. Continues with the offset at which it has stopped, or breaks
    /// with the outcome of a failure.
    async fn run_application(
        &mut self,
        layout: Layout,
        batch: &Batch<'_>,
        together: bool,
    ) -> Result<ControlFlow<Attempt<E>, usize>, Setback<E>> {
        let indexes = batch.selection.indexes(batch.offsets.clone());
        let is_in_doubt = |session: &Self, offset| {
            let id = TransactionId(batch.first.0 + (offset - batch.offsets.start) as u64);
            session.are_hooks_in_doubt(batch.partition, id)
        };
        self.record_batch();
        if together && indexes.len() > 1 && !batch.selection.has_named(&batch.offsets) {
            self.guard.set_hooks_in_doubt(is_in_doubt(self, batch.offsets.start));
            let reply = self.port.ask(Step::ApplyTogether(indexes)).await;
            self.note_writes(batch.selection.common_event(&batch.offsets));
            let is_declined = matches!(reply, Reply::Declined);
            let warning = self.judge(reply)?.map(|error| {
                format!(
                    "partition {}: the transactions from {} on can't be applied together, and go one by one: {error}",
                    batch.partition, batch.first
                )
            });
            if warning.is_some() || (is_declined && self.guard.is_used()) {
                return self.give_up(layout, Attempt::NotTogether(warning)).await;
            }
            if !is_declined {
                return Ok(ControlFlow::Continue(batch.offsets.end));
            }
        }
        for offset in batch.offsets.clone() {
            if self.guard.is_commit_requested() && batch.boundaries.group_start(offset) == offset {
                return Ok(ControlFlow::Continue(offset));
            }
            if batch.selection.skipped(offset).is_some()
                || batch.selection.has_named(&(offset..offset + 1))
            {
                continue;
            }
            // If a procedure has rolled back the claim, nothing would record a later procedure's commit.
            if self.guard.has_called_procedure() {
                if let Some(failed) = self.check_transaction(layout, false).await? {
                    return Ok(ControlFlow::Break(failed));
                }
                self.execute(MOVE_MARK, layout, Purpose::Savepoint).await?;
            }
            self.guard.next_transaction();
            self.guard.set_hooks_in_doubt(is_in_doubt(self, offset));
            let reply = self.port.ask(Step::Apply(batch.selection.index(offset))).await;
            self.note_writes(batch.selection.common_event(&(offset..offset + 1)));
            if let Some(error) = self.judge(reply)? {
                return self.give_up(layout, Attempt::Rejected(offset, error)).await;
            }
        }
        Ok(ControlFlow::Continue(batch.offsets.end))
    }

    /// Breaks with the application's failure, unless it has also ended the database transaction.
    async fn give_up(
        &mut self,
        layout: Layout,
        failed: Attempt<E>,
    ) -> Result<ControlFlow<Attempt<E>, usize>, Setback<E>> {
        let checked = self.check_transaction(layout, true).await?;
        if matches!(checked, Some(Attempt::Ended)) {
            return Ok(ControlFlow::Break(Attempt::Ended));
        }
        // The application may have failed only because it missed a row.
        if self.options().dialect == Dialect::Postgres
            && self.guard.failure().is_none()
            && let Ok(Some(table)) = self.changed_object().await
        {
            return Err(migrated(table));
        }
        Ok(ControlFlow::Break(failed))
    }

    /// Combines the application's result with the errors that the guard has seen, which the
    /// application may have caught. Returns the error that rejects the transaction, if any.
    pub(crate) fn judge(&mut self, reply: Reply<E>) -> Result<Option<Error<E>>, Setback<E>> {
        let (failure, cause) = match reply {
            Reply::Failed(failure, cause) => (Some(failure), Some(cause)),
            _ => (None, None),
        };
        let raised = failure.map(|it| (it.severity(self.options().dialect), it.message));
        let seen = self.guard.failure();
        let mut both = seen.iter().chain(&raised);
        if let Some((severity, reason)) = both.find(|(it, _)| *it != Severity::Permanent) {
            return Err(self.transient(*severity, reason.clone(), cause));
        }
        Ok(match (raised, cause, seen) {
            (Some((_, reason)), Some(cause), _) => Some(Error::Application { reason, cause }),
            (_, _, Some((_, reason))) if self.options().abort_on_error => {
                Some(Error::StatementFailed(reason))
            }
            _ => None,
        })
    }

    /// Checks that the database transaction is still the one that made the claim, and can commit.
    pub(super) async fn check_transaction(
        &mut self,
        layout: Layout,
        has_failed: bool,
    ) -> Result<Option<Attempt<E>>, Setback<E>> {
        let &Options { dialect, explicit_begin, planted, .. } = self.options();
        // Other databases have no common syntax for savepoints. If their transaction was rolled
        // back, the claim is gone, which the next statement notices.
        if dialect == Dialect::Other || planted.has(MarksBug::SkipSavepointCheck) {
            return Ok(None);
        }
        // ORMs and SQLite roll back by themselves after some errors. That is an ordinary failure if
        // no later statement can have committed, in autocommit mode or in a procedure of MySQL. An
        // earlier commit has left its claim in any case.
        let may_commit = explicit_begin || dialect != Dialect::Postgres;
        if has_failed && (!may_commit || self.guard.stopped_at_first_failure()) {
            return Ok(None);
        }
        let error = match self.execute(MOVE_MARK, layout, Purpose::CheckTransaction).await {
            Ok(rows) if dialect != Dialect::Postgres || rows.count > 0 => return Ok(None),
            Ok(_) => None,
            // PostgreSQL refuses statements after an error.
            Err(Setback::Final(error)) if dialect == Dialect::Postgres => Some(error),
            // If a procedure fails after it has returned rows that nobody read, drivers raise its
            // error for the next statement. The savepoint is then still there.
            Err(Setback::Final(error)) => {
                if self.execute(MOVE_MARK, layout, Purpose::CheckTransaction).await.is_ok() {
                    return Ok(Some(Attempt::NotCommitted(error)));
                }
                None
            }
            // The application's own error says more.
            Err(_) if has_failed => return Ok(None),
            Err(transient) => return Err(transient),
        };
        let is_aborted = error.is_some() || self.guard.stopped_at_first_failure();
        let caught = self.guard.failure().map(|(_, reason)| Error::StatementFailed(reason));
        let error = caught.or(error).filter(|_| is_aborted);
        Ok(Some(error.map_or(Attempt::Ended, Attempt::NotCommitted)))
    }

    /// Stops the partition for all instances. After a commit of the application, its claim does
    /// that already. After a rollback there is no claim, but later statements may have committed.
    pub(super) async fn stop(
        &mut self,
        partition: PartitionId,
        first: TransactionId,
        last: TransactionId,
    ) -> Error<E> {
        if let Err(error) = retry!(self, self.try_stop(partition, first)) {
            let text = format!("partition {partition} could not be marked as stopped: {error}");
            self.warn(text).await;
        }
        Error::TransactionEnded { partition, first, last }
    }

    async fn try_stop(
        &mut self,
        partition: PartitionId,
        first: TransactionId,
    ) -> Result<(), Setback<E>> {
        let layout = self.layout().await?;
        let claim = claim_of(bigint(partition, first)?);
        self.begin(Mode::Autocommit).await?;
        self.execute("stop the partition", layout, Purpose::Stop { partition, claim }).await?;
        self.release().await;
        Ok(())
    }
}
