//! The lifecycle of a partition's server (leader): it obtains an epoch, opens a session, rebuilds the lock table, and
//! then serves clients.
//!
//! ```text
//!  Resting ─▶ Seeking ─▶ Opening ─▶ Rebuilding ─▶ Serving
//!     ▲        an epoch   a session   the lock      appends, feeds
//!     │                   a quorum    table from
//!     │                   joins       the log
//!     └──────────────────── the session is over ─────┘
//! ```
//!
//! Transaction ids are assigned only in `Serving`. The lock table counts a record as written as soon as it has an id.
//! `Rebuilding` reads only the newest records of the lock window, and `Serving` reads the others in the background.
//! When the session ends, the lock table and the mounts are discarded.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_io::outputs::{OutboundMessage, Outputs};
use waltz_protocol::cluster::CopyStep;
use waltz_protocol::id::{
    ClientId, CreationId, Epoch, Fork, Generation, Mark, NodeId, PartitionId, ReqId, SessionId,
};
use waltz_protocol::limits::Limits;
use waltz_protocol::log::SetChange;
use waltz_protocol::log::lineage::{ForkPoint, Lineage};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::planted::Planted;
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;
use waltz_protocol::wire::{
    ClientRequest, MountRefusal, OperatorRefusal, OperatorRequest, ReplicaRequest, ServerReply,
};

use super::admission::Append;
use super::boundaries::{Boundaries, TrimRequest};
use super::instructions::Instructions;
use super::mounts::{MountName, MountRequest, MountsConfig, MountsOutputs};
use super::recovery_reads::RecoveryReads;
use super::refuse::refuse;
use super::replica_timeout::Opening;
use super::retention::RetentionConfig;
use super::serving::Serving;
use super::times::Times;
use crate::locks::{LockTable, LockWindow};
use crate::measure::PartitionCounts;
use crate::planted::LeaderBug;
use crate::sequencer::{Driver, Sequencer, SequencerConfig, SequencerOutput, SequencerOutputs};

/// How a partition is served.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionConfig {
    /// How its sessions replicate.
    pub sequencer: Arc<SequencerConfig>,
    /// How much of its log is kept.
    pub retention: RetentionConfig,
    /// The lock table's window.
    pub locks: LockWindow,
    /// Bounds of its mounts.
    pub mounts: Arc<MountsConfig>,
    /// Bounds of what clients send.
    pub limits: Limits,
    /// The shortest pause before a fenced server asks for a higher epoch.
    pub retry_min: Duration,
    /// The longest such pause.
    pub retry_max: Duration,
    /// How long a session waits for connected replicas that don't answer, before it ends. Applies while the session
    /// opens, and while client requests wait for a quorum.
    pub patience: Duration,
    /// The deliberate bug to enable, in simulations.
    pub planted: Planted,
}

/// An event from a partition's server for its node. Outbound messages are separate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartitionOutput {
    /// Asks the node to connect to a replica's node and to report the connection, even if it already exists.
    Reach {
        /// The node.
        node: NodeId,
    },
    /// A newer replica set is committed. The coordinator should store it, so that later sessions contact its members
    /// first.
    SetCommitted(SetChange),
    /// The log was recovered by force and has forked. The coordinator should store the fork point.
    Forked(ForkPoint),
    /// Requests an epoch higher than `above` for the next session.
    NeedEpoch {
        /// The highest epoch known to be used.
        above: Option<Epoch>,
    },
    /// The partition has a session and can be mounted.
    Serving,
    /// A higher session of another server has fenced this server's session.
    Overtaken {
        /// The higher session.
        by: SessionId,
    },
    /// The client broke the protocol: close its connection.
    Violation {
        /// Its connection.
        conn: ConnectionId,
        /// How it broke the protocol.
        reason: String,
    },
}

/// The buffer for the server's outbound messages and events.
pub type PartitionOutputs = Outputs<PartitionOutput>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
    Resting {
        until: Time,
    },
    Seeking,
    Opening(Box<Sequencer>),
    Rebuilding {
        sequencer: Box<Sequencer>,
        locks: Box<LockTable>,
        boundaries: Box<Boundaries>,
        times: Times,
        last: Option<ReqId>,
    },
    Serving(Box<Serving>),
}

