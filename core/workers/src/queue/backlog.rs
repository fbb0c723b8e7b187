//! The unfinished jobs of one partition that are in memory, and which of them may run: a job that is the first of each of its
//! keys, unless it waits for a retry or is parked.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::LazyLock;

use rapidhash::fast::RandomState;
use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::time::{Time, WallTime};

use super::cache::Cache;
use super::format::KeyHash;
use super::reason;
use super::roster::{SLOTS, each_slot, slot_of};
use crate::planted::WorkerBug;
use crate::record::Record;

/// The memory that a job takes in all collections, if no other job has its key.
const BYTES_PER_JOB: usize = 256;

#[expect(
    clippy::disallowed_types,
    reason = "it is never iterated, so its random order has no effect"
)]
type JobsByKey = std::collections::HashMap<u64, VecDeque<Position>, RandomState>;

/// For each job, distinct keys besides that of its entry.
pub type OtherKeys = BTreeMap<TransactionId, Vec<u64>>;

/// Orders jobs: the transaction at which a job became due, then its own. They differ only for timers.
type Position = (TransactionId, TransactionId);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    Event,
    Timer(KeyHash),
    Message,
    /// A message that has left its destination's sequence. Only format 2 has it.
    Diverted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub key: u64,
    pub due_at: TransactionId,
    pub source: Source,
}

impl Entry {
    pub fn lacks_key(self) -> bool {
        static EMPTY: LazyLock<KeyHash> = LazyLock::new(|| KeyHash::of(""));
        self.source == Source::Event && self.key == EMPTY.0
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub attempts: u32,
    /// `None` if the job is parked.
    pub retry_at: Option<WallTime>,
    pub error: String,
}

#[derive(Debug)]
pub struct Backlog {
    jobs: BTreeMap<TransactionId, Entry>,
    /// The further keys of the jobs that change several entities. Only an entry's own key decides about its slot.
    other_keys: OtherKeys,
    other_key_count: usize,
    /// Each key's jobs in order.
    by_key: JobsByKey,
    /// The jobs that may run and that this process has not taken, by slot. Each has the mark at which it became ready.
    /// The application must have applied that mark, which includes the results of earlier jobs of the same key.
    ready: [BTreeMap<Position, Mark>; SLOTS],
    /// The queue's mark.
    pub(super) mark: Mark,
    /// Whether the memory budget is used up, so that no transaction is cached.
    pub(crate) is_short_of_memory: bool,
    /// The last failure of each unfinished job, including jobs that are not in memory yet.
    failures: BTreeMap<TransactionId, Failure>,
    /// The total length of the errors in `failures`.
    error_bytes: usize,
    /// The jobs whose events this process lacks.
    set_aside: BTreeSet<TransactionId>,
    /// When each backoff ends on this process's clock, or `None` until that is computed.
    backoffs: BTreeMap<TransactionId, Option<Time>>,
    backoffs_by_end: BTreeSet<(Option<Time>, TransactionId)>,
    events: usize,
    cache: Cache,
    planted: Planted,
}

impl Backlog {
    pub(super) fn new(mark: Mark, planted: Planted) -> Self {
        Self {
            jobs: BTreeMap::new(),
            other_keys: OtherKeys::new(),
            other_key_count: 0,
            by_key: JobsByKey::default(),
            ready: std::array::from_fn(|_| BTreeMap::new()),
            mark,
            is_short_of_memory: false,
            failures: BTreeMap::new(),
            error_bytes: 0,
            set_aside: BTreeSet::new(),
            backoffs: BTreeMap::new(),
            backoffs_by_end: BTreeSet::new(),
            events: 0,
            cache: Cache::default(),
            planted,
        }
    }

    pub fn jobs(&self) -> impl ExactSizeIterator<Item = (TransactionId, Entry)> {
        self.jobs.iter().map(|(id, entry)| (*id, *entry))
    }

    pub fn contains(&self, id: TransactionId) -> bool {
        self.jobs.contains_key(&id)
    }

    pub fn entry(&self, id: TransactionId) -> Option<Entry> {
        self.jobs.get(&id).copied()
    }

    pub fn has_key(&self, key: u64) -> bool {
        self.by_key.contains_key(&key)
    }

    /// Whether a job with this key became due before a transaction, and is unfinished.
    pub fn has_job_before(&self, key: u64, id: TransactionId) -> bool {
        self.by_key.get(&key).and_then(VecDeque::front).is_some_and(|(due_at, _)| *due_at < id)
    }

