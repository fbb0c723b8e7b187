//! The durable state of one replica, built by applying its journal entries in order.

use serde::{Deserialize, Serialize};
use waltz_io::Ticket;
use waltz_io::journal::Place;
use waltz_protocol::id::{
    CreationId, IdRange, Mark, PartitionId, Position, SessionId, SetVersion, TransactionId,
};
use waltz_protocol::log::{LogSummary, SetChange};
use waltz_protocol::planted::Planted;

use super::checkpoint::{IndexPart, ReplicaState};
use super::inconsistency::{Inconsistency, ReplayError};
use super::index::{Body, RunIndex, StoredRun};
use super::named;
use super::ranges::RangeMap;
use crate::planted::ReplicaBug;

/// One storage node's replica of a partition. All fields except `damage` are derived from journal entries. In a running
/// node they include the entries that are still in flight.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Replica {
    partition: PartitionId,
    creation: CreationId,
    promise: Option<SessionId>,
    normal: Option<SessionId>,
    summary: LogSummary,
    low_water: Mark,
    index: RunIndex,
    /// The durable records that are known to be unreadable. A record stays here until its repair is durable.
    damage: RangeMap<()>,
}

impl Replica {
    /// A replica that has promised nothing and holds nothing.
    pub(super) fn new(partition: PartitionId, creation: CreationId, set: SetChange) -> Self {
        Self {
            partition,
            creation,
            promise: None,
            normal: None,
            summary: LogSummary::new(set),
            low_water: Mark::NONE,
            index: RunIndex::default(),
            damage: RangeMap::default(),
        }
    }

    /// The replica's state without its index, for a checkpoint.
    pub(super) fn state(&self) -> ReplicaState {
        ReplicaState {
            partition: self.partition,
            creation: self.creation,
            promise: self.promise,
            normal: self.normal,
            summary: self.summary.clone(),
            low_water: self.low_water,
        }
    }

    /// Restores a replica from a checkpoint. Its index is loaded separately.
    pub(super) fn restored(state: ReplicaState) -> Self {
        let ReplicaState { partition, creation, promise, normal, summary, low_water } = state;
        let index = RunIndex::default();
        let damage = RangeMap::default();
        Self { partition, creation, promise, normal, summary, low_water, index, damage }
    }

    /// Loads a part of the index from a checkpoint.
    pub(super) fn load(&mut self, part: IndexPart) {
        self.index.load(part);
    }

    /// Validates the replica once all parts of its index are loaded.
    pub(super) fn loaded(&mut self) -> Result<(), ReplayError> {
        // Repeat the trim: one that was replayed while parts were missing may not have known where a run ends.
        self.index.trim(self.summary.start);
        self.forget_runs_of_no_record();
        match self.is_consistent() {
            true => Ok(()),
            false => Err(self.inconsistent(Inconsistency::Checkpoint)),
        }
    }

    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// The creation id of the partition's log. The replica serves only requests with this id.
    pub fn creation(&self) -> CreationId {
        self.creation
    }

    /// Every session lower than this one is refused; `None` before the first was promised.
    pub fn promise(&self) -> Option<SessionId> {
        self.promise
    }

    /// The last session joined, or [`SessionId::emptied`] if the replica has discarded its log since.
    pub fn normal(&self) -> Option<SessionId> {
        self.normal
    }

    /// The version of the replica set when this replica discarded its log, unless it has joined a session since.
    pub(super) fn emptied_at(&self) -> Option<SetVersion> {
        self.normal?.emptied_at()
    }

    /// Notes that the replica has forgotten what it acknowledged in the replica sets up to `version`.
    fn flag_emptied(&mut self, version: SetVersion) {
        let version = self.emptied_at().map_or(version, |before| before.max(version));
        self.normal = self.normal.map(|_| SessionId::emptied(version));
    }

    /// Applies a `Create` entry to an emptied replica, which keeps its promise.
    pub(super) fn recreate(&mut self, set: SetChange) {
        self.flag_emptied(self.summary.sets[0].version);
        self.summary = LogSummary::new(set);
    }

    /// Which sessions wrote which part of the log, and where it ends.
    pub fn summary(&self) -> &LogSummary {
        &self.summary
    }

    /// The last id of the log.
    pub fn last(&self) -> Mark {
        self.summary.last
    }

    /// Everything up to here is known to be committed, and is never cut.
    pub fn low_water(&self) -> Mark {
        self.low_water
    }

    /// Whether this session is the last one joined.
    pub fn joined(&self, session: SessionId) -> bool {
        self.normal == Some(session)
    }

    /// The highest session that wrote in the log.
    pub(super) fn last_session(&self) -> Option<SessionId> {
        self.summary.latest_session()
    }

    /// The journal locations of all durable records in id order, one item for each range of ids that share a body.
    pub fn places(&self) -> impl Iterator<Item = (IdRange, Place)> {
        let extents = self.index.extents(self.summary.start.next(), self.last(), self.last());
        extents.map(|extent| (extent.ids, extent.run.place))
    }

