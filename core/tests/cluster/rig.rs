//! The test harness: nodes, an in-memory network, and a client.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use waltz_core::cluster::ControllerConfig;
use waltz_core::diagnostics::recorder::{Recorder, Recording};
use waltz_core::id::*;
use waltz_core::io::{Address, ArchiveRead, ConnectionId, Effect, Input, Ticket};
use waltz_core::journal::{Entry, EntryHead, Fold, FoundEntry, Place};
use waltz_core::limits::Limits;
use waltz_core::locks::{LockId, LockKind};
use waltz_core::node::{CoordinatorAt, Node, NodeConfig, Recovered};
use waltz_core::record::{Labels, NewRecord};
use waltz_core::time::{Time, WallTime};
use waltz_core::wire::*;

const CLUSTER: ClusterKey = ClusterKey(7);
const CLIENT: ClientId = ClientId(99);
/// So few that a recorder soon drops its oldest inputs.
const GENERATION_BYTES: usize = 16 << 10;

/// One node with a journal that is durable as soon as its thread would be.
struct Host {
    config: NodeConfig,
    /// `None`: it was killed.
    node: Option<Recorded>,
    bodies: Vec<Bytes>,
    /// What is on its disk: entries, with the places of those that have a body.
    journal: Vec<(EntryHead, Option<Place>)>,
    disk: u64,
    inputs: VecDeque<Input>,
    wake_at: Option<Time>,
    accepted: u64,
    /// Its inputs wait until this time.
    paused_until: Time,
    /// Whether its disk answers, and what it owes if it does not.
    syncs: bool,
    owed: (Option<Ticket>, Vec<(Ticket, Place)>),
    /// What the coordinator has sent it, while that is held back.
    delayed: Option<Vec<Input>>,
}

/// A node and its flight recorder.
struct Recorded {
    node: Node,
    recorder: Recorder,
}

/// The other end of a connection: a node's, or the client's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum End {
    Node(usize, ConnectionId),
    Client(u64),
}

pub(crate) struct Rig {
    hosts: Vec<Host>,
    ends: BTreeMap<End, End>,
    pub(crate) now: Time,
    /// What the client was told.
    pub(crate) heard: Vec<(ServerReply, Bytes)>,
    /// Why nodes have closed the client's connections.
    pub(crate) turned_away: Vec<Refusal>,
    /// Whether the test expects that. Otherwise it panics.
    pub(crate) expects_refusals: bool,
    /// What nodes told their operators.
    pub(crate) reports: Vec<String>,
    /// What nodes asked the archive for, which never answers.
    pub(crate) archive_reads: Vec<ArchiveRead>,
    calls: u64,
    /// The newest version of the protocol that the client speaks.
    speaks: Version,
    /// The nodes' ends of the client's connections.
    dialled: Vec<End>,
    /// What the client's records carry.
    labels: Labels,
}

fn address(index: usize) -> Address {
    Address(format!("node-{index}"))
}

impl Rig {
    /// Nodes 1 to `nodes`, and a partition with a replica on each.
    pub(crate) fn new(nodes: usize) -> Self {
        Self::with(nodes, nodes, |_| {})
    }

    /// Nodes 1 to `nodes`, and a partition with replicas on the first of them.
    pub(crate) fn with(nodes: usize, replicas: usize, tune: impl Fn(&mut NodeConfig)) -> Self {
        let hosts = (0..nodes).map(|index| {
            let shape = ControllerConfig::new(1, replicas as u32, replicas as u32).unwrap();
            let coordinator = match index {
                0 => CoordinatorAt::Here(shape),
                _ => CoordinatorAt::Remote(vec![address(0)]),
            };
            let name = NodeId(index as u32 + 1);
            let mut config = NodeConfig::new(name, CLUSTER, address(index), coordinator);
            tune(&mut config);
            Host {
                config,
                node: None,
                bodies: Vec::new(),
                journal: Vec::new(),
                disk: 0,
                inputs: VecDeque::new(),
                wake_at: None,
                accepted: 0,
                paused_until: Time::ZERO,
                syncs: true,
                owed: (None, Vec::new()),
                delayed: None,
            }
        });
        let mut rig = Self {
            hosts: hosts.collect(),
            ends: BTreeMap::new(),
            now: Time(1),
            heard: Vec::new(),
            turned_away: Vec::new(),
            expects_refusals: false,
            reports: Vec::new(),
            archive_reads: Vec::new(),
            calls: 0,
            speaks: Version::NEWEST,
            dialled: Vec::new(),
            labels: Labels::default(),
        };
        for index in 0..nodes {
            rig.boot(index, index as u64);
        }
        rig
    }

