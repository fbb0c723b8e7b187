//! Chooses the disks for a partition's replicas. The controller uses these pure functions for new partitions, and admin
//! commands use them to plan moves.
//!
//! A process stores at most one replica of a partition. Within that rule, the best replica set spans the most zones,
//! then the most regions, and then fills disks in proportion to their capacity. Existing replicas move only to improve
//! the spread; uneven disk usage alone does not cause copying.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;
use waltz_protocol::cluster::PlacementStorage;
use waltz_protocol::id::{Member, NodeId, PartitionId, ReplicaSet};

use crate::metadata::Processes;

/// How large a disk counts whose capacity nobody told, where others told theirs.
const USUAL_CAPACITY: u64 = 1 << 40;

/// A request to place a partition's replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementRequest {
    /// The partition.
    pub partition: PartitionId,
    /// How many replicas.
    pub replicas: u32,
    /// Where they are now; empty for a new partition.
    pub current: ReplicaSet,
}

/// Why a partition can't be placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{partition} needs {replicas} replicas, but only {storages} storage nodes are eligible")]
pub struct PlacementError {
    /// The partition.
    pub partition: PartitionId,
    /// How many replicas it is to have.
    pub replicas: u32,
    /// How many storages may keep one; the shards of a process count as one.
    pub storages: u32,
}

/// The result of each request: the partition's new set, or why there is none.
pub type Placed = BTreeMap<PartitionId, Result<ReplicaSet, PlacementError>>;

/// Places the replicas of partitions, in the order of the requests.
///
/// A set spans as many zones as possible, then as many regions, with the fewest changes to the current set. Ties go to
/// the disk with the fewest replicas for its capacity. `load` counts the replicas of other partitions on each node,
/// which do not move. `processes` says which nodes are shards of one process.
///
/// ```
/// use std::collections::BTreeMap;
/// use waltz_protocol::id::{NodeId, PartitionId, ReplicaSet, StorageId};
/// use waltz_cluster::metadata::Processes;
/// use waltz_cluster::placement::{PlacementRequest, place};
/// use waltz_protocol::cluster::{Locality, PlacementStorage};
///
/// let storage = |node: u32, zone: &str| PlacementStorage {
///     node: NodeId(node),
///     storage: StorageId(node.into()),
///     locality: Locality { zone: Some(zone.to_owned()), ..Locality::default() },
///     takes: true,
///     keeps: true,
/// };
/// let storages = [storage(1, "a"), storage(2, "a"), storage(3, "b"), storage(4, "c")];
/// let partition = PartitionId(0);
/// let wish = PlacementRequest { partition, replicas: 3, current: ReplicaSet(Vec::new()) };
/// let placed = place(&storages, &Processes::default(), &BTreeMap::new(), &[wish]);
/// let nodes: Vec<_> = placed[&partition].as_ref().unwrap().nodes().collect();
/// assert_eq!(nodes, [1, 3, 4].map(NodeId), "a zone each");
/// ```
pub fn place(
    storages: &[PlacementStorage],
    processes: &Processes,
    load: &BTreeMap<NodeId, u64>,
    requests: &[PlacementRequest],
) -> Placed {
    let mut load = load.clone();
    for node in requests.iter().flat_map(|request| request.current.nodes()) {
        *load.entry(node).or_default() += 1;
    }
    let mut placed = Placed::new();
    for request in requests {
        let result = place_one(storages, processes, &load, request);
        if let Ok(set) = &result {
            for node in request.current.nodes() {
                load.entry(node).and_modify(|load| *load -= 1);
            }
            for node in set.nodes() {
                *load.entry(node).or_default() += 1;
            }
        }
        placed.insert(request.partition, result);
    }
    placed
}