    /// The approximate size of the durable records. A partly trimmed or truncated run counts in full.
    pub fn stored_bytes(&self) -> u64 {
        self.index.stored_bytes()
    }

    /// An approximate upper bound on the journal space of the durable records. It assumes a separate batch for each
    /// run.
    pub(super) fn journal_bytes(&self) -> u64 {
        self.index.journal_bytes()
    }

    /// The mark up to which the log can be trimmed so that about `keep` bytes remain. Only the oldest `MOST_RUNS` runs
    /// are considered, so a very long log may have more surplus after that trim.
    pub(super) fn surplus(&self, keep: u64) -> Mark {
        const MOST_RUNS: usize = 1 << 16;
        let mut kept = self.stored_bytes();
        let mut surplus = self.summary.start;
        for (ids, place) in self.places().take(MOST_RUNS) {
            kept = kept.saturating_sub(place.length.into());
            if kept < keep {
                break;
            }
            surplus = ids.last.mark();
        }
        surplus.min(self.low_water)
    }

    /// The index from ids to journal locations.
    pub(super) fn index(&self) -> &RunIndex {
        &self.index
    }

    /// Records the location of a body that has become durable. A repair clears the damage that it covers.
    pub(super) fn placed(&mut self, ticket: Ticket, place: Place) {
        if let Some(repaired) = self.index.placed(ticket, place) {
            self.damage.remove(repaired);
        }
    }

    /// Whether every record of the log can be read, as far as is known.
    pub fn is_whole(&self) -> bool {
        self.damage.is_empty()
    }

    /// How many records of the log can't be read, as far as is known.
    pub fn damaged_records(&self) -> u64 {
        self.damage.iter().map(|(range, ())| range.last.0 - range.first.0 + 1).sum()
    }

    /// The first range of unreadable records at or after `first`.
    pub(super) fn damage_from(&self, first: TransactionId) -> Option<IdRange> {
        self.damage.next_from(first).map(|(range, ())| range)
    }

    /// Up to where the log can be read from `first` on, as far as is known.
    pub(super) fn intact_from(&self, first: TransactionId) -> Mark {
        self.damage_from(first).map_or(self.last(), |damaged| Mark::before(damaged.first))
    }

    /// The unreadable ids for which no repair is in flight.
    pub(super) fn unrepaired(&self) -> RangeMap<()> {
        let mut left = self.damage.clone();
        self.index.awaited_repairs().for_each(|repaired| left.remove(repaired));
        left
    }

    /// The ids that the log reads from this stored run: those that were not trimmed, truncated or written again.
    pub(super) fn ids_in(&self, run: StoredRun) -> Vec<IdRange> {
        let first = run.first.max(self.summary.start.next());
        let to = Mark::before(TransactionId(run.first.0 + u64::from(run.count)));
        let extents = self.index.extents(first, to, self.last());
        extents.filter(|extent| extent.run == run).map(|extent| extent.ids).collect()
    }

    /// Updates the known damage after `run` was read; `lost` has its unreadable ids. If the known damage changed,
    /// returns the lost ids that the log still reads from this run, which excludes records that were truncated or
    /// repaired meanwhile.
    pub(super) fn examined(&mut self, run: StoredRun, lost: &[IdRange]) -> Option<Vec<IdRange>> {
        if lost.is_empty() && self.damage.is_empty() {
            // A fast path for the scrub, which calls this for every run. The index lookup costs more than verifying the
            // run.
            return None;
        }
        let before = self.damage.clone();
        let mut needed = Vec::new();
        for ids in self.ids_in(run) {
            self.damage.remove(ids);
            for range in lost {
                let first = range.first.max(ids.first);
                let last = range.last.min(ids.last);
                if first <= last {
                    self.damage.insert(IdRange { first, last }, ());
                    needed.push(IdRange { first, last });
                }
            }
        }
        (self.damage != before).then_some(needed)
    }

    pub(super) fn promise_session(&mut self, session: SessionId) -> Result<(), ReplayError> {
        // The `Create` of an emptied replica is followed by a promise that need not be higher.
        if Some(session) <= self.promise && self.emptied_at().is_none() {
            return Err(self.inconsistent(Inconsistency::Promise(session, named(self.promise))));
        }
        self.promise = Some(session);
        Ok(())
    }

    pub(super) fn join(&mut self, session: SessionId) -> Result<(), ReplayError> {
        if Some(session) != self.promise || self.joined(session) {
            return Err(self.inconsistent(Inconsistency::Join(session, named(self.promise))));
        }
        self.normal = Some(session);
        Ok(())
    }

    pub(super) fn cut(&mut self, keep: Position) -> Result<(), ReplayError> {
        let low_water = self.low_water;
        let own = self.summary.position();
        let set = self.summary.set_at(keep.version);
        if keep.last < low_water
            || keep.last < self.summary.start
            || keep.last > own.last
            || keep >= own
            || set.is_none_or(|set| set.at > keep.last)
        {
            return Err(self.inconsistent(Inconsistency::Cut { keep, low_water, own }));
        }
        self.summary.cut(keep);
        self.index.cut(keep.last);
        self.damage.cut(keep.last);
        self.forget_runs_of_no_record();
        Ok(())
    }