/// One partition that this node is assigned to serve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionServer {
    pub(super) config: Arc<PartitionConfig>,
    pub(super) partition: PartitionId,
    pub(super) generation: Generation,
    pub(super) creation: CreationId,
    /// The newest replica set heard of.
    pub(super) hint: SetChange,
    pub(super) instructions: Instructions,
    /// Where the log forked in a session of this server. The cluster metadata may not say so yet.
    fork: Option<ForkPoint>,
    /// The archive reads of this session's recovery by force.
    pub(super) recovery_reads: Option<Box<RecoveryReads>>,
    highest: Option<Epoch>,
    pub(super) state: State,
    pub(super) opening: Opening,
    /// The counters, once anything was counted. While clients are served, `Serving` holds them instead.
    pub(super) counts: Option<Box<PartitionCounts>>,
}

impl PartitionServer {
    /// Begins to serve: asks for an epoch.
    pub fn new(
        config: Arc<PartitionConfig>,
        partition: PartitionId,
        generation: Generation,
        creation: CreationId,
        hint: SetChange,
        outputs: &mut PartitionOutputs,
    ) -> Self {
        outputs.push(PartitionOutput::NeedEpoch { above: None });
        Self {
            config,
            partition,
            generation,
            creation,
            hint,
            instructions: Instructions::default(),
            fork: None,
            recovery_reads: None,
            highest: None,
            state: State::Seeking,
            opening: Opening::default(),
            counts: None,
        }
    }

    /// The generation of the assignment under which this node serves the partition.
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// Opens a session with the requested epoch. `reachable` lists the connected nodes.
    pub fn on_epoch(
        &mut self,
        cx: &mut Context<'_>,
        epoch: Epoch,
        reachable: impl Iterator<Item = NodeId>,
        outputs: &mut PartitionOutputs,
    ) {
        if self.state != State::Seeking || Some(epoch) <= self.highest {
            return;
        }
        self.highest = Some(epoch);
        let session = self.config.sequencer.session(epoch, cx.random.bits());
        let hint = self.hint.clone();
        let mut sequencer = Sequencer::new(
            Arc::clone(&self.config.sequencer),
            self.partition,
            self.creation,
            session,
            hint,
        );
        let mut said = SequencerOutputs::new();
        if let Some(survivors) = self.survivors() {
            sequencer.force(survivors.nodes().collect());
            if let Some(hold) = self.instructions.archived {
                let is_of_this_fork = self.instructions.fork == self.hint.version.fork();
                sequencer.consult_archive(if is_of_this_fork { hold } else { Mark::NONE });
            }
        }
        sequencer.begin_after(self.instructions.start());
        sequencer.aim(self.aim(), &mut said);
        for node in reachable {
            sequencer.on_reachable(node, &mut said);
        }
        self.state = State::Opening(Box::new(sequencer));
        self.opening = Opening::default();
        self.settle(cx, said, outputs);
    }

    /// Sets whether the following reads in this session wait for a quorum round, so that a deposed server serves none.
    pub fn set_confirms_reads(&mut self, confirms_reads: bool) {
        if let State::Serving(serving) = &mut self.state {
            serving.mounts.set_confirms_reads(confirms_reads);
        }
    }

