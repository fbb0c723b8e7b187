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

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::{Planted, PlantedBug};
use waltz_protocol::record::RecordView;
use waltz_protocol::time::WallTime;

use super::backlog::{Backlog, Entry, Failure, Source};
use super::format::{
    CheckpointHead, Control, Definition, KeyHash, MemberId, Name, Progress, Sent, Step,
    is_reserved, micros,
};
use super::roster::{Roster, mix};
use crate::transaction::Transaction;

/// If few jobs can run, the window grows by up to this factor to reach other keys.
const WINDOW_GROWTH: usize = 128;

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) name: Name,
    pub(super) definition: Arc<Definition>,
    pub(super) mark: Mark,
    pub(super) scanned: Mark,
    pub(super) backlog: Backlog,
    pub(super) roster: Roster,
    finished_ahead: BTreeSet<TransactionId>,
    /// The deadline and transaction of each timer that is pending, or has fired and is unfinished.
    timers: BTreeMap<KeyHash, (WallTime, TransactionId)>,
    pending: BTreeMap<(WallTime, TransactionId), KeyHash>,
    /// The undelivered messages by destination.
    pub(super) outbox: BTreeMap<PartitionId, BTreeSet<TransactionId>>,
    /// The newest message that was delivered from each partition.
    pub(super) inbox: BTreeMap<PartitionId, Sent>,
    /// The commit time of the newest progress record.
    pub(super) time: WallTime,
    /// The newest checkpoint, and the record that published it.
    pub(super) head: (CheckpointHead, Mark),
    /// How many jobs were finished since then.
    pub(super) finished: u64,
    /// How many events are normally kept in memory.
    window: usize,
    pub(super) planted: Planted,
}

/// The stored form of a [`Queue`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    definition: Definition,
    pub(super) mark: Mark,
    scanned: Mark,
    roster: Roster,
    jobs: Vec<(TransactionId, Entry)>,
    failures: BTreeMap<TransactionId, Failure>,
    finished_ahead: BTreeSet<TransactionId>,
    pending: Vec<((WallTime, TransactionId), KeyHash)>,
    outbox: BTreeMap<PartitionId, BTreeSet<TransactionId>>,
    inbox: BTreeMap<PartitionId, Sent>,
}

impl Checkpoint {
    /// The state of a new worker. Its jobs are the events after `scanned`, and the timers and messages after `mark`.
    pub(super) fn empty(definition: Definition, mark: Mark, scanned: Mark) -> Self {
        let (roster, jobs, failures, finished_ahead, pending, outbox, inbox) = Default::default();
        Self {
            definition,
            mark,
            scanned,
            roster,
            jobs,
            failures,
            finished_ahead,
            pending,
            outbox,
            inbox,
        }
    }

    /// Returns the checkpoint's head, still without parts.
    pub(super) fn head(&self, partitions: u32, planted: Planted) -> CheckpointHead {
        let ids =
            self.jobs.iter().map(|(id, _)| id).chain(self.pending.iter().map(|((_, id), _)| id));
        let oldest = ids.chain(self.outbox.values().filter_map(BTreeSet::first)).min();
        let oldest = oldest.filter(|_| !planted.has(PlantedBug::TrimUnfinishedJobs));
        let hold = oldest.map_or(self.mark, |id| Mark::before(*id)).min(self.scanned);
        CheckpointHead { parts: Vec::new(), scanned: self.scanned, hold, partitions }
    }
}