    /// Starts a node on an empty disk.
    pub(crate) fn boot(&mut self, index: usize, disk: u64) {
        let host = &mut self.hosts[index];
        host.disk = disk;
        host.config.oldest = Version::RELEASE_0_1;
        host.bodies.clear();
        host.journal.clear();
        self.restart(index);
    }

    /// Starts a node on the disk that it had.
    pub(crate) fn restart(&mut self, index: usize) {
        let now = self.now.0;
        let host = &mut self.hosts[index];
        let mut recovered = Recovered::new(Limits::default(), host.config.planted);
        recovered.begin(false).unwrap();
        for (head, place) in &host.journal {
            let body = place.map_or(&[][..], |place| &host.bodies[place.offset as usize]);
            let entry = FoundEntry { head: head.clone(), place: *place, body, is_damaged: false };
            recovered.entry(entry).unwrap();
        }
        recovered.end(None).unwrap();
        let node = Node::new(host.config.clone(), recovered, StorageId(host.disk), host.disk ^ now);
        let recorder = Recorder::new(&node, GENERATION_BYTES);
        host.node = Some(Recorded { node, recorder });
        host.inputs = [Input::Timer].into();
    }

    /// A node serves no partitions when it is booted next.
    pub(crate) fn take_server_role(&mut self, index: usize) {
        self.hosts[index].config.roles.server = false;
    }

    /// A node founds no cluster when it is booted next: it is told to join that of another one.
    pub(crate) fn tell_to_join(&mut self, index: usize, other: usize) {
        self.hosts[index].config.coordinator = CoordinatorAt::Remote(vec![address(other)]);
    }

    /// Nodes listen at other addresses when they are started next, and are told all of these.
    pub(crate) fn move_all(&mut self) {
        let addresses = (0..self.hosts.len()).map(|index| Address(format!("moved-{index}")));
        let addresses: Vec<_> = addresses.collect();
        for (host, address) in self.hosts.iter_mut().zip(&addresses) {
            host.config.address = address.clone();
            host.config.coordinator = CoordinatorAt::Remote(addresses.clone());
        }
    }

    /// Changes a node's settings for its next start.
    pub(crate) fn tune(&mut self, index: usize, tune: impl FnOnce(&mut NodeConfig)) {
        tune(&mut self.hosts[index].config);
    }

    /// The client speaks no newer version of the protocol than this when it dials next.
    pub(crate) fn client_speaks(&mut self, newest: Version) {
        self.speaks = newest;
    }

    /// The client's next records carry these labels.
    pub(crate) fn set_labels(&mut self, labels: Labels) {
        self.labels = labels;
    }

    /// A node's journal finds its disk full.
    pub(crate) fn fill_disk(&mut self, index: usize) {
        self.hosts[index].inputs.push_back(Input::Space { is_full: true });
        self.run(Duration::from_millis(1));
    }

    /// A node's clock shows this now.
    pub(crate) fn set_clock(&mut self, index: usize, time: WallTime) {
        self.hosts[index].inputs.push_back(Input::Clock { time });
    }

    /// Whether a node runs.
    pub(crate) fn is_running(&self, index: usize) -> bool {
        self.hosts[index].node.is_some()
    }

    /// Kills a node: nobody hears of it again, until it is booted.
    pub(crate) fn kill(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        host.node = None;
        host.inputs.clear();
        host.wake_at = None;
        let ours = |end: &End| matches!(end, End::Node(at, _) if *at == index);
        let cut: Vec<_> = self.ends.iter().filter(|(a, b)| ours(a) || ours(b)).collect();
        let cut: Vec<_> = cut.into_iter().map(|(a, b)| (*a, *b)).collect();
        for (near, _) in cut {
            self.ends.remove(&near);
            if !ours(&near) {
                self.closed(near);
            }
        }
    }

