//! The leader's side of the replication protocol, for one session (term) of one partition. The sequencer first performs
//! a view change: it fences older sessions, chooses a log and brings the replicas in line with it. Then it assigns ids
//! to records, replicates them and advances the committed mark. See `docs/contributing/protocol.md`.
//!
//! ```text
//!            Open to all           Adopt, Copy, Join to all        Append to the joined
//! opening ───────────────▶ chosen ───────────────────────▶ open ─────────────────────▶ …
//!          a majority of the        a quorum has joined:          committed = highest id
//!          chosen log's set         its prefix is committed       durable on a quorum of
//!          has answered                                           the joined
//! ```
//!
//! Invariants: the log is chosen once; ids are assigned only while the session is open; the committed mark never
//! decreases; a replica counts towards a quorum only if it has joined and the newest replica set contains it with its
//! current disk. A session that can't continue is [over](SequencerOutput::Over), and its owner may open a higher one.
//!
//! The sequencer does not depend on clients, locks or the coordinator, and has no durable state.
//!
//! This file contains the state, the owner's interface and the dispatch of responses. `opening` collects promises until
//! `choose` picks a log. `replication` catches each replica up, tracks it in `progress`, and sends it new records from
//! the `pipeline`. `quorums` counts majorities, and `changes` changes membership. `reads`, `sources`, `hedging` and
//! `searches` read from replicas. `repair`, `trimming` and `timers` do maintenance, and `status` and `lag` report
//! progress. `force` and `archive_plan` choose the log in a recovery by force.

mod archive_plan;
mod changes;
mod choose;
mod config;
mod driver;
mod force;
mod hedging;
mod lag;
mod opening;
mod output;
mod pipeline;
mod progress;
mod quorums;
mod reads;
mod repair;
mod replication;
mod searches;
mod sources;
mod space;
mod status;
mod timers;
mod trimming;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use archive_plan::WantedRecords;
use bytes::Bytes;
use choose::{Vote, Votes};
pub use config::SequencerConfig;
pub use driver::Driver;
use force::Recovery;
use lag::CommitTimes;
pub use output::{SequencerOutput, SequencerOutputs, output_text};
use pipeline::Pipeline;
use progress::{Progress, Stage};
use quorums::Round;
use reads::{ReadPurpose, ReplicaReads};
use serde::{Deserialize, Serialize};
use waltz_io::outputs::OutboundMessage;
use waltz_protocol::id::{
    CreationId, Mark, NodeId, PartitionId, ReplicaSet, SessionId, TransactionId,
};
use waltz_protocol::log::lineage::ForkPoint;
use waltz_protocol::log::{LogSummary, SetChange};
use waltz_protocol::record::{RecordView, Run, TIME_BYTES};
use waltz_protocol::search::Page;
use waltz_protocol::time::{Time, WallTime};
use waltz_protocol::wire::{ReplicaAnswer, ReplicaRequest, ToReplica};

use crate::planted::LeaderBug;

/// The phase of a session.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Phase {
    /// Collecting promises.
    Opening { votes: Votes },
    /// The log to continue is chosen; fewer than a quorum have joined.
    Chosen { log: LogSummary, source: NodeId },
    /// The session assigns ids. `log` is the committed log; records in flight are in the pipeline. `pending` is the
    /// uncommitted membership change, if any.
    Open { log: LogSummary, pending: Option<Box<SetChange>> },
    /// The session has ended.
    Over,
}

/// The leader's replication state machine for one session of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Sequencer {
    config: Arc<SequencerConfig>,
    partition: PartitionId,
    creation: CreationId,
    session: SessionId,
    hint: SetChange,
    /// The replicas with which an operator recovers the partition by force, ignoring all other replicas.
    survivors: Option<BTreeSet<NodeId>>,
    /// The fork point, if this session's first replica set forks the log. It is reported when the session opens.
    fork: Option<ForkPoint>,
    recovery: Recovery,
    /// An empty log begins after this mark.
    begin: Mark,
    target: Option<ReplicaSet>,
    phase: Phase,
    replicas: BTreeMap<NodeId, Box<Progress>>,
    pipeline: Pipeline,
    reads: ReplicaReads,
    commit_times: CommitTimes,
    round: Option<Round>,
    quiet_since: Time,
    /// Since when an open session has had fewer than a quorum of joined replicas.
    alone_since: Option<Time>,
    /// While the choice waits for an unreadable record: when to ask the replicas again.
    waits_until: Option<Time>,
    /// Whether `replicas` may contain nodes that are no longer needed, for `drop_non_members` to remove.
    has_non_members: bool,
}

