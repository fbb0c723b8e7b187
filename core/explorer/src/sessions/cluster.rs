//! A manually stepped test cluster: sessions, storage nodes and the connections between them.
//!
//! Nothing happens by itself: a message waits until it is delivered, an entry until it is synced.
//! A connection delivers in order. When it is lost, its answers are lost with it, while its
//! requests may still reach the node, even after those of a later connection.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use waltz_io::Caller;
use waltz_io::outputs::OutboundMessage;
use waltz_leader::sequencer::{Sequencer, SequencerConfig, SequencerOutput, SequencerOutputs};
use waltz_protocol::id::{
    ClientId, Epoch, Generation, Mark, NodeId, ReplicaSet, ReqId, SessionId, SetVersion,
    TransactionId,
};
use waltz_protocol::limits::Limits;
use waltz_protocol::log::SetChange;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::planted::Planted;
use waltz_protocol::record::{Labels, NewRecord, RecordView};
use waltz_protocol::time::Time;
use waltz_protocol::wire::{ReplicaAnswer, ToReplica};
use waltz_replica::storage::StorageReply;
use waltz_replica::storage::testing::{CREATION, PARTITION, Rig, Written, member};

use super::event::Event;
use super::outages::Loss;
use super::shared::Shared;

/// A connection from a session to a node.
#[derive(Debug, Clone, Hash)]
pub(crate) struct Connection {
    pub(crate) epoch: u64,
    pub(crate) node: NodeId,
    /// Whether the session still has it; if not, what is left is on its way to the node.
    pub(crate) is_up: bool,
    /// The node lost power, and the session has not noticed: only answers are on their way still.
    pub(crate) is_dead: bool,
    pub(crate) requests: VecDeque<(ToReplica, Bytes)>,
    pub(crate) answers: VecDeque<(ReplicaAnswer, Bytes)>,
}

/// All of it.
#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    /// How sessions opened from now on replicate.
    pub(crate) config: SequencerConfig,
    pub(crate) set: ReplicaSet,
    pub(crate) nodes: BTreeMap<NodeId, Shared<Rig>>,
    /// By epoch; those that are over are gone.
    pub(crate) sessions: BTreeMap<u64, Shared<Sequencer>>,
    /// By number: in the order they were made.
    pub(crate) connections: BTreeMap<u64, Shared<Connection>>,
    pub(crate) now: Time,
    /// What happened since it was last taken.
    pub(crate) events: Vec<Event>,
    /// Disks that were taken out.
    pub(super) shelf: BTreeMap<NodeId, Shared<Rig>>,
    connected: u64,
}

/// What one cluster may have in other ways than another that began like it.
impl Hash for Cluster {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.nodes, &self.sessions, &self.connections, self.now).hash(state);
    }
}

impl Cluster {
    pub(crate) fn new(size: u32, planted: Planted) -> Self {
        Self::with_spares(size, 0, planted)
    }

    /// A replica set of so many nodes, and nodes beyond it that may be added.
    pub(crate) fn with_spares(size: u32, spares: u32, planted: Planted) -> Self {
        let config = SequencerConfig { planted, ..SequencerConfig::new(NodeId(1)) };
        let all = (1..=size + spares).map(member);
        Self {
            config,
            set: ReplicaSet((1..=size).map(member).collect()),
            nodes: all.map(|member| (member.node, Rig::of(member, planted).into())).collect(),
            sessions: BTreeMap::new(),
            connections: BTreeMap::new(),
            now: Time::ZERO,
            events: Vec::new(),
            shelf: BTreeMap::new(),
            connected: 0,
        }
    }

    /// A server begins a session; it reaches nobody yet.
    pub(crate) fn open(&mut self, epoch: u64, server: NodeId) {
        let config = SequencerConfig { node: server, ..self.config };
        let session = config.session(Epoch(epoch), epoch);
        let hint = SetChange::initial(SetVersion::FIRST, self.set.clone());
        let sequencer = Sequencer::new(config.into(), PARTITION, CREATION, session, hint);
        assert!(self.sessions.insert(epoch, sequencer.into()).is_none(), "epochs are used once");
    }

