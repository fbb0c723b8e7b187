//! Directed tests for the planted bugs that random runs reach too rarely. Each steps a few state machines through one
//! situation, and panics if they handle it wrongly. `planted.rs` runs each test with and without its bug.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use waltz_archive::Archive;
use waltz_core::client::testing::{ME, view};
use waltz_core::client::{Answer, CallId, ClientConfig, ClientEffect, ClientInput, ClientMachine};
use waltz_core::cluster::{Agent, AgentConfig, Control, ControllerConfig, LEASE_TTL, Locality};
use waltz_core::coordinator::{Coordinator, Key, LeaseId};
use waltz_core::explorer::play_sessions;
use waltz_core::id::{
    ClusterKey, CreationId, Epoch, Mark, Member, NodeId, PartitionId, ReplicaSet, SessionId,
    SetVersion, StorageId,
};
use waltz_core::io::{Address, Caller, ConnectionId, Context, Effect, Input, Tickets};
use waltz_core::journal::Fold;
use waltz_core::log::SetChange;
use waltz_core::metadata_quorum::{MetadataQuorum, MetadataQuorumConfig};
use waltz_core::node::{CoordinatorAt, Node, NodeConfig, Recovered};
use waltz_core::planted::{Planted, PlantedBug};
use waltz_core::sequencer::SequencerConfig;
use waltz_core::time::{Random, Time};
use waltz_core::wire::{FromCoordinator, Message, ServerReply, ToCoordinator, Version, Welcome};
use waltz_sim_tests::is_one_of_two_voters;

use crate::conflicting_store::ConflictingStore;

const TICK: Duration = Duration::from_millis(10);

/// The directed test that detects a bug.
pub(crate) fn test_of(bug: PlantedBug) -> Option<fn(Planted)> {
    Some(match bug.name() {
        "LeaseForEver" => an_expired_lease_unregisters_its_node,
        "NeverShrinkFullSet" => a_full_replica_set_drops_a_lost_member_to_add_a_new_one,
        "KeepReplacedDisk" => a_replaced_disk_leaves_while_another_learner_is_away,
        "KeepUnrecordedRoute" => a_client_forgets_a_failover_that_was_never_recorded,
        "RepairTwice" => damage_reported_during_a_repair_starts_no_second_one,
        "SendPastTrimmedChange" => a_replica_behind_a_trimmed_set_change_starts_over,
        "SilentWhileFull" => a_server_blocked_by_a_full_disk_learns_that_it_is_fenced,
        "ReclaimWhileFailed" => a_node_declared_failed_does_not_reclaim_its_partition,
        "TrustLateCoordinator" => a_late_reply_does_not_end_coordinator_discovery,
        "WipeOneOfTwoVoters" => the_operator_spares_a_disk_that_becomes_the_second_voter,
        "IgnoreReplicatedVoters" => a_new_voter_learns_its_role_from_its_own_replica,
        "KeepTakeover" => a_takeover_ends_once_the_metadata_has_an_assignment_as_new,
        "ConflictIsWritten" => a_conditional_write_is_repeated_after_a_conflict,
        _ => return None,
    })
}

#[track_caller]
fn assert_happens(effects: &[String], wanted: &str) {
    assert!(effects.iter().any(|line| line.starts_with(wanted)), "no {wanted:?} in {effects:#?}");
}

fn a_full_replica_set_drops_a_lost_member_to_add_a_new_one(planted: Planted) {
    // Eight members are the maximum, and n7 and n8 are lost.
    let script = "spare n9; open s1 n1 n2 n3 n4 n5 n6; settle; append s1 1; settle; \
                  aim s1 n1 n2 n3 n4 n5 n6 n9; link s1 n9; settle";
    let effects = play_sessions(8, planted, script.split("; "));
    assert_happens(&effects, "s1 commits v3 at 0 = n1 n2 n3 n4 n5 n6 n9");
}

fn a_replaced_disk_leaves_while_another_learner_is_away(planted: Planted) {
    // n4 gets a new disk. n6 is to replace n5, and never answers.
    let script = "open s1; settle; append s1 1; settle; swap n4; spare n6; \
                  aim s1 n1 n2 n3 n4 n6; link s1 n4; settle; wait 1000; settle";
    let effects = play_sessions(5, planted, script.split("; "));
    assert_happens(&effects, "s1 commits v2 at 0 = n1 n2 n3 n5 n4");
}

