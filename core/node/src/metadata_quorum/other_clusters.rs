//! Detects nodes that belong to another cluster, and decides whether to ignore them or to stop.
//!
//! The id of the metadata log identifies a cluster. Every node stores it, sends it to its peers, and rejects metadata
//! with another id. So a cluster is unaffected if a node of another cluster appears at one of its addresses.
//!
//! A node that is its cluster's only voter stops if it was configured to join the other cluster, or if that cluster
//! dials it as a voter. It was then started with the wrong data directory, or has bootstrapped a new cluster in an
//! empty one.

use waltz_cluster::metadata::{MetadataEntry, Name};
use waltz_protocol::cluster::Voters;
use waltz_protocol::coordinator::{Key, Versioned};
use waltz_protocol::id::SetVersion;
use waltz_protocol::net::Address;

use super::{MetadataQuorum, MetadataQuorumOutput, MetadataQuorumOutputs};
use crate::planted::NodeBug;

/// Returns the voters in a snapshot of the metadata.
pub fn seats_in(entries: &[(Key, Versioned)]) -> Option<Voters> {
    let key = Name::Council.key();
    let (_, versioned) = entries.iter().find(|(name, _)| *name == key)?;
    voters_of(versioned)
}

/// Decodes the voters from a value of the key `council`.
pub(super) fn voters_of(value: &Versioned) -> Option<Voters> {
    match MetadataEntry::decode(Name::Council, &value.value) {
        Ok(MetadataEntry::Council(voters)) => Some(voters),
        _ => None,
    }
}

impl MetadataQuorum {
    /// Whether these voters belong to a different cluster than this node's disk.
    pub fn is_strange(&self, voters: &Voters) -> bool {
        let knows_another = self.voters.as_ref().is_some_and(|own| own.log != voters.log);
        knows_another && !self.is_founding() && !self.config.planted.has(NodeBug::JoinStrangers)
    }

    /// Whether this node was told to ask there for the coordinator.
    pub fn is_seed(&self, address: &Address) -> bool {
        self.config.seeds.contains(address)
    }

    /// Where this node was told to ask for the coordinator although it coordinates itself, numbered. Should
    /// another cluster be there, or a lost node with an empty disk that is about to make one, both have to hear
    /// of it.
    pub fn seeds_to_greet(&self) -> impl Iterator<Item = (usize, &Address)> {
        let seeds = self.config.seeds.iter().enumerate().filter(|_| self.is_hosting());
        seeds.filter(|(_, seed)| **seed != self.config.address)
    }

    /// A node of another cluster answers at an address, where this one was told to join it, or not.
    pub fn on_stranger(
        &mut self,
        (address, voters): (&Address, &Voters),
        is_wanted: bool,
        out: &mut MetadataQuorumOutputs,
    ) {
        let Some(own) = &self.voters else { return };
        assert_ne!(own.log, voters.log, "a node of another cluster has a different metadata log");
        let member = self.config.member;
        let ours = own.log;
        let theirs = voters.log;
        let is_counted = voters.members.iter().any(|voter| {
            let listens_here = voter.address.as_ref().is_none_or(|at| *at == self.config.address);
            voter.member.node == member.node && voter.member != member && listens_here
        });
        let reason = match self.keeps_record_alone() {
            true if is_counted => format!(
                "{} was a member of cluster {theirs}, which the node at {address} belongs to, \
                 and has created a new cluster, {ours}, in an empty data directory: empty it \
                 again and start this node with --coordinator {address}",
                member.node
            ),
            true if is_wanted => format!(
                "the data directory belongs to cluster {ours}, but the node at {address}, \
                 which this node was told to join, belongs to cluster {theirs}: start this \
                 node with an empty data directory to join that cluster, or without \
                 --coordinator to continue with its own"
            ),
            _ => return self.ignore_other_cluster(address, voters, out),
        };
        out.push(MetadataQuorumOutput::Stop(reason));
    }

    /// Reports that a node of another cluster, which has these voters, is ignored.
    pub(crate) fn ignore_other_cluster(
        &self,
        address: &Address,
        voters: &Voters,
        out: &mut MetadataQuorumOutputs,
    ) {
        out.push(MetadataQuorumOutput::Complain(format!(
            "the node at {address} belongs to another cluster of this name, {}, and is ignored; \
             to add that node to this cluster, start it with an empty data directory and \
             --coordinator {}",
            voters.log, self.config.address
        )));
    }

    /// Whether this node has founded a cluster by itself, is now told to join other nodes, and has not reached them.
    /// They may be another cluster. If it served meanwhile, that cluster's clients would append to the wrong logs.
    pub(super) fn awaits_seed(&self) -> bool {
        let joins_others = !self.config.seeds.is_empty() && !self.is_seed(&self.config.address);
        let was_always_alone =
            self.voters.as_ref().is_some_and(|own| own.version == SetVersion::FIRST);
        joins_others && was_always_alone && self.keeps_record_alone() && !self.is_answered
    }

    /// Whether the metadata is on this node's disk and on no other.
    fn keeps_record_alone(&self) -> bool {
        let member = self.config.member;
        self.voters.as_ref().is_some_and(|own| own.members.iter().all(|one| one.member == member))
    }
}
