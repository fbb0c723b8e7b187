//! The storage node's state machine. It manages all replicas on this node, and is the follower's side of the
//! replication protocol (`docs/contributing/protocol.md`).
//!
//! A replica's state ([`Replica`]) is a fold over journal entries; replay and live requests apply entries with the same
//! code. Memory runs ahead of the disk: an entry is applied when it is submitted to the journal, which writes in FIFO
//! order. A response is sent only once [`Storage::on_durable`] covers every entry that it depends on.
//!
//! ```text
//! request ─▶ decide ─▶ entry ─▶ journal ······ durable ─▶ answer
//!              │         └────▶ fold (memory)                ▲
//!              └──────────────▶ answer waits behind the newest ticket
//! ```
//!
//! Invariants: low-water mark <= last id; normal (last joined) session <= promised session; the sessions of a log
//! ascend; the index covers the log without gaps; once a session is promised in memory, no write of a lower session is
//! acknowledged, even if it completes.
//!
//! This module does not know which node serves a partition or how entries reach the disk. It learns of commits only
//! from servers.

mod answers;
mod checkpoint;
mod config;
mod decide;
mod departures;
mod examine;
mod fold;
mod inconsistency;
mod index;
mod measure;
mod moving;
mod ranges;
mod reads;
mod refusal;
mod replica;
mod salvage;
mod scrub;
mod searches;
mod space;
#[cfg(any(test, feature = "planted-bugs"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use answers::{Answers, Fate};
use bytes::Bytes;
use checkpoint::{Checkpoints, Replay};
pub use checkpoint::{NoCheckpoint, Replayed};
pub use config::{CheckpointConfig, ScrubConfig, SpaceConfig, StorageConfig};
use decide::{Decision, DecisionContext, Hosted};
use departures::Departures;
pub use inconsistency::{Inconsistency, ReplayError};
use index::Body;
pub use measure::{StorageMeasurements, StoredReplica};
use moving::Moves;
use reads::{JournalReads, Query};
pub use replica::Replica;
use scrub::Scrub;
use searches::Searches;
use serde::{Deserialize, Serialize};
use waltz_io::journal::{Entry, EntryHead, Place};
use waltz_io::{Caller, Context, Ticket};
use waltz_protocol::id::{CreationId, LogId, Mark, Member, PartitionId, SessionId};
use waltz_protocol::limits::Limits;
use waltz_protocol::log::SetChange;
use waltz_protocol::planted::Planted;
use waltz_protocol::wire::{FromReplica, ReplicaAnswer, ReplicaRequest, ToReplica};

use crate::planted::ReplicaBug;

/// A replica's response, with its recipient.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StorageReply {
    /// The caller that sent the request.
    pub to: Caller,
    /// The answer.
    pub message: FromReplica,
    /// A run of records, or nothing.
    pub payload: Bytes,
}

/// The recipient of a response: the caller, partition and session of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Asker {
    to: Caller,
    partition: PartitionId,
    session: SessionId,
}

impl Asker {
    fn reply(self, answer: ReplicaAnswer) -> StorageReply {
        self.reply_with(answer, Bytes::new())
    }

    fn reply_with(self, answer: ReplicaAnswer, payload: Bytes) -> StorageReply {
        let Self { to, partition, session } = self;
        StorageReply { to, message: FromReplica { partition, session, answer }, payload }
    }
}

/// The owner of a body whose write is in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Owner {
    Replica(PartitionId),
    Checkpoint,
}

/// All replicas of one storage node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Storage {
    limits: Limits,
    planted: Planted,
    member: Option<Member>,
    hosted: BTreeMap<PartitionId, Box<Hosted>>,
    answers: Answers,
    /// Entries with a body whose place is not known yet, in ticket order.
    unplaced: VecDeque<(Ticket, Owner)>,
    reads: JournalReads,
    searches: Searches,
    scrub: Scrub,
    moves: Moves,
    departures: Departures,
    /// The quotas of logs that have their own, in bytes of records of each replica.
    quotas: BTreeMap<LogId, u64>,
    checkpoints: Checkpoints,
    replay: Replay,
    /// The journal lost entries, so the promises of these replicas are unknown.
    suspect: bool,
    /// The disk was rolled back to an older state, so the later promises of these replicas are unknown.
    is_set_back: bool,
    /// A replica other than the metadata replica has journaled an entry since the last [`Self::take_kept`].
    has_kept: bool,
    /// The journal has an `Enroll` entry, so the disk belongs to a cluster.
    enrolled: bool,
    /// The disk has no space for the journal's next segment. The remaining space is reserved for the entries of trims,
    /// sessions and checkpoints.
    is_full: bool,
    /// The bodies that recovery could not read. Used only until the replay has ended.
    damaged_places: BTreeSet<Place>,
}

