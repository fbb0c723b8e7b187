//! Balances replicas among the shards of one process, for example after a restart with a different shard count.
//!
//! Replicas stay within their process, so their spread over zones does not change. A shard that is being removed hands
//! all its replicas to the other shards. One replica moves at a time, by an ordinary replica set change: the old
//! replica leaves the set once the new one is a member.

use std::collections::BTreeMap;

use waltz_protocol::cluster::{PartitionMeta, PlacementStorage};
use waltz_protocol::id::{Member, NodeId, PartitionId, ReplicaSet};

use crate::metadata::{Directory, Processes};
use crate::placement::healing::wanted;

/// A replica's way from one shard to another of the same process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Shift {
    pub(crate) partition: PartitionId,
    pub(crate) from: Member,
    pub(crate) to: Member,
    /// All replicas that the partition is to have then.
    pub(crate) wanted: ReplicaSet,
}

/// The next replica that should move, if one should. While one moves, no other does.
pub(crate) fn next(directory: &Directory, processes: &Processes) -> Option<Shift> {
    let mut shards: BTreeMap<NodeId, Vec<PlacementStorage>> = BTreeMap::new();
    for storage in directory.placement() {
        shards.entry(processes.of(storage.node)).or_default().push(storage);
    }
    shards.retain(|_, shards| shards.len() > 1);
    if shards.is_empty() || is_shifting(directory, processes) {
        return None;
    }
    let load = directory.replicas_on_nodes();
    shards.values().find_map(|shards| between(directory, &load, shards))
}

/// The next replica that should move between these shards.
fn between(
    directory: &Directory,
    load: &BTreeMap<NodeId, u64>,
    shards: &[PlacementStorage],
) -> Option<Shift> {
    let replicas = |shard: &PlacementStorage| load.get(&shard.node).copied().unwrap_or_default();
    let to = shards.iter().filter(|shard| shard.takes).min_by_key(|shard| replicas(shard))?;
    let givers = shards.iter().filter(|from| directory.is_there(from.member()));
    let givers = givers.filter(|from| match from.keeps {
        true => replicas(from) > replicas(to) + 1,
        false => replicas(from) > 0,
    });
    let from = givers.max_by_key(|from| (!from.keeps, replicas(from)))?.member();
    let partition = directory.partitions().filter_map(|(partition, meta)| {
        let is_free = meta.replicas.contains(from) && is_settled(directory, partition, meta);
        // Where the partition is served, its replica is of most use.
        let server = directory.assignment(partition).map(|(server, _)| server);
        let rank = (server != Some(to.node), server == Some(from.node), partition);
        is_free.then_some((rank, meta))
    });
    let ((.., partition), meta) = partition.min_by_key(|(rank, _)| *rank)?;
    let wanted = meta.replicas.without(from).with(to.member());
    Some(Shift { partition, from, to: to.member(), wanted })
}

/// Whether a partition has the replicas that it is to have, and they can agree to a change.
fn is_settled(directory: &Directory, partition: PartitionId, meta: &PartitionMeta) -> bool {
    let is_there = |disk: &&Member| directory.is_there(**disk);
    let wanted = wanted(directory, partition, meta);
    wanted.is_some_and(|wanted| is_same(wanted, &meta.replicas))
        && meta.replicas.0.iter().filter(is_there).count() >= meta.replicas.quorum()
}

fn is_same(one: &ReplicaSet, other: &ReplicaSet) -> bool {
    one.0.len() == other.0.len() && one.0.iter().all(|member| other.contains(*member))
}

/// Whether some replica is on its way between shards. One whose new disk is gone holds up no other.
fn is_shifting(directory: &Directory, processes: &Processes) -> bool {
    directory.partitions().any(|(partition, meta)| {
        let Some(wanted) = wanted(directory, partition, meta) else { return false };
        let mut new = wanted.0.iter().filter(|member| !meta.replicas.contains(**member));
        new.any(|new| {
            let process = processes.of(new.node);
            let is_sibling =
                |old: &Member| processes.of(old.node) == process && old.node != new.node;
            directory.is_there(*new) && meta.replicas.0.iter().any(is_sibling)
        })
    })
}
