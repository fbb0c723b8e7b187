//! The replicated state of a worker in one partition: a deterministic fold over the log. It does no I/O.
//!
//! It has two cursors, so that a long backlog need not fit in memory:
//!
//! ```text
//!          scanned                  mark
//!  ───────────│──────────────────────│──▶   all control records up to `mark` are applied
//!   unfinished events     only the ids of events that
//!   are in `backlog`      others have finished are kept
//! ```
//!
//! Processes may differ in `scanned`, but at the same `mark` they agree on which jobs are unfinished and who owns them.

pub mod backlog;
mod cache;
pub mod checkpoint;
pub mod claims;
pub mod definitions;
pub mod envelope;
pub mod format;
mod json_key;
pub mod reason;
pub mod roster;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::record::RecordView;
use waltz_protocol::time::WallTime;

use self::backlog::{Backlog, Entry, Failure, Source};
use self::checkpoint::{Base, Checkpoint, Extension};
use self::claims::{Claim, Claims, Note, Watch};
use self::definitions::{Definition, Definitions};
use self::format::{
    CHECKPOINT, CheckpointHead, Control, KeyHash, MemberId, Name, Progress, Sent, Step,
    is_exempt_from_jobs, is_reserved, micros,
};
use self::roster::{Roster, mix};
use crate::planted::WorkerBug;
use crate::record::{Record, Unreadable};

/// If few jobs can run, the window grows by up to this factor to reach other keys.
const WINDOW_GROWTH: usize = 128;
/// The window while the memory budget is used up.
const SMALLEST_WINDOW: usize = 256;
/// The approximate size of one entry of a checkpoint. Every record in the log is several times as large.
const ENTRY_BYTES: usize = 16;

pub const MALFORMED: &str = "this timer or message lacks a valid label or lock; discard it";

/// Takes a transaction's data. Returns for each change the `N` of its entity's label `key.N`, and its stored name if that
/// is evident. Returns `None` if the data is no batch of changes.
pub type ReadChanges = fn(&Bytes) -> Option<Vec<(u32, Option<String>)>>;

/// A search for events. One definition applies to its whole range.
#[derive(Debug)]
pub struct Scan {
    pub query: Query,
    pub after: Mark,
    pub upto: Mark,
    pub limit: u64,
}

#[derive(Debug)]
pub struct Queue {
    pub name: Name,
    pub definitions: Arc<Definitions>,
    /// The marks at which the worker's key has changed, while events before them are unfinished. Later jobs wait for
    /// those events, because the two keys don't say which jobs belong together.
    barriers: VecDeque<Mark>,
    pub mark: Mark,
    pub scanned: Mark,
    pub backlog: Backlog,
    pub roster: Roster,
    pub claims: Claims,
    /// The failed jobs whose slots were lent for another attempt, each with its lender. The member prunes this map.
    pub(crate) lent_jobs: BTreeMap<TransactionId, MemberId>,
    /// The newest eviction since the checkpoint that this queue was loaded from.
    pub(crate) last_eviction: Mark,
    /// An operator's newest roll call since that checkpoint. Processes answer it even if they are not members.
    pub(crate) operator_call: Mark,
    /// The finished events that are not scanned yet.
    finished_ahead: BTreeSet<TransactionId>,
    /// The deadline and transaction of each timer that is pending, or has fired and is unfinished.
    timers: BTreeMap<KeyHash, (WallTime, TransactionId)>,
    /// The timers that have not fired, by deadline.
    pending: BTreeMap<(WallTime, TransactionId), KeyHash>,
    /// The undelivered messages by destination.
    pub outbox: BTreeMap<PartitionId, BTreeSet<TransactionId>>,
    /// The newest message that was delivered from each partition.
    inbox: BTreeMap<PartitionId, Sent>,
    /// The same for diverted messages, which keep their order only within a key.
    late_inbox: BTreeMap<(PartitionId, KeyHash), Sent>,
    /// The commit time of the newest progress record.
    pub time: WallTime,
    /// The newest checkpoint.
    pub head: CheckpointHead,
    /// The record that published it.
    pub(crate) head_published: Mark,
    /// How many jobs were finished since then.
    pub(crate) finished: u64,
    /// How many parts of any worker's checkpoints this process has seen since then.
    pub(crate) checkpoint_parts: u64,
    /// How many events are normally kept in memory.
    pub(crate) window: usize,
    /// The driver sets it, because it knows the format of changes.
    pub read_changes: ReadChanges,
    pub(crate) planted: Planted,
}