fn a_client_forgets_a_failover_that_was_never_recorded(planted: Planted) {
    let mut config = ClientConfig::new(["n2"]);
    config.planted = planted;
    let mut client = ClientMachine::new(ME, config, 1);
    let mut turn = |second, inputs: Vec<ClientInput>| {
        let mut effects = Vec::new();
        for input in inputs.into_iter().chain([ClientInput::EndOfTurn]) {
            client.step(Time::ZERO + Duration::from_secs(second), input, &mut effects);
        }
        effects
    };
    let received = |conn, message: Message| ClientInput::Received { conn, frame: message.frame() };
    let greeting = |conn, node, view| {
        let welcome =
            Welcome { version: Version::NEWEST, cluster: ClusterKey(1), node: NodeId(node) };
        let view = Message::Server(ServerReply::Cluster(view));
        vec![
            ClientInput::Opened { conn },
            received(conn, Message::Welcome(welcome)),
            received(conn, view),
        ]
    };
    // Node 2 announces that it has taken over, and crashes. Node 1 returns, and the metadata still names it.
    let (second, first) = (ConnectionId::dialed(1), ConnectionId::dialed(2));
    turn(0, Vec::new());
    turn(0, greeting(second, 2, view(2, 2)));
    turn(0, vec![ClientInput::Closed { conn: second, reason: "reset".to_owned() }]);
    turn(0, greeting(first, 1, view(1, 1)));
    for (time, expected) in [(2, view(2, 2)), (3, view(1, 1))] {
        turn(time, vec![received(first, Message::Pong), ClientInput::Timer]);
        let effects = turn(time, vec![ClientInput::Describe { call: CallId(time), formed: true }]);
        let known = effects.into_iter().find_map(|effect| match effect {
            ClientEffect::Answer { answer: Ok(Answer::Cluster(view)), .. } => Some(view),
            _ => None,
        });
        assert_eq!(known, Some(expected), "after {time} s");
    }
}

fn a_new_voter_learns_its_role_from_its_own_replica(planted: Planted) {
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
        newest: Version::NEWEST,
        sequencer: SequencerConfig::new(NodeId(3)).into(),
        planted,
    };
    let log = CreationId(1);
    let mut quorum =
        MetadataQuorum::new(config, Coordinator::default(), Some((log, set(1, 2), None)));
    let (random, tickets, effects) =
        (&mut Random::new(1), &mut Tickets::default(), &mut Vec::new());
    let cx = &mut Context { now: Time::ZERO, time: None, random, tickets, effects };
    quorum.on_replicated_set(cx, log, &set(2, 3));
    assert_eq!(quorum.seats().and_then(|voters| voters.rank(member(3))), Some(2));
}

fn damage_reported_during_a_repair_starts_no_second_one(planted: Planted) {
    // n2 finds record 2 damaged while n3 has yet to answer the read for the repair of record 0.
    let script = "open s1; settle; append s1 1; settle; append s1 1; settle; append s1 1; settle; \
                  cut s1 n1; rot n2 0; rot n2 2; read s1 0..0; read s1 2..2; run n2; run n2 n3";
    let effects = play_sessions(3, planted, script.split("; "));
    assert_happens(&effects, "n2 -> s1 can't read 0..0 2..2");
    assert_happens(&effects, "n2 -> s1 whole again");
    let repairs: Vec<_> = effects.iter().filter(|it| it.starts_with("s1 -> n2 repair")).collect();
    assert_eq!(repairs, ["s1 -> n2 repair 0..0 of s1", "s1 -> n2 repair 2..2 of s1"]);
}

fn a_replica_behind_a_trimmed_set_change_starts_over(planted: Planted) {
    // n4 is added and removed while n3 is away. The log is trimmed when n3 is back and has been sent only record 2.
    let script = "limit window 1; spare n4; open s1 n1 n2 n3; settle; append s1 2; settle; \
                  cut s1 n3; append s1 1; settle; append s1 1; aim s1 n1 n2 n3 n4; link s1 n4; \
                  settle; aim s1 n1 n2 n3; settle; append s1 2; settle; link s1 n3; \
                  deliver s1 n3; sync n3; deliver n3 s1; trim s1 5; run";
    let effects = play_sessions(3, planted, script.split("; "));
    assert_happens(&effects, "n3 writes start over at 5 (v2)");
}

