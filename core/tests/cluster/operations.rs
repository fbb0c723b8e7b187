//! Tests cluster-wide admin operations: inspecting, draining, adding partitions, and restoring lost metadata.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_core::cluster::{Cluster, MetadataCopy, PartitionMeta};
use waltz_core::id::{Generation, Mark, MountId, NodeId, PartitionId, TransactionId};
use waltz_core::metadata_quorum::lacking;
use waltz_core::node::CoordinatorAt;
use waltz_core::planted::{NodeBug, Planted};
use waltz_core::wire::{KnownPartition, NodeInspection, OperatorRefusal, OperatorRequest, Version};

use crate::operators::{run_until_settled, set_replicas};
use crate::rig::{Mounted, Rig};

const PARTITION: PartitionId = PartitionId(0);

fn inspections(rig: &mut Rig, nodes: usize) -> Vec<NodeInspection> {
    (0..nodes).map(|index| rig.inspect(index)).collect()
}

#[test]
fn every_node_tells_what_it_knows_and_keeps() {
    let mut rig = Rig::with(3, 2, |config| {
        config.locality.zone = Some(format!("zone-{}", config.node.0));
        config.roles.server = config.node != NodeId(3);
    });
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 10);
    let drain = OperatorRequest::DrainStorage { node: NodeId(2), drained: true };
    assert_eq!(rig.operate(2, drain), Ok(()));
    for (index, inspection) in inspections(&mut rig, 3).into_iter().enumerate() {
        assert_eq!(inspection.node, NodeId(index as u32 + 1));
        assert_eq!(inspection.cluster, Some(Cluster { partitions: 1, replicas: 2 }));
        assert_eq!(inspection.controller, (index == 0).then_some(NodeId(1)));
        assert_eq!(inspection.generations, [(PARTITION, Generation(1))]);
        let zones = inspection.nodes.iter().map(|node| node.locality.zone.clone());
        assert!(zones.eq([1, 2, 3].map(|node| Some(format!("zone-{node}")))));
        let is_drained = |node: u32| inspection.nodes[node as usize - 1].operations.storage_drained;
        assert_eq!([1, 2, 3].map(is_drained), [false, true, false]);
        assert_eq!(inspection.nodes.iter().map(|node| node.server).filter(|is| *is).count(), 2);
        assert!(inspection.nodes.iter().all(|node| node.used), "each belongs to the cluster");
        match inspection.replicas.as_slice() {
            [replica] if index < 2 => {
                assert_eq!((replica.last, replica.start), (mark(9), Mark::NONE));
                assert_eq!(replica.promise, Some(client.session));
                assert_eq!((replica.members.0.len(), replica.damaged), (2, 0));
            }
            replicas => assert!(replicas.is_empty() && index == 2, "{replicas:?}"),
        }
    }
}

#[test]
fn a_cluster_grows_under_a_client() {
    let mut rig = Rig::new(3);
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 10);
    let add = OperatorRequest::AddPartitions { partitions: 5 };
    assert_eq!(rig.operate(1, add), Ok(()));
    rig.run(Duration::from_secs(3));
    client.grow(&mut rig, 10, 10);
    let served: BTreeMap<_, _> = (0..3)
        .flat_map(|index| rig.status(index).partitions)
        .map(|status| (status.partition, status.open))
        .collect();
    assert_eq!(served, (0..5).map(|partition| (PartitionId(partition), true)).collect());
}

/// What is told of very many partitions does not fit a frame's head.
#[test]
fn a_cluster_grows_far() {
    let partitions = 2049;
    let mut rig = Rig::with(2, 1, |_| {});
    let client = Mounted::new(&mut rig);
    assert_eq!(rig.operate(0, OperatorRequest::AddPartitions { partitions }), Ok(()));
    rig.run(Duration::from_secs(5));
    client.grow(&mut rig, 0, 10);
    let served: Vec<_> = (0..2).flat_map(|index| rig.status(index).partitions).collect();
    assert_eq!(served.iter().filter(|status| status.open).count(), partitions as usize);
    assert_eq!(rig.inspect(1).generations.len(), partitions as usize);
}

/// The only voter is lost with its disk. An operator restores the cluster from the other disk.
#[test]
fn a_lost_coordinator_is_made_good_from_what_disks_know() {
    lose_and_restore_metadata(Planted::NONE);
}

#[test]
#[should_panic(expected = "the other node has restored the version")]
fn metadata_that_forgets_an_upgrade_is_detected() {
    lose_and_restore_metadata(Planted::bug(NodeBug::ForgetUpgrade));
}