impl Queue {
    pub fn new(name: Name, stored: Checkpoint, window: usize, planted: Planted) -> Self {
        let Checkpoint { base, extension, exact_keys_after, mut other_keys } = stored;
        let mut timers: BTreeMap<_, _> =
            base.pending.iter().map(|(timer, key)| (*key, *timer)).collect();
        let mut backlog = Backlog::new(base.mark, planted);
        base.failures.into_iter().for_each(|(id, failure)| backlog.fail(id, failure));
        for (id, entry) in base.jobs {
            if let Source::Timer(key) = entry.source {
                timers.insert(key, (WallTime(0), id));
            }
            let keys = distinct_from(entry.key, other_keys.remove(&id).unwrap_or_default());
            backlog.insert_with_keys(id, entry, keys, None);
        }
        let original = Definition { selection: base.original, version: extension.original_version };
        let definitions =
            Arc::new(Definitions { original, changes: extension.changes, exact_keys_after });

        let mut queue = Self {
            name,
            barriers: definitions.key_changes().collect(),
            definitions,
            mark: base.mark,
            scanned: base.scanned,
            backlog,
            roster: Roster { priorities: extension.priorities, ..base.roster },
            claims: extension.claims,
            lent_jobs: BTreeMap::new(),
            last_eviction: Mark::NONE,
            operator_call: Mark::NONE,
            finished_ahead: base.finished_ahead,
            timers,
            pending: base.pending.into_iter().collect(),
            outbox: base.outbox,
            inbox: base.inbox,
            late_inbox: extension.late_inbox,
            time: WallTime(0),
            head: CheckpointHead::default(),
            head_published: Mark::NONE,
            finished: 0,
            checkpoint_parts: 0,
            window,
            read_changes: |_| None,
            planted,
        };
        queue.lift_barriers();
        queue
    }

    pub fn checkpoint(&self) -> Checkpoint {
        let kept = if self.planted.has(WorkerBug::CheckpointDropsTimers) { 0 } else { usize::MAX };
        let Definitions { original, changes, exact_keys_after } =
            Definitions::clone(&self.definitions);
        let mut roster = self.roster.clone();
        let extension = Extension {
            claims: self.claims.clone(),
            original_version: original.version,
            changes,
            priorities: std::mem::take(&mut roster.priorities),
            late_inbox: self.late_inbox.clone(),
        };
        let base = Base {
            original: original.selection,
            mark: self.mark,
            scanned: self.scanned,
            roster,
            jobs: self.backlog.jobs().collect(),
            failures: self.backlog.failures().clone(),
            finished_ahead: self.finished_ahead.clone(),
            pending: self.pending.iter().take(kept).map(|(timer, key)| (*timer, *key)).collect(),
            outbox: self.outbox.clone(),
            inbox: self.inbox.clone(),
        };
        Checkpoint {
            base,
            extension,
            exact_keys_after,
            other_keys: self.backlog.other_keys().clone(),
        }
    }

    /// Whether a job is unfinished and not parked.
    pub fn may_run(&self, job: TransactionId) -> bool {
        self.backlog.contains(job) && !self.backlog.is_parked(job)
    }

    /// Whether a transaction that is not scanned yet is an unfinished job.
    pub fn is_unscanned_job(&self, event: &RecordView<'_>) -> bool {
        let id = event.id();
        self.mark.includes(id)
            && !self.scanned.includes(id)
            && !self.finished_ahead.contains(&id)
            && self.is_job(event)
    }

    /// Whether an event is one of the worker's jobs. In format 1, which 0.1.2 wrote, imported events are jobs too, and a
    /// replay has to keep that rule.
    fn is_job(&self, record: &RecordView<'_>) -> bool {
        let id = record.id();
        let event = record.labels().event().unwrap_or_default();
        self.definitions.at(id).0.has_event(event)
            && !(self.definitions.is_upgraded_at(id) && is_exempt_from_jobs(record, self.planted))
    }

    /// The mark up to which due jobs may start. A later job may have to wait for an event that is not scanned yet, or
    /// that has an old key.
    pub fn startable(&self) -> Mark {
        self.barrier().map_or(self.scanned, |barrier| barrier.min(self.scanned))
    }

