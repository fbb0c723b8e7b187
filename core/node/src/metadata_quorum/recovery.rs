//! Unsafe recovery of the cluster metadata after a majority of the voters is permanently lost. Also recognizes a set of
//! voters that such a recovery has superseded.

use std::collections::BTreeSet;

use waltz_io::Context;
use waltz_leader::sequencer::Sequencer;
use waltz_protocol::cluster::Voters;
use waltz_protocol::id::NodeId;
use waltz_protocol::wire::OperatorRefusal;

use super::{MetadataQuorum, MetadataQuorumOutputs, Role};

/// The refusal to recover metadata that still has a majority of its voters.
pub fn needless() -> OperatorRefusal {
    let reason = "a majority of the metadata voters is left: the cluster metadata needs no recovery, and \
     is available when they run";
    OperatorRefusal::Refused { reason: reason.to_owned() }
}

/// The refusal to recover metadata that is stored in an external coordinator.
pub fn kept_outside() -> OperatorRefusal {
    let reason = "the cluster metadata is stored in an external coordinator: bring that coordinator back, \
     or restore the metadata if it was lost";
    OperatorRefusal::Refused { reason: reason.to_owned() }
}

impl MetadataQuorum {
    /// Whether the metadata was recovered by force since it was what this node knows.
    pub(super) fn is_given_up(&self, voters: &Voters) -> bool {
        let is_behind =
            |own: &Voters| own.log == voters.log && own.version.fork() < voters.version.fork();
        self.voters.as_ref().is_some_and(is_behind)
    }

    /// Whether this node knows that the metadata was recovered by force, and whoever says this does not.
    pub fn knows_better(&self, voters: &Voters) -> bool {
        let is_ahead =
            |own: &Voters| own.log == voters.log && own.version.fork() > voters.version.fork();
        self.voters.as_ref().is_some_and(is_ahead)
    }

    /// An operator has lost nodes for good: goes on with the metadata as the survivors have it. With `lost`, only if
    /// every other member is among these or the survivors.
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
        let Some(voters) = &self.voters else {
            return if lost.is_some() { Ok(()) } else { Err(OperatorRefusal::NoReplica { node }) };
        };
        let members: BTreeSet<_> = voters.replicas().nodes().collect();
        let (left, gone): (BTreeSet<_>, BTreeSet<_>) =
            members.iter().copied().partition(|node| survivors.contains(node));
        let is_meant = lost.is_none_or(|lost| gone.is_subset(lost));
        if !is_meant || left.len() > members.len() / 2 {
            return if lost.is_some() { Ok(()) } else { Err(needless()) };
        }
        if voters.rank(self.config.member).is_none() || !left.contains(&node) {
            // For a partition's sake another survivor may be asked.
            return if lost.is_some() { Ok(()) } else { Err(OperatorRefusal::NoReplica { node }) };
        }
        self.resign(out);
        self.survivors = Some(left);
        self.stand(cx, out);
        Ok(())
    }

    /// Whether this node is the coordinator and reaches a majority of the voters.
    pub fn has_quorum(&self) -> bool {
        let Role::Hosting(hosting) = &self.role else { return false };
        hosting.sequencer().is_none_or(Sequencer::has_quorum)
    }
}
