//! The storage test harness: a storage node, its in-memory journal, and methods that step both.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use waltz_io::journal::{Entry, Place};
use waltz_io::{Caller, Context, Effect, Ticket, Tickets};
use waltz_protocol::coordinator::{Revision, Snapshot};
use waltz_protocol::id::{CreationId, Mark, Member, PartitionId};
use waltz_protocol::limits::Limits;
use waltz_protocol::log::SetChange;
use waltz_protocol::planted::Planted;
use waltz_protocol::report::Report;
use waltz_protocol::time::{Random, Time};
use waltz_protocol::wire::{ReplicaRequest, ToReplica};

use super::{
    CREATION, IndexDisk, PARTITION, Written, append, caller, empty_log, member, open, position,
    run, session,
};
use crate::journal::FoundEntry;
use crate::storage::{
    CheckpointConfig, Replayed, Replica, ScrubConfig, Storage, StorageConfig, StorageReply,
};

/// The node and its journal.
#[derive(Debug, Clone)]
pub struct Rig {
    pub storage: Storage,
    pub member: Member,
    planted: Planted,
    /// The node's settings. The scrub and checkpoints are off by default.
    pub config: StorageConfig,
    pub now: Time,
    tickets: Tickets,
    /// All appended entries, in order. The first `durable` of them are on the disk.
    pub journal: Vec<Written>,
    pub durable: usize,
    /// The coordinator's state, which this node's checkpoints include.
    pub coordinator: Snapshot,
    /// How many entries a segment has.
    pub segment_entries: usize,
    /// The distance between the offsets of consecutive entries. Partial reads work only if no body is longer.
    pub spacing: u32,
    /// The segments below this number have been released.
    pub released: u32,
    /// The segment that a replay may begin with.
    pub replay_from: Option<u32>,
    /// The number of journal entries that were written before the last restart.
    inherited: usize,
    /// The journal lost entries, and every recovery finds that out.
    is_suspect: bool,
    pub reads: VecDeque<(Ticket, Vec<Place>)>,
    pub index: IndexDisk,
    /// What the last step reported.
    pub reports: Vec<Report>,
}

/// Hashes only the state in which nodes with the same configuration can differ.
impl Hash for Rig {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.storage, &self.journal, self.durable, self.inherited, &self.reads).hash(state);
    }
}

impl Default for Rig {
    fn default() -> Self {
        Self::new()
    }
}

impl Rig {
    pub fn new() -> Self {
        Self::of(member(1), Planted::NONE)
    }

    pub fn of(member: Member, planted: Planted) -> Self {
        let scrub = ScrubConfig { bytes_per_second: 0, ..ScrubConfig::default() };
        let checkpoints = CheckpointConfig { every_bytes: 0, ..CheckpointConfig::default() };
        let config = StorageConfig { scrub, checkpoints, ..StorageConfig::default() };
        let mut storage = Storage::new(Limits::default(), planted);
        storage.identify(member, config);
        Self {
            storage,
            member,
            planted,
            config,
            now: Time::ZERO,
            tickets: Tickets::default(),
            journal: Vec::new(),
            durable: 0,
            coordinator: Snapshot { revision: Revision(0), entries: Default::default() },
            segment_entries: usize::MAX,
            spacing: 1000,
            released: 0,
            replay_from: None,
            inherited: 0,
            is_suspect: false,
            reads: VecDeque::new(),
            index: IndexDisk::default(),
            reports: Vec::new(),
        }
    }

    /// Opens and joins the session of `epoch` on an empty log, appends one run for each of `counts`, and syncs.
    pub fn begin(&mut self, epoch: u64, counts: &[u64], committed: Mark) {
        self.ask(epoch, open(), Bytes::new());
        self.ask(epoch, ReplicaRequest::Adopt { chosen: empty_log() }, Bytes::new());
        self.ask(epoch, ReplicaRequest::Join { at: position(Mark::NONE) }, Bytes::new());
        let mut next = 0;
        for &count in counts {
            self.ask(epoch, append(next, count, committed), run(epoch, next, count));
            next += count;
        }
        self.sync_all();
        let last = self.replica().map(|replica| replica.last().count());
        assert_eq!(last, Some(next), "a new session takes what follows its log");
    }

    /// The node's one replica.
    pub fn replica(&self) -> Option<&Replica> {
        self.storage.replicas().next().map(|(_, replica)| replica)
    }

    /// Sends a request from the session of `epoch`.
    pub fn ask(
        &mut self,
        epoch: u64,
        request: ReplicaRequest,
        payload: Bytes,
    ) -> Vec<StorageReply> {
        self.ask_as(caller(1), epoch, request, payload)
    }

    pub fn ask_as(
        &mut self,
        from: Caller,
        epoch: u64,
        request: ReplicaRequest,
        payload: Bytes,
    ) -> Vec<StorageReply> {
        let request = ToReplica {
            partition: PARTITION,
            creation: CREATION,
            session: session(epoch),
            request,
        };
        self.send(from, request, payload)
    }

