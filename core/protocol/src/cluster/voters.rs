//! The voters of the metadata quorum, with their addresses.

use serde::{Deserialize, Serialize};

use crate::id::{CreationId, Member, NodeId, ReplicaSet, SetVersion};
use crate::log::SetChange;
use crate::net::Address;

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
    pub fn unlocated(log: CreationId, set: &SetChange) -> Self {
        let voter = |member: &Member| Voter { member: *member, address: None };
        let members = set.replicas.0.iter().map(voter).collect();
        Self { log, version: set.version, members }
    }

    /// With the addresses that are known; where none is, what was said before stands.
    #[must_use]
    pub fn located(mut self, address: impl Fn(NodeId) -> Option<Address>) -> Self {
        for voter in &mut self.members {
            voter.address = address(voter.member.node).or(voter.address.take());
        }
        self
    }

    /// Where a member listens, if that is known.
    pub fn address(&self, node: NodeId) -> Option<&Address> {
        self.members.iter().find(|voter| voter.member.node == node)?.address.as_ref()
    }

    /// Where the members listen.
    pub fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.members.iter().filter_map(|voter| voter.address.as_ref())
    }

    /// The members as a replica set.
    pub fn replicas(&self) -> ReplicaSet {
        ReplicaSet(self.members.iter().map(|voter| voter.member).collect())
    }

    /// Which of the members this one is, counted from 0.
    pub fn rank(&self, member: Member) -> Option<usize> {
        self.members.iter().position(|voter| voter.member == member)
    }

    /// Merges another node's list for the same metadata log, if it has newer voters or additional addresses.
    pub fn learn(&self, told: &Self) -> Option<Self> {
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
    pub fn follow(&self, others: &Self) -> bool {
        self.log == others.log && self.version > others.version
    }
}