/// The replica of a set that another storage should rather have: that storage would still be less full
/// than the one it comes from, and the set stand no narrower. `load` counts all replicas on each node.
///
/// [`place`] copies no log because disks became uneven; this is for operators who want that, as
/// after adding a node. It returns the node that the replica leaves, if one should.
pub fn relieve(
    storages: &[PlacementStorage],
    processes: &Processes,
    load: &BTreeMap<NodeId, u64>,
    current: &ReplicaSet,
    onto: NodeId,
) -> Option<NodeId> {
    let onto = storages.iter().find(|one| one.node == onto && one.takes)?;
    let now: Vec<_> = storages.iter().filter(|one| current.contains(one.member())).collect();
    if now.len() < current.0.len() || now.iter().any(|one| one.node == onto.node) {
        return None;
    }
    let spread = Spread::of(now.iter().copied());
    let is_fit = |from: &&PlacementStorage| {
        let others = now.iter().copied().filter(|one| one.node != from.node);
        processes.is_apart(onto.node, others.clone().map(|one| one.node))
            && Spread::of(others.chain([onto])) >= spread
            && fill_with(onto, load, 1) < fill(from, load)
    };
    let fit = now.iter().copied().filter(is_fit);
    fit.max_by_key(|one| (fill(one, load), Reverse(one.node))).map(|one| one.node)
}

/// The disk that should take the place of one that is gone from a set. `load` counts all replicas on each node.
pub(crate) fn stand_in(
    storages: &[PlacementStorage],
    processes: &Processes,
    load: &BTreeMap<NodeId, u64>,
    set: &ReplicaSet,
    gone: Member,
) -> Option<Member> {
    let others = storages.iter().filter(|one| one.node != gone.node);
    best_beside(others, processes, load, &set.without(gone))
}

/// The disk that should have one more replica of a set. `load` counts all replicas on each node.
pub(crate) fn addition(
    storages: &[PlacementStorage],
    processes: &Processes,
    load: &BTreeMap<NodeId, u64>,
    set: &ReplicaSet,
) -> Option<Member> {
    best_beside(storages.iter(), processes, load, set)
}

/// The disk with which a set stands widest, and of those the emptiest.
fn best_beside<'a>(
    storages: impl Iterator<Item = &'a PlacementStorage> + Clone,
    processes: &Processes,
    load: &BTreeMap<NodeId, u64>,
    set: &ReplicaSet,
) -> Option<Member> {
    let left: Vec<_> = storages.clone().filter(|one| set.contains(one.member())).collect();
    let fit = storages.filter(|one| one.takes && processes.is_apart(one.node, set.nodes()));
    let best = fit.max_by_key(|one| {
        let spread = Spread::of(left.iter().copied().chain([*one]));
        (spread, Reverse(fill(one, load)), Reverse(one.node))
    });
    best.map(PlacementStorage::member)
}

/// One partition: begins with what is kept, fills up, and then exchanges single replicas for as
/// long as that makes the set wider.
fn place_one(
    storages: &[PlacementStorage],
    processes: &Processes,
    load: &BTreeMap<NodeId, u64>,
    request: &PlacementRequest,
) -> Result<ReplicaSet, PlacementError> {
    let is_current = |one: &PlacementStorage| request.current.contains(one.member());
    let usable: Vec<_> =
        storages.iter().filter(|one| if is_current(one) { one.keeps } else { one.takes }).collect();
    let count = request.replicas as usize;
    let most = usable.iter().map(|one| processes.of(one.node)).collect::<BTreeSet<_>>().len();
    if most < count || count == 0 {
        let partition = request.partition;
        let replicas = request.replicas;
        let storages = u32::try_from(most).unwrap_or(u32::MAX);
        return Err(PlacementError { partition, replicas, storages });
    }
    let best = |chosen: &[&PlacementStorage]| {
        let left = usable.iter().filter(|one| is_apart(processes, chosen, one));
        left.copied().max_by_key(|one| {
            let spread = Spread::of(chosen.iter().copied().chain([*one]));
            (spread, Reverse(fill(one, load)), Reverse(one.node))
        })
    };
    let mut chosen: Vec<&PlacementStorage> = Vec::new();
    for _ in 0..count {
        let left = usable.iter().copied().filter(|one| is_apart(processes, &chosen, one));
        let kept = current_first(left.filter(|one| is_current(one)), &chosen);
        chosen.extend(kept.or_else(|| best(&chosen)));
    }
    while let Some((index, one)) = widening(&usable, processes, &chosen, load) {
        chosen[index] = one;
    }
    assert!(processes.are_apart(chosen.iter().map(|one| one.node)), "a replica a process");
    Ok(in_order(&chosen, &request.current))
}

