//! Directed tests of the agents that register nodes and assign partitions in the cluster metadata.

use std::collections::BTreeSet;
use std::time::Duration;

use waltz_core::cluster::{Agent, AgentConfig, Control, ControllerConfig, LEASE_TTL, Locality};
use waltz_core::coordinator::{Coordinator, LeaseId};
use waltz_core::id::{Epoch, NodeId, PartitionId, SessionId, StorageId};
use waltz_core::io::{Address, Caller, ConnectionId, Context, Tickets};
use waltz_core::planted::Planted;
use waltz_core::time::{Random, Time};
use waltz_core::wire::ToCoordinator;

use super::TICK;

pub(super) fn an_expired_lease_unregisters_its_node(planted: Planted) {
    let mut pair = TwoAgents::start(planted);
    assert!(pair.agents[0].directory().is_live(NodeId(2)));
    pair.agents[1].on_disconnected();
    pair.run(2 * LEASE_TTL, Vec::new());
    assert!(!pair.agents[0].directory().is_live(NodeId(2)));
}

pub(super) fn a_node_declared_failed_does_not_reclaim_its_partition(planted: Planted) {
    let mut pair = TwoAgents::start(planted);
    let partition = PartitionId(0);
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

pub(super) fn a_takeover_ends_once_the_metadata_has_an_assignment_as_new(planted: Planted) {
    let mut pair = TwoAgents::with_servers(2, planted);
    let partition = PartitionId(0);
    let (former, _) = pair.agents[0].directory().assignment(partition).expect("a node serves it");
    let successor = usize::from(former == NodeId(1));
    pair.agents[successor].on_lost(former);
    assert_eq!(pair.agents[successor].inherit(), [(partition, former)]);
    pair.run(LEASE_TTL, Vec::new());
    // A remaining claim would override every later assignment in the metadata.
    let has_claim = pair.agents[successor].on_serving(partition);
    assert!(!has_claim);
}

pub(super) fn a_node_declared_failed_returns_only_when_it_hears_another(planted: Planted) {
    let mut pair = TwoAgents::start(planted);
    let lease = pair.first_lease.expect("node 1 has a lease");
    pair.run(LEASE_TTL, vec![(1, ToCoordinator::Release { lease })]);
    assert!(!pair.agents[0].is_registered());
    pair.agents[0].on_heard(pair.now);
    pair.run(LEASE_TTL, Vec::new());
    assert!(pair.agents[0].is_registered());
}

pub(super) fn a_fenced_server_resumes_if_no_failover_is_recorded(planted: Planted) {
    let mut pair = TwoAgents::start(planted);
    let partition = PartitionId(0);
    let assignment = |pair: &TwoAgents| {
        pair.agents[0].directory().assignment(partition).expect("it is assigned")
    };
    let (_, before) = assignment(&pair);
    let successor = SessionId { epoch: Epoch(2_000), server: NodeId(2), nonce: 1 };
    pair.agents[0].on_overtaken(pair.now, partition, successor);
    pair.run(LEASE_TTL, Vec::new());
    let (server, generation) = assignment(&pair);
    assert!(server == NodeId(1) && generation > before, "{server} serves in {generation:?}");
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
        let now = Time(1);
        let mut random = Random::new(1);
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
        let mut requests = Vec::new();
        let tickets = &mut Tickets::default();
        let effects = &mut Vec::new();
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
        let end = self.now + duration;
        let tickets = &mut Tickets::default();
        let effects = &mut Vec::new();
        while self.now < end {
            let now = self.now;
            let mut replies = Vec::new();
            let cx = &mut Context { now, time: None, random: &mut self.random, tickets, effects };
            for (index, agent) in self.agents.iter_mut().enumerate() {
                let mut sent = Vec::new();
                let events = &mut Vec::new();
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