    /// A change of the key that still has unfinished events before it.
    pub fn barrier(&self) -> Option<Mark> {
        self.barriers.front().copied()
    }

    pub fn oldest_event(&self) -> Option<TransactionId> {
        self.backlog.jobs().find(|(_, entry)| entry.source == Source::Event).map(|(id, _)| id)
    }

    fn lift_barriers(&mut self) {
        while let Some(barrier) = self.barrier()
            && barrier <= self.scanned
            && self.oldest_event().is_none_or(|id| !barrier.includes(id))
        {
            self.barriers.pop_front();
        }
    }

    /// Whether a job's key can't be read.
    pub(crate) fn has_unreadable_key(&self, job: &RecordView<'_>) -> bool {
        let has_own_key = self.backlog.entry(job.id()).is_some_and(|it| it.key == mix(job.id().0));
        has_own_key && self.definitions.read_key(job).is_err()
    }

    /// Whether an unfinished job from before [`Step::ExactKeys`] has the key that this later job would have had then.
    /// The two may belong together although their keys differ.
    pub(crate) fn follows_job_with_inexact_key(&self, job: &RecordView<'_>) -> bool {
        let Some(change) = self.definitions.exact_keys_after else { return false };
        !change.includes(job.id())
            && self.backlog.jobs().next().is_some_and(|(oldest, _)| change.includes(oldest))
            && self
                .definitions
                .inexact_key_of(job)
                .is_some_and(|key| self.backlog.has_job_before(KeyHash::of(&key).0, change.next()))
    }

    /// Whether this partition has received a message.
    pub fn has_received(&self, message: &Record, is_late: bool) -> bool {
        let from = message.partition();
        let newest = match is_late {
            true => {
                self.late_inbox.get(&(from, KeyHash::of(message.label("key").unwrap_or_default())))
            }
            false => self.inbox.get(&from),
        };
        newest.is_some_and(|newest| newest.includes(Sent::of(message)))
    }

    /// The deadline and transaction of each timer that has not fired, the earliest first.
    pub fn deadlines(&self) -> impl Iterator<Item = (WallTime, TransactionId)> {
        self.pending.keys().copied()
    }

    /// The messages to partitions that don't exist. They count as parked, until the partition is added.
    pub fn misaddressed(
        &self,
        partitions: u32,
    ) -> impl Iterator<Item = (PartitionId, TransactionId)> {
        self.outbox
            .range(PartitionId(partitions)..)
            .flat_map(|(to, ids)| ids.iter().map(|id| (*to, *id)))
    }

    /// The transaction of a timer that is pending, or has fired and is unfinished.
    pub fn timer(&self, key: KeyHash) -> Option<TransactionId> {
        self.timers.get(&key).map(|(_, id)| *id)
    }

    pub fn pending_timers(&self) -> usize {
        self.pending.len()
    }

    /// The number of jobs in memory and of undelivered messages.
    pub fn unfinished(&self) -> usize {
        self.backlog.jobs().len() + self.outbox.values().map(BTreeSet::len).sum::<usize>()
    }

    /// The number of entries in a checkpoint.
    pub fn size(&self) -> u64 {
        (self.finished_ahead.len() + self.pending.len() + self.unfinished()) as u64
    }

    /// The size of a checkpoint, in units that each cost about as much as replaying one record or finished job.
    pub fn checkpoint_cost(&self) -> u64 {
        if self.planted.has(WorkerBug::CheckpointIgnoresItsSize) {
            return self.size() / 4;
        }
        let backlog = &self.backlog;
        // If a pending timer cost as much as its record, a log of timers would never get a checkpoint.
        let timers = self.pending.len() as u64;
        let failures = backlog.failures().len() + backlog.error_bytes() / ENTRY_BYTES;
        self.size() - timers + timers / 3 + (failures + backlog.other_key_count() / 8) as u64
    }

    /// The deadline and key of the next timer.
    pub fn next_timer(&self) -> Option<(WallTime, KeyHash)> {
        self.pending.first_key_value().map(|((deadline, _), key)| (*deadline, *key))
    }

    /// The transaction at which the oldest unfinished job or message became due.
    pub fn oldest(&self) -> Option<TransactionId> {
        let messages = self.outbox.values().filter_map(|ids| ids.first().copied());
        self.backlog.jobs().map(|(_, entry)| entry.due_at).chain(messages).min()
    }