    pub(crate) fn is_linked(&self, epoch: u64, node: NodeId) -> bool {
        self.up(epoch, node).is_some()
    }

    /// A session gets a new connection to a node.
    pub(crate) fn link(&mut self, epoch: u64, node: NodeId) {
        assert!(!self.is_linked(epoch, node), "one connection at a time");
        self.connected += 1;
        let requests = VecDeque::new();
        let answers = VecDeque::new();
        let is_up = true;
        let is_dead = false;
        let connection = Connection { epoch, node, is_up, is_dead, requests, answers };
        self.connections.insert(self.connected, connection.into());
        self.reach(epoch, node);
    }

    /// The next request on a connection reaches its node. Nothing more comes of a lost connection
    /// without requests: the node notices.
    pub(crate) fn deliver_request(&mut self, number: u64) {
        let connection = self.connections.get_mut(&number).expect("a connection");
        let node = connection.node;
        let next = connection.requests.pop_front();
        let Some((request, payload)) = next else {
            assert!(!connection.is_up, "a request is on its way");
            self.close(number);
            return;
        };
        let session = request.session;
        let asked = request.request.clone();
        self.events.push(Event::Request { session, node, request: asked });
        let caller = Caller::Peer(ConnectionId::accepted(number));
        self.at(node, |rig| rig.send(caller, request, payload));
    }

    /// The next requests on a connection reach their node.
    pub(crate) fn deliver_requests(&mut self, number: u64, count: usize) {
        let waiting = self.connections.get(&number).map_or(0, |c| c.requests.len());
        (0..waiting.min(count)).for_each(|_| self.deliver_request(number));
    }

    /// The next request from a session to a node will arrive twice.
    pub(crate) fn repeat(&mut self, epoch: u64, node: NodeId) {
        let number = self.up(epoch, node).expect("a connection");
        let connection = self.connections.get_mut(&number).expect("a connection");
        let request = connection.requests.front().expect("a request is on its way").clone();
        connection.requests.push_front(request);
    }

    /// The next answer on a connection reaches its session.
    pub(crate) fn deliver_answer(&mut self, number: u64) {
        let connection = self.connections.get_mut(&number).expect("a connection");
        let epoch = connection.epoch;
        let node = connection.node;
        let (answer, payload) = connection.answers.pop_front().expect("an answer is on its way");
        let session = self.sessions[&epoch].session();
        self.events.push(Event::Answer { session, node, answer: answer.clone() });
        let now = self.now;
        self.with(epoch, |sequencer, outputs| {
            sequencer.on_answer(now, node, answer, payload, outputs);
        });
    }

    /// The next answers on a connection reach their session.
    pub(crate) fn deliver_answers(&mut self, number: u64, count: usize) {
        for _ in 0..count {
            if self.connections.get(&number).is_none_or(|c| c.answers.is_empty()) {
                return;
            }
            self.deliver_answer(number);
        }
    }

    /// One round trip: a session's next request reaches a node, which syncs and reads, and all answers come back.
    pub(crate) fn exchange(&mut self, epoch: u64, node: NodeId) {
        let number = self.up(epoch, node).expect("a connection");
        self.deliver_request(number);
        while self.unsynced(node) > 0 {
            self.sync(node, usize::MAX);
        }
        while !self.nodes[&node].reads.is_empty() {
            self.finish_read(node);
        }
        self.deliver_answers(number, usize::MAX);
    }

    /// Entries a node has not made durable.
    pub(crate) fn unsynced(&self, node: NodeId) -> usize {
        self.nodes[&node].journal.len() - self.nodes[&node].durable
    }

    /// A node makes its next `count` entries durable.
    pub(crate) fn sync(&mut self, node: NodeId, count: usize) {
        self.at(node, |rig| rig.sync(count));
    }

    pub(crate) fn finish_read(&mut self, node: NodeId) {
        self.at(node, Rig::finish_read);
    }

    /// A node performs one read of its scrub.
    pub(crate) fn wake(&mut self, node: NodeId) {
        self.at(node, Rig::wake);
    }