    /// Handles a client's request for this partition.
    pub fn on_request(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        client: ClientId,
        request: ClientRequest,
        payload: &Bytes,
        outputs: &mut PartitionOutputs,
    ) {
        let State::Serving(serving) = &mut self.state else {
            if let ClientRequest::Append { count, .. } = &request {
                self.counted().refused.closed += u64::from(*count);
            }
            refuse(conn, client, request, payload, &MountRefusal::SessionEnded, outputs);
            return;
        };
        let mut said = MountsOutputs::new();
        let reads_archive = matches!(request, ClientRequest::SearchArchive { .. });
        let mounts = &mut serving.mounts;
        match request {
            ClientRequest::Mount { mount, generation, after, mode, credit, log, .. } => {
                let name = MountName { conn, client, mount };
                let request = MountRequest { name, generation, after, mode, credit, log };
                mounts.mount(request, &mut said);
            }
            ClientRequest::Skip { mount, skip, .. } => {
                mounts.skip(MountName { conn, client, mount }, skip, &mut said);
            }
            ClientRequest::Credit { mount, bytes, .. } => {
                mounts.credit(MountName { conn, client, mount }, bytes, &mut said);
            }
            ClientRequest::Unmount { mount, .. } => {
                mounts.unmount(MountName { conn, client, mount }, &mut said);
            }
            ClientRequest::Append { mount, session, count, .. } => {
                let name = MountName { conn, client, mount };
                let append = Append { name, session, count, at: cx.now, shown: cx.time };
                let PartitionConfig { sequencer, limits, .. } = &*self.config;
                if !serving.hold(&append, payload, sequencer.in_flight_bytes, outputs) {
                    serving.append(&append, payload, self.generation, limits, outputs);
                }
                return;
            }
            ClientRequest::Fetch { call, id, .. } => mounts.fetch(conn, call, id, &mut said),
            ClientRequest::Search { call, search, .. }
            | ClientRequest::SearchArchive { call, search, .. } => {
                let mut next = SequencerOutputs::new();
                serving.search((conn, call), (search, reads_archive), &mut next, outputs);
                return self.settle(cx, next, outputs);
            }
            ClientRequest::Current { call, .. } => mounts.current(conn, call, &mut said),
            ClientRequest::Operate {
                call,
                request:
                    OperatorRequest::Copy { step: CopyStep::Records { after, previous, records, .. } },
            } => {
                let mut next = SequencerOutputs::new();
                serving.copy((conn, call), (after, previous), &records, &mut next, outputs);
                return self.settle(cx, next, outputs);
            }
            ClientRequest::Operate { call, request }
                if let Some((start, options)) = request.as_trim() =>
            {
                let request = TrimRequest { conn, call, start, dry_run: options.dry_run };
                return self.on_trim_request(cx, request, outputs);
            }
            ClientRequest::Operate { call, .. } => {
                let reply = ServerReply::Operated { call, result: Err(OperatorRefusal::NotOwner) };
                return outputs.send(OutboundMessage::reply(conn, reply));
            }
            ClientRequest::Describe
            | ClientRequest::Status { .. }
            | ClientRequest::Inspect { .. }
            | ClientRequest::Consumers { .. }
            | ClientRequest::UseLog { .. }
            | ClientRequest::Logs { .. }
            | ClientRequest::HotLocks { .. }
            | ClientRequest::Trend { .. }
            | ClientRequest::Kafka { .. }
            | ClientRequest::Lineages { .. }
            | ClientRequest::Terms { .. }
            | ClientRequest::Standing { .. }
            | ClientRequest::IsConnected { .. }
            | ClientRequest::ReportUnreachable(_)
            | ClientRequest::ReportStalls(_)
            | ClientRequest::ReportJobError(_)
            | ClientRequest::JobError { .. }
            | ClientRequest::Recollect { .. }
            | ClientRequest::Authenticate { .. } => {}
        }
        self.settle_mounts(cx, said, outputs);
    }

    /// Answers an admin request once a quorum has confirmed the session, because the result depends on where the log
    /// ends or starts.
    pub fn answer_confirmed(
        &mut self,
        (conn, call): (ConnectionId, u64),
        result: Result<(), OperatorRefusal>,
        outputs: &mut PartitionOutputs,
    ) {
        if let State::Serving(serving) = &mut self.state {
            serving.send_verdict(conn, ServerReply::Operated { call, result }, outputs);
        } else {
            let reply = ServerReply::Operated { call, result: Err(OperatorRefusal::NotOwner) };
            outputs.send(OutboundMessage::reply(conn, reply));
        }
    }

    /// A client's connection is gone.
    pub fn on_gone(&mut self, conn: ConnectionId) {
        if let State::Serving(serving) = &mut self.state {
            serving.mounts.closed(conn);
            serving.searches.closed(conn);
            if let Some(backfill) = &mut serving.backfill {
                backfill.held.closed(conn);
            }
        }
    }

    /// Sends the records that were appended in this event loop iteration.
    pub fn flush(&mut self, cx: &mut Context<'_>, outputs: &mut PartitionOutputs) {
        self.continue_backfill(cx, outputs);
        let is_held = match &mut self.state {
            State::Serving(serving) => !serving.batching.releases(
                cx.now,
                serving.sequencer.sequenced(),
                serving.sequencer.committed(),
            ),
            _ => false,
        };
        if !is_held {
            self.with_sequencer(cx, outputs, Sequencer::flush);
        }
        self.pace_mounts(cx, outputs);
        self.read_for_recovery(cx, outputs);
        match &mut self.state {
            State::Resting { .. } | State::Seeking => {}
            State::Opening(sequencer) | State::Rebuilding { sequencer, .. } => {
                self.opening.watch(cx.now, sequencer);
            }
            State::Serving(serving) => serving.watch_quorum(cx.now),
        }
    }

    /// Returns the bytes of committed records that are cached for slightly lagging clients and replicas, and the
    /// committed mark.
    pub fn recent(&self) -> (usize, Mark) {
        match &self.state {
            State::Serving(serving) => {
                let bytes = serving.mounts.recent_bytes(serving.sequencer.kept_bytes());
                (bytes, serving.sequencer.committed())
            }
            _ => (0, Mark::NONE),
        }
    }

    /// Clears the caches of committed records. Lagging clients and replicas are then served from storage.
    pub fn forget_recent(&mut self) {
        if let State::Serving(serving) = &mut self.state {
            serving.sequencer.forget_kept();
            serving.mounts.forget_recent();
        }
    }

