//! Decides which registered consumers an operator's trim would leave without transactions that they need.
//!
//! A consumer needs all transactions after its mark. It can do without those that the nodes read back from an archive.

use std::collections::BTreeMap;

use waltz_protocol::id::{ArchiveId, Mark, PartitionId};

use crate::metadata::Directory;

/// A trim that an operator has requested, and the settings of the node that would carry it out.
#[derive(Debug, Clone, Copy)]
pub struct ExplicitTrim<'a> {
    /// The partition.
    pub partition: PartitionId,
    /// Transactions up to and including this mark would be removed.
    pub start: Mark,
    /// An archive to which the operator has written those transactions.
    pub archived_in: Option<ArchiveId>,
    /// The consumer of the archive that the node writes, which counts even before it is registered.
    pub awaited: Option<&'a str>,
    /// Whether the node serves trimmed transactions from an archive.
    pub reads_archive: bool,
}

impl Directory {
    /// Returns the consumers that could not continue after the trim, with their marks.
    pub fn overtaken_by<'a>(&'a self, trim: ExplicitTrim<'a>) -> BTreeMap<&'a str, Mark> {
        let archives = self.terms().archives(trim.partition.log());
        let everywhere =
            archives.iter().filter(|(_, hold)| hold.all_partitions).map(|(name, _)| *name);
        let unregistered = everywhere.chain(trim.awaited).map(|name| (name, Mark::NONE));
        let mut behind: BTreeMap<_, _> = unregistered.collect();
        behind.extend(self.consumed(trim.partition));
        let is_written = |name: &str| {
            archives.get(name).is_some_and(|hold| Some(hold.archive) == trim.archived_in)
        };
        // The metadata does not say which of several archives the node reads, so all must have the transactions.
        let has_all = |name: &&str| {
            is_written(name) || behind.get(name).is_some_and(|mark| *mark >= trim.start)
        };
        let is_readable =
            trim.reads_archive && !archives.is_empty() && archives.keys().all(has_all);
        behind.retain(|name, mark| !is_readable && *mark < trim.start && !is_written(name));
        behind
    }
}