    /// Numbers `count` records that no other append equals, and sends them.
    pub(crate) fn append(&mut self, epoch: u64, count: u64) {
        for _ in 0..count {
            self.with(epoch, |sequencer, outputs| {
                let bytes = record(epoch, sequencer.session(), sequencer.sequenced().next());
                let (record, _) = RecordView::parse(&bytes).expect("encoded");
                sequencer.append(&record, None, outputs);
            });
        }
        self.with(epoch, Sequencer::flush);
    }

    pub(crate) fn confirm(&mut self, epoch: u64, round: u64) {
        self.with(epoch, |sequencer, outputs| sequencer.confirm(round, outputs));
    }

    /// A node that no replica set names.
    pub(crate) fn add_spare(&mut self, node: NodeId) {
        let member = member(node.0);
        self.nodes.insert(node, Rig::of(member, self.config.planted).into());
    }

    /// A session begins with these nodes alone, whatever others hold.
    pub(crate) fn recover(&mut self, epoch: u64, survivors: &[NodeId]) {
        self.open(epoch, NodeId(1));
        let sequencer = self.sessions.get_mut(&epoch).expect("it was just opened");
        sequencer.force(survivors.iter().copied().collect());
        for node in survivors {
            self.link(epoch, *node);
        }
    }

    /// A session is told which replicas there should be.
    pub(crate) fn aim(&mut self, epoch: u64, target: Option<ReplicaSet>) {
        self.with(epoch, |sequencer, outputs| sequencer.aim(target, outputs));
    }

    pub(crate) fn trim(&mut self, epoch: u64, start: Mark) {
        self.with(epoch, |sequencer, outputs| sequencer.trim(start, outputs));
    }

    pub(crate) fn read(&mut self, epoch: u64, asked: u64, first: TransactionId, to: Mark) {
        self.with(epoch, |sequencer, outputs| sequencer.read(asked, first, to, 300, outputs));
    }

