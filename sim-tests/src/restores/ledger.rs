//! The simulator's own history of a cluster, and the check of promise 11 against it.
//!
//! The ledger knows only what clients did and were told. Each request took effect at some time between its beginning
//! and its answer, so a restore to a time in between may have it or not.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use anyhow::{Context, ensure};
use waltz_client::operator::LogId;
use waltz_client::{Mark, PartitionId, TransactionId};
use waltz_core::time::WallTime;

use super::image::{Entry, Image, LogImage, PartitionImage, Shape};

pub(super) const NEVER: WallTime = WallTime(u64::MAX);

/// Bits of a transaction's serial number that give its position in an atomic group.
pub(super) const NOT_FIRST: u64 = 1 << 63;
pub(super) const NOT_LAST: u64 = 1 << 62;

/// From the beginning of a request to its answer.
pub(super) type Span = RangeInclusive<WallTime>;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) logs: BTreeMap<LogId, LogHistory>,
    /// All appends, by their partition and the serial number that is their data.
    pub(super) appends: BTreeMap<(PartitionId, u64), Append>,
    /// Whether the archive may have gaps in logs that were deleted before this history began.
    has_earlier_gaps: bool,
}

#[derive(Debug, Default)]
pub(super) struct LogHistory {
    /// Its creation, changes and deletion, in order.
    pub(super) changes: Vec<(Span, Option<Shape>)>,
    /// Whether the operator has trimmed it by command or excluded it, so that the archive may lack transactions.
    pub(super) may_have_gaps: bool,
    pub(super) has_forked: bool,
    pub(super) is_pruned: bool,
    /// The operator has let its transactions up to this time expire.
    pub(super) expired: Option<WallTime>,
}

#[derive(Debug)]
pub(super) struct Append {
    pub(super) partition: PartitionId,
    pub(super) span: Span,
    /// Its id, if it was acknowledged.
    pub(super) id: Option<TransactionId>,
    /// The unsafe recovery that gave it up.
    pub(super) given_up: Option<Span>,
}

/// The times that a restore may reflect.
#[derive(Debug, Clone)]
pub(super) struct Expected {
    pub(super) transactions: Span,
    /// Between two restore points, names, settings and forks are only known as of those points.
    pub(super) metadata: Span,
    /// Whether the store has lost or damaged an object, so that a restore may report a gap in any log.
    pub(super) is_damaged: bool,
}

impl Expected {
    pub(super) fn is_between_points(&self) -> bool {
        self.metadata != self.transactions
    }

    pub(super) fn within(span: Span) -> Self {
        Self { transactions: span.clone(), metadata: span, is_damaged: false }
    }
}

impl Ledger {
    /// The history of a cluster that began with this image.
    pub(super) fn beginning_with(image: &Image) -> Self {
        let mut ledger = Self::default();
        for (log, restored) in &image.logs {
            ledger.add_restored(*log, restored, None);
        }
        ledger
    }

    /// Adds a log with the transactions that it was restored with: within a span, or before the cluster began.
    pub(super) fn add_restored(&mut self, log: LogId, restored: &LogImage, span: Option<&Span>) {
        let span_or = |time| span.cloned().unwrap_or(time..=time);
        self.change(log, span_or(WallTime(0)), Some(restored.shape.clone()));
        for (number, one) in (0..).zip(&restored.partitions) {
            let partition = PartitionId::of(log, number);
            for Entry { id, time, serial } in one.entries.iter().copied() {
                self.appends.insert(
                    (partition, serial),
                    Append { partition, span: span_or(time), id: Some(id), given_up: None },
                );
            }
        }
    }

    /// A node may still serve expired transactions from its cache, also as those of a log that was restored without them.
    /// No later restore of that log has to have them.
    pub(super) fn inherit_expiry(&mut self, (log, restored): (LogId, &LogImage), original: LogId) {
        let expired = self.logs[&original].expired;
        for (number, one) in (0..).zip(&restored.partitions) {
            for entry in one.entries.iter().filter(|entry| Some(entry.time) <= expired) {
                let key = (PartitionId::of(log, number), entry.serial);
                let append = self.appends.get_mut(&key).expect("it was added as restored");
                append.span = *append.span.start()..=NEVER;
            }
        }
    }

    /// A follower excludes a log from its own archive while the original does, and may trim it meanwhile. So that archive
    /// can have a gap, and before the gap transactions that the cluster no longer shows. It can also begin after
    /// transactions that a node still serves from its cache.
    pub(super) fn inherit_exclusions(&mut self, original: &Self) {
        let mut deleted = original.logs.iter().filter(|(id, _)| !self.logs.contains_key(id));
        self.has_earlier_gaps = deleted.any(|(_, log)| log.was_excluded());
        for (id, log) in &mut self.logs {
            if original.logs[id].was_excluded() {
                log.may_have_gaps = true;
                for (key, append) in
                    original.appends.iter().filter(|((partition, _), _)| partition.log() == *id)
                {
                    let own = self.appends.entry(*key).or_insert(Append {
                        span: *append.span.start()..=NEVER,
                        given_up: None,
                        ..*append
                    });
                    let later = original.logs[id].shapes(&(*append.span.start()..=NEVER));
                    if later.into_iter().flatten().any(|shape| shape.is_excluded) {
                        own.span = *own.span.start()..=NEVER;
                    }
                }
            }
        }
    }

