//! Skips the transactions that an operator has named in [`SkipTransactions`](crate::SkipTransactions).
//!
//! The *unit* of a skip is an atomic group, a transaction that was appended alone, or an imported row. A unit is skipped
//! if a value names exactly that unit in the followed log, and it has no record that a database must apply: an erasure or a
//! repair. A read model of entities can also skip a single change. Its client removes that change from the transaction, and
//! this module only records the skip. Any other value is ignored with a warning.
//!
//! Whether `apply` would fail does not matter, so all databases with the same setting agree, whichever version of the application fills them.
//!
//! The database transaction that passes a unit also inserts a [row](super::hashed_rows) for it into the marks table. No
//! skip depends on that row. It is the evidence for logs and comparisons, because instances may differ in their settings:
//! one that lacks the setting goes on when another has moved the mark, and may also be the first to apply the unit.
//!
//! Only a batch skips. A trial neither applies a named transaction from the log, nor commits past one.

use std::ops::Range;

use waltz_core_client::Events;
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};

use super::hashed_rows::Lookup;
use super::{Session, Setback, bigint, retry};
use crate::planted::MarksBug;
use crate::progress::Boundaries;
use crate::skip_transactions::{Rejection, SkipValue};
use crate::skipped::Selection;
use crate::statement::{Layout, Mode, Purpose};
use crate::table::key_of_skip;

/// A batch as skips see it. Offsets count from `first`.
#[derive(Clone, Copy)]
pub(super) struct Units<'a> {
    pub(super) partition: PartitionId,
    pub(super) first: TransactionId,
    pub(super) boundaries: Boundaries<'a>,
    pub(super) selection: &'a Selection,
}

impl Units<'_> {
    fn id(self, offset: usize) -> TransactionId {
        TransactionId(self.first.0.saturating_add(offset as u64))
    }

    fn around(self, offset: usize) -> Range<usize> {
        match self.selection.is_imported(offset) {
            true => offset..offset + 1,
            false => self.boundaries.group_start(offset)..self.boundaries.group_end(offset),
        }
    }

    /// The value that skips the unit around an offset, unless that has to be applied.
    fn value(self, offset: usize, log: CreationId) -> Option<SkipValue> {
        let unit = self.around(offset);
        let first = self.id(unit.start);
        let last = self.id(unit.end - 1);
        let value = SkipValue { partition: self.partition, first, last, log, change: None };
        (!self.selection.has_mandatory(&unit)).then_some(value)
    }
}

impl<E> Session<E> {
    pub(super) fn note_followed_log(&self, partition: PartitionId, log: CreationId) {
        self.instance.known().skips.logs.insert(partition, log);
    }

    fn followed_log(&self, partition: PartitionId) -> Option<CreationId> {
        self.instance.known().skips.logs.get(&partition).copied()
    }

    /// The values for the followed log whose first transaction is among the `ids`.
    fn named_in(&self, partition: PartitionId, ids: Range<u64>) -> Vec<SkipValue> {
        let mut values = self.instance.transactions_to_skip.beginning_in(partition, ids);
        values.retain(|value| Some(value.log) == self.followed_log(partition));
        values
    }

    /// Whether a trial has to leave the transactions between two marks to a batch.
    pub(super) fn may_skip_between(&self, partition: PartitionId, start: Mark, end: Mark) -> bool {
        !self.options().planted.has(MarksBug::TryNamedTransaction)
            && !self.named_in(partition, start.count()..end.count()).is_empty()
    }

    /// Returns the offsets of each unit that the batch has to skip, and of each transaction with a skipped change.
    pub(super) async fn units_to_skip(
        &mut self,
        units: Units<'_>,
    ) -> (Vec<Range<usize>>, Vec<usize>) {
        let Units { partition, first, boundaries, .. } = units;
        let planted = self.options().planted;
        let ids = first.0..units.id(boundaries.length()).0;
        let is_read_model = self.instance.events.as_ref().is_some_and(Events::is_of_read_model);
        let mut skipped = Vec::new();
        let mut with_skipped_change = Vec::new();
        for value in self.instance.transactions_to_skip.beginning_in(partition, ids) {
            let offset = (value.first.0 - first.0) as usize;
            let is_followed = Some(value.log) == self.followed_log(partition)
                || planted.has(MarksBug::SkipInAnyLog);
            let reason = match units.value(offset, value.log) {
                _ if !is_followed => self.describe_other_log(value),
                _ if value.change.is_some() && is_read_model => {
                    with_skipped_change.push(offset);
                    continue;
                }
                _ if value.change.is_some() => {
                    "only a read model of entities can skip a single change".to_owned()
                }
                None => "a database has to apply erasures and repairs".to_owned(),
                Some(fitting) if fitting == value => {
                    skipped.push(units.around(offset));
                    continue;
                }
                Some(_) if planted.has(MarksBug::SkipPartOfGroup) => {
                    skipped.push(offset..offset + 1);
                    continue;
                }
                Some(fitting) => format!(
                    "a value has to name one transaction or one whole atomic group, as {fitting} does"
                ),
            };
            self.warn_of_ineffective(value, &reason).await;
        }
        (skipped, with_skipped_change)
    }