    pub fn send(&mut self, from: Caller, request: ToReplica, payload: Bytes) -> Vec<StorageReply> {
        self.step(|storage, cx, replies| storage.on_request(cx, from, request, payload, replies))
    }

    /// Makes the next `count` entries durable, in one sync.
    pub fn sync(&mut self, count: usize) -> Vec<StorageReply> {
        let to = self.journal.len().min(self.durable.saturating_add(count));
        let newly = self.durable..to;
        self.durable = to;
        let ticket = |index: usize| Ticket((index + 1 - self.inherited) as u64);
        let places: Vec<_> = newly
            .filter_map(|index| self.journal[index].place.map(|place| (ticket(index), place)))
            .collect();
        let up_to = Ticket((to - self.inherited) as u64);
        let coordinator = self.coordinator.clone();
        self.step(|storage, cx, replies| {
            storage.on_durable(cx, up_to, &places, replies);
            storage.checkpoint(cx, &coordinator);
        })
    }

    pub fn sync_all(&mut self) -> Vec<StorageReply> {
        self.sync(usize::MAX)
    }

    /// Completes the oldest read with the journal's current contents. It fails if a segment was released meanwhile.
    pub fn finish_read(&mut self) -> Vec<StorageReply> {
        if self.reads.front().is_some_and(|(_, places)| self.is_released(places)) {
            return self.fail_read("the segment was released");
        }
        let (ticket, places) = self.reads.pop_front().expect("a read is in flight");
        let body = |place: &Place| {
            let written = &self.journal[(place.offset / self.spacing) as usize];
            let whole = written.place.expect("a place of the journal");
            let begin = (place.offset - whole.offset) as usize;
            assert_eq!(place.segment, whole.segment, "a place of the journal");
            match *place == whole {
                true => written.body.clone(),
                false => written.body.slice(begin..begin + place.length as usize),
            }
        };
        let bodies = Ok(places.iter().map(body).collect());
        let coordinator = self.coordinator.clone();
        self.step(|storage, cx, replies| {
            storage.on_read(cx, ticket, &bodies, replies);
            storage.checkpoint(cx, &coordinator);
        })
    }

    /// Completes all reads, including the reads that they trigger.
    pub fn finish_reads(&mut self) -> Vec<StorageReply> {
        let mut replies = Vec::new();
        while !self.reads.is_empty() {
            replies.extend(self.finish_read());
        }
        replies
    }

    /// Runs the oldest index job in the lane of the `nth` one.
    pub fn finish_job(&mut self, nth: usize) -> Vec<StorageReply> {
        let Some(event) = self.index.run(nth) else { return Vec::new() };
        self.step(|storage, cx, replies| storage.on_index(cx, event, replies))
    }

    pub fn fail_read(&mut self, error: &str) -> Vec<StorageReply> {
        let (ticket, _) = self.reads.pop_front().expect("a read is in flight");
        let result = Err(error.to_owned());
        self.step(|storage, cx, replies| storage.on_read(cx, ticket, &result, replies))
    }

    /// Tells the node that its cluster has been formed.
    pub fn enroll(&mut self) {
        self.step(|storage, cx, _| storage.enroll(cx));
    }

    /// Tells the node that the disk is full, or has space again.
    pub fn fill(&mut self, is_full: bool) -> Vec<StorageReply> {
        self.step(|storage, cx, replies| storage.on_space(cx, is_full, replies))
    }

    /// Sets or removes the quota of the test partition's log.
    pub fn limit_log(&mut self, quota_bytes: Option<u64>) -> Vec<StorageReply> {
        let quotas = quota_bytes.map(|bytes| (PARTITION.log(), bytes)).into_iter().collect();
        self.step(|storage, cx, replies| storage.set_quotas(cx, quotas, replies))
    }

    /// Closes a caller's connection.
    pub fn close(&mut self, from: Caller) {
        self.storage.on_closed(from);
    }

    /// Crashes and restarts the node. Entries that are not durable are lost, and the rest are replayed.
    pub fn restart(&mut self) {
        self.journal.truncate(self.durable);
        self.storage = self.replayed(self.durable);
        if self.is_suspect {
            self.storage.mark_suspect();
        }
        self.tickets = Tickets::default();
        self.inherited = self.durable;
        self.reads.clear();
        self.index.crash();
        self.identify();
    }

    /// Crashes and restarts the node with only the first `count` entries. Recovery knows that later entries were lost.
    pub fn restart_suspect(&mut self, count: usize) {
        self.durable = self.durable.min(count);
        self.is_suspect = true;
        self.restart();
    }

    fn identify(&mut self) {
        self.storage.identify(self.member, self.config);
        self.step(|storage, cx, _| storage.start(cx));
    }

    /// The logs of these partitions are deleted.
    pub fn discard(&mut self, is_gone: impl Fn(PartitionId) -> bool) {
        self.step(|storage, cx, _| storage.discard(cx, is_gone));
    }