    pub(super) fn change(&mut self, change: SetChange) -> Result<(), ReplayError> {
        let own = self.summary.position();
        let follows = change.at == own.last
            && change.version.follows(own.version)
            && change.replicas.is_sound()
            && change.session <= self.promise
            && change.session >= self.last_session();
        if !follows {
            return Err(self.inconsistent(Inconsistency::Change { at: change.position(), own }));
        }
        self.summary.change(change);
        Ok(())
    }

    /// How far the log may be trimmed.
    pub(super) fn trimmable(&self, planted: Planted) -> Mark {
        match planted.has(ReplicaBug::TrimUncommitted) {
            true => self.last(),
            false => self.low_water,
        }
    }

    pub(super) fn trim(&mut self, start: Mark, planted: Planted) -> Result<(), ReplayError> {
        if start <= self.summary.start || start > self.trimmable(planted) {
            let low_water = self.low_water;
            return Err(self.inconsistent(Inconsistency::Trim { start, low_water }));
        }
        self.summary.trim(start);
        self.index.trim(start);
        self.damage.trim(start);
        self.forget_runs_of_no_record();
        Ok(())
    }

    pub(super) fn reset(&mut self, base: LogSummary) -> Result<(), ReplayError> {
        // The base may be below the low-water mark if a recovery by force abandoned this log. That can't be checked
        // here, because the base does not show the fork. `on_adopt`, which knows the chosen log, checks it.
        let is_base = base.is_sound() && base.start == base.last;
        if !is_base || base.latest_session() > self.promise {
            return Err(self.inconsistent(Inconsistency::Reset { start: base.start }));
        }
        let version = base.set().version;
        if base.last == Mark::NONE
            && self.last() > Mark::NONE
            && version >= self.summary.set().version
        {
            self.flag_emptied(version);
        }
        self.low_water = base.start;
        self.summary = base;
        self.forget_runs_of_no_record();
        Ok(())
    }

    /// Clears the index and the damage of an empty log. A run that extended beyond the log's start or end may have been
    /// left over.
    fn forget_runs_of_no_record(&mut self) {
        if self.summary.start == self.last() {
            self.index = RunIndex::default();
            self.damage = RangeMap::default();
        }
    }

    /// Applies a `Repair` entry: the new copy replaces those of its ids that the log has from `session`.
    pub(super) fn repair(
        &mut self,
        session: SessionId,
        first: TransactionId,
        count: u32,
        body: Body,
    ) -> Result<(), ReplayError> {
        let end = first.0.checked_add(u64::from(count)).filter(|_| count > 0);
        let Some(end) = end.filter(|_| body != Body::Missing) else {
            return Err(self.inconsistent(Inconsistency::Repair { first, count }));
        };
        let Some(held) = self.summary.ids_of(session) else { return Ok(()) };
        let wanted =
            IdRange { first: first.max(held.first), last: TransactionId(end - 1).min(held.last) };
        if wanted.first <= wanted.last {
            self.index.repair(first, count, body, wanted);
        }
        Ok(())
    }

    pub(super) fn extend(
        &mut self,
        session: SessionId,
        first: TransactionId,
        count: u32,
        low_water: Mark,
        body: Body,
    ) -> Result<(), ReplayError> {
        let last = self.last();
        let end = first.0.checked_add(u64::from(count)).filter(|_| count > 0);
        let Some(end) = end.filter(|_| first == last.next() && body != Body::Missing) else {
            return Err(self.inconsistent(Inconsistency::Records { first, count, last }));
        };
        if Some(session) > self.promise || Some(session) < self.last_session() {
            return Err(self.inconsistent(Inconsistency::Session { session, first }));
        }
        let end = Mark::before(TransactionId(end));
        if low_water < self.low_water || low_water > end {
            return Err(self.inconsistent(Inconsistency::LowWater(low_water, self.low_water, end)));
        }
        self.summary.extend(session, first, end);
        self.index.push(first, count, body);
        self.low_water = low_water;
        Ok(())
    }

    pub(super) fn raise_low_water(&mut self, mark: Mark) -> Result<(), ReplayError> {
        let last = self.last();
        if mark < self.low_water || mark > last {
            return Err(self.inconsistent(Inconsistency::LowWater(mark, self.low_water, last)));
        }
        self.low_water = mark;
        Ok(())
    }

    /// Whether marks, sessions and index agree with each other.
    pub fn is_consistent(&self) -> bool {
        self.low_water <= self.last()
            && self.normal <= self.promise
            && self.last_session() <= self.promise
            && self.summary.is_sound()
            && self.index.spans(self.summary.start, self.last())
    }

    /// Asserts the invariants. Iterates over the whole index.
    pub(super) fn assert_sound(&self) {
        assert!(self.is_consistent(), "{self:?}");
        self.index.assert_sound();
    }

    fn inconsistent(&self, reason: Inconsistency) -> ReplayError {
        reason.at(self.partition)
    }
}