    pub fn is_first_of_its_keys(&self, id: TransactionId) -> bool {
        self.entry(id).is_some_and(|Entry { key, due_at, .. }| {
            let mut keys = [&key].into_iter().chain(self.other_keys.get(&id).into_iter().flatten());
            keys.all(|key| self.by_key[key].front() == Some(&(due_at, id)))
        })
    }

    pub(super) fn other_keys(&self) -> &OtherKeys {
        &self.other_keys
    }

    pub(super) fn other_key_count(&self) -> usize {
        self.other_key_count
    }

    /// The job's transaction, if it is in memory.
    pub fn cached(&self, id: TransactionId) -> Option<Record> {
        self.cache.get(id)
    }

    /// An estimate of the memory in use.
    pub fn bytes(&self) -> usize {
        self.cache.bytes() + (self.jobs.len() + self.other_key_count / 2) * BYTES_PER_JOB
    }

    pub fn failures(&self) -> &BTreeMap<TransactionId, Failure> {
        &self.failures
    }

    pub fn error_bytes(&self) -> usize {
        self.error_bytes
    }

    /// Stops offering a job in this process.
    pub(crate) fn set_aside(&mut self, id: TransactionId) {
        if let Some(entry) = self.jobs.get(&id) {
            self.ready[slot_of(entry.key)].remove(&(entry.due_at, id));
            self.set_aside.insert(id);
        }
    }

    pub fn jobs_set_aside(&self) -> impl Iterator<Item = TransactionId> {
        self.set_aside.iter().copied()
    }

    pub fn attempts(&self, id: TransactionId) -> u32 {
        self.failures.get(&id).map_or(0, |failure| failure.attempts)
    }

    /// If a job's attempts are used up and it is not parked, returns the reason of its last failure.
    pub fn exhaustion(&self, id: TransactionId) -> Option<&str> {
        let failure = self.failures.get(&id).filter(|failure| failure.retry_at.is_some())?;
        reason::of_exhausted(&failure.error)
    }

    pub fn is_parked(&self, id: TransactionId) -> bool {
        self.failures.get(&id).is_some_and(|failure| failure.retry_at.is_none())
    }

    pub fn parked(&self) -> impl Iterator<Item = TransactionId> {
        self.failures.iter().filter(|(_, failure)| failure.retry_at.is_none()).map(|(id, _)| *id)
    }

    /// How many of the jobs are events.
    pub fn events(&self) -> usize {
        self.events
    }

    pub fn ready_in(&self, slots: u64) -> usize {
        each_slot(slots).map(|slot| self.ready[slot].len()).sum()
    }

    pub(super) fn insert(&mut self, id: TransactionId, entry: Entry, transaction: Option<Record>) {
        self.insert_with_keys(id, entry, Vec::new(), transaction);
    }

    pub(super) fn insert_with_keys(
        &mut self,
        id: TransactionId,
        entry: Entry,
        other_keys: Vec<u64>,
        transaction: Option<Record>,
    ) {
        if let Some(transaction) = transaction.filter(|_| !self.is_short_of_memory) {
            self.cache.insert(transaction, self.jobs.len());
        }
        self.events += usize::from(entry.source == Source::Event);
        self.jobs.insert(id, entry);
        let position = (entry.due_at, id);
        let mut is_first = true;
        for key in [&entry.key].into_iter().chain(&other_keys) {
            let of_key = self.by_key.entry(*key).or_default();
            let first = of_key.front().copied();
            of_key.insert(of_key.partition_point(|other| *other < position), position);
            match first {
                // The scan may add an event before a timer or message of the same key.
                Some(first) if position < first => {
                    self.ready[slot_of(self.jobs[&first.1].key)].remove(&first);
                }
                Some((_, first)) => {
                    is_first &= self.planted.has(WorkerBug::JobsOutOfOrder) && self.is_held(first);
                }
                None => {}
            }
        }
        if !other_keys.is_empty() {
            self.other_key_count += other_keys.len();
            self.other_keys.insert(id, other_keys);
        }
        if is_first {
            self.offer(entry.key, position);
        }
    }