    fn has_room(&self) -> bool {
        let events = self.backlog.events();
        if self.backlog.is_short_of_memory {
            return events < self.window.min(SMALLEST_WINDOW);
        }
        events < self.window
            || events < self.window * WINDOW_GROWTH
                && self.backlog.ready_in(u64::MAX) <= self.window / 8
    }

    /// The events to read for [`Self::scan`], if there is room for them.
    pub fn next_scan(&self) -> Option<Scan> {
        if self.scanned >= self.mark || !self.has_room() {
            return None;
        }
        let (selection, end) = self.definitions.at(self.scanned.next());
        let limit = if self.backlog.is_short_of_memory { SMALLEST_WINDOW } else { usize::MAX };
        Some(Scan {
            query: selection.events.iter().fold(Query::new(), Query::event),
            after: self.scanned,
            upto: end.map_or(self.mark, |end| end.min(self.mark)),
            limit: limit.min(self.window) as u64,
        })
    }

    /// Takes all of the worker's events between `scanned` and `upto`.
    pub fn scan(&mut self, events: Vec<Record>, upto: Mark) {
        assert!(
            self.scanned <= upto && upto <= self.mark,
            "the scan stays behind the control records"
        );
        for event in events {
            if !self.finished_ahead.contains(&event.id()) && self.is_job(&event.view()) {
                self.add_event(event);
            }
        }
        self.finished_ahead = self.finished_ahead.split_off(&upto.next());
        // A timer can be cancelled while its failure is being appended.
        let failed =
            self.backlog.failures().range(self.scanned.next()..upto.next()).map(|(id, _)| *id);
        for id in failed.filter(|id| !self.backlog.contains(*id)).collect::<Vec<_>>() {
            self.backlog.forget_failure(id);
        }
        self.claims.retain(|id, _| !upto.includes(*id) || self.backlog.contains(*id));
        self.scanned = upto;
        self.skip_to(self.mark);
    }

    /// Applies all control records up to a mark.
    ///
    /// # Errors
    /// When one of them can't be decoded. The queue then stays before that record.
    pub fn apply_page(&mut self, records: &[Record], upto: Mark) -> Result<(), Unreadable> {
        records.iter().try_for_each(|record| self.apply(&record.view()))?;
        self.skip_to(upto);
        Ok(())
    }

    /// Advances over a range that has no further control records.
    fn skip_to(&mut self, mark: Mark) {
        self.mark = self.mark.max(mark);
        self.backlog.mark = self.mark;
        // A definition without events has nothing to scan for.
        while self.scanned < self.mark
            && let (selection, end) = self.definitions.at(self.scanned.next())
            && selection.events.is_empty()
        {
            self.scanned = end.map_or(self.mark, |end| end.min(self.mark));
        }
        self.lift_barriers();
    }

    /// Applies the next record. The caller may leave out events, which a scan then finds, but no control records.
    pub(crate) fn apply(&mut self, record: &RecordView<'_>) -> Result<(), Unreadable> {
        let id = record.id();
        if self.mark.includes(id) {
            return Ok(());
        }
        let event = record.labels().event().unwrap_or_default();
        self.checkpoint_parts += u64::from(event == CHECKPOINT);
        let control = match is_reserved(event) {
            true => self.name.control(record).map_err(|reason| Unreadable { id, reason })?,
            false => None,
        };
        self.backlog.mark = id.mark();
        // While the scan is up to date, events are taken from the feed, and need no search.
        if self.scanned.next() == id {
            if !self.is_job(record) {
                self.scanned = id.mark();
            } else if self.has_room() {
                self.add_event(Record::copy_of(record));
                self.scanned = id.mark();
            }
        }
        self.skip_to(id.mark());
        match control {
            None => {}
            Some(Control::Progress(progress, notes)) => {
                let member = progress.member;
                self.note_loans(&progress, &notes);
                self.progress(progress, id, record.time().unwrap_or(self.time));
                notes.into_iter().for_each(|note| self.note(member, note));
                self.lift_barriers();
            }
            Some(Control::Timer(key, deadline)) => {
                self.cancel(key);
                self.timers.insert(key, (deadline, id));
                self.pending.insert((deadline, id), key);
            }
            Some(Control::Cancellation(key)) => self.cancel(key),
            Some(Control::Message(to)) => _ = self.outbox.entry(to).or_default().insert(id),
            Some(Control::Delivery(key, origin)) => {
                match origin.is_late {
                    true => self.late_inbox.insert((origin.partition, key), origin.sent),
                    false => self.inbox.insert(origin.partition, origin.sent),
                };
                let entry = Entry { key: key.0, due_at: id, source: Source::Message };
                self.backlog.insert(id, entry, Some(Record::copy_of(record)));
            }
            // The record becomes a parked job, so that an operator sees it.
            Some(Control::Malformed) => {
                let error = reason::stored(MALFORMED);
                self.backlog.fail(id, Failure { attempts: 0, retry_at: None, error });
                self.backlog.insert(
                    id,
                    Entry { key: mix(id.0), due_at: id, source: Source::Message },
                    None,
                );
            }
        }
        Ok(())
    }

