//! Stores how far the request names of a served partition have expired, and tells clients where names will stop working.

use std::time::Duration;

use waltz_io::Context;
use waltz_leader::partition::name_expiry::NameHold;
use waltz_leader::partition::retention::RetentionConfig;
use waltz_protocol::id::{Mark, PartitionId};

use super::Body;

/// How long a write of the mark may wait for the coordinator.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

impl Body {
    /// Returns the partition's window for request names, if its log has one.
    pub(super) fn name_hold(&self, partition: PartitionId) -> Option<NameHold> {
        let directory = self.agent.directory();
        let window = directory.name_window(partition)?;
        Some(NameHold { window, expired: directory.expired_names(partition) })
    }

    /// Writes the mark up to which a partition's names have expired.
    pub(super) fn store_expired_names(
        &mut self,
        cx: &Context<'_>,
        partition: PartitionId,
        expired: Mark,
    ) {
        for edit in self.agent.directory().name_expiry_edits(partition, expired) {
            // The server repeats its request until the metadata has the mark.
            let _ = self.agent.edit(edit, Some(cx.now + WRITE_TIMEOUT));
        }
    }

    /// Whether this node's retention would trim records of the partition that a search for a name needs.
    pub(super) fn are_names_at_risk(&self, partition: PartitionId) -> bool {
        let directory = self.agent.directory();
        let log = partition.log();
        let own = self.config.partition.retention;
        let retention = directory.logs().get(log).map_or(own, |log| own.of_log(&log.settings));
        let trims = retention != RetentionConfig::default() || self.share_bytes.is_some();
        let is_archived = self.config.archives && !directory.terms().is_exempt(log)
            || !directory.terms().archives(log).is_empty();
        let reads_archive = is_archived && self.config.partition.mounts.archive_reads > 0;
        let keeps_all = self.entity_trim_limit(partition) == Some(Mark::NONE);
        trims && !reads_archive && !keeps_all && directory.name_window(partition).is_none()
    }
}