impl Storage {
    /// A storage node without any replica, before its journal is replayed.
    pub fn new(limits: Limits, planted: Planted) -> Self {
        Self {
            limits,
            planted,
            member: None,
            hosted: BTreeMap::new(),
            answers: Answers::default(),
            unplaced: VecDeque::new(),
            reads: JournalReads::default(),
            searches: Searches::default(),
            scrub: Scrub::default(),
            moves: Moves::default(),
            departures: Departures::default(),
            quotas: BTreeMap::new(),
            checkpoints: Checkpoints::default(),
            replay: Replay::default(),
            suspect: false,
            is_set_back: false,
            has_kept: false,
            enrolled: false,
            is_full: false,
            damaged_places: BTreeSet::new(),
        }
    }

    /// Notes that the journal lost unknown entries. From now on, replicas only serve reads of valid records, and write
    /// nothing.
    pub fn mark_suspect(&mut self) {
        self.suspect = true;
    }

    /// The disk was rolled back to an older state, so replicas now only serve reads of valid records. The replica of
    /// the cluster metadata continues to work, because such disks are reported through it.
    pub fn mark_set_back(&mut self) {
        self.is_set_back = true;
    }

    /// Whether the journal lost entries, at its end or elsewhere.
    pub fn is_suspect(&self) -> bool {
        self.suspect || self.is_set_back
    }

    /// Whether a replica other than the metadata replica has journaled an entry since the last call.
    pub fn take_kept(&mut self) -> bool {
        std::mem::take(&mut self.has_kept)
    }

    /// Sets the node's identity and settings. Call it once, after the replay and before any request.
    pub fn identify(&mut self, member: Member, config: StorageConfig) {
        assert!(self.member.is_none(), "a storage node is identified once");
        self.member = Some(member);
        self.scrub.configure(config.scrub);
        self.moves.configure(config.space);
        self.searches.bound(&config);
        for hosted in self.hosted.values_mut() {
            hosted.weigh(config.space.quota_bytes);
        }
        self.checkpoints.configure(config.checkpoints);
        self.find_damage();
    }

    /// Handles a request from a partition's server. `payload` is the payload of the request's frame.
    pub fn on_request(
        &mut self,
        cx: &mut Context<'_>,
        from: Caller,
        request: ToReplica,
        payload: Bytes,
        replies: &mut Vec<StorageReply>,
    ) {
        let ToReplica { partition, creation, session, request } = request;
        let asker = Asker { to: from, partition, session };
        let is_read = request.only_reads();
        let is_suspect = self.suspect || self.is_set_back && partition != PartitionId::RECORD;
        if is_suspect && !is_read && !self.planted.has(ReplicaBug::SuspectVotes) {
            let replica = self.hosted.get(&partition).map(|hosted| &hosted.replica);
            let last = replica.filter(|replica| replica.creation() == creation);
            let last = last.map_or(Mark::NONE, Replica::last);
            replies.push(asker.reply(ReplicaAnswer::Suspect { last }));
            return;
        }
        if let ReplicaRequest::Open { version, replicas, learner } = &request {
            let set = SetChange::initial(*version, replicas.clone());
            self.create_if_named(cx, partition, creation, set, *learner);
        }
        let has_left = !self.readmit(cx, asker, creation, &request);
        let is_full = self.is_full_for(partition);
        let context =
            DecisionContext { storage: self.member().storage, is_full, planted: self.planted };
        let known = self.hosted.get_mut(&partition).filter(|_| !has_left);
        let known = known.filter(|hosted| hosted.replica.creation() == creation);
        let Some(hosted) = known else {
            replies.extend(refuse_unknown(asker, &request));
            return;
        };
        match request {
            ReplicaRequest::Index => return self.keep_index(cx, partition),
            ReplicaRequest::Search { request, search } => {
                return self.search(cx, (asker, request), *search, replies);
            }
            ReplicaRequest::Append { .. } => self.searches.note_append(partition, cx.now),
            _ => {}
        }
        if let ReplicaRequest::Read { request, first, to, max_bytes } = request {
            let max_bytes = max_bytes.min(self.limits.frame_payload);
            let query = Query { asker, request, first, to, max_bytes };
            if let Err(reason) = self.reads.start(cx, query, &hosted.replica) {
                replies.push(query.failed(reason));
            }
            return;
        }
        self.departures.on_request(cx.now, partition);
        let resumes = matches!(request, ReplicaRequest::Resume);
        let begins = resumes || matches!(request, ReplicaRequest::Open { .. });
        let may_trim_damage =
            matches!(request, ReplicaRequest::Trim { .. }) && !hosted.replica.is_whole();
        let committed = request.committed();
        let kept = hosted.replica.journal_bytes();
        let stored = hosted.replica.stored_bytes();
        match hosted.decide(session, request, payload, context) {
            Ok(Decision::AtOnce(answer)) => replies.push(asker.reply(answer)),
            Ok(Decision::Durably { entry, answer }) => {
                if let Some(entry) = entry {
                    self.record(cx, entry);
                }
                if let Some(answer) = answer {
                    self.answer_durably(asker, answer, replies);
                }
            }
            Err(refusal) => {
                if let Some(level) = refusal.level() {
                    cx.report(level, Some(partition), format!("session {session}: {refusal}"));
                }
                replies.push(asker.reply(refusal.answer()));
            }
        }
        if let Some(hosted) = self.hosted.get_mut(&partition) {
            hosted.asked_from(session, from);
            if let Some(committed) = committed {
                hosted.compare(session, committed);
            }
            self.checkpoints.trimmed(stored.saturating_sub(hosted.replica.stored_bytes()));
            if self.is_full {
                let given_up = kept.saturating_sub(hosted.replica.journal_bytes());
                self.checkpoints.gave_up(given_up, self.moves.segment_bytes());
            }
        }
        if resumes {
            // Damage may have been found while the server was disconnected.
            self.tell_damage(partition, replies);
        }
        if may_trim_damage {
            // Otherwise the server would keep trying to repair records that no replica has any more.
            self.tell_server(partition, replies);
        }
        if begins {
            self.tell_space(asker, replies);
        }
        self.weigh(cx, partition, replies);
        self.check(partition);
    }