fn lose_and_restore_metadata(planted: Planted) {
    let mut rig = Rig::with(2, 1, |config| config.planted = planted);
    Mounted::new(&mut rig).grow(&mut rig, 0, 50);
    assert_eq!(rig.operate(0, set_replicas(&[2])), Ok(()));
    run_until_settled(&mut rig, &[2]);
    let session = rig.partition().session;
    rig.kill(0);
    rig.boot(0, 77);
    rig.run(Duration::from_secs(10));
    assert_eq!(rig.inspect(1).cluster, None, "nothing is made in its place");
    assert_eq!(rig.status(0).protocol, Version::RELEASE_0_1, "a new disk knows of no upgrade");
    let partitions = known(&inspections(&mut rig, 2));
    let create = OperatorRequest::CreateCluster { partitions: 1, replicas: 1 };
    let in_use = Err(OperatorRefusal::DiskInUse { node: NodeId(2) });
    assert_eq!(rig.operate(0, create), in_use);
    let restore = OperatorRequest::RestoreCluster { replicas: 1, partitions };
    assert_eq!(rig.operate(1, restore), Ok(()));
    rig.run(Duration::from_secs(5));
    let client = Mounted::after(&mut rig, MountId(9), Mark::NONE);
    assert!(Some(client.session) > session);
    client.grow(&mut rig, 50, 10);
    assert_eq!(rig.partition().committed, mark(59));
    assert_eq!(rig.status(0).protocol, Version::NEWEST, "the other node has restored the version");
}

/// The survivor was away when the partition moved. What it has recorded leads to a replica that is gone.
#[test]
fn a_recovered_record_is_told_where_replicas_have_moved() {
    let mut rig = Rig::with(4, 1, |_| {});
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 10);
    rig.kill(2);
    assert_eq!(rig.operate(0, set_replicas(&[4])), Ok(()));
    run_until_settled(&mut rig, &[4]);
    for index in [0, 1, 3] {
        rig.kill(index);
    }
    rig.restart(2);
    rig.restart(3);
    rig.run(Duration::from_secs(5));
    let record = OperatorRequest::RecoverCluster { survivors: vec![NodeId(3)] };
    assert_eq!(rig.operate(2, record), Ok(()));
    rig.run(Duration::from_secs(5));

    let inspections: Vec<_> = (2..4).map(|index| rig.inspect(index)).collect();
    let statuses: Vec<_> = (2..4).flat_map(|index| rig.status(index).partitions).collect();
    let served = statuses.iter().map(|status| (status.partition, status)).collect();
    let recorded = rig.status(2).cluster.partitions;
    let recorded = recorded.iter().map(|view| (view.partition, view.version)).collect();
    let copy = MetadataCopy::default();
    let (partitions, untold) = lacking(&inspections, &copy, &recorded, &served);
    assert_eq!(untold, []);
    let recall = OperatorRequest::Recall { recollection: copy, partitions };
    assert_eq!(rig.operate(2, recall), Ok(()));
    rig.run(Duration::from_secs(1));
    let status = rig.partition_as_told_by(2);
    assert_eq!((status.open, status.committed), (true, mark(9)));
}

#[test]
fn a_record_that_a_node_does_not_keep_is_not_recovered_there() {
    let recover = OperatorRequest::RecoverCluster { survivors: vec![NodeId(2)] };
    let mut rig = Rig::with(2, 1, |_| {});
    rig.kill(0);
    rig.boot(1, 2);
    let refusal = OperatorRefusal::NoReplica { node: NodeId(2) };
    assert_eq!(rig.operate(1, recover.clone()), Err(refusal), "it knows no cluster");
    let mut rig = Rig::with(2, 1, |config| {
        config.coordinator = CoordinatorAt::Outside { bootstrap: None };
    });
    let answer = rig.operate(1, recover);
    assert!(matches!(answer, Err(OperatorRefusal::Refused { .. })), "{answer:?}");
}

/// What disks know of the partitions: of each the newest replica set, and the highest number that
/// anyone remembers.
fn known(inspections: &[NodeInspection]) -> Vec<KnownPartition> {
    let mut known: BTreeMap<PartitionId, KnownPartition> = BTreeMap::new();
    for replica in inspections.iter().flat_map(|inspection| &inspection.replicas) {
        let partition = replica.partition;
        let epoch = replica.promise.map_or(0, |promise| promise.epoch.0);
        let replicas = replica.members.clone();
        let meta = PartitionMeta { creation: replica.creation, version: replica.version, replicas };
        let generation = Generation(epoch);
        let entry = KnownPartition { partition, generation, meta };
        let best = known.entry(partition).or_insert_with(|| entry.clone());
        best.generation = best.generation.max(entry.generation);
        if best.meta.version < entry.meta.version {
            best.meta = entry.meta;
        }
    }
    for (partition, generation) in inspections.iter().flat_map(|one| &one.generations) {
        if let Some(known) = known.get_mut(partition) {
            known.generation = known.generation.max(*generation);
        }
    }
    known.into_values().collect()
}

fn mark(id: u64) -> Mark {
    Mark::at(TransactionId(id))
}

