//! Adds replicas to partitions that were created while the cluster had too few nodes.
//!
//! A cluster can start with one node. Each partition then has one replica, and its `Growth` metadata entry stores the
//! intended count. Once enough nodes have joined, partitions get the remaining replicas, one partition at a time. A
//! partition stops growing if an operator chooses its replica count.
//!
//! An even count tolerates no more failures than the odd count below it, and needs a larger quorum. So growth skips
//! even intermediate counts: a partition goes from one replica to three.

use waltz_protocol::id::{PartitionId, ReplicaSet};

use crate::metadata::{Directory, Processes};
use crate::placement::healing::wanted;
use crate::placement::replicas::addition;

/// The next step of a partition's growth.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// It is to have these replicas.
    Grow(PartitionId, ReplicaSet),
    /// It is to have as many as it should.
    End(PartitionId),
}

/// How many replicas a partition begins with that is to have `wanted`, where there are so many nodes for them.
pub(crate) fn at_first(wanted: u32, nodes: usize) -> u32 {
    let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
    if nodes >= wanted { wanted } else { nodes.saturating_sub(1) | 1 }
}

/// How many nodes count for the replicas of a new partition that is to have `wanted`.
///
/// Nodes that are down count too, because they will return. But if no majority of the replicas would be up, and a
/// recovery by force has already reduced the first partition to the nodes that are, the others are permanently lost.
pub(crate) fn nodes_for(directory: &Directory, processes: &Processes, wanted: u32) -> usize {
    let storages = directory.placement();
    let takers = processes.count(storages.iter().filter(|one| one.takes).map(|one| one.node));
    let first = directory.partition(PartitionId(0));
    let is_reduced = first.is_some_and(|meta| meta.replicas.0.len() <= takers);
    match is_reduced && 2 * takers <= wanted as usize {
        true => takers,
        false => processes.count(storages.iter().map(|one| one.node)),
    }
}

/// How many replicas a new partition gets beside others with these sets: as many as was `recorded` when they were
/// made, or more if all of them have got more since. A set that moves has one more for a while, which does not count.
pub fn replicas_beside<'a>(recorded: u32, sets: impl Iterator<Item = &'a ReplicaSet>) -> u32 {
    let fewest = sets.map(size).min().filter(|fewest| *fewest > recorded + 1);
    fewest.map_or(recorded, |fewest| (fewest - 1) | 1)
}

/// The next step, if there is one. While a replica is being copied, for whatever reason, no partition grows.
pub(crate) fn next(directory: &Directory, processes: &Processes) -> Option<Step> {
    let growing = directory.entries.growths.iter().filter_map(|(partition, count)| {
        let wanted = wanted(directory, *partition, directory.partition(*partition)?)?;
        Some((*partition, *count, wanted))
    });
    let growing: Vec<_> = growing.collect();
    if let Some((partition, ..)) = growing.iter().find(|(_, count, set)| size(set) >= *count) {
        return Some(Step::End(*partition));
    }
    if growing.is_empty() || is_copying(directory) {
        return None;
    }
    let storages = directory.placement();
    let load = directory.replicas_on_nodes();
    growing.into_iter().find_map(|(partition, count, set)| {
        let mut grown = set.clone();
        while let Some(new) = addition(&storages, processes, &load, &grown)
            && size(&grown) < count
        {
            grown = grown.with(new);
        }
        let most = at_first(count, grown.0.len());
        grown.0.truncate(most as usize);
        (size(&grown) > size(set)).then_some(Step::Grow(partition, grown))
    })
}

fn size(set: &ReplicaSet) -> u32 {
    set.0.len() as u32
}

/// Whether some partition is about to get a replica. One whose new disk is gone holds up no other, nor one that
/// has too few of its old ones.
fn is_copying(directory: &Directory) -> bool {
    directory.partitions().any(|(partition, meta)| {
        let Some(wanted) = wanted(directory, partition, meta) else { return false };
        let there = meta.replicas.0.iter().filter(|disk| directory.is_there(**disk)).count();
        let mut new = wanted.0.iter().filter(|disk| !meta.replicas.contains(**disk));
        there >= meta.replicas.quorum() && new.any(|disk| directory.is_there(*disk))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_begin_with_an_odd_number_unless_all_can_be_had() {
        let cases = [
            (3, 1, 1),
            (3, 2, 1),
            (3, 3, 3),
            (3, 9, 3),
            (5, 4, 3),
            (2, 1, 1),
            (2, 2, 2),
            (4, 4, 4),
        ];
        for (wanted, nodes, expected) in cases {
            assert_eq!(at_first(wanted, nodes), expected, "{wanted} on {nodes}");
        }
    }
}