    /// When [`Self::on_timer`] wants to be called.
    pub fn deadline(&self) -> Option<Time> {
        match &self.state {
            State::Resting { until } => Some(*until),
            State::Seeking => None,
            State::Opening(sequencer) | State::Rebuilding { sequencer, .. } => {
                let stalls = self.opening.deadline(self.config.patience);
                let read = self.recovery_read_deadline();
                sequencer.deadline().into_iter().chain(stalls).chain(read).min()
            }
            State::Serving(serving) => serving.deadline(self.config.patience),
        }
    }

    /// Handles expired timers.
    pub fn on_timer(&mut self, cx: &mut Context<'_>, outputs: &mut PartitionOutputs) {
        if let State::Resting { until } = self.state {
            if until <= cx.now {
                self.state = State::Seeking;
                outputs.push(PartitionOutput::NeedEpoch { above: self.highest });
            }
            return;
        }
        let now = cx.now;
        self.with_sequencer(cx, outputs, |sequencer, said| sequencer.on_timer(now, said));
        self.give_up(cx, outputs);
        self.retry_archive(cx, outputs);
        self.read_for_recovery(cx, outputs);
        self.pace_mounts(cx, outputs);
        if let State::Serving(serving) = &mut self.state
            && serving.retry_at.is_some_and(|time| time <= now)
        {
            serving.retry_at = None;
            let mut said = MountsOutputs::new();
            serving.mounts.retry(&mut said);
            self.settle_mounts(cx, said, outputs);
        }
    }

    /// Stops serving the partition on this node: ends all mounts and refuses all pending requests.
    pub fn stop(&mut self, reason: MountRefusal, outputs: &mut PartitionOutputs) {
        self.recovery_reads = None;
        if let State::Serving(serving) = std::mem::replace(&mut self.state, State::Seeking) {
            let mut said = MountsOutputs::new();
            self.counts = Some(serving.counts);
            serving.searches.end(outputs);
            serving.copying.end(outputs);
            for request in serving.boundaries.requests {
                request.answer(Err(OperatorRefusal::NotOwner), outputs);
            }
            serving.mounts.end(reason, &mut said);
            outputs.pass_on(said);
        }
    }

    /// Ends a session whose replicas don't answer.
    fn give_up(&mut self, cx: &mut Context<'_>, outputs: &mut PartitionOutputs) {
        let timeout = self.config.patience;
        if let State::Serving(serving) = &self.state
            && let Some(backfill) = &serving.backfill
            && let Some(reason) = backfill.stall(cx.now, timeout)
        {
            return self.over(cx, None, reason, outputs);
        }
        let (deadline, reason) = match &self.state {
            State::Resting { .. } | State::Seeking => return,
            State::Opening(_) | State::Rebuilding { .. } => {
                (self.opening.deadline(timeout), "its replicas don't answer while it opens")
            }
            State::Serving(serving) => {
                (serving.quorum_deadline(timeout), "no quorum of its replicas answers")
            }
        };
        if deadline.is_some_and(|deadline| deadline <= cx.now) {
            self.over(cx, None, reason.to_owned(), outputs);
        }
    }

    /// Asserts the invariants that hold after every event loop iteration. Scans all data in flight and all mounts.
    ///
    /// # Panics
    /// When an invariant is violated.
    pub fn assert_sound(&self) {
        self.sequencer().into_iter().for_each(Sequencer::assert_sound);
        match &self.state {
            State::Resting { .. } | State::Seeking | State::Opening(_) => {}
            State::Rebuilding { locks, .. } => locks.assert_sound(),
            State::Serving(serving) => {
                serving.locks.assert_sound();
                assert!(
                    serving.locks.is_complete() || serving.backfill.is_some(),
                    "an incomplete lock table is being completed"
                );
                serving.mounts.assert_sound();
            }
        }
    }

    pub(super) fn sequencer(&self) -> Option<&Sequencer> {
        match &self.state {
            State::Resting { .. } | State::Seeking => None,
            State::Opening(sequencer) | State::Rebuilding { sequencer, .. } => Some(sequencer),
            State::Serving(serving) => Some(&serving.sequencer),
        }
    }

    /// The log's current and earlier identities, assuming that its current fork is `fork`.
    pub(super) fn lineage(&self, fork: Fork) -> Lineage {
        let mut forks = self.instructions.forks.clone();
        self.fork.into_iter().for_each(|point| forks.add(point));
        let own = forks.lineage(self.creation, fork);
        match &self.instructions.descent {
            Some(descent) => descent.lineage(self.creation, own),
            None => own,
        }
    }

