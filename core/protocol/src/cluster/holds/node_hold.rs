//! The name of the hold of the archive that the nodes write.
//!
//! The name is [`ARCHIVE_HOLD`]. Release 0.1.1 stored the hold under [`ARCHIVE_CONSUMER`], which commands and
//! applications can use too. The nodes' archiver migrates such metadata in two steps, because the partitions' marks are
//! in other metadata entries and can't be renamed in the same write:
//!
//! ```text
//! Legacy ── claim the same archive under the new name ──▶ Migrating ── rename the marks, then the holds ──▶ System
//! ```

use std::collections::BTreeMap;

use super::{ArchiveHold, LogHolds, RetentionHolds};
use crate::id::LogId;
use crate::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};

/// The name that the hold of the nodes' archive is stored under.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeHoldName {
    /// [`ARCHIVE_CONSUMER`]: an archive holds all logs under that name, and the nodes have not claimed one under the
    /// system name.
    Legacy,
    /// Both names hold the same archive. New marks are written under [`ARCHIVE_HOLD`].
    Migrating,
    /// [`ARCHIVE_HOLD`]. Any hold named [`ARCHIVE_CONSUMER`] belongs to a command.
    System,
}

impl RetentionHolds {
    /// Returns the name that the hold of the nodes' archive is stored under.
    pub fn node_hold_name(&self) -> NodeHoldName {
        match (self.new_logs.get(ARCHIVE_CONSUMER), self.new_logs.get(ARCHIVE_HOLD)) {
            (Some(_), None) if self.removed_node_archive.is_none() => NodeHoldName::Legacy,
            (Some(legacy), Some(system)) if legacy == system => NodeHoldName::Migrating,
            _ => NodeHoldName::System,
        }
    }

    /// Returns the consumer name under which the marks of the nodes' archive are written.
    pub fn archive_hold(&self) -> &'static str {
        match self.node_hold_name() {
            NodeHoldName::Legacy => ARCHIVE_CONSUMER,
            NodeHoldName::Migrating | NodeHoldName::System => ARCHIVE_HOLD,
        }
    }

    /// Returns [`Self::archives`] by the names that listings of consumers use. They show the nodes' hold as
    /// [`ARCHIVE_CONSUMER`], unless another hold has that name.
    pub fn listed_archives(&self, log: LogId) -> BTreeMap<&str, ArchiveHold> {
        let mut all = self.archives(log);
        if !all.contains_key(ARCHIVE_CONSUMER)
            && let Some(hold) = all.remove(ARCHIVE_HOLD)
        {
            all.insert(ARCHIVE_CONSUMER, hold);
        }
        all
    }

    /// Ends the state [`NodeHoldName::Migrating`]: renames the archive's holds on single logs, and removes its legacy
    /// hold on all logs. Does nothing in any other state.
    #[doc(hidden)]
    pub fn finish_hold_migration(&mut self) {
        if self.node_hold_name() != NodeHoldName::Migrating {
            return;
        }
        let archive = self.new_logs.remove(ARCHIVE_CONSUMER);
        for LogHolds { archives, .. } in self.logs.values_mut() {
            let legacy = archives.get(ARCHIVE_CONSUMER).copied();
            if let Some(hold) = legacy.filter(|hold| Some(hold.archive) == archive) {
                archives.remove(ARCHIVE_CONSUMER);
                archives.entry(ARCHIVE_HOLD.to_owned()).or_insert(hold);
            }
        }
    }
}
