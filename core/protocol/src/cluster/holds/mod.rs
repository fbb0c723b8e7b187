//! The metadata entry for retention holds, which block the automatic trimming of a log until it is archived or its
//! settings are confirmed.
//!
//! The entry also has three other things that must survive a loss of the metadata: the number of such losses, the
//! previous names of logs, and the points at which partitions forked.
//!
//! | module | job |
//! |---|---|
//! | this one | the entry, and the questions that it answers |
//! | `change` | [`HoldsChange`], and how each change is applied |
//! | `node_hold` | the name of the hold of the archive that the nodes write, and its migration |
//! | `names` | the previous names of logs |
//! | `forks` | the forks of partitions |
//! | `stored` | the entry's form on disks and on the wire |

mod change;
mod forks;
mod names;
mod node_hold;
mod stored;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::change::HoldsChange;
use self::forks::PartitionForks;
use self::names::PreviousNames;
pub use self::node_hold::NodeHoldName;
use self::stored::StoredHolds;
use crate::cluster::RESTORED;
use crate::id::{ArchiveId, Fork, Generation, LogId, PartitionId};
use crate::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};
use crate::log::lineage::{ForkPoint, Forks};

/// The retention holds of all logs, which block automatic trimming. Also stores forks and previous log names.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "StoredHolds", into = "StoredHolds")]
pub struct RetentionHolds {
    /// The logs that have holds of their own. No value is the default.
    logs: BTreeMap<LogId, LogHolds>,
    /// The archives that must contain all partitions of every log, including future logs, keyed by consumer name. A
    /// log's own hold of the same name takes precedence.
    new_logs: BTreeMap<String, ArchiveId>,
    /// The nodes' archive, if its hold on all logs was removed while a command had one under [`ARCHIVE_CONSUMER`].
    /// Without this, the command's hold would be mistaken for [`NodeHoldName::Legacy`].
    removed_node_archive: Option<ArchiveId>,
    /// An upper bound on how often the metadata was restored or recovered by force.
    losses: u32,
    /// The last fork of the metadata log that was handled.
    metadata_fork: Fork,
    names: PreviousNames,
    forks: PartitionForks,
}

/// The retention holds of one log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogHolds {
    /// Whether trimming by age, size or consumers is suspended until an operator confirms the log's settings, which a
    /// restore may have lost.
    pub is_unconfirmed: bool,
    /// The archives that must contain a transaction before it is trimmed by age, size or consumers, keyed by their
    /// consumer names.
    pub archives: BTreeMap<String, ArchiveHold>,
    /// Whether the nodes leave the log out of their archive. Then `archives` has no hold named [`ARCHIVE_CONSUMER`].
    is_exempt: bool,
    /// The ids of the attempts to delete the log that are running or were interrupted. Each one stops its appends.
    deletions: BTreeSet<String>,
}

/// A hold that blocks trimming of transactions until an archive contains them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveHold {
    /// The archive's id. The hold's marks are valid only for this archive.
    pub archive: ArchiveId,
    /// Whether the hold covers all partitions, including future ones. Otherwise it covers those in which the archive is
    /// registered as a consumer.
    pub all_partitions: bool,
}

impl RetentionHolds {
    /// Returns the holds that are specific to a log, if any.
    pub fn of(&self, log: LogId) -> Option<&LogHolds> {
        self.logs.get(&log)
    }

    /// Returns the archive holds that apply to a log, keyed by consumer name.
    pub fn archives(&self, log: LogId) -> BTreeMap<&str, ArchiveHold> {
        let mut all = BTreeMap::new();
        for (name, &archive) in &self.new_logs {
            all.insert(name.as_str(), ArchiveHold { archive, all_partitions: true });
        }
        let own = self.of(log).into_iter().flat_map(|holds| &holds.archives);
        all.extend(own.map(|(name, hold)| (name.as_str(), *hold)));
        if self.is_exempt(log) {
            all.remove(ARCHIVE_CONSUMER);
            all.remove(ARCHIVE_HOLD);
        }
        all
    }

    /// Returns the archives whose holds apply to future logs, keyed by consumer name.
    pub fn new_logs(&self) -> &BTreeMap<String, ArchiveId> {
        &self.new_logs
    }

    /// Whether the nodes leave a log out of the archive that they write.
    pub fn is_exempt(&self, log: LogId) -> bool {
        self.of(log).is_some_and(|holds| holds.is_exempt)
    }

    /// Whether a hold blocks all automatic trimming of a partition of this log, whatever its consumers have applied. An
    /// archive that is not registered in the partition yet counts as having applied nothing.
    pub fn blocks_trimming(&self, log: LogId, is_registered: impl Fn(&str) -> bool) -> bool {
        let is_awaited =
            |(name, hold): (&str, ArchiveHold)| hold.all_partitions && !is_registered(name);
        self.of(log).is_some_and(|holds| holds.is_unconfirmed)
            || self.archives(log).into_iter().any(is_awaited)
    }

    /// Returns the ids of the attempts to delete a log that are running or were interrupted.
    #[doc(hidden)]
    pub fn deletions(&self, log: LogId) -> impl Iterator<Item = &str> {
        self.of(log).into_iter().flat_map(|holds| &holds.deletions).map(String::as_str)
    }

    /// Whether a log refuses appends, because its deletion has begun.
    pub fn is_being_deleted(&self, log: LogId) -> bool {
        self.deletions(log).next().is_some()
    }

    /// Whether a log other than `log` may have had this name before.
    pub fn is_ambiguous(&self, name: &str, log: LogId) -> bool {
        self.names.is_ambiguous(name, log)
    }

    /// Whether a log may have had this name and released it.
    #[doc(hidden)]
    pub fn has_released_name(&self, log: LogId, name: &str) -> bool {
        self.names.may_have_released(log, name)
    }

    /// Returns the forks of a partition's log, if it has any.
    pub fn forks(&self, partition: PartitionId) -> Option<&Forks> {
        self.forks.of(partition)
    }

    /// Records a fork of a partition's log.
    #[doc(hidden)]
    pub fn fork(&mut self, partition: PartitionId, point: ForkPoint) {
        self.forks.add(partition, point);
    }

    /// Returns the holds after a total metadata loss, given the highest generation on the disks. Each loss raises
    /// generations by [`RESTORED`], which gives the number of losses. The result allows for an interrupted restoration
    /// having counted one loss several times.
    #[doc(hidden)]
    pub fn lost_before(highest: Generation) -> Self {
        const COUNTS_PER_LOSS: u64 = 1 << 8;
        let losses = (highest.0 / RESTORED).saturating_mul(COUNTS_PER_LOSS);
        Self { losses: losses.try_into().unwrap_or(u32::MAX), ..Self::default() }
    }

    /// Returns an upper bound on the number of metadata losses.
    #[doc(hidden)]
    pub fn losses(&self) -> u32 {
        self.losses
    }

    /// Returns the fork of the metadata log that these retention holds were recorded in.
    #[doc(hidden)]
    pub fn metadata_fork(&self) -> Fork {
        self.metadata_fork
    }

    /// Records a fork of the metadata log. Returns `false` if it was already known.
    #[doc(hidden)]
    pub fn set_metadata_fork(&mut self, fork: Fork) -> bool {
        std::mem::replace(&mut self.metadata_fork, fork) != fork
    }
}