    pub(super) fn log(&mut self, log: LogId) -> &mut LogHistory {
        self.logs.entry(log).or_default()
    }

    pub(super) fn change(&mut self, log: LogId, span: Span, shape: Option<Shape>) {
        self.log(log).may_have_gaps |= shape.as_ref().is_some_and(|shape| shape.is_excluded);
        self.log(log).changes.push((span, shape));
    }

    /// An unsafe recovery has kept a partition only up to a mark.
    pub(super) fn fork(&mut self, partition: PartitionId, kept: Mark, span: &Span) {
        self.log(partition.log()).has_forked = true;
        for append in self.appends.values_mut().filter(|append| append.partition == partition) {
            if append.id.is_some_and(|id| !kept.includes(id)) {
                append.given_up.get_or_insert(span.clone());
            }
        }
    }

    /// The logs that exist now.
    pub(super) fn current(&self) -> Vec<(LogId, Shape)> {
        self.logs
            .iter()
            .filter_map(|(id, log)| Some((*id, log.changes.last()?.1.clone()?)))
            .collect()
    }

    pub(super) fn may_have_gaps(&self) -> bool {
        self.has_earlier_gaps || self.logs.values().any(|log| log.may_have_gaps)
    }

    /// Checks that an image has exactly the logs and transactions of the expected time.
    pub(super) fn check(&self, image: &Image, expected: &Expected) -> anyhow::Result<()> {
        ensure!(image.logs.keys().all(|id| self.logs.contains_key(id)), "it has an unknown log");
        for (id, history) in &self.logs {
            if image.logs.contains_key(id) || !(history.is_pruned && image.reports_pruned) {
                self.check_log(*id, image, expected).with_context(|| format!("log {}", id.0))?;
            }
        }
        Ok(())
    }

    pub(super) fn check_log(
        &self,
        log: LogId,
        image: &Image,
        expected: &Expected,
    ) -> anyhow::Result<()> {
        let history = &self.logs[&log];
        let found = image.logs.get(&log);
        let partitions = found.map_or(&[][..], |log| &log.partitions);
        // Between restore points, an unsafe recovery may have lost transactions before they were archived.
        let may_lack = history.may_have_gaps
            || expected.is_damaged
            || history.has_forked && expected.is_between_points();
        ensure!(
            may_lack || partitions.iter().all(|one| !one.reports_gap),
            "it is reported to have a gap"
        );
        // Without its first transaction, the archive can't tell whether a partition existed yet. It reports a gap.
        let is_undated = partitions.iter().any(|one| one.reports_gap && one.entries.is_empty());
        let shape = found.map(|log| &log.shape);
        let possible = history.shapes(&expected.metadata);
        ensure!(
            is_undated || Shape::is_among(shape, &possible),
            "it is {shape:?}, and was one of {possible:?}"
        );
        for (number, one) in (0..).zip(partitions) {
            self.check_entries(PartitionId::of(log, number), one, expected)?;
        }
        let may_be_gone = history.shapes(&expected.transactions).contains(&None);
        if may_be_gone || !image.is_backup && shape.is_some_and(|shape| shape.is_excluded) {
            return Ok(());
        }
        let own = self.appends.iter().filter(|(_, append)| append.partition.log() == log);
        for ((_, serial), append) in
            own.filter(|(_, append)| append.is_required(&expected.transactions))
        {
            let is_accounted_for = match partitions.get(append.partition.within_log().0 as usize) {
                Some(one) => {
                    one.entries.iter().any(|entry| entry.serial == *serial)
                        || append.id.is_some_and(|id| one.left_out.includes(id))
                        || Some(*append.span.start()) <= history.expired
                        || one.reports_gap
                        || one.reports_unproven_end && may_lack && expected.is_between_points()
                }
                // A partition that no restore point has may have left no trace in the archive, or only what it was
                // restored with.
                None => {
                    expected.is_between_points()
                        && (image.reports_unlisted
                            || may_lack
                            || append.span == history.changes[0].0)
                }
            };
            ensure!(is_accounted_for, "it lacks {append:?}");
        }
        Ok(())
    }

