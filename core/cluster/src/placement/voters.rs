//! The policy that chooses which nodes should be the voters of the metadata quorum.

use std::collections::BTreeSet;

use waltz_protocol::cluster::PlacementStorage;
use waltz_protocol::id::{Member, NodeId, PartitionId, ReplicaSet};

use crate::metadata::Directory;
use crate::placement::{PlacementRequest, place};

/// Chooses five, three or one voters, depending on the number of disks, spread as widely as possible. Only the first
/// shard of a process is eligible. A voter stays unless its disk is drained, replaced or `gone`. The quorum shrinks if
/// nodes were removed permanently. Returns `None` if no change is needed or possible.
pub fn target_voters(
    directory: &Directory,
    current: &ReplicaSet,
    gone: &BTreeSet<NodeId>,
) -> Option<ReplicaSet> {
    let mut storages = directory.placement();
    // A node may have been told to coordinate and to keep no partition.
    let others = current.0.iter().filter(|one| directory.storage(one.node).is_none());
    storages.extend(others.map(|member| {
        let locality = directory.locality(member.node).cloned().unwrap_or_default();
        PlacementStorage::registered(*member, locality, directory.is_live(member.node), false)
    }));
    let processes = directory.processes();
    let is_out = |node| gone.contains(&node) || processes.of(node) != node;
    for storage in storages.iter_mut().filter(|one| is_out(one.node)) {
        storage.takes = false;
        storage.keeps = false;
    }
    let load = directory.replicas_on_nodes();
    let most = storages.iter().filter(|one| one.keeps || one.takes).count();
    let counts = [5, 3, 1].into_iter().filter(|count| *count as usize <= most);
    let sets = counts.filter_map(|replicas| {
        let partition = PartitionId::RECORD;
        let current = current.clone();
        let request = PlacementRequest { partition, replicas, current };
        place(&storages, &processes, &load, &[request]).remove(&partition)?.ok()
    });
    // While too few are there for a larger metadata quorum, a smaller one is no better than what there is: the others
    // come back. Those that an operator has removed don't, and of an even number one is of no use.
    let is_removed =
        |one: &&Member| gone.contains(&one.node) && directory.storage(one.node).is_none();
    // Emptied nodes may be stopped at any time. They count as removed if the others could not go on without them.
    let is_emptied = |one: &&Member| {
        let is_drained = directory.operations(one.node).is_some_and(|of| of.storage_drained);
        is_drained && !load.contains_key(&one.node)
    };
    let leaving = current.0.iter().filter(|one| is_removed(one) || is_emptied(one)).count();
    let removed = match current.0.len() - leaving < current.quorum() {
        true => leaving,
        false => current.0.iter().filter(is_removed).count(),
    };
    let enough = match removed {
        0 => current.0.len(),
        removed => (current.0.len() - removed).saturating_sub(1) | 1,
    };
    let set = sets.max_by_key(|set| set.0.len()).filter(|set| set.0.len() >= enough);
    set.filter(|set| {
        set.0.iter().any(|one| !current.contains(*one)) || set.0.len() != current.0.len()
    })
}