    /// Time passes, at once for every session.
    pub(crate) fn wait(&mut self, pause: Duration) {
        self.now = self.now + pause;
        let now = self.now;
        for epoch in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.with(epoch, |sequencer, outputs| {
                if sequencer.deadline().is_some_and(|deadline| deadline <= now) {
                    sequencer.on_timer(now, outputs);
                }
            });
        }
    }

    /// As much time passes as a session waits for. What comes next counts from its own beginning.
    pub(crate) fn expire(&mut self, epoch: u64) {
        self.with(epoch, |sequencer, outputs| {
            let deadline = sequencer.deadline().expect("it waits for some time");
            sequencer.on_timer(deadline, outputs);
        });
    }

    /// Delivers, syncs and reads at these nodes until nothing is left to do there. False: it does
    /// not end.
    #[must_use]
    pub(crate) fn settle(&mut self, nodes: &[NodeId]) -> bool {
        for _ in 0..10_000 {
            let mut is_quiet = true;
            for number in self.connections_of(|connection| nodes.contains(&connection.node)) {
                is_quiet &= !self.drain(number);
            }
            for node in nodes {
                while self.unsynced(*node) > 0 {
                    self.sync(*node, usize::MAX);
                    is_quiet = false;
                }
                while !self.nodes[node].reads.is_empty() {
                    self.finish_read(*node);
                    is_quiet = false;
                }
            }
            if is_quiet {
                return true;
            }
        }
        false
    }

    /// Delivers what is on a connection. Whether there was anything.
    pub(crate) fn drain(&mut self, number: u64) -> bool {
        let mut delivered = false;
        while let Some(connection) = self.connections.get(&number) {
            if !connection.answers.is_empty() {
                self.deliver_answer(number);
            } else if !connection.requests.is_empty() || !connection.is_up {
                self.deliver_request(number);
            } else {
                break;
            }
            delivered = true;
        }
        delivered
    }

    /// Connections by number.
    pub(crate) fn connections_of(&self, wanted: impl Fn(&Connection) -> bool) -> Vec<u64> {
        let wanted = self.connections.iter().filter(|(_, connection)| wanted(connection));
        wanted.map(|(number, _)| *number).collect()
    }

    /// Connections that a session has lost, by number.
    pub(crate) fn lost(&self, epoch: u64, node: NodeId) -> Vec<u64> {
        self.connections_of(|c| (c.epoch, c.node, c.is_up) == (epoch, node, false))
    }

    pub(super) fn up(&self, epoch: u64, node: NodeId) -> Option<u64> {
        self.connections_of(|c| (c.epoch, c.node, c.is_up) == (epoch, node, true)).first().copied()
    }

    pub(super) fn rig(&mut self, node: NodeId) -> &mut Rig {
        self.nodes.get_mut(&node).expect("a node of the cluster")
    }

    /// Does something at a node and sends what it answers.
    pub(super) fn at(&mut self, node: NodeId, action: impl FnOnce(&mut Rig) -> Vec<StorageReply>) {
        let rig = self.rig(node);
        let written = rig.journal.len();
        let replies = action(rig);
        let wrote = rig.journal[written..].iter().map(|Written { head, body, .. }| {
            let head = head.clone();
            let body = body.clone();
            Event::Wrote { node, head, body }
        });
        let wrote: Vec<_> = wrote.collect();
        let reports = std::mem::take(&mut rig.reports).into_iter();
        self.events.extend(wrote);
        self.events.extend(reports.map(|report| Event::Reported { node, report }));
        for StorageReply { to, message, payload } in replies {
            let number =
                self.connections_of(|connection| connection.is_up && connection.node == node);
            let is_it = |number: &u64| to == Caller::Peer(ConnectionId::accepted(*number));
            if let Some(number) = number.into_iter().find(is_it) {
                let connection = self.connections.get_mut(&number).expect("a connection");
                connection.answers.push_back((message.answer, payload));
            }
        }
    }

    fn reach(&mut self, epoch: u64, node: NodeId) {
        self.with(epoch, |sequencer, outputs| sequencer.on_reachable(node, outputs));
    }

    /// Does something with a session, if it still goes on, and sends what it asks.
    pub(super) fn with(
        &mut self,
        epoch: u64,
        action: impl FnOnce(&mut Sequencer, &mut SequencerOutputs),
    ) {
        let Some(sequencer) = self.sessions.get_mut(&epoch) else { return };
        let session = sequencer.session();
        let mut outputs = SequencerOutputs::new();
        action(sequencer, &mut outputs);
        sequencer.assert_sound();
        for message in outputs.letters {
            let OutboundMessage::ToReplica { node, request, payload } = message else {
                panic!("a session writes to replicas: {message:?}");
            };
            let number = self
                .up(epoch, node)
                .unwrap_or_else(|| panic!("only who is reachable is asked: {node} {request:?}"));
            let connection = self.connections.get_mut(&number).expect("a connection");
            if !connection.is_dead {
                connection.requests.push_back((request, payload));
            }
        }
        for output in outputs.news {
            match output {
                SequencerOutput::Reach { node } => {
                    self.events.push(Event::Said { session, output });
                    if self.is_linked(epoch, node) {
                        self.reach(epoch, node);
                    }
                }
                output => {
                    let is_over = matches!(output, SequencerOutput::Over { .. });
                    self.events.push(Event::Said { session, output });
                    if is_over {
                        self.stop(epoch, Loss::AnswersOnly);
                        return;
                    }
                }
            }
        }
    }
}

/// A record that names its session and its id. Sessions of one name differ by the epoch.
fn record(epoch: u64, session: SessionId, id: TransactionId) -> BytesMut {
    let req_id = ReqId {
        client: ClientId(session.epoch.0),
        generation: Generation(epoch),
        partition: PARTITION,
        sequence: id.0 + 1,
    };
    let new = NewRecord {
        req_id,
        header: 0,
        computed_at: Mark::NONE,
        locks: &[],
        labels: Labels::NONE,
        data: &[b'x'; 20],
    };
    let mut encoded = BytesMut::new();
    new.encode(&Limits::default(), &mut encoded).expect("within the limits");
    encoded
}