    /// Removes the first matching entry from a stopped node's journal, and all later entries.
    pub(crate) fn lose_entries_from(&mut self, index: usize, is_lost: impl Fn(&EntryHead) -> bool) {
        let journal = &mut self.hosts[index].journal;
        let first = journal.iter().position(|(head, _)| is_lost(head));
        journal.truncate(first.expect("an entry matches"));
    }

    /// Stops a node's process for a while, during which the other nodes run.
    pub(crate) fn pause(&mut self, index: usize, duration: Duration) {
        self.hosts[index].paused_until = self.now + duration;
        self.run(duration);
    }

    /// A node's disk answers no more.
    pub(crate) fn hang_disk(&mut self, index: usize) {
        self.hosts[index].syncs = false;
    }

    /// It answers again, with everything that it owes.
    pub(crate) fn free_disk(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        host.syncs = true;
        let (owed, places) = std::mem::take(&mut host.owed);
        if let Some(up_to) = owed {
            host.inputs.push_back(Input::Durable { up_to, places });
        }
    }

    /// Holds back the coordinator's messages to a node.
    pub(crate) fn delay_metadata(&mut self, index: usize) {
        self.hosts[index].delayed = Some(Vec::new());
    }

    /// Delivers them.
    pub(crate) fn deliver_metadata(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        host.inputs.extend(host.delayed.take().expect("they were held back"));
        self.run(Duration::from_millis(20));
    }

