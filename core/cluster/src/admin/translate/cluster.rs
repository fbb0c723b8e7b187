//! Translates cluster-wide admin requests into metadata edits: creating or deleting the cluster, adding partitions, and
//! restoring lost metadata.

use std::collections::{BTreeMap, BTreeSet};

use waltz_protocol::cluster::{
    Cluster, HoldsChange, KnownPartition, Logs, MAX_PARTITIONS, MAX_REPLICAS, MetadataCopy,
    OperatorRefusal, RESTORED, RetentionHolds,
};
use waltz_protocol::id::{Epoch, Generation, LogId, NodeId, PartitionId};
use waltz_protocol::version::Version;

use crate::metadata::schema::Role;
use crate::metadata::{Assignment, Directory, Edit, MetadataEntry, Name};
use crate::placement::assign;

pub(super) fn add_partitions(
    directory: &Directory,
    partitions: u32,
) -> Result<Edit, OperatorRefusal> {
    let now = directory.cluster().ok_or(OperatorRefusal::NoCluster)?.partitions;
    check_partitions(partitions.saturating_add(directory.logs().partitions()))?;
    if partitions <= now {
        return Err(OperatorRefusal::NotMorePartitions { count: partitions, now });
    }
    Ok(Edit::AddPartitions { partitions })
}

pub(super) fn create(
    directory: &Directory,
    partitions: u32,
    replicas: u32,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    check_absent(directory)?;
    check_partitions(partitions)?;
    check_replicas(replicas)?;
    if let Some((node, _)) = directory.entries.storages.iter().find(|(_, record)| record.used) {
        return Err(OperatorRefusal::DiskInUse { node: *node });
    }
    let live = directory.entries.storages.keys().copied().filter(|node| directory.is_live(*node));
    let registered = directory.processes().count(live);
    let registered = u32::try_from(registered).unwrap_or(u32::MAX);
    if registered < replicas {
        return Err(OperatorRefusal::TooFewStorages { registered, needed: replicas });
    }
    let cluster = Edit::CreateCluster(Cluster { partitions, replicas });
    Ok(vec![vec![Edit::RaiseProtocol(Version::NEWEST)], vec![cluster]])
}

/// The cluster's figures come last: until then nothing is assigned or created, and an operator who
/// was interrupted can begin again.
pub(super) fn restore(
    directory: &Directory,
    replicas: u32,
    mut known: Vec<KnownPartition>,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    check_absent(directory)?;
    check_replicas(replicas)?;
    check_partitions(u32::try_from(known.len()).unwrap_or(u32::MAX))?;
    let servers: BTreeSet<NodeId> =
        directory.nodes().filter(|(_, record)| record.server).map(|(node, _)| node).collect();
    if servers.is_empty() {
        return Err(OperatorRefusal::NoServer);
    }
    known.sort_by_key(|known| known.partition);
    let ids = known.iter().map(|known| known.partition);
    let assigned = spread(&servers, ids.clone());
    let logs = Logs::restored(ids, replicas);
    let partitions = known.iter().filter(|known| known.partition.log() == LogId::DEFAULT).count();
    let partitions = partitions as u32;
    check_partitions(partitions)?;
    let highest = known.iter().map(|known| known.generation).max().unwrap_or(Generation(0));
    let mut edits = Vec::with_capacity(3 * known.len());
    let is_small =
        directory.processes().count(directory.entries.storages.keys().copied()) < replicas as usize;
    let mut next = PartitionId(0);
    for known in known {
        // Each log has its partitions from 0 on.
        let partition = match known.partition.log() == next.log() {
            true => next,
            false => PartitionId::of(known.partition.log(), 0),
        };
        next = PartitionId(partition.0 + 1);
        if known.partition != partition {
            return Err(OperatorRefusal::Incomplete { partition });
        }
        if is_small && known.meta.replicas.0.len() < replicas as usize {
            edits.push(Edit::Restore(MetadataEntry::Growth(partition, replicas)));
        }
        edits.extend(partition_edits(known, assigned[&partition])?);
    }
    // Before anything is served that could be trimmed.
    let held = logs.iter().map(|(log, _)| log).chain([LogId::DEFAULT]).collect();
    let held = Edit::Terms(HoldsChange::SuspendTrimming { logs: held });
    if logs.iter().next().is_some() {
        edits.push(Edit::RestoreLogs(logs));
    }
    // Nodes must see that the metadata was lost again, or they would overwrite their on-disk copies.
    let lost_before =
        Edit::Terms(HoldsChange::Merge { holds: RetentionHolds::lost_before(highest) });
    let cluster = Edit::CreateCluster(Cluster { partitions, replicas });
    Ok(vec![vec![lost_before], vec![held], edits, vec![cluster]])
}