    /// Removes a job and its failure.
    pub(super) fn remove(&mut self, id: TransactionId) -> Option<Entry> {
        self.forget_failure(id);
        let entry = self.jobs.remove(&id)?;
        self.set_aside.remove(&id);
        self.cache.trim(self.jobs.first_key_value().map(|(oldest, _)| *oldest));
        self.events -= usize::from(entry.source == Source::Event);
        let position = (entry.due_at, id);
        self.ready[slot_of(entry.key)].remove(&position);
        let other_keys = self.other_keys.remove(&id).unwrap_or_default();
        self.other_key_count -= other_keys.len();
        let mut successors =
            Vec::from_iter(other_keys.iter().filter_map(|it| self.leave(*it, position)));
        successors.sort_unstable();
        successors.dedup();
        let own = self.leave(entry.key, position);
        successors.into_iter().chain(own).for_each(|next| self.release(next));
        Some(entry)
    }

    /// Takes a job out of one key's order. If it was the first, returns its successor.
    fn leave(&mut self, key: u64, position: Position) -> Option<TransactionId> {
        let of_key = self.by_key.entry(key).or_default();
        of_key.remove(of_key.partition_point(|other| *other < position));
        let next = of_key.front().copied();
        if next.is_none() {
            self.by_key.remove(&key);
        }
        next.filter(|next| *next > position).map(|(_, id)| id)
    }

    pub(super) fn fail(&mut self, id: TransactionId, failure: Failure) {
        self.forget_failure(id);
        if failure.retry_at.is_some() {
            self.back_off(id, None);
        }
        self.error_bytes += failure.error.len();
        self.failures.insert(id, failure);
        if let Some(entry) = self.jobs.get(&id) {
            self.ready[slot_of(entry.key)].remove(&(entry.due_at, id));
        }
    }

    pub(super) fn forget_failure(&mut self, id: TransactionId) {
        self.error_bytes -= self.failures.remove(&id).map_or(0, |failure| failure.error.len());
        if let Some(end) = self.backoffs.remove(&id) {
            self.backoffs_by_end.remove(&(end, id));
        }
    }

    /// Delays the next offer of a job that this process has taken. Unlike a backoff, the delay is not in the log.
    pub(crate) fn postpone(&mut self, id: TransactionId, until: Time) {
        if !self.is_held(id) {
            self.back_off(id, Some(until));
        }
    }

    fn back_off(&mut self, id: TransactionId, end: Option<Time>) {
        self.backoffs.insert(id, end);
        self.backoffs_by_end.insert((end, id));
    }

    /// Ends the backoffs that have passed, and returns when the next one ends. `committed` is the partition's commit
    /// time. That time may stand still, so each new backoff is converted to this process's monotonic clock.
    pub(crate) fn end_backoffs(&mut self, committed: WallTime, now: Time) -> Option<Time> {
        loop {
            let (end, id) = *self.backoffs_by_end.first()?;
            if end > Some(now) {
                return end;
            }
            self.backoffs_by_end.pop_first();
            self.backoffs.remove(&id);
            match self.failures.get(&id).and_then(|it| it.retry_at).filter(|_| end.is_none()) {
                Some(retry_at) => self.back_off(id, Some(now + retry_at.since(committed))),
                None => self.release(id),
            }
        }
    }

    /// The oldest job in these slots that may run, became due up to `upto`, and needs no more than `applied`.
    pub(crate) fn next(&self, slots: u64, upto: Mark, applied: Mark) -> Option<(Position, usize)> {
        let firsts = each_slot(slots).filter_map(|slot| {
            let (position, needed) = self.ready[slot].first_key_value()?;
            (*needed <= applied).then_some((*position, slot))
        });
        firsts.min().filter(|((due_at, _), _)| upto.includes(*due_at))
    }

    /// Takes the [next](Self::next) job. It is not offered again until it is released, or its failure is recorded.
    pub(crate) fn take(
        &mut self,
        slots: u64,
        upto: Mark,
        applied: Mark,
    ) -> Option<(TransactionId, usize, Option<Record>)> {
        let ((_, id), slot) = self.next(slots, upto, applied)?;
        self.ready[slot].pop_first();
        Some((id, slot, self.cache.get(id)))
    }

    /// Offers a job again, if it may run.
    pub(crate) fn release(&mut self, id: TransactionId) {
        if let Some(Entry { key, due_at, .. }) =
            self.entry(id).filter(|_| self.is_first_of_its_keys(id))
        {
            self.offer(key, (due_at, id));
        }
    }

    fn offer(&mut self, key: u64, position: Position) {
        if !self.is_held(position.1) {
            self.ready[slot_of(key)].insert(position, self.mark);
        }
    }

    fn is_held(&self, id: TransactionId) -> bool {
        self.is_parked(id) || self.backoffs.contains_key(&id) || self.set_aside.contains(&id)
    }
}
