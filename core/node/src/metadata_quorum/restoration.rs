//! Rebuilds lost cluster metadata from the replicas that the nodes report.
//!
//! For each partition, a majority of the newest replica set must have answered with the disks that the set names, and
//! all replicas must have the same creation id. The restored metadata only tells a new session which replicas to
//! contact first. The replicas still determine the contents of the log.

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;
use waltz_cluster::controller::USUAL_REPLICAS;
use waltz_protocol::cluster::{KnownPartition, MetadataCopy, PartitionMeta};
use waltz_protocol::id::{
    Generation, LogId, Member, NodeId, PartitionId, ReplicaSet, SHARD_NUMBERS, SetVersion,
};
use waltz_protocol::text::lists;
use waltz_protocol::text::lists::number;
use waltz_protocol::wire::{NodeInspection, PartitionStatus, ReplicaInspection};

/// The cluster metadata as reconstructed from the nodes' replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restoration {
    /// How many replicas new partitions get: as many as most partitions have. A cluster that is too small for
    /// more than one may not have chosen that, so it gets the usual number when it grows.
    pub replicas: u32,
    /// All partitions, ascending.
    pub partitions: Vec<KnownPartition>,
}

/// Why a cluster can't be restored.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RestorationError {
    /// There is nothing to restore.
    #[error(
        "the coordinator knows a cluster of {partitions} partitions: nothing has to be restored"
    )]
    Known {
        /// How many it has.
        partitions: u32,
    },
    /// Some node has not heard of the last deletion or restoration yet.
    #[error(
        "node {knowing} knows a cluster, but node {other} knows none; try again, and if this \
         persists, check that both reach the coordinator",
        knowing = knowing.0, other = other.0
    )]
    Disputed {
        /// A node that knows a cluster.
        knowing: NodeId,
        /// A node that reaches the coordinator, and knows none.
        other: NodeId,
    },
    /// No disk keeps anything.
    #[error("no node that answered stores a replica; start the storage nodes first")]
    Nothing,
    /// Nobody keeps a partition that there must have been.
    #[error(
        "no node that answered stores partition {partition}; start the nodes that do", partition = number(*.0)
    )]
    Missing(PartitionId),
    /// Replicas of two partitions that have one number.
    #[error(
        "partition {partition}: nodes {one} and {other} store different logs; stop the node \
         that belongs to another cluster",
        partition = number(*partition), one = one.0, other = other.0
    )]
    Creations {
        /// The partition.
        partition: PartitionId,
        /// A node that keeps one.
        one: NodeId,
        /// A node that keeps another.
        other: NodeId,
    },
    /// Too few members of the newest set have answered.
    #[error(
        "partition {partition}: of its replicas on nodes {members} only {answered} answered \
         with intact disks; start the others first",
        partition = number(*partition)
    )]
    NoMajority {
        /// The partition.
        partition: PartitionId,
        /// The newest set.
        members: String,
        /// How many answered.
        answered: usize,
    },
}

/// A replica and the disk that it is on.
#[derive(Debug, Clone, Copy)]
struct LocatedReplica<'a> {
    node: NodeId,
    member: Option<Member>,
    /// Whether the journal that it is in may have lost what was acknowledged.
    is_suspect: bool,
    replica: &'a ReplicaInspection,
}