#[test]
fn a_node_that_comes_back_without_the_role_serves_nothing_and_others_do_at_once() {
    for others_serve in [true, false] {
        let mut rig = Rig::with(3, 1, |config| {
            let is_second = config.node == NodeId(2);
            config.roles.server = is_second || others_serve;
            config.preferred = is_second.then_some(PARTITION).into_iter().collect();
        });
        Mounted::new(&mut rig).grow(&mut rig, 0, 5);
        let served = |rig: &Rig| -> Vec<_> {
            rig.nodes().map(|node| node.measure(rig.now).partitions.len()).collect()
        };
        assert_eq!(served(&rig), [0, 1, 0]);
        rig.kill(1);
        rig.take_server_role(1);
        rig.boot(1, 9);
        // Its lease would have lived for longer.
        rig.run(Duration::from_secs(1));
        let served = served(&rig);
        assert_eq!((served[1], served.iter().sum::<usize>()), (0, others_serve.into()));
    }
}

/// No node matters more than others: whichever is lost for good, with its disk, the cluster goes on,
/// and an empty disk in its place belongs to the same cluster.
#[test]
fn the_cluster_outlives_each_of_its_nodes() {
    let mut rig = Rig::new(3);
    let client = Mounted::new(&mut rig);
    client.grow(&mut rig, 0, 10);
    for (lost, disk) in [(0, 70), (1, 71), (2, 72), (0, 73)] {
        rig.kill(lost);
        rig.run(Duration::from_secs(10));
        let next = (lost + 1) % 3;
        let inspection = rig.inspect(next);
        assert!(inspection.coordinator, "without node {} somebody coordinates", lost + 1);
        assert!(rig.partition_as_told_by(next).open, "without node {} it takes appends", lost + 1);
        rig.boot(lost, disk);
        rig.run(Duration::from_secs(10));
        assert_eq!(rig.inspect(lost).cluster, inspection.cluster, "it is the same cluster");
        run_until_settled(&mut rig, &[1, 2, 3]);
    }
}

/// Takes a node out of service for good, by the documented steps.
fn remove(rig: &mut Rig, index: usize) {
    let node = NodeId(index as u32 + 1);
    let storage = OperatorRequest::DrainStorage { node, drained: true };
    assert_eq!(rig.operate(0, storage), Ok(()));
    assert_eq!(rig.operate(0, OperatorRequest::DrainServer { node, drained: true }), Ok(()));
    rig.run(Duration::from_secs(3));
    rig.kill(index);
    rig.run(Duration::from_secs(5));
    assert_eq!(rig.operate(0, OperatorRequest::ForgetNode { node }), Ok(()));
    rig.run(Duration::from_secs(1));
}

#[test]
fn two_of_three_nodes_that_were_emptied_may_stop_together() {
    let mut rig = Rig::with(3, 3, |_| {});
    rig.run(Duration::from_secs(3));
    assert_eq!(rig.operate(0, set_replicas(&[1])), Ok(()));
    run_until_settled(&mut rig, &[1]);
    for node in [NodeId(2), NodeId(3)] {
        assert_eq!(rig.operate(0, OperatorRequest::DrainStorage { node, drained: true }), Ok(()));
    }
    rig.run(Duration::from_secs(1));
    rig.kill(1);
    rig.kill(2);
    rig.run(Duration::from_secs(10));
    for node in [NodeId(2), NodeId(3)] {
        assert_eq!(
            rig.operate(0, OperatorRequest::ForgetNode { node }),
            Ok(()),
            "{:?}",
            rig.reports
        );
    }
}

#[test]
fn a_cluster_that_has_shrunk_bears_as_many_losses_as_one_that_was_always_small() {
    let mut rig = Rig::with(5, 3, |_| {});
    rig.run(Duration::from_secs(3));
    run_until_settled(&mut rig, &[1, 2, 3]);
    remove(&mut rig, 4);
    remove(&mut rig, 3);
    rig.kill(1);
    rig.run(Duration::from_secs(5));
    let prefer = |preferred| {
        let node = NodeId(1);
        let partitions = vec![PARTITION];
        OperatorRequest::Prefer { node, partitions, preferred }
    };
    assert_eq!(rig.operate(0, prefer(true)), Ok(()), "{:?}", rig.reports);
    rig.restart(1);
    rig.run(Duration::from_secs(3));

    assert_eq!(rig.operate(0, set_replicas(&[1])), Ok(()));
    run_until_settled(&mut rig, &[1]);
    remove(&mut rig, 2);
    remove(&mut rig, 1);
    rig.kill(0);
    rig.restart(0);
    rig.run(Duration::from_secs(5));
    assert_eq!(rig.operate(0, prefer(false)), Ok(()), "{:?}", rig.reports);
}

#[test]
fn a_new_partition_gets_as_many_replicas_as_the_others_have_got() {
    let mut rig = Rig::with(3, 1, |_| {});
    rig.run(Duration::from_secs(3));
    assert_eq!(rig.operate(0, set_replicas(&[1, 2, 3])), Ok(()));
    run_until_settled(&mut rig, &[1, 2, 3]);
    assert_eq!(rig.operate(0, OperatorRequest::AddPartitions { partitions: 2 }), Ok(()));
    rig.run(Duration::from_secs(3));
    assert_eq!(rig.status(0).cluster.partitions[1].replicas.0.len(), 3);
}