    /// Notes that all entries up to `up_to` are durable. `places` has the locations of their bodies, in ticket order.
    pub fn on_durable(
        &mut self,
        cx: &mut Context<'_>,
        up_to: Ticket,
        places: &[(Ticket, Place)],
        replies: &mut Vec<StorageReply>,
    ) {
        for (ticket, place) in places {
            if let Some(partition) = self.place(*ticket, *place) {
                self.weigh(cx, partition, replies);
                self.index_placed(cx, partition, (*ticket, *place));
            }
        }
        assert!(
            self.unplaced.front().is_none_or(|(ticket, _)| *ticket > up_to),
            "every durable body has a place"
        );
        self.checkpoints.on_durable(up_to);
        let hosted = &self.hosted;
        let planted = self.planted;
        self.answers.release(up_to, |asker| judge(hosted, planted, asker), replies);
    }

    /// Drops the queued responses, reads and searches of a caller that has disconnected.
    pub fn on_closed(&mut self, from: Caller) {
        self.answers.forget(from);
        self.reads.forget(from);
        self.searches.forget(from);
        self.hosted.values_mut().for_each(|hosted| hosted.on_closed(from));
    }

    /// Records in the journal that the node's cluster has been formed. Even if the disk never gets a replica, a node
    /// that does not know the cluster then can't mistake it for a new disk.
    pub fn enroll(&mut self, cx: &mut Context<'_>) {
        if !self.enrolled && !self.suspect {
            self.record_enrolment(cx);
        }
    }

    /// Whether the disk belongs to a cluster, or might: it has replicas, is enrolled, or has lost journal entries.
    pub fn is_used(&self) -> bool {
        // The metadata replica exists before the cluster does.
        let has_partitions = self.hosted.keys().any(|one| *one != PartitionId::RECORD);
        self.enrolled || self.suspect || has_partitions
    }

    fn record_enrolment(&mut self, cx: &mut Context<'_>) {
        self.record(cx, Entry { head: EntryHead::Enroll, body: Bytes::new() });
    }

    /// Every replica of this node, by partition.
    pub fn replicas(&self) -> impl Iterator<Item = (PartitionId, &Replica)> {
        self.hosted.iter().map(|(partition, hosted)| (*partition, &hosted.replica))
    }

    /// A partition's replica on this node, if it has one.
    pub fn replica(&self, partition: PartitionId) -> Option<&Replica> {
        self.hosted.get(&partition).map(|hosted| &hosted.replica)
    }

    /// Whether, at some time since the node started, the partition's replica had all records that its session had
    /// committed.
    pub fn has_caught_up(&self, partition: PartitionId) -> bool {
        self.hosted.get(&partition).is_some_and(|hosted| hosted.has_caught_up())
    }

    /// Creates a missing replica if `set` or `learner` names both this node and this disk.
    fn create_if_named(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        creation: CreationId,
        set: SetChange,
        learner: Option<Member>,
    ) {
        let member = self.member();
        let named = set.replicas.contains(member) || learner == Some(member);
        if self.hosted.contains_key(&partition) || !named || !set.replicas.is_sound() {
            return;
        }
        let head = EntryHead::Create { partition, creation, set };
        self.record(cx, Entry { head, body: Bytes::new() });
    }

    /// This node's id and disk, once `identify` has been called.
    pub fn identity(&self) -> Option<Member> {
        self.member
    }