/// Puts the metadata of a deleted cluster together, without the logs that nodes remember as deleted.
///
/// # Errors
/// When there is nothing to restore, or too little is known.
pub fn restoration(
    mut inspections: Vec<NodeInspection>,
    copy: &MetadataCopy,
) -> Result<Restoration, RestorationError> {
    for inspection in &mut inspections {
        let is_left = |partition: PartitionId| !copy.is_deleted(partition.log());
        inspection.replicas.retain(|replica| is_left(replica.partition));
        inspection.generations.retain(|(partition, _)| is_left(*partition));
    }
    let inspections = &inspections[..];
    // Nodes without the coordinator tell what it had when they lost it. That counts if no node knows better.
    let is_reached = inspections.iter().any(|one| one.coordinator);
    let mut informed = inspections.iter().filter(|one| one.coordinator == is_reached);
    if let Some((knowing, cluster)) =
        informed.clone().find_map(|one| Some((one.node, one.cluster?)))
    {
        return Err(match informed.find(|one| one.coordinator && one.cluster.is_none()) {
            Some(other) => RestorationError::Disputed { knowing, other: other.node },
            None => RestorationError::Known { partitions: cluster.partitions },
        });
    }
    let found = replicas(inspections);
    let seen = inspections.iter().flat_map(|inspection| &inspection.generations);
    if found.is_empty() {
        return Err(RestorationError::Nothing);
    }
    let mut last = BTreeMap::<LogId, u32>::new();
    for partition in found.keys().chain(seen.map(|(partition, _)| partition)) {
        let last = last.entry(partition.log()).or_default();
        *last = partition.within_log().0.max(*last);
    }
    let all = last
        .into_iter()
        .flat_map(|(log, last)| (0..=last).map(move |number| PartitionId::of(log, number)));
    let mut partitions = Vec::new();
    for partition in all {
        let replicas = found.get(&partition).ok_or(RestorationError::Missing(partition))?;
        partitions.push(known(partition, replicas, inspections)?);
    }
    let disks = inspections.iter().filter(|one| one.storage.is_some());
    let processes: BTreeSet<_> = disks.map(|one| one.node.0 % SHARD_NUMBERS).collect();
    let replicas = match usual_count(&partitions) {
        1 if processes.len() < USUAL_REPLICAS as usize => USUAL_REPLICAS,
        count => count,
    };
    Ok(Restoration { replicas, partitions })
}

/// The partitions that disks keep and the metadata lacks, or has with older replicas; and why others that it lacks
/// can't be told.
///
/// `recorded` has the newest set of each partition that the metadata knows, and `served` how their servers see them: a
/// set that is on its way may never be committed, and its server has it recorded when it is.
pub fn lacking(
    inspections: &[NodeInspection],
    copy: &MetadataCopy,
    recorded: &BTreeMap<PartitionId, SetVersion>,
    served: &BTreeMap<PartitionId, &PartitionStatus>,
) -> (Vec<KnownPartition>, Vec<RestorationError>) {
    let mut lacking = Vec::new();
    let mut untold = Vec::new();
    for (partition, found) in replicas(inspections) {
        if copy.is_deleted(partition.log()) {
            continue;
        }
        let newest = recorded.get(&partition);
        match known(partition, &found, inspections) {
            Ok(known) => {
                let is_newer = newest.is_none_or(|recorded| known.meta.version > *recorded);
                if is_newer && !served.get(&partition).is_some_and(|status| moves(status)) {
                    lacking.push(known);
                }
            }
            Err(error) => untold.extend(newest.is_none().then_some(error)),
        }
    }
    (lacking, untold)
}

/// Whether a partition is open, and its replicas are on their way to other nodes.
fn moves(status: &PartitionStatus) -> bool {
    let now = &status.members;
    let target = status.target.as_ref();
    let is_there = |wanted: &ReplicaSet| {
        wanted.0.len() == now.0.len() && wanted.0.iter().all(|member| now.contains(*member))
    };
    status.open && !target.is_none_or(is_there)
}

fn replicas(inspections: &[NodeInspection]) -> BTreeMap<PartitionId, Vec<LocatedReplica<'_>>> {
    let mut found = BTreeMap::<PartitionId, Vec<LocatedReplica<'_>>>::new();
    for inspection in inspections {
        let member = inspection.storage.map(|storage| Member { node: inspection.node, storage });
        let node = inspection.node;
        let is_suspect = inspection.suspect;
        for replica in &inspection.replicas {
            let replica = LocatedReplica { node, member, is_suspect, replica };
            found.entry(replica.replica.partition).or_default().push(replica);
        }
    }
    found
}