    fn add_event(&mut self, event: Record) {
        let id = event.id();
        // A job without a key gets a key of its own, so that it waits for no other job. So does a job whose key is
        // unreadable, which is parked when its turn comes.
        let key =
            self.definitions.key_of(&event.view()).map_or(mix(id.0), |key| KeyHash::of(&key).0);
        let others = distinct_from(key, self.other_keys(&event));
        let entry = Entry { key, due_at: id, source: Source::Event };
        self.backlog.insert_with_keys(id, entry, others, Some(event));
    }

    /// The keys of the entities whose changes in a transaction may be jobs. An entity that has only other changes, such as
    /// the fee account of every payment, must not put all jobs in one line.
    fn other_keys(&self, event: &Record) -> Vec<u64> {
        let view = event.view();
        let mut entities =
            Vec::from_iter(self.definitions.entities_of(&view).filter(|it| it.0 > 0));
        if entities.is_empty() || self.planted.has(WorkerBug::OrderByFirstEntity) {
            return Vec::new();
        }
        let (selection, kind) =
            (self.definitions.at(event.id()).0, event.event().unwrap_or_default());
        if selection.has_subscription(kind)
            && let Some(changes) = (self.read_changes)(&event.data())
        {
            let is_job = |name: &Option<String>| {
                name.as_ref().is_none_or(|it| selection.has_change(kind, it))
            };
            let wanted =
                BTreeSet::from_iter(changes.iter().filter(|it| is_job(&it.1)).map(|it| it.0));
            entities.retain(|(index, _)| wanted.contains(index));
        }
        entities.into_iter().map(|(_, key)| KeyHash::of(key).0).collect()
    }

    fn cancel(&mut self, key: KeyHash) {
        if let Some(timer) = self.timers.remove(&key) {
            self.pending.remove(&timer);
            self.backlog.remove(timer.1);
            self.claims.remove(&timer.1);
        }
    }

    fn progress(
        &mut self,
        Progress { member, steps }: Progress,
        id: TransactionId,
        time: WallTime,
    ) {
        self.time = time;
        if let Some(known) = member.and_then(|member| self.roster.members.get_mut(&member)) {
            known.heard = id.mark();
        }
        steps.into_iter().for_each(|step| self.step(member, step));
        // The commit time decides which timers fire, so that all processes agree on it.
        let early = if self.planted.has(WorkerBug::FireTimerEarly) { 100_000 } else { 0 };
        while let Some(due) =
            self.pending.first_entry().filter(|next| next.key().0.0 <= time.0 + early)
        {
            let ((_, timer), key) = due.remove_entry();
            self.backlog.insert(
                timer,
                Entry { key: key.0, due_at: id, source: Source::Timer(key) },
                None,
            );
        }
    }