    /// Checks that each transaction is one that the partition had, with its own id and time.
    fn check_entries(
        &self,
        partition: PartitionId,
        found: &PartitionImage,
        expected: &Expected,
    ) -> anyhow::Result<()> {
        let is_dense = found.entries.is_sorted_by(|one, next| one.id.next() == next.id);
        ensure!(is_dense, "the ids of {partition} are not dense");
        let is_split = found.entries.first().is_some_and(|first| first.serial & NOT_FIRST != 0)
            || found.entries.last().is_some_and(|last| last.serial & NOT_LAST != 0);
        ensure!(!is_split, "{partition} has only a part of an atomic group");
        for entry in &found.entries {
            let append = self.appends.get(&(partition, entry.serial));
            let append = append.with_context(|| format!("nobody appended {entry:?}"))?;
            let is_same =
                append.id.is_none_or(|id| id == entry.id) && entry.time <= *append.span.end();
            ensure!(is_same, "{partition} has {entry:?} for {append:?}");
            let is_lost =
                append.given_up.as_ref().is_some_and(|at| at.end() < expected.metadata.start());
            // A restored log has old transactions. If it reports a gap, they don't show when it was created.
            let is_undated =
                found.reports_gap && append.span == self.logs[&partition.log()].changes[0].0;
            let latest = if is_undated { &expected.metadata } else { &expected.transactions };
            let is_later = append.span.start() > latest.end();
            ensure!(!is_lost && !is_later, "it must not have {append:?}");
        }
        Ok(())
    }
}

impl Append {
    fn is_required(&self, at: &Span) -> bool {
        self.span.end() <= at.start()
            && self.given_up.as_ref().is_none_or(|recovery| recovery.start() > at.end())
    }
}

impl LogHistory {
    fn was_excluded(&self) -> bool {
        self.changes.iter().flat_map(|(_, shape)| shape).any(|shape| shape.is_excluded)
    }

    /// The shapes that the log may have had within a span. `None` means that it did not exist.
    fn shapes(&self, span: &Span) -> Vec<Option<&Shape>> {
        let done = self.changes.partition_point(|(change, _)| change.end() <= span.start());
        let begun = self.changes.partition_point(|(change, _)| change.start() <= span.end());
        let all = [None].into_iter().chain(self.changes.iter().map(|(_, shape)| shape.as_ref()));
        all.take(begun + 1).skip(done).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORIGINAL: LogId = LogId(1);
    const COPY: LogId = LogId(2);

    /// A log whose transactions have these ids, which are also their serial numbers and times.
    fn log_of(ids: RangeInclusive<u64>) -> LogImage {
        let entry = |id| Entry { id: TransactionId(id), time: WallTime(id), serial: id };
        let partition = PartitionImage { entries: ids.map(entry).collect(), ..Default::default() };
        LogImage { shape: Shape::default(), partitions: vec![partition] }
    }

    #[test]
    fn a_restored_log_may_lack_only_the_expired_transactions_that_a_cache_showed() {
        let mut ledger = Ledger::default();
        ledger.log(ORIGINAL).expired = Some(WallTime(4));
        ledger.add_restored(COPY, &log_of(0..=9), Some(&(WallTime(20)..=WallTime(21))));
        ledger.inherit_expiry((COPY, &log_of(0..=9)), ORIGINAL);
        let check = |ids| {
            let image = Image { logs: [(COPY, log_of(ids))].into(), ..Image::default() };
            ledger.check_log(COPY, &image, &Expected::within(WallTime(30)..=WallTime(30)))
        };
        assert!(check(0..=9).is_ok() && check(5..=9).is_ok());
        assert!(check(6..=9).is_err());
    }

    #[test]
    fn the_archive_of_a_follower_must_have_what_was_appended_after_an_exclusion() {
        let mut original = Ledger::default();
        let mut follower = Ledger::default();
        original.add_restored(ORIGINAL, &log_of(0..=9), None);
        follower.add_restored(ORIGINAL, &log_of(0..=9), None);
        for (time, is_excluded) in [(WallTime(2), true), (WallTime(5), false)] {
            original.change(ORIGINAL, time..=time, Some(Shape { is_excluded, ..Shape::default() }));
        }
        follower.inherit_exclusions(&original);
        let check = |ids| {
            let image = Image { logs: [(ORIGINAL, log_of(ids))].into(), ..Image::default() };
            follower.check_log(ORIGINAL, &image, &Expected::within(WallTime(30)..=WallTime(30)))
        };
        assert!(check(0..=9).is_ok() && check(5..=9).is_ok());
        assert!(check(6..=9).is_err());
    }

    #[test]
    fn a_follower_may_have_gaps_in_an_excluded_log_that_was_deleted_before_the_takeover() {
        for is_excluded in [false, true] {
            let mut original = Ledger::default();
            let mut follower = Ledger::default();
            let shape = Shape { is_excluded, ..Shape::default() };
            original.change(ORIGINAL, WallTime(1)..=WallTime(2), Some(shape));
            original.change(ORIGINAL, WallTime(3)..=WallTime(4), None);
            follower.inherit_exclusions(&original);
            assert_eq!(follower.may_have_gaps(), is_excluded);
        }
    }
}