fn known(
    partition: PartitionId,
    replicas: &[LocatedReplica<'_>],
    inspections: &[NodeInspection],
) -> Result<KnownPartition, RestorationError> {
    let first = replicas[0];
    let creation = first.replica.creation;
    if let Some(other) = replicas.iter().find(|found| found.replica.creation != creation) {
        let one = first.node;
        let other = other.node;
        return Err(RestorationError::Creations { partition, one, other });
    }
    let newest = replicas.iter().map(|found| found.replica).max_by_key(|replica| replica.version);
    let newest = newest.expect("a partition that was found has a replica");
    let is_member = |found: &&LocatedReplica<'_>| {
        !found.is_suspect && found.member.is_some_and(|member| newest.members.contains(member))
    };
    let answered = replicas.iter().filter(is_member).count();
    if answered <= newest.members.0.len() / 2 {
        let members = lists::nodes(&newest.members.nodes().collect::<Vec<_>>());
        return Err(RestorationError::NoMajority { partition, members, answered });
    }
    let meta =
        PartitionMeta { creation, version: newest.version, replicas: newest.members.clone() };
    Ok(KnownPartition { partition, generation: highest(partition, replicas, inspections), meta })
}

/// The highest generation that anyone remembers, or epoch that was promised.
fn highest(
    partition: PartitionId,
    replicas: &[LocatedReplica<'_>],
    inspections: &[NodeInspection],
) -> Generation {
    let seen = inspections.iter().flat_map(|inspection| &inspection.generations);
    let seen = seen.filter(|(one, _)| *one == partition).map(|(_, generation)| generation.0);
    let promised = replicas.iter().filter_map(|found| Some(found.replica.promise?.epoch.0));
    Generation(seen.chain(promised).max().unwrap_or(0))
}

/// How many replicas most partitions have; the more if two counts are as frequent.
fn usual_count(partitions: &[KnownPartition]) -> u32 {
    let count = |known: &KnownPartition| known.meta.replicas.0.len();
    let counts: BTreeSet<_> = partitions.iter().map(count).collect();
    let frequency = |wanted: &usize| partitions.iter().filter(|it| count(it) == *wanted).count();
    let usual = counts.into_iter().max_by_key(|wanted| (frequency(wanted), *wanted));
    usual.and_then(|count| u32::try_from(count).ok()).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use waltz_protocol::cluster::{Cluster, Log, LogSettings};
    use waltz_protocol::id::{CreationId, Epoch, Mark, SessionId, StorageId};

    use super::*;

    fn member(node: u32) -> Member {
        Member { node: NodeId(node), storage: StorageId(node.into()) }
    }

    fn replica(partition: u32, version: u64, members: &[u32], epoch: u64) -> ReplicaInspection {
        ReplicaInspection {
            partition: PartitionId(partition),
            creation: CreationId(7),
            promise: Some(SessionId { epoch: Epoch(epoch), ..session() }),
            normal: None,
            start: Mark::NONE,
            last: Mark::NONE,
            low_water: Mark::NONE,
            version: SetVersion(version),
            members: ReplicaSet(members.iter().copied().map(member).collect()),
            damaged: 0,
        }
    }

    fn session() -> SessionId {
        SessionId { epoch: Epoch(1), server: NodeId(1), nonce: 0 }
    }

    fn node(node: u32, replicas: Vec<ReplicaInspection>) -> NodeInspection {
        NodeInspection {
            node: NodeId(node),
            storage: Some(StorageId(node.into())),
            suspect: false,
            coordinator: true,
            cluster: None,
            controller: None,
            nodes: Vec::new(),
            regions: Vec::new(),
            generations: vec![(PartitionId(0), Generation(3))],
            replicas,
        }
    }

    /// Partition 0 was moved from node 1 to node 4, and node 1 does not know.
    fn moved() -> Vec<NodeInspection> {
        vec![
            node(1, vec![replica(0, 1, &[1, 2, 3], 2)]),
            node(2, vec![replica(0, 3, &[2, 3, 4], 5)]),
            node(3, vec![replica(0, 2, &[1, 2, 3, 4], 5)]),
        ]
    }

    #[test]
    fn the_newest_set_counts_and_the_highest_number_that_anyone_knows() {
        let restoration =
            restoration(moved(), &MetadataCopy::default()).expect("a majority has answered");
        assert_eq!(restoration.replicas, 3);
        let known = &restoration.partitions[0];
        assert_eq!((known.meta.version, known.generation), (SetVersion(3), Generation(5)));
        let nodes: Vec<_> = known.meta.replicas.nodes().map(|node| node.0).collect();
        assert_eq!(nodes, [2, 3, 4]);
    }

    #[test]
    fn a_minority_a_suspect_disk_or_another_disk_restores_nothing() {
        let refused = |change: fn(&mut Vec<NodeInspection>)| {
            let mut inspections = moved();
            change(&mut inspections);
            let error = RestorationError::NoMajority {
                partition: PartitionId(0),
                members: "2,3,4".to_owned(),
                answered: 1,
            };
            assert_eq!(restoration(inspections, &MetadataCopy::default()), Err(error));
        };
        refused(|inspections| drop(inspections.pop()));
        refused(|inspections| inspections[2].suspect = true);
        refused(|inspections| inspections[2].storage = Some(StorageId(33)));
    }

    #[test]
    fn logs_of_two_clusters_are_not_mixed() {
        let mut inspections = moved();
        inspections[1].replicas[0].creation = CreationId(8);
        let error = RestorationError::Creations {
            partition: PartitionId(0),
            one: NodeId(1),
            other: NodeId(2),
        };
        assert_eq!(restoration(inspections, &MetadataCopy::default()), Err(error));
    }

    #[test]
    fn partitions_that_nobody_keeps_are_missed() {
        let mut inspections = moved();
        inspections[0].generations.push((PartitionId(1), Generation(1)));
        assert_eq!(
            restoration(inspections, &MetadataCopy::default()),
            Err(RestorationError::Missing(PartitionId(1)))
        );
        assert_eq!(
            restoration(vec![node(1, Vec::new())], &MetadataCopy::default()),
            Err(RestorationError::Nothing)
        );
    }

    #[test]
    fn a_log_that_was_deleted_is_not_restored() {
        let name = "drafts".to_owned();
        let settings = LogSettings::default();
        let mut copy = MetadataCopy::default();
        let log = Log { name, partitions: 1, replicas: 1, settings };
        let drafts = copy.logs.create(log).expect("there is room");
        copy.logs.delete("drafts", drafts).expect("it is there");
        let mut inspections = moved();
        inspections[0].replicas.push(replica(PartitionId::of(drafts, 0).0, 1, &[1], 1));
        let restoration = restoration(inspections, &copy).expect("a majority has answered");
        let partitions = restoration.partitions.iter().map(|known| known.partition);
        assert_eq!(partitions.collect::<Vec<_>>(), [PartitionId(0)]);
    }

    #[test]
    fn a_node_that_has_not_heard_of_a_deletion_does_not_deny_it() {
        let mut inspections = moved();
        inspections[0].cluster = Some(Cluster { partitions: 4, replicas: 3 });
        let disputed = Err(RestorationError::Disputed { knowing: NodeId(1), other: NodeId(2) });
        assert_eq!(restoration(inspections.clone(), &MetadataCopy::default()), disputed);
        inspections[0].coordinator = false;
        assert!(restoration(inspections, &MetadataCopy::default()).is_ok());
    }

    #[test]
    fn a_cluster_that_is_known_is_not_restored() {
        let mut inspections = moved();
        for inspection in &mut inspections {
            inspection.cluster = Some(Cluster { partitions: 4, replicas: 3 });
        }
        let known = Err(RestorationError::Known { partitions: 4 });
        assert_eq!(restoration(inspections, &MetadataCopy::default()), known);
    }
}
