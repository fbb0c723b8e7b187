//! Decides which protocol version a node speaks, and ends an upgrade.
//!
//! A new release keeps speaking the version that its data directory was used with, so that the older release can still
//! come back. An admin's request then stops the node with [`STOPS_TO_UPGRADE`], and its process starts again with the
//! newest version.

use waltz_io::Context;
use waltz_protocol::id::{LogId, NodeId, PartitionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::wire::{OperatorRefusal, Version};
use waltz_replica::journal::HeaderVersion;

use super::{Body, Recovered};
use crate::metadata_quorum::noted_metadata_copy;

/// The reason with which a node stops in order to be started with the newest protocol version.
pub const STOPS_TO_UPGRADE: &str =
    "restarting with the newest protocol version, as an admin has asked";

impl Recovered {
    /// The protocol version of the release before 0.1.2 that wrote this journal, whose last segment has this format.
    ///
    /// Versions 10 and 13 share a format. Only 13 keeps an on-disk copy of the named logs, so a journal without named
    /// logs fits both. It counts as 13, because applications may rely on the searches and conditions of that version.
    pub fn version_of_older_release(&self, format: HeaderVersion) -> Version {
        let is_named = |partition: PartitionId| {
            partition != PartitionId::RECORD && partition.log() != LogId::DEFAULT
        };
        let has_named_logs = self.storage.replicas().any(|(partition, _)| is_named(partition));
        match format {
            HeaderVersion::Three => Version::RELEASED,
            HeaderVersion::Four => Version::LOGS,
            HeaderVersion::Five => Version::LABELS,
            HeaderVersion::Six
                if has_named_logs && noted_metadata_copy(&self.coordinator).is_none() =>
            {
                Version::BUNDLES
            }
            HeaderVersion::Six => Version::QUERIES,
        }
    }
}

impl Body {
    pub(super) fn on_upgrade(
        &mut self,
        cx: &mut Context<'_>,
        asker: (ConnectionId, u64),
        (node, to): (NodeId, Version),
        restart: bool,
    ) {
        let refused = |reason| Err(OperatorRefusal::Refused { reason });
        let result = if !self.is_here(node) {
            Err(OperatorRefusal::NotOwner)
        } else if self.config.newest >= to {
            Err(OperatorRefusal::Unchanged)
        } else if Version::NEWEST < to {
            refused(format!(
                "its release has no protocol version {to}: install the new release there"
            ))
        } else if !self.config.awaits_upgrade {
            refused(
                "it was started with --protocol-version (node.protocol_version): restart it \
             without that setting"
                    .to_owned(),
            )
        } else {
            Ok(())
        };
        let stops = restart && result.is_ok();
        self.tell_operator(cx, asker, result);
        if stops {
            self.shut_down(cx, STOPS_TO_UPGRADE);
        }
    }
}
