//! Translates admin requests about one node into metadata edits: draining it, setting its preferred partitions, and
//! forgetting it.

use waltz_protocol::cluster::{MAX_LOCALITY_NAME, OperatorRefusal, is_locality_name};
use waltz_protocol::id::{NodeId, PartitionId};

use crate::metadata::{Directory, Edit, Name, Operation};

/// Wants something of a node, be it dead or alive.
pub(super) fn operate(
    directory: &Directory,
    node: NodeId,
    operation: Operation,
) -> Result<Edit, OperatorRefusal> {
    check_known(directory, node)?;
    Ok(Edit::Operate { node, operation })
}

/// The same of all shards of a process, if it is named by its first one: they stop together.
pub(super) fn operate_all(
    directory: &Directory,
    node: NodeId,
    operation: &Operation,
) -> Result<Vec<Edit>, OperatorRefusal> {
    check_known(directory, node)?;
    let nodes = directory.processes().named(node).into_iter();
    Ok(nodes.map(|node| Edit::Operate { node, operation: operation.clone() }).collect())
}

pub(super) fn prefer(
    directory: &Directory,
    node: NodeId,
    partitions: Vec<PartitionId>,
    preferred: bool,
) -> Result<Edit, OperatorRefusal> {
    let unknown = partitions.iter().find(|one| directory.partition(**one).is_none());
    if let Some(&partition) = unknown {
        return Err(OperatorRefusal::UnknownPartition { partition });
    }
    let operation = match preferred {
        true => Operation::Prefer(partitions),
        false => Operation::Unprefer(partitions),
    };
    operate(directory, node, operation)
}

pub(super) fn prefer_region(
    partition: PartitionId,
    region: Option<String>,
) -> Result<Edit, OperatorRefusal> {
    match region {
        Some(name) if !is_locality_name(&name) => {
            Err(OperatorRefusal::RegionName { most: MAX_LOCALITY_NAME as u32 })
        }
        region => Ok(Edit::Region { partition, region }),
    }
}

/// A node is forgotten when it is dead and nothing depends on what it may keep, with all shards of its process.
/// Should it come back meanwhile, it registers again.
pub(super) fn forget(directory: &Directory, node: NodeId) -> Result<Vec<Edit>, OperatorRefusal> {
    check_known(directory, node)?;
    let forgotten = directory.processes().named(node);
    if let Some(&node) = forgotten.iter().find(|node| directory.is_live(**node)) {
        return Err(OperatorRefusal::StillLive { node });
    }
    let naming = directory.partitions().find_map(|(partition, meta)| {
        let target = directory.target(partition).map(|target| &target.members);
        let mut nodes = [&meta.replicas].into_iter().chain(target).flat_map(|set| set.nodes());
        Some((nodes.find(|node| forgotten.contains(node))?, partition))
    });
    if let Some((node, partition)) = naming {
        return Err(OperatorRefusal::StillNamed { node, partition });
    }
    let records = |node| [Name::Operations(node), Name::Locality(node), Name::Storage(node)];
    Ok(forgotten.into_iter().flat_map(records).map(Edit::Delete).collect())
}

fn check_known(directory: &Directory, node: NodeId) -> Result<(), OperatorRefusal> {
    match directory.known_nodes().contains(&node) {
        true => Ok(()),
        false => Err(OperatorRefusal::UnknownNode { node }),
    }
}