    pub(super) fn over(
        &mut self,
        cx: &mut Context<'_>,
        promise: Option<SessionId>,
        reason: String,
        outputs: &mut PartitionOutputs,
    ) {
        let session = self.sequencer().map(Sequencer::session);
        let text = match session {
            Some(session) => format!("session {session} is over: {reason}"),
            None => reason,
        };
        cx.report(Level::Info, Some(self.partition), text);
        self.stop(MountRefusal::SessionEnded, outputs);
        self.counted().sessions_ended += 1;
        self.highest = self.highest.max(promise.map(|promise| promise.epoch));
        if let Some(by) = promise.filter(|by| by.server != self.config.sequencer.node) {
            outputs.push(PartitionOutput::Overtaken { by });
        }
        let pause = cx.random.between(self.config.retry_min, self.config.retry_max);
        self.state = State::Resting { until: cx.now + pause };
    }

    fn pace_mounts(&mut self, cx: &mut Context<'_>, outputs: &mut PartitionOutputs) {
        if let State::Serving(serving) = &mut self.state {
            let mut said = MountsOutputs::new();
            serving.mounts.pace(cx.now, &mut said);
            self.settle_mounts(cx, said, outputs);
        }
    }

    pub(super) fn settle_mounts(
        &mut self,
        cx: &mut Context<'_>,
        said: MountsOutputs,
        outputs: &mut PartitionOutputs,
    ) {
        let mut next = SequencerOutputs::new();
        if let State::Serving(serving) = &mut self.state {
            serving.on_mounts(said, &mut next, outputs);
        }
        self.settle(cx, next, outputs);
    }

    /// Makes reads prefer the replicas of other nodes for a while.
    pub fn avoid_reading_from(&mut self, now: Time, node: NodeId) {
        if let Some(sequencer) = self.sequencer_mut() {
            sequencer.avoid_reading_from(now, node);
        }
    }
}

impl Driver for PartitionServer {
    type Event = PartitionOutput;

    fn sequencer_mut(&mut self) -> Option<&mut Sequencer> {
        match &mut self.state {
            State::Resting { .. } | State::Seeking => None,
            State::Opening(sequencer) | State::Rebuilding { sequencer, .. } => Some(sequencer),
            State::Serving(serving) => Some(&mut serving.sequencer),
        }
    }

    /// Forwards the session's requests to replicas, and counts the repair requests.
    fn pass_on(
        &mut self,
        said: SequencerOutputs,
        outputs: &mut PartitionOutputs,
    ) -> Vec<SequencerOutput> {
        for message in &said.letters {
            let OutboundMessage::ToReplica { request, payload, .. } = message else { continue };
            if matches!(request.request, ReplicaRequest::Repair { .. }) {
                self.counted().repairs += 1;
            }
            if self.config.planted.has(LeaderBug::FeedUncommitted)
                && let State::Serving(serving) = &mut self.state
            {
                serving.feed_early(request, payload, outputs);
            }
        }
        outputs.pass_on(said)
    }

    fn on_said(
        &mut self,
        cx: &mut Context<'_>,
        output: SequencerOutput,
        next: &mut SequencerOutputs,
        outputs: &mut PartitionOutputs,
    ) {
        match output {
            SequencerOutput::Reach { node } => outputs.push(PartitionOutput::Reach { node }),
            SequencerOutput::SetCommitted(change) => self.on_set_committed(change, outputs),
            SequencerOutput::Forked(point) => {
                self.fork = Some(point);
                outputs.push(PartitionOutput::Forked(point));
            }
            SequencerOutput::Notice(text) => cx.report(Level::Warning, Some(self.partition), text),
            SequencerOutput::Opened { committed } => self.rebuild(cx, committed, next, outputs),
            SequencerOutput::Over { promise, reason } => self.over(cx, promise, reason, outputs),
            SequencerOutput::Records { run, done, .. }
                if matches!(self.state, State::Rebuilding { .. }) =>
            {
                self.on_rebuild_records(cx, &run, done, next, outputs);
            }
            SequencerOutput::ReadFailed { reason, .. }
                if matches!(self.state, State::Rebuilding { .. }) =>
            {
                let reason = format!("the lock table can't be rebuilt: {reason}");
                self.over(cx, None, reason, outputs);
            }
            output => {
                if let State::Serving(serving) = &mut self.state {
                    serving.on_said(cx.now, output, next, outputs);
                    if serving.mounts.needs_retry() && serving.retry_at.is_none() {
                        serving.retry_at = Some(cx.now + self.config.retry_max);
                    }
                }
            }
        }
    }
}