/// Partitions come before their logs, and a log of which some are missing stays out: the controller would
/// make those anew, while the nodes that keep them may only be away.
pub(super) fn recall(
    directory: &Directory,
    copy: MetadataCopy,
    partitions: Vec<KnownPartition>,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    let cluster = directory.cluster().ok_or(OperatorRefusal::NoCluster)?;
    let servers: BTreeSet<NodeId> =
        directory.nodes().filter(|(_, record)| record.server).map(|(node, _)| node).collect();
    let is_wanted = |known: &KnownPartition| !copy.is_deleted(known.partition.log());
    let (known, new): (Vec<_>, Vec<_>) = partitions
        .into_iter()
        .filter(is_wanted)
        .partition(|known| directory.partition(known.partition).is_some());
    if servers.is_empty() && !new.is_empty() {
        return Err(OperatorRefusal::NoServer);
    }
    let mut edits: Vec<_> = known
        .into_iter()
        .map(|known| Edit::Restore(MetadataEntry::Partition(known.partition, known.meta)))
        .collect();
    let found: BTreeSet<_> = new.iter().map(|known| known.partition).collect();
    let is_known = |one| found.contains(&one) || directory.partition(one).is_some();
    let remembered = copy
        .logs
        .only(|log, of| (0..of.partitions).all(|number| is_known(PartitionId::of(log, number))));
    let assigned = spread(&servers, found.iter().copied());
    let mut count = cluster.partitions;
    let mut logs = Logs::restored(found.into_iter(), cluster.replicas);
    for known in new {
        if known.partition.log() == LogId::DEFAULT {
            count = count.max(known.partition.0 + 1);
        }
        let server = assigned[&known.partition];
        edits.extend(partition_edits(known, server)?);
    }
    logs.recall(&remembered);
    let change = HoldsChange::Merge { holds: copy.terms };
    let is_new = |log: &LogId| directory.logs().get(*log).is_none();
    let new: BTreeSet<_> = logs.iter().map(|(log, _)| log).filter(is_new).collect();
    let mut rest = vec![Edit::RecallLogs(logs), Edit::Terms(change)];
    let held = (!new.is_empty()).then_some(Edit::Terms(HoldsChange::SuspendTrimming { logs: new }));
    if count > cluster.partitions {
        check_partitions(count.saturating_add(directory.logs().partitions()))?;
        rest.push(Edit::AddPartitions { partitions: count });
    }
    Ok(vec![held.into_iter().collect(), edits, rest])
}

fn spread(
    servers: &BTreeSet<NodeId>,
    partitions: impl Iterator<Item = PartitionId> + Clone,
) -> BTreeMap<PartitionId, NodeId> {
    assign(servers, &BTreeMap::new(), &BTreeMap::new(), &BTreeMap::new(), partitions)
}

/// What is recorded of a partition that only disks know.
fn partition_edits(known: KnownPartition, server: NodeId) -> Result<[Edit; 3], OperatorRefusal> {
    let partition = known.partition;
    let number = known.generation.0.checked_add(RESTORED);
    let Some(number) = number.filter(|_| known.meta.replicas.is_sound()) else {
        return Err(OperatorRefusal::Incomplete { partition });
    };
    let assignment = Assignment { server, generation: Generation(number) };
    Ok([
        Edit::Restore(MetadataEntry::Epoch(partition, Epoch(number))),
        Edit::Restore(MetadataEntry::Partition(partition, known.meta)),
        Edit::Restore(MetadataEntry::Assignment(partition, assignment)),
    ])
}

/// The cluster's figures go first: without them nothing is created or assigned again, and an operator
/// who was interrupted can go on. Epochs stay: they are never handed out twice.
pub(super) fn delete(directory: &Directory) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    let names = directory.entries.names().into_iter().filter(|name| name.has(Role::Deleted));
    let (first, rest): (Vec<_>, Vec<_>) =
        names.partition(|name| matches!(name, Name::Cluster | Name::Logs));
    let steps = [first, rest].into_iter().filter(|names| !names.is_empty());
    let steps: Vec<Vec<_>> =
        steps.map(|names| names.into_iter().map(Edit::Delete).collect()).collect();
    if steps.is_empty() { Err(OperatorRefusal::NoCluster) } else { Ok(steps) }
}

fn check_absent(directory: &Directory) -> Result<(), OperatorRefusal> {
    match directory.cluster() {
        Some(Cluster { partitions, .. }) => Err(OperatorRefusal::ClusterExists { partitions }),
        None => Ok(()),
    }
}

fn check_partitions(count: u32) -> Result<(), OperatorRefusal> {
    match (1..=MAX_PARTITIONS).contains(&count) {
        true => Ok(()),
        false => Err(OperatorRefusal::PartitionCount { count, most: MAX_PARTITIONS }),
    }
}

fn check_replicas(count: u32) -> Result<(), OperatorRefusal> {
    match count {
        0 => Err(OperatorRefusal::NoReplicas),
        1..=MAX_REPLICAS => Ok(()),
        _ => Err(OperatorRefusal::TooManyReplicas { count, most: MAX_REPLICAS }),
    }
}