fn a_server_blocked_by_a_full_disk_learns_that_it_is_fenced(planted: Planted) {
    // The record of s1 can't commit, so s1 has nothing more to send when s2 takes over.
    let script = "open s1 n1 n2 n3; settle; cut s1 n2; full n1; append s1 1; settle; \
                  open s2 n1 n3; settle; wait 100; run";
    assert_happens(&play_sessions(3, planted, script.split("; ")), "s1 is over");
}

fn the_operator_spares_a_disk_that_becomes_the_second_voter(planted: Planted) {
    let disk = |node: u32| Member { node: NodeId(node), storage: StorageId(node.into()) };
    let voters = |count| ReplicaSet((1..=count).map(disk).collect());
    // The metadata spreads from one disk to three, one change at a time.
    assert!(is_one_of_two_voters(disk(2), [voters(1), voters(2)].into_iter(), planted));
    assert!(!is_one_of_two_voters(disk(3), [voters(2), voters(3)].into_iter(), planted));
}

fn an_expired_lease_unregisters_its_node(planted: Planted) {
    let mut pair = TwoAgents::start(planted);
    assert!(pair.agents[0].directory().is_live(NodeId(2)));
    pair.agents[1].on_disconnected();
    pair.run(2 * LEASE_TTL, Vec::new());
    assert!(!pair.agents[0].directory().is_live(NodeId(2)));
}

fn a_node_declared_failed_does_not_reclaim_its_partition(planted: Planted) {
    let (mut pair, partition) = (TwoAgents::start(planted), PartitionId(0));
    let before = pair.agents[0].directory().assignment(partition).expect("node 1 serves it");
    // Node 1 loses its registration, and hears no other node. A session of node 2 fences its own.
    let lease = pair.first_lease.expect("node 1 has a lease");
    pair.run(TICK, vec![(1, ToCoordinator::Release { lease })]);
    let successor = SessionId { epoch: Epoch(2_000), server: NodeId(2), nonce: 1 };
    pair.agents[0].on_overtaken(pair.now, partition, successor);
    pair.run(LEASE_TTL, Vec::new());
    assert!(!pair.agents[0].is_registered());
    assert_eq!(pair.agents[0].directory().assignment(partition), Some(before));
}

fn a_takeover_ends_once_the_metadata_has_an_assignment_as_new(planted: Planted) {
    let (mut pair, partition) = (TwoAgents::with_servers(2, planted), PartitionId(0));
    let (former, _) = pair.agents[0].directory().assignment(partition).expect("a node serves it");
    let successor = usize::from(former == NodeId(1));
    pair.agents[successor].on_lost(former);
    assert_eq!(pair.agents[successor].inherit(), [(partition, former)]);
    pair.run(LEASE_TTL, Vec::new());
    // A remaining claim would override every later assignment in the metadata.
    let has_claim = pair.agents[successor].on_serving(partition);
    assert!(!has_claim);
}

fn a_conditional_write_is_repeated_after_a_conflict(planted: Planted) {
    let store = Arc::new(ConflictingStore::default());
    let archive = Archive::in_store(store, "archive".into(), || 1).with_planted(planted);
    let claim = async {
        archive.own("site").await?;
        archive.owner().await
    };
    let owner = claim.now_or_never().expect("the store never waits");
    assert_eq!(owner.expect("the store works").as_deref(), Some("site"));
}

/// The agents of two nodes, and a coordinator that answers at once. Node 1 is the controller.
struct TwoAgents {
    now: Time,
    random: Random,
    coordinator: Coordinator,
    agents: [Agent; 2],
    first_lease: Option<LeaseId>,
}

impl TwoAgents {
    /// Starts with node 1 as the only server.
    fn start(planted: Planted) -> Self {
        Self::with_servers(1, planted)
    }