    /// The nodes that are alive.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.recorded().map(|recorded| &recorded.node)
    }

    /// The nodes that are alive, each with its recording.
    pub(crate) fn recordings(&self) -> impl Iterator<Item = (&Node, Recording)> {
        self.recorded().map(|Recorded { node, recorder }| {
            (node, Recording::decode(&recorder.encode(Some(node))).unwrap())
        })
    }

    fn recorded(&self) -> impl Iterator<Item = &Recorded> {
        self.hosts.iter().filter_map(|host| host.node.as_ref())
    }

    fn closed(&mut self, end: End) {
        if let End::Node(index, conn) = end {
            let reason = "cut".to_owned();
            self.hosts[index].inputs.push_back(Input::Closed { conn, reason });
        }
    }

    /// Runs for a while of virtual time.
    pub(crate) fn run(&mut self, duration: Duration) {
        self.run_watching(duration, |_| {});
    }

    /// Like [`Self::run`], and calls `watch` after every turn of a node.
    pub(crate) fn run_watching(&mut self, duration: Duration, mut watch: impl FnMut(&Self)) {
        let until = self.now + duration;
        while self.now < until {
            let now = self.now;
            let is_ready = |host: &Host| !host.inputs.is_empty() && host.paused_until <= now;
            while let Some(index) = self.hosts.iter().position(is_ready) {
                self.turn(index);
                watch(self);
            }
            self.now = self.now + Duration::from_millis(1);
            for host in &mut self.hosts {
                if host.wake_at.is_some_and(|time| time <= self.now) {
                    host.wake_at = None;
                    host.inputs.push_back(Input::Timer);
                }
            }
        }
    }

    fn turn(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let mut effects = Vec::new();
        let recorded = host.node.as_mut().expect("a dead node has no inputs");
        for input in host.inputs.drain(..).chain([Input::EndOfTurn]) {
            recorded.recorder.step(&mut recorded.node, self.now, input, &mut effects);
        }
        let mut durable = None;
        let mut places = Vec::new();
        let mut stopped = false;
        for effect in effects {
            match effect {
                Effect::Append { entry: Entry { head, body }, ticket } => {
                    let host = &mut self.hosts[index];
                    durable = Some(ticket);
                    let mut place = None;
                    if !body.is_empty() {
                        let offset = host.bodies.len() as u32;
                        let length = body.len() as u32;
                        place = Some(Place { segment: 0, offset, length });
                        places.extend(place.map(|place| (ticket, place)));
                        host.bodies.push(body);
                    }
                    host.journal.push((head, place));
                }
                Effect::Read { ticket, places } => {
                    let host = &mut self.hosts[index];
                    let body = |place: &Place| host.bodies[place.offset as usize].clone();
                    let result = Ok(places.iter().map(body).collect());
                    host.inputs.push_back(Input::Read { ticket, result });
                }
                Effect::Stop { reason } => {
                    self.reports.push(reason);
                    stopped = true;
                }
                effect => self.on_network(index, effect),
            }
        }
        if stopped {
            return self.kill(index);
        }
        let host = &mut self.hosts[index];
        match durable {
            Some(up_to) if host.syncs => {
                host.inputs.push_back(Input::Durable { up_to, places });
            }
            Some(up_to) => {
                host.owed.0 = Some(up_to);
                host.owed.1.extend(places);
            }
            None => {}
        }
    }

    fn on_network(&mut self, index: usize, effect: Effect) {
        match effect {
            Effect::Connect { conn, address: to } => {
                let listens = |host: &Host| host.node.is_some() && host.config.address == to;
                let Some(to) = self.hosts.iter().position(listens) else {
                    let reason = "refused".to_owned();
                    return self.hosts[index].inputs.push_back(Input::Refused { conn, reason });
                };
                let there = self.accept(to, End::Node(index, conn));
                self.ends.insert(End::Node(index, conn), there);
                self.hosts[index].inputs.push_back(Input::Opened {
                    conn,
                    identity: None,
                    from: None,
                });
            }
            Effect::Send { conn, frame } => self.send(End::Node(index, conn), frame),
            Effect::Close { conn, .. } => {
                if let Some(there) = self.ends.remove(&End::Node(index, conn)) {
                    self.ends.remove(&there);
                    self.closed(there);
                }
            }
            Effect::WakeAt(time) => self.hosts[index].wake_at = Some(time),
            Effect::Report(report) => self.reports.push(report.text),
            Effect::ReadArchive { read, .. } => self.archive_reads.push(read),
            Effect::RecordProtocol(version) => self.hosts[index].config.oldest = version,
            Effect::LiftBounds { .. } => {}
            // Its journals are replayed whole.
            Effect::ReplayFrom { .. } | Effect::Index(_) | Effect::SearchArchive { .. } => {}
            other => panic!("unexpected {other:?}"),
        }
    }

    fn send(&mut self, from: End, frame: Frame) {
        let Some(to) = self.ends.get(&from) else { return };
        match (*to, from) {
            (End::Node(to, conn), _) => {
                let host = &mut self.hosts[to];
                match &mut host.delayed {
                    Some(delayed)
                        if let Ok((Message::FromCoordinator(_), _)) = frame.clone().open() =>
                    {
                        delayed.push(Input::Received { conn, frame })
                    }
                    _ => host.inputs.push_back(Input::Received { conn, frame }),
                }
            }
            (End::Client(_), End::Client(_)) => unreachable!("clients don't meet"),
            (End::Client(_), End::Node(index, conn)) => {
                let (message, payload) = frame.open().unwrap();
                match message {
                    Message::Server(reply) => self.heard.push((reply, payload)),
                    Message::Welcome(_) => {}
                    Message::Refused(refusal) if self.expects_refusals => {
                        self.turned_away.push(refusal)
                    }
                    Message::Ping => {
                        let frame = Message::Pong.frame();
                        self.hosts[index].inputs.push_back(Input::Received { conn, frame });
                    }
                    other => panic!("the client heard {other:?}"),
                }
            }
        }
    }

    /// Closes all connections of the client.
    pub(crate) fn disconnect_client(&mut self) {
        for end in std::mem::take(&mut self.dialled) {
            if self.ends.remove(&end).is_some() {
                self.closed(end);
            }
        }
    }

    fn accept(&mut self, index: usize, from: End) -> End {
        let host = &mut self.hosts[index];
        let conn = ConnectionId::accepted(host.accepted);
        host.accepted += 1;
        host.inputs.push_back(Input::Opened { conn, identity: None, from: None });
        self.ends.insert(End::Node(index, conn), from);
        End::Node(index, conn)
    }

    /// Asks a voter to promise a session of the metadata log, as that session's server would. The answer is dropped.
    pub(crate) fn ask_for_vote(&mut self, index: usize, session: SessionId) {
        let created = self.hosts[index].journal.iter().find_map(|(head, _)| match head {
            EntryHead::Create { partition: PartitionId::RECORD, creation, set } => {
                Some((*creation, set.version, set.replicas.clone()))
            }
            _ => None,
        });
        let (creation, version, replicas) = created.expect("the node is a voter");
        let request = ReplicaRequest::Open { version, replicas, learner: None };
        let request = ToReplica { partition: PartitionId::RECORD, creation, session, request };
        let conn = self.dial_as(index, Who::Node(session.server));
        self.ends.remove(&End::Node(index, conn));
        self.say(index, conn, Message::ToReplica(request).frame());
    }

    /// Connects the client to a node and says hello.
    pub(crate) fn dial(&mut self, index: usize) -> ConnectionId {
        self.dial_as(index, Who::Client(CLIENT))
    }

    fn dial_as(&mut self, index: usize, who: Who) -> ConnectionId {
        let End::Node(_, conn) = self.accept(index, End::Client(index as u64)) else {
            unreachable!("accepting gives a node's end")
        };
        let hello = Hello {
            oldest: Version::RELEASE_0_1,
            newest: self.speaks,
            cluster: Some(CLUSTER),
            who,
        };
        self.dialled.push(End::Node(index, conn));
        let frame = Message::Hello(hello).frame();
        self.hosts[index].inputs.push_back(Input::Received { conn, frame });
        conn
    }

    pub(crate) fn ask(
        &mut self,
        index: usize,
        conn: ConnectionId,
        request: ClientRequest,
        payload: Bytes,
    ) {
        self.say(index, conn, Message::Client(request).with(payload));
    }

    /// Sends any frame over a connection of the client.
    pub(crate) fn say(&mut self, index: usize, conn: ConnectionId, frame: Frame) {
        self.hosts[index].inputs.push_back(Input::Received { conn, frame });
        self.run(Duration::from_millis(20));
    }

    /// Asks a node for what an operator wants.
    pub(crate) fn operate(
        &mut self,
        index: usize,
        request: OperatorRequest,
    ) -> Result<(), OperatorRefusal> {
        self.calls += 1;
        let call = self.calls;
        let conn = self.dial(index);
        self.ask(index, conn, ClientRequest::Operate { call, request }, Bytes::new());
        self.run(Duration::from_millis(500));
        let answer = |(reply, _): &(ServerReply, Bytes)| match reply {
            ServerReply::Operated { call: answered, result } if *answered == call => {
                Some(result.clone())
            }
            _ => None,
        };
        self.heard.iter().find_map(answer).expect("an operator is answered")
    }

    /// How a node says it is.
    pub(crate) fn status(&mut self, index: usize) -> NodeStatus {
        self.calls += 1;
        let call = self.calls;
        let conn = self.dial(index);
        self.ask(index, conn, ClientRequest::Status { call }, Bytes::new());
        let answer = |(reply, _): &(ServerReply, Bytes)| match reply {
            ServerReply::Status { call: answered, status } if *answered == call => {
                Some(status.clone())
            }
            _ => None,
        };
        self.heard.iter().find_map(answer).expect("a node tells how it is")
    }

    /// What a node knows and keeps.
    pub(crate) fn inspect(&mut self, index: usize) -> NodeInspection {
        self.calls += 1;
        let call = self.calls;
        let conn = self.dial(index);
        self.ask(index, conn, ClientRequest::Inspect { call }, Bytes::new());
        let answer = |(reply, _): &(ServerReply, Bytes)| match reply {
            ServerReply::Inspected { call: answered, inspection } if *answered == call => {
                Some(inspection.clone())
            }
            _ => None,
        };
        self.heard.iter().find_map(answer).expect("a node tells what it keeps")
    }

    /// The only partition as its server sees it.
    pub(crate) fn partition(&mut self) -> PartitionStatus {
        self.partition_as_told_by(0)
    }

    /// The node that serves the only partition, as this one knows.
    pub(crate) fn server_known_to(&mut self, index: usize) -> usize {
        self.status(index).cluster.partitions[0].owner.unwrap().0 as usize - 1
    }

    /// As [`Self::partition`], from the server that this node knows.
    pub(crate) fn partition_as_told_by(&mut self, index: usize) -> PartitionStatus {
        let owner = self.server_known_to(index);
        self.status(owner).partitions.remove(0)
    }
}

