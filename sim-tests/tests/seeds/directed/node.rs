//! Directed tests of one node, whose peers the test plays.

use waltz_core::coordinator::{Coordinator, Key};
use waltz_core::id::{
    ClusterKey, CreationId, Mark, Member, NodeId, ReplicaSet, SetVersion, StorageId,
};
use waltz_core::io::{Address, ConnectionId, Context, Effect, Input, Tickets};
use waltz_core::journal::Fold;
use waltz_core::log::SetChange;
use waltz_core::metadata_quorum::{MetadataQuorum, MetadataQuorumConfig};
use waltz_core::node::{CoordinatorAt, Node, NodeConfig, Recovered};
use waltz_core::planted::Planted;
use waltz_core::sequencer::SequencerConfig;
use waltz_core::time::{Random, Time};
use waltz_core::wire::{FromCoordinator, Hello, Message, ToCoordinator, Version, Welcome, Who};

use super::TICK;

const CLUSTER: ClusterKey = ClusterKey(1);

pub(super) fn a_new_voter_learns_its_role_from_its_own_replica(planted: Planted) {
    // The coordinator is lost while it adds n3, so only the replica of n3 shows the change.
    let member = |node| Member { node: NodeId(node), storage: StorageId(node.into()) };
    let set = |version, voters| SetChange {
        version: SetVersion(version),
        session: None,
        at: Mark::NONE,
        replicas: ReplicaSet((1..=voters).map(member).collect()),
    };
    let config = MetadataQuorumConfig {
        member: member(3),
        address: Address("n3".to_owned()),
        seeds: Vec::new(),
        founds: false,
        writes: true,
        sequencer: SequencerConfig::new(NodeId(3)).into(),
        planted,
    };
    let log = CreationId(1);
    let mut quorum =
        MetadataQuorum::new(config, Coordinator::default(), Some((log, set(1, 2), None)));
    let random = &mut Random::new(1);
    let tickets = &mut Tickets::default();
    let effects = &mut Vec::new();
    let cx = &mut Context { now: Time::ZERO, time: None, random, tickets, effects };
    quorum.on_replicated_set(cx, log, &set(2, 3));
    assert_eq!(quorum.seats().and_then(|voters| voters.rank(member(3))), Some(2));
}

pub(super) fn a_late_reply_does_not_end_coordinator_discovery(planted: Planted) {
    let mut node = SecondNode::start(planted);
    let starts_a_watch = |effect: &Effect| {
        let Effect::Send { frame, .. } = effect else { return false };
        matches!(
            Message::decode(&frame.head),
            Ok(Message::ToCoordinator(ToCoordinator::Watch { .. }))
        )
    };
    let conn = node.turn(Input::Timer).into_iter().find_map(|effect| match effect {
        Effect::Connect { conn, .. } => Some(conn),
        _ => None,
    });
    let conn = conn.expect("it dials node 1");
    let received = |message: Message| Input::Received { conn, frame: message.frame() };
    node.turn(Input::Opened { conn, identity: None, from: None });
    let welcome = Welcome { version: Version::NEWEST, cluster: CLUSTER, node: NodeId(1) };
    assert!(node.turn(received(Message::Welcome(welcome))).iter().any(starts_a_watch));
    // Node 1 becomes the coordinator between the first request and the second.
    node.turn(received(Message::FromCoordinator(FromCoordinator::NotHere)));
    let snapshot = FromCoordinator::Snapshot { prefix: Key::new(), entries: Vec::new() };
    node.turn(received(Message::FromCoordinator(snapshot)));
    assert!(
        (0..20).any(|_| node.turn(Input::Timer).iter().any(starts_a_watch)),
        "it never asks again"
    );
}

pub(super) fn a_node_vouches_for_a_server_that_it_hears_and_does_not_dial(planted: Planted) {
    let mut node = SecondNode::start(planted);
    let [_, asker] = [3, 4].map(|peer| {
        let conn = ConnectionId::accepted(peer.into());
        let who = Who::Node(NodeId(peer));
        let oldest = Version::PREVIOUS;
        let newest = Version::NEWEST;
        let hello = Message::Hello(Hello { oldest, newest, cluster: Some(CLUSTER), who });
        node.turn(Input::Opened { conn, identity: None, from: None });
        node.turn(Input::Received { conn, frame: hello.frame() });
        conn
    });
    let mut silence_ms = |of| {
        let frame = Message::AskHeard { node: NodeId(of) }.frame();
        let answer = node.turn(Input::Received { conn: asker, frame }).iter().find_map(|effect| {
            let Effect::Send { frame, .. } = effect else { return None };
            let Ok(Message::Heard { silence_ms, .. }) = Message::decode(&frame.head) else {
                return None;
            };
            Some(silence_ms)
        });
        answer.expect("it answers at once")
    };
    assert!(silence_ms(3) <= 30, "node 3 said hello three ticks ago");
    assert_eq!(silence_ms(5), u32::MAX, "node 5 has no connection");
}

/// Node 2 with an empty disk. It looks for the coordinator at node 1.
struct SecondNode {
    node: Node,
    now: Time,
}

impl SecondNode {
    fn start(planted: Planted) -> Self {
        let seeds = CoordinatorAt::Remote(vec![Address("n1".to_owned())]);
        let config = NodeConfig::new(NodeId(2), CLUSTER, Address("n2".to_owned()), seeds);
        let mut recovered = Recovered::new(config.limits, planted);
        recovered.begin(false).and_then(|()| recovered.end(None)).expect("the journal is empty");
        let node = Node::new(config.with_planted(planted), recovered, StorageId(2), 1);
        Self { node, now: Time(1) }
    }

    /// Runs one iteration of the event loop, which takes one tick.
    fn turn(&mut self, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.node.step(self.now, input, &mut effects);
        self.node.step(self.now, Input::EndOfTurn, &mut effects);
        self.now = self.now + TICK;
        effects
    }
}
