//! Recoveries of the record by force, when most of those who keep it are lost for good, and what becomes of those
//! that were given up.

use std::collections::BTreeSet;

use super::{MetadataQuorum, MetadataQuorumOutputs, Role};
use crate::cluster::Voters;
use crate::id::NodeId;
use crate::io::Context;
use crate::sequencer::Sequencer;
use crate::wire::OperatorRefusal;

/// The refusal of a recovery of the record that nothing is wrong with.
pub fn needless() -> OperatorRefusal {
    let reason = "a majority of the nodes that keep the cluster's record is left: it needs no recovery, and \
                  goes on when they run";
    OperatorRefusal::Refused { reason: reason.to_owned() }
}

/// The refusal of a recovery of the record where the nodes do not keep it.
pub fn kept_outside() -> OperatorRefusal {
    let reason = "the nodes do not keep the cluster's record: bring the coordinator back that does, or restore \
                  the record if that has lost everything";
    OperatorRefusal::Refused { reason: reason.to_owned() }
}

impl MetadataQuorum {
    /// Whether the record was recovered by force since it was what this node knows.
    pub(super) fn is_given_up(&self, seats: &Voters) -> bool {
        let is_behind =
            |own: &Voters| own.log == seats.log && own.version.fork() < seats.version.fork();
        self.seats.as_ref().is_some_and(is_behind)
    }

    /// Whether this node knows that the record was recovered by force, and whoever says this does not.
    pub fn knows_better(&self, seats: &Voters) -> bool {
        let is_ahead =
            |own: &Voters| own.log == seats.log && own.version.fork() > seats.version.fork();
        self.seats.as_ref().is_some_and(is_ahead)
    }

    /// An operator has lost nodes for good: goes on with the record as the survivors have it. With
    /// `lost`, only if every other member is among these or the survivors.
    ///
    /// # Errors
    /// When this node is no member that survived.
    pub fn recover(
        &mut self,
        cx: &mut Context<'_>,
        survivors: &[NodeId],
        lost: Option<&BTreeSet<NodeId>>,
        out: &mut MetadataQuorumOutputs,
    ) -> Result<(), OperatorRefusal> {
        let node = self.config.member.node;
        let Some(seats) = &self.seats else {
            return if lost.is_some() { Ok(()) } else { Err(OperatorRefusal::NoReplica { node }) };
        };
        let members: BTreeSet<_> = seats.replicas().nodes().collect();
        let (left, gone): (BTreeSet<_>, BTreeSet<_>) =
            members.iter().copied().partition(|node| survivors.contains(node));
        let is_meant = lost.is_none_or(|lost| gone.is_subset(lost));
        if !is_meant || left.len() > members.len() / 2 {
            return if lost.is_some() { Ok(()) } else { Err(needless()) };
        }
        if seats.rank(self.config.member).is_none() || !left.contains(&node) {
            // For a partition's sake another survivor may be asked.
            return if lost.is_some() { Ok(()) } else { Err(OperatorRefusal::NoReplica { node }) };
        }
        self.resign(out);
        self.survivors = Some(left);
        self.stand(cx, out);
        Ok(())
    }

    /// Whether this node coordinates, and a majority of those that keep the record is at hand.
    pub fn has_quorum(&self) -> bool {
        let Role::Hosting(hosting) = &self.role else { return false };
        hosting.sequencer().is_none_or(Sequencer::has_quorum)
    }
}