/// The client's mount of the only partition, ready for appends.
pub(crate) struct Mounted {
    pub(crate) owner: usize,
    pub(crate) conn: ConnectionId,
    pub(crate) partition: PartitionId,
    generation: Generation,
    pub(crate) session: SessionId,
    mount: MountId,
}

impl Mounted {
    /// Runs until the cluster is formed, and mounts at the partition's server.
    pub(crate) fn new(rig: &mut Rig) -> Self {
        rig.run(Duration::from_secs(3));
        Self::after(rig, MountId(1), Mark::NONE)
    }

    /// Mounts at the partition's server with everything up to `after` applied.
    pub(crate) fn after(rig: &mut Rig, mount: MountId, after: Mark) -> Self {
        let (owner, conn, partition, generation) = Self::ask(rig, mount, after);
        let ready = |(reply, _): &(ServerReply, Bytes)| match reply {
            ServerReply::Ready { session, mount: ready, .. } if *ready == mount => Some(*session),
            _ => None,
        };
        let session = rig.heard.iter().find_map(ready).expect("the mount is ready");
        Self { owner, conn, partition, generation, session, mount }
    }

    /// Mounts, and tells why that was refused.
    pub(crate) fn refused(rig: &mut Rig, mount: MountId, after: Mark) -> MountRefusal {
        Self::ask(rig, mount, after);
        let refused = |(reply, _): &(ServerReply, Bytes)| match reply {
            ServerReply::Unmounted { mount: refused, reason, .. } if *refused == mount => {
                Some(reason.clone())
            }
            _ => None,
        };
        rig.heard.iter().find_map(refused).expect("the mount is refused")
    }