    fn describe_other_log(&self, value: SkipValue) -> String {
        let mut text = "it is for another log".to_owned();
        if let Some(log) = self.followed_log(value.partition) {
            text += &format!(
                ". A log gets a new id when it is restored, or recovered by force. If this log has the same wrong \
                 transaction, its value is {}",
                SkipValue { log, ..value }
            );
        }
        text
    }

    /// Records the skips among the `applied` offsets, in the database transaction that moves the mark past them.
    pub(super) async fn record_skips(
        &mut self,
        layout: Layout,
        units: Units<'_>,
        applied: Range<usize>,
    ) -> Result<(), Setback<E>> {
        for offset in units.selection.skips_in(applied) {
            let first = units.id(offset);
            let key = key_of_skip(units.partition, first);
            if let Lookup::Missing(row) = self.look_up(layout, &key, first).await? {
                let mark = layout.encode(bigint(units.partition, first)?);
                let insert = Purpose::Insert { partition: row, mark };
                self.execute("record a skipped transaction", layout, insert).await?;
            }
        }
        Ok(())
    }

    /// Logs and counts the skips among the `ids`, which the mark has just passed. The rows decide, because another instance
    /// may have moved the mark, or the reply to a commit may have been lost.
    pub(super) async fn report_skips(&mut self, partition: PartitionId, ids: Range<u64>) {
        let mut values = self.named_in(partition, ids);
        // The settings may have a value for a part of a group beside the one for all of it.
        values.dedup_by_key(|value| (value.first, value.change));
        for value in values {
            if self.confirm_skip(value).await {
                self.instance.known().skips.uncounted += 1;
                let id = value.first;
                self.warn(match value.change {
                    Some(index) => format!(
                        "partition {partition}: the read model has skipped change {index} of transaction {id}, as its \
                         settings say. The entity keeps that change, and a rebuild needs the same setting"
                    ),
                    None => format!(
                        "partition {partition}: the database has skipped transaction {id} and any other members of its \
                         atomic group, as its settings say. Later decisions ignore it, and a rebuild needs the same setting"
                    ),
                })
                .await;
            }
        }
    }

    /// Warns of the values that have come too late for a database at `mark`, as a mistyped id may.
    pub(super) async fn check_past_skips(&mut self, partition: PartitionId, mark: Mark) {
        for value in self.named_in(partition, 0..mark.count()) {
            self.confirm_skip(value).await;
        }
    }

    /// Returns whether the database has skipped a unit that it has passed, and warns otherwise.
    async fn confirm_skip(&mut self, value: SkipValue) -> bool {
        match retry!(self, self.try_look_up_skip(value)) {
            Ok(Lookup::Recorded) => return true,
            Ok(Lookup::Missing(_)) => {
                let reason = "this database has already applied that transaction. Remove the value, or a rebuild \
                    may differ from this database";
                self.warn_of_ineffective(value, reason).await;
            }
            Err(error) => {
                self.warn(format!("could not find out whether {value} was skipped: {error}")).await;
            }
        }
        false
    }

    async fn try_look_up_skip(&mut self, value: SkipValue) -> Result<Lookup, Setback<E>> {
        let layout = self.layout().await?;
        self.begin(Mode::Autocommit).await?;
        let found =
            self.look_up(layout, &key_of_skip(value.partition, value.first), value.first).await?;
        self.release().await;
        Ok(found)
    }

    async fn warn_of_ineffective(&mut self, value: SkipValue, reason: &str) {
        let is_new = self.instance.known().skips.warned.insert(value);
        if is_new {
            let text =
                format!("{value} is among the transactions to skip, but has no effect: {reason}");
            self.warn(text).await;
        }
    }

    /// Remembers for [`Marks::rejection`](crate::Marks::rejection) that the application has failed at an offset.
    pub(super) fn note_rejection(&self, units: Units<'_>, offset: usize) {
        let rejection = Rejection {
            first: units.id(units.around(offset).start),
            failed: units.id(offset),
            value: self.followed_log(units.partition).and_then(|log| units.value(offset, log)),
        };
        self.instance.known().skips.rejections.insert(units.partition, rejection);
    }

    pub(super) fn forget_rejection(&self, partition: PartitionId) {
        self.instance.known().skips.rejections.remove(&partition);
    }
}
