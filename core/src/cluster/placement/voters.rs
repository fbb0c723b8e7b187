//! The voters of the metadata quorum with their addresses, and the policy that chooses which nodes should be voters.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::cluster::{Directory, PlacementRequest, PlacementStorage, place};
use crate::id::{CreationId, Member, NodeId, PartitionId, ReplicaSet, SetVersion};
use crate::io::address::Address;
use crate::log::SetChange;

/// The voters of the metadata quorum. Every node stores this list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voters {
    /// The id of the metadata log, which identifies the cluster.
    pub log: CreationId,
    /// The version of its replica set; grows.
    pub version: SetVersion,
    /// The nodes, each with its very disk.
    pub members: Vec<Voter>,
}

/// A voter of the metadata quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voter {
    /// The node and its disk.
    pub member: Member,
    /// Where it listens, if that is known.
    pub address: Option<Address>,
}

impl Voters {
    /// The voters in a replica set of the metadata log, without addresses.
    pub(crate) fn unlocated(log: CreationId, set: &SetChange) -> Self {
        let seat = |member: &Member| Voter { member: *member, address: None };
        let members = set.replicas.0.iter().map(seat).collect();
        Self { log, version: set.version, members }
    }

    /// With the addresses that are known; where none is, what was said before stands.
    #[must_use]
    pub(crate) fn located(mut self, address: impl Fn(NodeId) -> Option<Address>) -> Self {
        for seat in &mut self.members {
            seat.address = address(seat.member.node).or(seat.address.take());
        }
        self
    }

    /// Where a member listens, if that is known.
    pub(crate) fn address(&self, node: NodeId) -> Option<&Address> {
        self.members.iter().find(|seat| seat.member.node == node)?.address.as_ref()
    }

    /// Where the members listen.
    pub fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.members.iter().filter_map(|seat| seat.address.as_ref())
    }

    /// The members as a replica set.
    pub fn replicas(&self) -> ReplicaSet {
        ReplicaSet(self.members.iter().map(|seat| seat.member).collect())
    }

    /// Which of the members this one is, counted from 0.
    pub(crate) fn rank(&self, member: Member) -> Option<usize> {
        self.members.iter().position(|seat| seat.member == member)
    }

    /// Merges another node's list for the same metadata log, if it has newer voters or additional addresses.
    pub(crate) fn learn(&self, told: &Self) -> Option<Self> {
        let learned = match told.follow(self) {
            true => told.clone().located(|node| told.address(node).or(self.address(node)).cloned()),
            false if told.log == self.log => {
                self.clone().located(|node| self.address(node).or(told.address(node)).cloned())
            }
            false => return None,
        };
        (learned != *self).then_some(learned)
    }

    /// Whether this list is newer than another list for the same metadata log.
    pub(crate) fn follow(&self, others: &Self) -> bool {
        self.log == others.log && self.version > others.version
    }
}

/// Chooses five, three or one voters, depending on the number of disks, spread as widely as possible. Only the first
/// shard of a process is eligible. A voter stays unless its disk is drained, replaced or `gone`. The quorum shrinks if
/// nodes were removed permanently. Returns `None` if no change is needed or possible.
pub(crate) fn seating(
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
        (storage.takes, storage.keeps) = (false, false);
    }
    let load = directory.replicas_on_nodes();
    let most = storages.iter().filter(|one| one.keeps || one.takes).count();
    let counts = [5, 3, 1].into_iter().filter(|count| *count as usize <= most);
    let sets = counts.filter_map(|replicas| {
        let (partition, current) = (PartitionId::RECORD, current.clone());
        let wish = PlacementRequest { partition, replicas, current };
        place(&storages, &processes, &load, &[wish]).remove(&partition)?.ok()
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
