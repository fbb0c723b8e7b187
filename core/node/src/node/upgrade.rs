//! Finishes a rolling upgrade.
//!
//! A node accepts the protocol version of the previous release until the cluster metadata names a newer one. It then
//! disconnects and refuses older peers, and records the version in its data directory, which the previous release
//! then refuses too. A format that the previous release can't read may be written from that moment on.
//!
//! A new cluster has the newest version from its creation. The version never decreases: if the metadata has lost it,
//! the nodes that have recorded it write it again.
//!
//! A cluster may never have finished its upgrade from 0.1.5. This node refuses the peers of that release, but nodes of
//! 0.2.0 still admit them. So it keeps reporting and recording the cluster's old version, and only warns. Otherwise clients
//! would begin formats that those peers misread, and a rollback of this node would finish the upgrade unasked.

use waltz_cluster::metadata::Edit;
use waltz_io::{Context, Effect};
use waltz_protocol::report::Level;
use waltz_protocol::wire::{OperatorRefusal, OperatorRequest, UNFINISHED_UPGRADE, Version};

use super::Body;
use crate::planted::NodeBug;

impl Body {
    /// Refuses to finish an upgrade that would cut this node off, or one of its peers.
    pub(super) fn check_upgrade(&self, request: &OperatorRequest) -> Result<(), OperatorRefusal> {
        let &OperatorRequest::Upgrade { node, to, .. } = request else { return Ok(()) };
        let reason = if !self.is_here(node) {
            return Err(OperatorRefusal::NotOwner);
        } else if self.links.finished() >= to {
            return Err(OperatorRefusal::Unchanged);
        } else if self.config.newest < to {
            format!("its release has no protocol version {to}: install the new release there")
        } else if let Some(peer) = self.links.describe_peer_before(to)
            && !self.config.planted.has(NodeBug::FinishUpgradeEarly)
        {
            format!("{peer} runs an older release: upgrade it first, or stop it")
        } else {
            return Ok(());
        };
        Err(OperatorRefusal::Refused { reason })
    }

    /// Follows the protocol version in the cluster metadata.
    pub(super) fn follow_protocol(&mut self, cx: &mut Context<'_>) {
        let Some(recorded) = self.agent.directory().protocol() else { return };
        let finished = self.links.finished();
        let required = recorded.min(self.config.newest);
        if required > finished {
            cx.effects.push(Effect::RecordProtocol(required));
            self.with_links(|links, events| links.require(cx, required, events));
        } else if recorded < finished && !self.config.planted.has(NodeBug::ForgetUpgrade) {
            // If too many edits are waiting, the next change of the metadata leads here again.
            let _ = self.agent.edit(Edit::RaiseProtocol(finished), None);
        } else if finished < Version::PREVIOUS {
            self.links.complain(cx, Level::Warning, UNFINISHED_UPGRADE.to_owned());
        }
    }
}