    fn member(&self) -> Member {
        self.member.expect("a storage node is identified before it is asked anything")
    }

    /// Submits an entry to the journal, and applies it to the state in memory.
    fn record(&mut self, cx: &mut Context<'_>, entry: Entry) {
        let Entry { head, body } = entry.clone();
        self.has_kept |= head.partition().is_some_and(|one| one != PartitionId::RECORD);
        self.checkpoints.appended(entry.body.len());
        if !matches!(head, EntryHead::Repair { .. }) {
            self.moves.written(entry.body.len() as u64);
        }
        let ticket = cx.append(entry);
        self.answers.appended(ticket);
        if let EntryHead::Records { partition, .. } | EntryHead::Repair { partition, .. } = head {
            self.unplaced.push_back((ticket, Owner::Replica(partition)));
        }
        self.fold(&head, Body::Awaited(ticket)).expect("a decided entry follows from the state");
        self.index_entry(cx, &head, ticket, body);
    }

    fn answer_durably(
        &mut self,
        asker: Asker,
        answer: ReplicaAnswer,
        replies: &mut Vec<StorageReply>,
    ) {
        let early = match answer {
            ReplicaAnswer::Acked { .. } => self.planted.has(ReplicaBug::AcknowledgeBeforeSync),
            ReplicaAnswer::Opened { .. } => self.planted.has(ReplicaBug::PromiseBeforeSync),
            ReplicaAnswer::Joined => self.planted.has(ReplicaBug::JoinBeforeSync),
            _ => false,
        };
        match early {
            true => replies.push(asker.reply(answer)),
            false => self.answers.wait(asker, answer, replies),
        }
    }

    /// Passes the location of a durable body to its owner. Returns the partition if the owner is a replica.
    fn place(&mut self, ticket: Ticket, place: Place) -> Option<PartitionId> {
        let (awaited, owner) = *self.unplaced.front()?;
        if awaited != ticket {
            assert!(awaited > ticket, "a place was left out");
            return None;
        }
        self.unplaced.pop_front();
        match owner {
            Owner::Replica(partition) => {
                let hosted = self.hosted.get_mut(&partition);
                hosted.expect("a replica outlives its writes").replica.placed(ticket, place);
                Some(partition)
            }
            Owner::Checkpoint => {
                self.checkpoints.placed(ticket, place);
                None
            }
        }
    }

    /// Asserts the invariants. Iterates over the index of every replica.
    ///
    /// # Panics
    /// When an invariant is violated.
    pub fn assert_sound(&self) {
        self.hosted.values().for_each(|hosted| hosted.replica.assert_sound());
        self.checkpoints.assert_sound();
        self.assert_index_invariants();
    }

    /// Asserts that a replica is consistent. Runs only in tests and simulations, because it iterates over all sessions
    /// of the log.
    fn check(&self, partition: PartitionId) {
        if cfg!(feature = "planted-bugs")
            && let Some(hosted) = self.hosted.get(&partition)
        {
            assert!(hosted.replica.is_consistent(), "{hosted:?}");
        }
    }
}

/// Decides the fate of a response that waited for the disk. Once a session is promised in memory, the responses to
/// lower sessions are replaced by `Fenced`.
fn judge(hosted: &BTreeMap<PartitionId, Box<Hosted>>, planted: Planted, asker: &Asker) -> Fate {
    let unfenced =
        planted.has(ReplicaBug::SkipPromiseCheck) || planted.has(ReplicaBug::OpenBeforeInFlight);
    let hosted = hosted.get(&asker.partition);
    let promise = hosted.and_then(|hosted| hosted.replica.promise());
    match promise.filter(|promise| asker.session < *promise) {
        Some(_) if planted.has(ReplicaBug::StaleCompletion) => {
            let successor = hosted.and_then(|hosted| hosted.successor());
            successor.map_or(Fate::Late, Fate::Leaves)
        }
        Some(promise) if !unfenced => Fate::Fenced(promise),
        _ => Fate::Leaves(*asker),
    }
}

/// Answers a request for a replica that is not here.
fn refuse_unknown(asker: Asker, request: &ReplicaRequest) -> Option<StorageReply> {
    match request {
        ReplicaRequest::Index => None,
        ReplicaRequest::Read { request, .. } | ReplicaRequest::Search { request, .. } => {
            let reason =
                "this node has no replica of the partition with that creation id".to_owned();
            Some(asker.reply(ReplicaAnswer::ReadFailed { request: *request, reason }))
        }
        _ => Some(asker.reply(ReplicaAnswer::Unknown)),
    }
}

/// Formats an optional session for a message.
fn named(session: Option<SessionId>) -> String {
    session.map_or_else(|| "none".to_owned(), |session| session.to_string())
}
