//! The retention hold of entities, whose only copy is their history in the log.
//!
//! The hold is a system consumer. Any writer of a log may register it at the log's beginning, and only an admin may
//! advance or remove it. Unlike other consumers it does not keep retention from trimming transactions
//! that the nodes can read back from an archive.

use waltz_protocol::cluster::ENTITY_HOLD;
use waltz_protocol::id::{Mark, PartitionId};

use crate::metadata::Directory;

impl Directory {
    /// Returns the mark up to which a partition with entities may be trimmed, or `None` if it has no such hold.
    /// `reads_archive` says whether this node serves trimmed transactions from an archive.
    pub fn entity_trim_limit(&self, partition: PartitionId, reads_archive: bool) -> Option<Mark> {
        let mark_of = |wanted: &str| {
            self.consumed(partition).find(|(name, _)| *name == wanted).map(|(_, mark)| mark)
        };
        let given_up = mark_of(ENTITY_HOLD)?;
        // The metadata does not say which of several archives this node reads, so all must have a transaction.
        let archives = self.terms().archives(partition.log()).into_keys();
        let archived = archives.map(|name| mark_of(name).unwrap_or(Mark::NONE)).min();
        Some(archived.filter(|_| reads_archive).map_or(given_up, |mark| mark.max(given_up)))
    }
}