    fn step(&mut self, writer: Option<MemberId>, step: Step) {
        match (step, writer) {
            (Step::Done(job), _) => self.finish(job),
            (Step::Failed { job, retry_after, error }, _) => {
                self.lent_jobs.remove(&job);
                self.claims.remove(&job);
                if self.may_be_unfinished(job) {
                    let retry_at = retry_after
                        .map(|after| WallTime(self.time.0.saturating_add(micros(after))));
                    let attempts = self.backlog.attempts(job).saturating_add(1);
                    self.backlog.fail(job, Failure { attempts, retry_at, error });
                }
            }
            (Step::Join, Some(writer)) => self.roster.join(writer, self.mark),
            (Step::Leave, Some(writer)) => {
                self.roster.remove(writer);
                self.claims.retain(|_, claim| claim.member != Some(writer));
            }
            (Step::Prioritize(priority), Some(writer)) => self.roster.prioritize(writer, priority),
            (Step::HandOver(slots), Some(writer)) => self.roster.hand_over(writer, slots),
            (Step::RollCall, Some(_)) => self.roster.call = self.mark,
            (Step::RollCall, None) => {
                self.roster.call = self.mark;
                self.operator_call = self.mark;
            }
            (Step::Evict { member, call }, _) => {
                // The member may have answered while its eviction was in flight.
                if self.roster.members.get(&member).is_some_and(|it| it.heard < call) {
                    self.roster.remove(member);
                    self.last_eviction = self.mark;
                }
            }
            (Step::Delivered { to, last }, _) => {
                let ids = self.outbox.entry(to).or_default();
                while ids.first().is_some_and(|first| *first <= last) {
                    ids.pop_first();
                }
                self.outbox.retain(|_, ids| !ids.is_empty());
            }
            (Step::Divert { message, to, key }, _) => {
                if self.outbox.get_mut(&to).is_some_and(|ids| ids.remove(&message)) {
                    self.outbox.retain(|_, ids| !ids.is_empty());
                    let entry = Entry { key, due_at: message, source: Source::Diverted };
                    self.backlog.insert(message, entry, None);
                }
            }
            (Step::Define(definition), _) => {
                Arc::make_mut(&mut self.definitions).changes.push((self.mark, definition));
                self.barriers = self.definitions.key_changes().collect();
            }
            (Step::ExactKeys, _) => {
                Arc::make_mut(&mut self.definitions).exact_keys_after.get_or_insert(self.mark);
            }
            (Step::Retry(job), _) if self.backlog.is_parked(job) => {
                self.backlog.forget_failure(job);
                self.backlog.release(job);
            }
            (Step::Discard(job), _) if self.backlog.is_parked(job) => self.finish(job),
            (Step::Checkpoint(head), _) => {
                self.head = head;
                self.head_published = self.mark;
                self.finished = 0;
                self.checkpoint_parts = 0;
            }
            (Step::Retry(_) | Step::Discard(_), _)
            | (Step::Join | Step::Leave | Step::HandOver(_) | Step::Prioritize(_), None) => {}
        }
    }

    fn may_be_unfinished(&self, job: TransactionId) -> bool {
        self.backlog.contains(job)
            || !self.scanned.includes(job) && !self.finished_ahead.contains(&job)
    }

    /// A loan has no step of its own. It is a handover that releases a failed job.
    fn note_loans(&mut self, progress: &Progress, notes: &[Note]) {
        for note in notes {
            if let (Note::Released(job), Some(lender)) = (*note, progress.member)
                && self.backlog.attempts(job) > 0
                && !self.backlog.is_parked(job)
                && progress.steps.iter().any(|step| matches!(step, Step::HandOver(_)))
            {
                self.lent_jobs.insert(job, lender);
            }
        }
    }

    fn note(&mut self, member: Option<MemberId>, note: Note) {
        let (job, claim) = match note {
            Note::Started(job, watch) => (job, Some(Claim { member, watch })),
            Note::Suspected(job) => (job, Some(Claim { member: None, watch: Watch::Announced })),
            Note::Released(job) => (job, None),
        };
        match claim.filter(|_| self.may_be_unfinished(job)) {
            Some(claim) => self.claims.insert(job, claim),
            None => self.claims.remove(&job),
        };
    }

    /// Also lets a listing leave out a job that has nothing for a handler, in its own copy of the state.
    pub fn finish(&mut self, job: TransactionId) {
        self.claims.remove(&job);
        self.finished += 1;
        match self.backlog.remove(job) {
            Some(Entry { source: Source::Timer(key), .. }) => _ = self.timers.remove(&key),
            None if !self.scanned.includes(job) => _ = self.finished_ahead.insert(job),
            _ => {}
        }
    }
}

/// Sorts keys, and removes duplicates and the job's own key.
fn distinct_from(own: u64, mut keys: Vec<u64>) -> Vec<u64> {
    keys.retain(|key| *key != own);
    keys.sort_unstable();
    keys.dedup();
    keys
}