impl Queue {
    pub(super) fn new(name: Name, stored: Checkpoint, window: usize, planted: Planted) -> Self {
        let Checkpoint {
            definition,
            mark,
            scanned,
            roster,
            jobs,
            failures,
            finished_ahead,
            pending,
            outbox,
            inbox,
        } = stored;
        let mut timers: BTreeMap<_, _> =
            pending.iter().map(|(timer, key)| (*key, *timer)).collect();
        let mut backlog = Backlog::new(planted);
        failures.into_iter().for_each(|(id, failure)| backlog.fail(id, failure));
        for (id, entry) in jobs {
            if let Source::Timer(key) = entry.source {
                timers.insert(key, (WallTime(0), id));
            }
            backlog.insert(id, entry, None);
        }
        let (definition, pending) = (Arc::new(definition), pending.into_iter().collect());
        let (time, head, finished) = Default::default();
        Self {
            name,
            definition,
            mark,
            scanned,
            backlog,
            roster,
            finished_ahead,
            timers,
            pending,
            outbox,
            inbox,
            time,
            head,
            finished,
            window,
            planted,
        }
    }

    pub(super) fn checkpoint(&self) -> Checkpoint {
        let kept = if self.planted.has(PlantedBug::CheckpointDropsTimers) { 0 } else { usize::MAX };
        Checkpoint {
            definition: Definition::clone(&self.definition),
            mark: self.mark,
            scanned: self.scanned,
            roster: self.roster.clone(),
            jobs: self.backlog.jobs().collect(),
            failures: self.backlog.failures().clone(),
            finished_ahead: self.finished_ahead.clone(),
            pending: self.pending.iter().take(kept).map(|(timer, key)| (*timer, *key)).collect(),
            outbox: self.outbox.clone(),
            inbox: self.inbox.clone(),
        }
    }

    pub(super) fn pending_timers(&self) -> usize {
        self.pending.len()
    }

    /// The number of jobs in memory and of undelivered messages.
    pub(super) fn unfinished(&self) -> usize {
        self.backlog.jobs().len() + self.outbox.values().map(BTreeSet::len).sum::<usize>()
    }

    /// The number of entries in a checkpoint.
    pub(super) fn size(&self) -> u64 {
        (self.finished_ahead.len() + self.pending.len() + self.unfinished()) as u64
    }

    /// The deadline and key of the next timer.
    pub(super) fn next_timer(&self) -> Option<(WallTime, KeyHash)> {
        self.pending.first_key_value().map(|((deadline, _), key)| (*deadline, *key))
    }

    /// The transaction at which the oldest unfinished job or message became due.
    pub(super) fn oldest(&self) -> Option<TransactionId> {
        let messages = self.outbox.values().filter_map(|ids| ids.first().copied());
        self.backlog.jobs().map(|(_, entry)| entry.due_at).chain(messages).min()
    }

    fn has_room(&self) -> bool {
        let events = self.backlog.events();
        events < self.window
            || events < self.window * WINDOW_GROWTH
                && self.backlog.ready_in(u64::MAX) <= self.window / 8
    }

    /// Whether events should be read for [`Self::scan`].
    pub(super) fn wants_scan(&self) -> bool {
        self.scanned < self.mark && self.has_room()
    }

    /// Takes all of the worker's events between `scanned` and `upto`.
    pub(super) fn scan(&mut self, events: &[Transaction], upto: Mark) {
        assert!(
            self.scanned <= upto && upto <= self.mark,
            "the scan stays behind the control records"
        );
        for event in events {
            if !self.finished_ahead.contains(&event.id()) {
                self.add_event(event.clone());
            }
        }
        self.finished_ahead = self.finished_ahead.split_off(&upto.next());
        // A timer can be cancelled while its failure is being appended.
        let failed =
            self.backlog.failures().range(self.scanned.next()..upto.next()).map(|(id, _)| *id);
        for id in failed.filter(|id| !self.backlog.contains(*id)).collect::<Vec<_>>() {
            self.backlog.forget_failure(id);
        }
        self.scanned = upto;
    }

    /// Moves over a range that has no further control records.
    pub(super) fn skip_to(&mut self, mark: Mark) {
        self.mark = self.mark.max(mark);
        if self.definition.events.is_empty() {
            self.scanned = self.mark;
        }
    }