/// Whether a disk may keep a replica beside those that are chosen.
fn is_apart(processes: &Processes, chosen: &[&PlacementStorage], one: &PlacementStorage) -> bool {
    processes.is_apart(one.node, chosen.iter().map(|other| other.node))
}

/// While fewer are chosen than are kept, the kept one that makes the set widest.
fn current_first<'a>(
    kept: impl Iterator<Item = &'a PlacementStorage>,
    chosen: &[&'a PlacementStorage],
) -> Option<&'a PlacementStorage> {
    kept.max_by_key(|one| (Spread::of(chosen.iter().copied().chain([*one])), Reverse(one.node)))
}

/// The exchange of one replica that makes the set widest, if one makes it wider at all.
fn widening<'a>(
    usable: &[&'a PlacementStorage],
    processes: &Processes,
    chosen: &[&'a PlacementStorage],
    load: &BTreeMap<NodeId, u64>,
) -> Option<(usize, &'a PlacementStorage)> {
    let now = Spread::of(chosen.iter().copied());
    if now.regions == chosen.len() {
        return None;
    }
    let left = usable.iter().filter(|one| is_apart(processes, chosen, one));
    let exchanges = left.flat_map(|one| {
        (0..chosen.len()).map(move |index| {
            let others = chosen.iter().enumerate().filter(move |(other, _)| *other != index);
            let spread = Spread::of(others.map(|(_, other)| *other).chain([*one]));
            (spread, Reverse(fill(one, load)), Reverse((one.node, index)), *one)
        })
    });
    let wider = exchanges.filter(|(spread, ..)| *spread > now);
    let best = wider.max_by_key(|(spread, fill, name, _)| (*spread, *fill, *name));
    best.map(|(_, _, Reverse((_, index)), one)| (index, one))
}

/// What is kept in the order that it has, and what is new behind it.
fn in_order(chosen: &[&PlacementStorage], current: &ReplicaSet) -> ReplicaSet {
    let members: BTreeSet<_> = chosen.iter().map(|one| one.member()).collect();
    let kept = current.0.iter().copied().filter(|member| members.contains(member));
    let new = members.iter().copied().filter(|member| !current.contains(*member));
    ReplicaSet(kept.chain(new).collect())
}

/// How widely replicas stand: in how many zones, and in how many regions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Spread {
    zones: usize,
    regions: usize,
}

impl Spread {
    fn of<'a>(storages: impl Iterator<Item = &'a PlacementStorage> + Clone) -> Self {
        let zones: BTreeSet<_> = storages.clone().map(zone_of).collect();
        let regions: BTreeSet<_> = storages.map(|one| one.locality.region.as_deref()).collect();
        Self { zones: zones.len(), regions: regions.len() }
    }
}

#[cfg(test)]
mod tests;

/// Zones of one name in two regions are two zones.
fn zone_of(storage: &PlacementStorage) -> (Option<&str>, Option<&str>) {
    (storage.locality.region.as_deref(), storage.locality.zone.as_deref())
}

/// How full it is, in replicas for what it can keep: only for comparisons.
fn fill(storage: &PlacementStorage, load: &BTreeMap<NodeId, u64>) -> u128 {
    fill_with(storage, load, 0)
}

/// The same with so many replicas more.
fn fill_with(storage: &PlacementStorage, load: &BTreeMap<NodeId, u64>, more: u64) -> u128 {
    let capacity = storage.locality.capacity.unwrap_or(USUAL_CAPACITY).max(1);
    let load = load.get(&storage.node).copied().unwrap_or_default();
    (u128::from(load + more) << 64) / u128::from(capacity)
}
