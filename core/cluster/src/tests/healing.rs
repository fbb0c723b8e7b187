//! Tests that the controller replaces replicas on missing disks. No replication runs: the tests report the resulting
//! replica sets themselves.

use std::time::Duration;

use waltz_protocol::cluster::{PartitionMeta, Target};
use waltz_protocol::id::{Member, NodeId, PartitionId, ReplicaSet, StorageId};

use super::network::{HEALS_AFTER, HOST, Network};
use super::{cluster, settled};
use crate::metadata::{Directory, Edit};
use crate::placement::MissingReplicas;

/// Within this a controller has had recorded what it wants.
const SOON: Duration = Duration::from_secs(5);

/// Nodes 1 to `nodes`, and six partitions with three replicas each.
fn network(seed: u64, nodes: u32) -> Network {
    let mut network = Network::new(seed, nodes, cluster());
    network.run_until(SOON, settled);
    network
}

pub(super) fn directory(network: &Network) -> &Directory {
    network.agent(HOST).directory()
}

/// The partitions that are wanted on other disks than those that they are on.
pub(super) fn moves(network: &Network) -> Vec<(PartitionId, PartitionMeta, ReplicaSet)> {
    let directory = directory(network);
    let moved = directory.partitions().filter_map(|(partition, meta)| {
        let wanted = directory.target(partition)?.members.clone();
        let is_there = wanted.0.iter().all(|disk| meta.replicas.contains(*disk));
        (!is_there).then(|| (partition, meta.clone(), wanted))
    });
    moved.collect()
}

/// A partition's server has brought it to these replicas.
pub(super) fn commit(
    network: &mut Network,
    partition: PartitionId,
    meta: &PartitionMeta,
    set: ReplicaSet,
) {
    let creation = meta.creation;
    let version = meta.version.next();
    let edit = Edit::Committed { partition, creation, version, replicas: set };
    network.edit(HOST, edit, None);
    network.run(SOON);
}

fn count(network: &Network) -> MissingReplicas {
    MissingReplicas::of(directory(network))
}

fn boot_with(network: &mut Network, node: NodeId, storage: StorageId) {
    network.peers.get_mut(&node).expect("known").config.storage = Some(storage);
    network.boot(node);
    network.run(SOON);
}

#[test]
fn a_new_disk_gets_the_replicas_of_the_old_one_one_after_the_other() {
    let mut network = network(41, 3);
    let node = NodeId(3);
    let new = StorageId(7);
    network.crash(node);
    boot_with(&mut network, node, new);
    for left in (1..=6).rev() {
        let [(partition, meta, wanted)] = &moves(&network)[..] else {
            panic!("one at a time: {:?}", moves(&network))
        };
        let expected = MissingReplicas { missing: left, replaced: 1, stranded: 0 };
        assert_eq!(count(&network), expected);
        let gone: Vec<_> = meta.replicas.0.iter().filter(|disk| !wanted.contains(**disk)).collect();
        assert!(gone.iter().all(|disk| disk.node == node) && gone.len() == 1);
        assert!(wanted.contains(Member { node, storage: new }) && wanted.0.len() == 3);
        commit(&mut network, *partition, meta, wanted.clone());
    }
    assert_eq!((moves(&network), count(&network)), (vec![], MissingReplicas::default()));
}

#[test]
fn nothing_is_given_up_that_may_have_to_be_put_back() {
    let mut network = network(42, 3);
    network.crash(NodeId(2));
    network.crash(NodeId(3));
    // Until their leases end, both count as there.
    network.run(SOON);
    boot_with(&mut network, NodeId(3), StorageId(7));
    network.run(2 * HEALS_AFTER);
    assert_eq!(moves(&network), []);
    let stranded = MissingReplicas { missing: 12, replaced: 0, stranded: 12 };
    assert_eq!(count(&network), stranded);
    // What was put back needs no replacement, and the other one can do without the rest.
    network.crash(NodeId(3));
    boot_with(&mut network, NodeId(3), StorageId(103));
    assert_eq!(moves(&network), []);
    network.boot(NodeId(2));
    network.run(SOON);
    assert_eq!((moves(&network), count(&network)), (vec![], MissingReplicas::default()));
}