impl Sequencer {
    /// Creates a session that has contacted no replica yet. The owner must report the [reachable](Self::on_reachable)
    /// nodes. `hint` is the newest known replica set; the authoritative set is in the log.
    pub fn new(
        config: Arc<SequencerConfig>,
        partition: PartitionId,
        creation: CreationId,
        session: SessionId,
        hint: SetChange,
    ) -> Self {
        let replicas =
            hint.replicas.nodes().map(|node| (node, Box::new(Progress::new()))).collect();
        Self {
            pipeline: Pipeline::new(session, Mark::NONE, config.keep_bytes),
            config,
            partition,
            creation,
            session,
            hint,
            survivors: None,
            fork: None,
            recovery: Recovery::default(),
            begin: Mark::NONE,
            target: None,
            phase: Phase::Opening { votes: Votes::new() },
            replicas,
            reads: ReplicaReads::default(),
            commit_times: CommitTimes::default(),
            round: None,
            quiet_since: Time::ZERO,
            alone_since: None,
            waits_until: None,
            has_non_members: false,
        }
    }

    /// Makes this session a recovery by force, for when too many replicas are permanently lost. The session continues
    /// the greatest log among exactly these nodes, as far as they can read it, and they become the replica set.
    /// Committed records that none of them holds are lost, so the log forks, unless an ordinary session would choose
    /// the same log. Must be called before any node is reported as
    /// reachable.
    pub fn force(&mut self, survivors: BTreeSet<NodeId>) {
        let reached = self.replicas.values().any(|p| p.stage != Stage::Unreachable);
        assert!(!reached, "a recovery is decided before the session begins");
        self.replicas = survivors.iter().map(|node| (*node, Box::new(Progress::new()))).collect();
        self.survivors = Some(survivors);
    }

    pub fn session(&self) -> SessionId {
        self.session
    }