    /// Applies a record. The caller may leave out any but control records. An error says why it can't be decoded.
    pub(super) fn apply(&mut self, record: &RecordView<'_>) -> Result<(), String> {
        let id = record.id();
        if self.mark.includes(id) {
            return Ok(());
        }
        let event = record.labels().event().unwrap_or_default();
        let control = if is_reserved(event) { self.name.control(record)? } else { None };
        if self.scanned.next() == id {
            if !self.definition.events.iter().any(|own| own == event) {
                self.scanned = id.mark();
            } else if self.has_room() {
                self.add_event(Transaction::copy_of(record));
                self.scanned = id.mark();
            }
        }
        self.skip_to(id.mark());
        match control {
            None => {}
            Some(Control::Progress(progress)) => {
                self.progress(progress, id, record.time().unwrap_or(self.time))
            }
            Some(Control::Timer(key, deadline)) => {
                self.cancel(key);
                self.timers.insert(key, (deadline, id));
                self.pending.insert((deadline, id), key);
            }
            Some(Control::Cancellation(key)) => self.cancel(key),
            Some(Control::Message(to)) => _ = self.outbox.entry(to).or_default().insert(id),
            Some(Control::Delivery(key, from, sent)) => {
                self.inbox.insert(from, sent);
                let entry = Entry { key: key.0, due_at: id, source: Source::Message };
                self.backlog.insert(id, entry, Some(Transaction::copy_of(record)));
            }
            Some(Control::Malformed) => {
                let error =
                    "this timer or message lacks a valid label or lock; discard it".to_owned();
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

    fn add_event(&mut self, event: Transaction) {
        let id = event.id();
        let key = self.definition.key_of(&event).map_or(mix(id.0), |key| KeyHash::of(&key).0);
        self.backlog.insert(id, Entry { key, due_at: id, source: Source::Event }, Some(event));
    }

    fn cancel(&mut self, key: KeyHash) {
        if let Some(timer) = self.timers.remove(&key) {
            self.pending.remove(&timer);
            self.backlog.remove(timer.1);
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
        let early = if self.planted.has(PlantedBug::FireTimerEarly) { 100_000 } else { 0 };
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
                if self.backlog.contains(job) || !self.scanned.includes(job) {
                    let retry_at = retry_after
                        .map(|after| WallTime(self.time.0.saturating_add(micros(after))));
                    let attempts = self.backlog.attempts(job).saturating_add(1);
                    self.backlog.fail(job, Failure { attempts, retry_at, error });
                }
            }
            (Step::Join, Some(writer)) => self.roster.join(writer, self.mark),
            (Step::Leave, Some(writer)) => self.roster.remove(writer),
            (Step::HandOver(slots), Some(writer)) => self.roster.hand_over(writer, slots),
            (Step::RollCall, _) => self.roster.call = self.mark,
            (Step::Evict { member, call }, _) => {
                if self.roster.members.get(&member).is_some_and(|it| it.heard < call) {
                    self.roster.remove(member);
                }
            }
            (Step::Delivered { to, last }, _) => {
                let ids = self.outbox.entry(to).or_default();
                while ids.first().is_some_and(|first| *first <= last) {
                    ids.pop_first();
                }
                self.outbox.retain(|_, ids| !ids.is_empty());
            }
            (Step::Retry(job), _) if self.backlog.is_parked(job) => {
                self.backlog.forget_failure(job);
                self.backlog.release(job);
            }
            (Step::Discard(job), _) if self.backlog.is_parked(job) => self.finish(job),
            (Step::Checkpoint(head), _) => (self.head, self.finished) = ((head, self.mark), 0),
            (Step::Retry(_) | Step::Discard(_), _)
            | (Step::Join | Step::Leave | Step::HandOver(_), None) => {}
        }
    }

    fn finish(&mut self, job: TransactionId) {
        self.finished += 1;
        match self.backlog.remove(job) {
            Some(Entry { source: Source::Timer(key), .. }) => _ = self.timers.remove(&key),
            None if !self.scanned.includes(job) => _ = self.finished_ahead.insert(job),
            _ => {}
        }
    }
}