#[test]
fn other_nodes_take_the_place_of_one_that_stays_away() {
    let mut network = network(43, 5);
    network.crash(NodeId(2));
    network.run(HEALS_AFTER - SOON);
    assert_eq!(moves(&network), [], "it may come back");
    network.run(3 * SOON);
    while let [(partition, meta, wanted)] = &moves(&network)[..] {
        let new: Vec<_> = wanted.0.iter().filter(|disk| !meta.replicas.contains(**disk)).collect();
        assert!(
            wanted.nodes().all(|node| node != NodeId(2)) && new.len() == 1 && wanted.0.len() == 3
        );
        commit(&mut network, *partition, meta, wanted.clone());
    }
    assert_eq!((moves(&network), count(&network)), (vec![], MissingReplicas::default()));
}

#[test]
fn a_replacement_ends_when_the_old_disk_is_back_before_the_new_one_counts() {
    for counts in [false, true] {
        let mut network = network(44, 4);
        network.crash(NodeId(2));
        network.run(HEALS_AFTER + SOON);
        let [(partition, meta, wanted)] = &moves(&network)[..] else { panic!("one is replaced") };
        let new = wanted.0.iter().find(|disk| !meta.replicas.contains(**disk)).expect("one is new");
        if counts {
            commit(&mut network, *partition, meta, meta.replicas.with(*new));
        }
        network.boot(NodeId(2));
        network.run(SOON);
        let target = directory(&network).target(*partition).expect("one was recorded");
        let expected = if counts { wanted } else { &meta.replicas };
        assert_eq!(&target.members, expected);
    }
}

#[test]
fn operators_have_the_last_word() {
    let mut network = network(45, 5);
    network.crash(NodeId(2));
    network.run(HEALS_AFTER + SOON);
    let [(partition, meta, wanted)] = &moves(&network)[..] else { panic!("one is replaced") };
    // Another node than the controller chose.
    let left = meta.replicas.0.iter().copied().filter(|disk| disk.node != NodeId(2));
    let other = directory(&network)
        .placement()
        .into_iter()
        .map(|one| one.member())
        .find(|disk| disk.node != NodeId(2) && !wanted.contains(*disk));
    let members = ReplicaSet(left.chain(other).collect());
    let target = Target { members: members.clone(), force_above: None };
    network.edit(HOST, Edit::Target { partition: *partition, target }, None);
    network.boot(NodeId(2));
    network.run(SOON);
    assert_eq!(directory(&network).target(*partition).map(|one| &one.members), Some(&members));
}

#[test]
fn a_disk_that_has_forgotten_something_gets_no_replicas_and_loses_those_it_has() {
    let mut network = network(46, 4);
    let node = NodeId(2);
    let restart = |network: &mut Network, is_suspect| {
        network.crash(node);
        network.peers.get_mut(&node).expect("known").config.is_suspect = is_suspect;
        network.boot(node);
        network.run(SOON);
    };
    restart(&mut network, true);
    let kept = count(&network).missing;
    assert!(kept > 0 && moves(&network).is_empty(), "the right disk may be put back");
    network.edit(HOST, Edit::AddPartitions { partitions: 12 }, None);
    network.run(SOON);
    assert_eq!((directory(&network).partitions().count(), count(&network).missing), (12, kept));
    restart(&mut network, false);
    assert_eq!(count(&network).missing, 0);
    restart(&mut network, true);
    network.run(HEALS_AFTER);
    while let [(partition, meta, wanted)] = &moves(&network)[..] {
        assert!(wanted.nodes().all(|one| one != node) && wanted.0.len() == 3);
        commit(&mut network, *partition, meta, wanted.clone());
    }
    assert_eq!((moves(&network), count(&network)), (vec![], MissingReplicas::default()));
}