    /// The cluster metadata places these partitions on other disks.
    pub fn compare_sets(
        &mut self,
        elsewhere: impl Fn(PartitionId) -> Option<(CreationId, SetChange)>,
    ) {
        self.storage.compare_sets(self.now, elsewhere);
    }

    pub fn empty_departed(&mut self, is_current: bool) -> Vec<StorageReply> {
        self.step(|storage, cx, replies| storage.empty_departed(cx, is_current, replies))
    }

    /// Advances the clock to the node's deadline, if it has one, and fires its timer.
    pub fn wake(&mut self) -> Vec<StorageReply> {
        self.now = self.storage.deadline().map_or(self.now, |time| time.max(self.now));
        let coordinator = self.coordinator.clone();
        self.step(|storage, cx, replies| {
            storage.on_timer(cx, replies);
            storage.checkpoint(cx, &coordinator);
        })
    }

    /// Recovers a node from the first `count` entries, without the released segments. Starts at the `replay_from` hint
    /// if that yields a complete state.
    pub fn replayed(&self, count: usize) -> Storage {
        let before =
            |segment| (0..count).take_while(|index| self.segment(*index) < segment).count();
        let gone = before(self.released);
        let hinted = self.replay_from.map(before).filter(|from| *from > gone);
        let shortened = hinted.map(|from| self.replayed_from(from, count));
        let mut storage = shortened
            .filter(Storage::is_replay_founded)
            .unwrap_or_else(|| self.replayed_from(gone, count));
        storage.end_replay().expect("a checkpoint is there");
        storage
    }

    /// Replays the entries `from..to`, without calling `end_replay`.
    pub fn replayed_from(&self, from: usize, to: usize) -> Storage {
        self.replay(from, to, |_| ())
    }

    /// Replays the entries from `from` on, and returns what each means for the node's other components.
    pub fn meanings(&self, from: usize) -> Vec<Replayed> {
        let mut meanings = Vec::new();
        self.replay(from, self.journal.len(), |replayed| meanings.push(replayed));
        meanings
    }

    fn replay(&self, from: usize, to: usize, mut hear: impl FnMut(Replayed)) -> Storage {
        let mut storage = Storage::new(Limits::default(), self.planted);
        storage.begin_replay(from > 0);
        for written in &self.journal[from..to] {
            let Written { head, place, body, .. } = written;
            let is_damaged = written.is_corrupted();
            let body = if is_damaged { &[][..] } else { &body[..] };
            let found = FoundEntry { head: head.clone(), place: *place, body, is_damaged };
            hear(storage.replay(&found).expect("what was written fits"));
        }
        storage
    }

    fn is_released(&self, places: &[Place]) -> bool {
        places.iter().any(|place| place.segment < self.released)
    }

    fn segment(&self, index: usize) -> u32 {
        (index / self.segment_entries) as u32 + 1
    }

    /// Flips a bit in the newest copy of a stored record.
    pub fn corrupt(&mut self, id: u64) {
        self.flip(id, 30 * 8 + 2);
    }

    /// Flips one bit of the newest copy of a record.
    pub fn flip(&mut self, id: u64, bit: usize) {
        let written = self.journal.iter_mut().rfind(|written| written.holds(id));
        written.expect("the id is stored").flip(id, bit);
    }

    fn step(
        &mut self,
        step: impl FnOnce(&mut Storage, &mut Context<'_>, &mut Vec<StorageReply>),
    ) -> Vec<StorageReply> {
        let mut random = Random::new(1);
        let mut effects = Vec::new();
        let mut replies = Vec::new();
        let mut cx = Context {
            now: self.now,
            time: None,
            random: &mut random,
            tickets: &mut self.tickets,
            effects: &mut effects,
        };
        step(&mut self.storage, &mut cx, &mut replies);
        self.reports.clear();
        for effect in effects {
            match effect {
                Effect::Append { entry, ticket } => self.write(entry, ticket),
                Effect::Read { ticket, places } => {
                    assert!(!self.is_released(&places), "nothing is read that was given up");
                    self.reads.push_back((ticket, places));
                }
                Effect::Index(job) => self.index.jobs.push_back(job),
                Effect::Release { below } => self.released = below,
                Effect::ReplayFrom { segment } => self.replay_from = Some(segment),
                Effect::Report(report) => self.reports.push(report),
                other => panic!("a storage node does not {other:?}"),
            }
        }
        if let Some(replica) = self.replica() {
            replica.assert_sound();
        }
        replies
    }

    fn write(&mut self, entry: Entry, ticket: Ticket) {
        let index = self.journal.len();
        assert_eq!(ticket.0, (index + 1 - self.inherited) as u64);
        assert_eq!(entry.body.is_empty(), entry.head.is_control());
        let place = (!entry.body.is_empty()).then(|| Place {
            segment: self.segment(index),
            offset: index as u32 * self.spacing,
            length: entry.body.len() as u32,
        });
        self.journal.push(Written::new(entry, place));
    }
}
