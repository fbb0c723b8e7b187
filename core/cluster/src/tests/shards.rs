//! Tests replica placement for processes with several shards, including changes of the shard count.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_protocol::cluster::{OperatorRefusal, OperatorRequest};
use waltz_protocol::id::NodeId;

use super::healing::{commit, directory, moves};
use super::network::{HOST, Network};
use super::{cluster, settled};
use crate::admin::edits_of;
use crate::metadata::{Edit, Name};

/// Within this a controller has had recorded what it wants.
const SOON: Duration = Duration::from_secs(5);

/// How many replicas each node has.
fn load(network: &Network) -> BTreeMap<u32, u64> {
    let nodes = directory(network).partitions().flat_map(|(_, meta)| meta.replicas.nodes());
    let mut load = BTreeMap::new();
    nodes.for_each(|node| *load.entry(node.0).or_default() += 1);
    load
}

/// Carries out what the controller wants until it wants nothing any more.
fn follow(network: &mut Network) -> usize {
    let mut count = 0;
    while let [(partition, meta, wanted), others @ ..] = &moves(network)[..] {
        assert!(others.is_empty(), "one at a time");
        let processes = directory(network).processes();
        assert!(processes.are_apart(wanted.nodes()));
        let of = |set: &waltz_protocol::id::ReplicaSet| -> Vec<_> {
            let mut of: Vec<_> = set.nodes().map(|node| processes.of(node)).collect();
            of.sort_unstable();
            of
        };
        assert_eq!(of(&meta.replicas), of(wanted), "no replica leaves its process");
        commit(network, *partition, meta, wanted.clone());
        count += 1;
        assert!(count < 100, "it comes to an end");
    }
    count
}

#[test]
fn a_process_keeps_one_replica_of_each_partition() {
    let mut network = Network::new(51, 3, cluster());
    for node in 1..=3 {
        network.add_shard(NodeId(node), 1);
    }
    network.run_until(SOON, settled);
    let processes = directory(&network).processes();
    for (partition, meta) in directory(&network).partitions() {
        assert!(processes.are_apart(meta.replicas.nodes()), "{partition}: {:?}", meta.replicas);
    }
    let even = [1, 2, 3, 1001, 1002, 1003].map(|node| (node, 3));
    assert_eq!(load(&network), BTreeMap::from(even));
}

#[test]
fn a_new_shard_gets_its_share_of_its_process_and_gives_it_back_when_it_leaves() {
    let mut network = Network::new(52, 3, cluster());
    network.run_until(SOON, settled);
    let shard = network.add_shard(NodeId(3), 1);
    network.run(SOON);
    assert_eq!(follow(&mut network), 3);
    assert_eq!(load(&network), BTreeMap::from([(1, 6), (2, 6), (3, 3), (1003, 3)]));
    for (partition, meta) in directory(&network).partitions() {
        let (server, _) = directory(&network).assignment(partition).expect("it has one");
        let is_elsewhere = [NodeId(3), shard].contains(&server);
        assert!(!is_elsewhere || meta.replicas.nodes().any(|node| node == server), "{partition}");
    }

    network.crash(shard);
    let config = &mut network.peers.get_mut(&shard).expect("known").config;
    config.server = false;
    config.locality.capacity = Some(0);
    network.boot(shard);
    network.run(SOON);
    assert_eq!(follow(&mut network), 3);
    assert_eq!(load(&network), BTreeMap::from([(1, 6), (2, 6), (3, 6)]));
    assert!(
        !network.agent(HOST).directory().entries.assignments.values().any(|it| it.server == shard)
    );
}

/// As when the disk of a process is emptied while it gives a shard up.
#[test]
fn a_shard_that_its_process_comes_back_without_is_not_waited_for() {
    let mut network = Network::new(54, 3, cluster());
    let shard = network.add_shard(NodeId(3), 1);
    network.run_until(SOON, settled);
    assert_eq!(load(&network)[&shard.0], 3);
    network.crash(shard);
    network.crash(NodeId(3));
    network.run(3 * SOON);
    assert_eq!(moves(&network), [], "the process may come back with it");

    network.boot(NodeId(3));
    network.run(SOON);
    assert_eq!(moves(&network), [], "it may be slower to start");
    network.run(2 * SOON);
    assert_eq!(follow(&mut network), 3);
    assert_eq!(load(&network), BTreeMap::from([(1, 6), (2, 6), (3, 6)]));
}

#[test]
fn an_order_for_a_node_is_for_all_shards_of_its_process() {
    let mut network = Network::new(53, 3, cluster());
    let shard = network.add_shard(NodeId(3), 1);
    network.run(SOON);
    let drained = |network: &Network, node: NodeId| {
        let drain = OperatorRequest::DrainStorage { node, drained: true };
        let edits = edits_of(directory(network), drain).expect("it is known").concat();
        edits.iter().map(Edit::name).collect::<Vec<_>>()
    };
    assert_eq!(drained(&network, NodeId(3)), [NodeId(3), shard].map(Name::Operations));
    assert_eq!(drained(&network, shard), [Name::Operations(shard)]);

    network.crash(NodeId(3));
    network.run(SOON);
    let forgotten = edits_of(directory(&network), OperatorRequest::ForgetNode { node: NodeId(3) });
    assert_eq!(forgotten, Err(OperatorRefusal::StillLive { node: shard }));
}