    /// Runs until both nodes have registered, and the cluster has one partition.
    fn with_servers(servers: u32, planted: Planted) -> Self {
        let (now, mut random) = (Time(1), Random::new(1));
        let agents = [1, 2].map(|node| {
            let bootstrap = ControllerConfig::new(1, 1, 1).ok().filter(|_| node == 1);
            let config = AgentConfig {
                node: NodeId(node),
                address: Some(Address(format!("n{node}"))),
                kafka: None,
                storage: Some(StorageId(node.into())),
                used: false,
                server: node <= servers,
                preferred: BTreeSet::new(),
                locality: Locality::default(),
                lease_ttl: LEASE_TTL,
                control: Control::Hosting { bootstrap },
                heal_after: None,
                stamps: None,
                is_suspect: false,
            };
            let mut agent = Agent::new(config, &mut random).with_planted(planted);
            agent.host(now, node == 1);
            agent
        });
        let coordinator = Coordinator::default().with_planted(planted);
        let mut pair = Self { now, random, coordinator, agents, first_lease: None };
        let (mut requests, tickets, effects) =
            (Vec::new(), &mut Tickets::default(), &mut Vec::new());
        let cx = &mut Context { now, time: None, random: &mut pair.random, tickets, effects };
        for (index, agent) in pair.agents.iter_mut().enumerate() {
            let mut sent = Vec::new();
            agent.on_connected(cx, &mut sent);
            requests.extend(sent.into_iter().map(|request| (index, request)));
        }
        pair.run(2 * LEASE_TTL, requests);
        pair
    }

    /// Lets time pass. The coordinator first gets `requests`, each from the agent with that index.
    fn run(&mut self, duration: Duration, mut requests: Vec<(usize, ToCoordinator)>) {
        let caller = |index: usize| Caller::Peer(ConnectionId::accepted(index as u64));
        let (end, tickets, effects) =
            (self.now + duration, &mut Tickets::default(), &mut Vec::new());
        while self.now < end {
            let (now, mut replies) = (self.now, Vec::new());
            let cx = &mut Context { now, time: None, random: &mut self.random, tickets, effects };
            for (index, agent) in self.agents.iter_mut().enumerate() {
                let (mut sent, events) = (Vec::new(), &mut Vec::new());
                agent.on_timer(cx, &mut sent, events);
                agent.settle(cx, &mut sent, events);
                requests.extend(sent.into_iter().map(|request| (index, request)));
            }
            for (index, request) in requests.drain(..) {
                if let (0, ToCoordinator::KeepAlive { lease, .. }) = (index, &request) {
                    self.first_lease = Some(*lease);
                }
                self.coordinator.on_request(cx, caller(index), request, &mut replies);
            }
            self.coordinator.on_timer(cx, &mut replies);
            self.coordinator.on_recorded(self.coordinator.revision(), &mut replies);
            for (to, reply) in replies {
                self.agents[usize::from(to == caller(1))].on_message(cx, reply, &mut Vec::new());
            }
            self.now = now + TICK;
        }
    }
}

fn a_late_reply_does_not_end_coordinator_discovery(planted: Planted) {
    let (cluster, seeds) = (ClusterKey(1), CoordinatorAt::Remote(vec![Address("n1".to_owned())]));
    let config = NodeConfig::new(NodeId(2), cluster, Address("n2".to_owned()), seeds);
    let mut recovered = Recovered::new(config.limits, planted);
    recovered.begin(false).and_then(|()| recovered.end(None)).expect("the journal is empty");
    let (mut node, mut now) =
        (Node::new(config.with_planted(planted), recovered, StorageId(2), 1), Time(1));
    let mut turn = |input| {
        let mut effects = Vec::new();
        node.step(now, input, &mut effects);
        node.step(now, Input::EndOfTurn, &mut effects);
        now = now + TICK;
        effects
    };
    let starts_a_watch = |effect: &Effect| {
        let Effect::Send { frame, .. } = effect else { return false };
        matches!(
            Message::decode(&frame.head),
            Ok(Message::ToCoordinator(ToCoordinator::Watch { .. }))
        )
    };
    let conn = turn(Input::Timer).into_iter().find_map(|effect| match effect {
        Effect::Connect { conn, .. } => Some(conn),
        _ => None,
    });
    let conn = conn.expect("it dials node 1");
    let received = |message: Message| Input::Received { conn, frame: message.frame() };
    turn(Input::Opened { conn, identity: None, from: None });
    let welcome = Welcome { version: Version::NEWEST, cluster, node: NodeId(1) };
    assert!(turn(received(Message::Welcome(welcome))).iter().any(starts_a_watch));
    // Node 1 becomes the coordinator between the first request and the second.
    turn(received(Message::FromCoordinator(FromCoordinator::NotHere)));
    let snapshot = FromCoordinator::Snapshot { prefix: Key::new(), entries: Vec::new() };
    turn(received(Message::FromCoordinator(snapshot)));
    assert!((0..20).any(|_| turn(Input::Timer).iter().any(starts_a_watch)), "it never asks again");
}