    /// Whether the session accepts appends.
    pub fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Open { .. })
    }

    /// The high-water mark.
    pub fn committed(&self) -> Mark {
        self.pipeline.committed()
    }

    /// The last assigned transaction id.
    pub fn sequenced(&self) -> Mark {
        self.pipeline.sequenced()
    }

    /// Whether the bytes in flight are below the limit, so that another append can be accepted.
    pub fn has_room(&self) -> bool {
        self.pipeline.in_flight_bytes() < self.config.in_flight_bytes
    }

    /// The newest replica set, committed or not. Before a log is chosen, this is the hint.
    pub fn set(&self) -> &SetChange {
        match &self.phase {
            Phase::Open { pending: Some(pending), .. } => pending,
            Phase::Open { log, .. } | Phase::Chosen { log, .. } => log.set(),
            Phase::Opening { .. } | Phase::Over => &self.hint,
        }
    }

    /// The nodes that the session tracks.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.replicas.keys().copied()
    }

    /// Assigns a record the next id and, if given, a timestamp. [`Self::flush`] sends it to the replicas.
    pub fn append(
        &mut self,
        record: &RecordView<'_>,
        time: Option<WallTime>,
        outputs: &mut SequencerOutputs,
    ) -> TransactionId {
        assert!(self.is_open(), "ids are given out in an open session only");
        let bytes = record.plain_bytes() + TIME_BYTES;
        // A group stays in one run, which replicas store and acknowledge as a whole.
        let is_full = self.pipeline.building_bytes() + bytes > self.config.run_bytes;
        let splits = self.config.planted.has(LeaderBug::SplitGroup) && record.position().index > 0;
        if is_full && record.position().index == 0 || splits {
            self.flush(outputs);
        }
        if !self.pipeline.is_building() {
            self.pipeline.begin();
        }
        self.pipeline.push(record, time)
    }

    /// Sends the records that were appended since the last flush.
    pub fn flush(&mut self, outputs: &mut SequencerOutputs) {
        if self.pipeline.seal().is_none() {
            return;
        }
        for node in self.joined() {
            self.supply(node, outputs);
        }
    }

    /// A replica's node can be reached, over a new connection.
    pub fn on_reachable(&mut self, node: NodeId, outputs: &mut SequencerOutputs) {
        if self.phase != Phase::Over && self.replicas.contains_key(&node) {
            let progress = self.progress(node);
            progress.keeps_index = false;
            progress.is_full = false;
            progress.is_over_quota = false;
            self.begin_with(node, outputs);
        }
    }

    /// Handles the loss of the connection to a replica's node, and of all messages in flight on it.
    pub fn on_unreachable(&mut self, now: Time, node: NodeId, outputs: &mut SequencerOutputs) {
        let Some(progress) = self.replicas.get_mut(&node) else {
            return;
        };
        progress.stage = Stage::Unreachable;
        progress.forget_reads();
        self.withdraw_vote(node);
        self.reads.abandon(node);
        self.reads.end_for(node);
        if matches!(&self.phase, Phase::Chosen { source, .. } if *source == node) {
            let reason = format!("{node}, whose log was chosen, was lost before a quorum had it");
            self.end(None, reason, outputs);
            return;
        }
        self.watch_quorum(now);
        self.drive(outputs);
        self.assign_waiting_reads(outputs);
    }

    /// A replica answered a request of this session.
    pub fn on_answer(
        &mut self,
        now: Time,
        node: NodeId,
        answer: ReplicaAnswer,
        payload: Bytes,
        outputs: &mut SequencerOutputs,
    ) {
        if self.phase == Phase::Over || !self.replicas.contains_key(&node) {
            return;
        }
        match answer {
            ReplicaAnswer::Opened { storage, normal, log, low_water, damaged } => {
                let vote = Vote { storage, normal, log, low_water, damaged };
                self.on_opened(now, node, vote, outputs);
                self.reopen_foreign(outputs);
            }
            ReplicaAnswer::Fenced { promise } => {
                let reason = format!("{node} has promised {promise}");
                self.end(Some(promise), reason, outputs);
            }
            // A new learner may have been asked before it was named as a learner, so ask it again later.
            ReplicaAnswer::Unknown if self.learner(node).is_some() => self.rest(now, node),
            ReplicaAnswer::Unknown => {
                self.progress(node).stage = Stage::Foreign;
                self.reopen_foreign(outputs);
                self.drive(outputs);
            }
            ReplicaAnswer::Suspect { last } => self.on_suspect(now, node, last, outputs),
            ReplicaAnswer::Adopted { at, damaged } => {
                self.on_adopted(now, node, at, damaged, outputs);
            }
            ReplicaAnswer::Damaged { ranges } => self.on_damaged(now, node, ranges, outputs),
            ReplicaAnswer::Copied { last } => self.on_copied(now, node, last, outputs),
            ReplicaAnswer::Changed { at } => self.on_changed(now, node, at, outputs),
            ReplicaAnswer::Joined => self.on_joined(now, node, outputs),
            ReplicaAnswer::Acked { last } => self.on_acked(now, node, last, outputs),
            ReplicaAnswer::Confirmed { round } => self.on_confirmed(node, round, outputs),
            ReplicaAnswer::Resumed { storage, joined, at } => {
                if self.progress(node).stage == Stage::Resuming {
                    self.progress(node).storage = Some(storage);
                    self.on_resumed(now, node, joined, at, outputs);
                }
            }
            ReplicaAnswer::Records { request, origin, first, count, done } => {
                let run =
                    Run::verify(origin, first, count, payload).map_err(|error| error.to_string());
                self.on_records(now, node, request, run, done, outputs);
            }
            ReplicaAnswer::ReadFailed { request, reason } => {
                self.on_records(now, node, request, Err(reason), true, outputs);
            }
            ReplicaAnswer::Found { request, reached } => {
                self.on_found(now, (node, request), Page { reached, records: payload }, outputs);
            }
            ReplicaAnswer::OutOfPlace { .. } => self.rest(now, node),
            ReplicaAnswer::Weighed { surplus } => {
                outputs.push(SequencerOutput::Weighed { surplus });
            }
            ReplicaAnswer::Space { is_full } => self.on_space(now, node, is_full, outputs),
            ReplicaAnswer::Quota { is_over } => self.progress(node).is_over_quota = is_over,
        }
        self.drop_non_members(outputs);
    }

    /// Asserts the invariants that hold after every step. Scans all data in flight.
    ///
    /// # Panics
    /// When an invariant is violated.
    pub fn assert_sound(&self) {
        self.pipeline.assert_sound();
        if let Phase::Open { log, pending } = &self.phase {
            assert_eq!(log.last, self.committed(), "the log is what is committed");
            let pending = pending.as_deref();
            let follows = |change: &SetChange| {
                let is_ahead = log.last <= change.at && change.at <= self.sequenced();
                is_ahead && change.version == log.set().version.next()
            };
            assert!(pending.is_none_or(follows), "{pending:?} is the next change of {log:?}");
        }
        if let Phase::Chosen { source, .. } = &self.phase {
            assert!(self.replicas.contains_key(source), "the chosen log is a replica's");
        }
        let has_opened = self.is_open() || self.phase == Phase::Over;
        assert!(has_opened || self.alone_since.is_none(), "only an open session misses a quorum");
        assert!(self.fork.is_none() || self.survivors.is_some(), "only a recovery by force forks");
        for (node, progress) in &self.replicas {
            progress.assert_sound();
            assert!(progress.told <= self.committed(), "{node} was told what is not committed");
        }
    }

    fn end(&mut self, promise: Option<SessionId>, reason: String, outputs: &mut SequencerOutputs) {
        if self.phase != Phase::Over {
            self.phase = Phase::Over;
            outputs.push(SequencerOutput::Over { promise, reason });
        }
    }

    /// The chosen log or, once the session is open, the committed log.
    fn log(&self) -> Option<&LogSummary> {
        match &self.phase {
            Phase::Chosen { log, .. } | Phase::Open { log, .. } => Some(log),
            Phase::Opening { .. } | Phase::Over => None,
        }
    }

    fn progress(&mut self, node: NodeId) -> &mut Progress {
        self.replicas.get_mut(&node).expect("only replicas' answers are taken")
    }

    fn ask(
        &self,
        node: NodeId,
        request: ReplicaRequest,
        payload: Bytes,
        outputs: &mut SequencerOutputs,
    ) {
        let partition = self.partition;
        let creation = self.creation;
        let session = self.session;
        let request = ToReplica { partition, creation, session, request };
        outputs.send(OutboundMessage::ToReplica { node, request, payload });
    }
}
