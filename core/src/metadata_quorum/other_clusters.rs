//! Meetings with nodes of another cluster.
//!
//! The cluster's record is a log of its own, and this log's id is the cluster's identity. Every node has
//! it on its disk, tells it when it meets another one, and follows no other cluster's record. So a
//! cluster goes on whatever answers at one of its nodes' addresses.
//!
//! A node that keeps its record alone stops where it was told to join the other cluster, or where that
//! one counts it among its members: it was started with the wrong directory, or with an empty one that
//! it made a new cluster in.

use super::{MetadataQuorum, MetadataQuorumOutput, MetadataQuorumOutputs};
use crate::cluster::{MetadataEntry, Name, Voters};
use crate::coordinator::{Key, Versioned};
use crate::id::SetVersion;
use crate::io::address::Address;
use crate::planted::PlantedBug;

/// Who keeps a record, as the record itself says.
pub fn seats_in(entries: &[(Key, Versioned)]) -> Option<Voters> {
    let key = Name::Council.key();
    let (_, versioned) = entries.iter().find(|(name, _)| *name == key)?;
    seats_of(versioned)
}

/// Who keeps a record, as this value of its key `council` says.
pub(super) fn seats_of(value: &Versioned) -> Option<Voters> {
    match MetadataEntry::decode(Name::Council, &value.value) {
        Ok(MetadataEntry::Council(seats)) => Some(seats),
        _ => None,
    }
}

impl MetadataQuorum {
    /// Whether a record is another cluster's than the one that this node's disk belongs to.
    pub fn is_strange(&self, seats: &Voters) -> bool {
        let knows_another = self.seats.as_ref().is_some_and(|own| own.log != seats.log);
        knows_another && !self.is_founding() && !self.config.planted.has(PlantedBug::JoinStrangers)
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
        (address, seats): (&Address, &Voters),
        is_wanted: bool,
        out: &mut MetadataQuorumOutputs,
    ) {
        let Some(own) = &self.seats else { return };
        assert_ne!(own.log, seats.log, "a stranger has another record");
        let (member, ours, theirs) = (self.config.member, own.log, seats.log);
        let is_counted = seats.members.iter().any(|seat| {
            let listens_here = seat.address.as_ref().is_none_or(|at| *at == self.config.address);
            seat.member.node == member.node && seat.member != member && listens_here
        });
        let reason = match self.keeps_record_alone() {
            true if is_counted => format!(
                "{} was a member of cluster {theirs}, which the node at {address} belongs to, and has made \
                 a new cluster, {ours}, in an empty data directory: empty it again and start this node with \
                 --coordinator {address}",
                member.node
            ),
            true if is_wanted => format!(
                "the data directory belongs to cluster {ours}, and the node at {address}, which this one was \
                 told to join, to cluster {theirs}: start this node with an empty data directory to join \
                 that cluster, or without --coordinator to go on with its own"
            ),
            _ => {
                let text = format!(
                    "the node at {address} belongs to another cluster of this name, {theirs}: this one \
                     goes on without it; if that node is to be a part of it, start it with an empty data \
                     directory and --coordinator {}",
                    self.config.address
                );
                return out.push(MetadataQuorumOutput::Complain(text));
            }
        };
        out.push(MetadataQuorumOutput::Stop(reason));
    }

    /// Whether this node has founded a cluster by itself, is now told to join other nodes, and has not reached them.
    /// They may be another cluster. If it served meanwhile, that cluster's clients would append to the wrong logs.
    pub(super) fn awaits_seed(&self) -> bool {
        let joins_others = !self.config.seeds.is_empty() && !self.is_seed(&self.config.address);
        let was_always_alone =
            self.seats.as_ref().is_some_and(|own| own.version == SetVersion::FIRST);
        joins_others && was_always_alone && self.keeps_record_alone() && !self.is_answered
    }

    /// Whether the record is on this node's disk and on no other.
    fn keeps_record_alone(&self) -> bool {
        let member = self.config.member;
        self.seats.as_ref().is_some_and(|own| own.members.iter().all(|one| one.member == member))
    }
}