    fn ask(
        rig: &mut Rig,
        mount: MountId,
        after: Mark,
    ) -> (usize, ConnectionId, PartitionId, Generation) {
        let view = rig.status(0).cluster;
        let PartitionView { partition, generation, owner, .. } = view.partitions[0];
        let owner = owner.unwrap().0 as usize - 1;
        let conn = rig.dial(owner);
        let mode = FeedMode::Records;
        let credit = 1 << 20;
        let mount =
            ClientRequest::Mount { partition, generation, mount, after, mode, credit, log: None };
        rig.ask(owner, conn, mount, Bytes::new());
        (owner, conn, partition, generation)
    }

    /// Appends records, each computed at a mark and writing a lock, and returns what is answered.
    pub(crate) fn append(
        &self,
        rig: &mut Rig,
        first: u64,
        records: &[(Mark, u64)],
    ) -> Vec<(ServerReply, Bytes)> {
        let mut payload = BytesMut::new();
        for (sequence, (computed_at, lock)) in (first..).zip(records) {
            let record = NewRecord {
                req_id: self.req_id(sequence),
                header: 5,
                computed_at: *computed_at,
                locks: &[(LockKind::Write, LockId::new("account", *lock))],
                labels: &rig.labels,
                data: b"transfer",
            };
            record.encode(&Limits::default(), &mut payload).unwrap();
        }
        self.send(rig, records.len() as u32, payload.freeze())
    }

    /// Names the client's attempt of this number.
    pub(crate) fn req_id(&self, sequence: u64) -> ReqId {
        let Self { partition, generation, .. } = *self;
        ReqId { client: CLIENT, generation, partition, sequence }
    }

    /// Sends what it says are so many records, and returns what is answered.
    pub(crate) fn send(
        &self,
        rig: &mut Rig,
        count: u32,
        payload: Bytes,
    ) -> Vec<(ServerReply, Bytes)> {
        let Self { owner, conn, partition, session, mount, .. } = *self;
        let append = ClientRequest::Append { partition, mount, session, count };
        rig.heard.clear();
        rig.ask(owner, conn, append, payload);
        std::mem::take(&mut rig.heard)
    }

    /// Appends so many records that conflict with nothing; all of them are committed.
    pub(crate) fn grow(&self, rig: &mut Rig, first: u64, count: u64) {
        let applied = Mark::before(TransactionId(first));
        let records: Vec<_> = (first..first + count).map(|lock| (applied, lock)).collect();
        let heard = self.append(rig, first, &records);
        let fed = heard.iter().map(|(reply, _)| match reply {
            ServerReply::Feed { count, .. } => u64::from(*count),
            _ => 0,
        });
        assert_eq!(fed.sum::<u64>(), count, "{heard:?}");
    }
}
