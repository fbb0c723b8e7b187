//! The form of [`RetentionHolds`] in the metadata, in the nodes' on-disk copies and in messages.
//!
//! Release 0.1.1 introduced this layout, and postcard can't extend it. So three things are stored as special archive
//! holds of a log:
//!
//! | what | stored as | written since |
//! |---|---|---|
//! | the log is exempt from the nodes' archive | [`EXEMPTION`] under the name [`ARCHIVE_CONSUMER`] | 0.1.1 |
//! | `removed_node_archive` | a hold named [`ARCHIVE_HOLD`] on some partitions of [`MARKER_LOG`] | 0.1.2 |
//! | an attempt to delete the log | [`DELETION`] under the name that [`deletion_name`] returns | 0.1.4 |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::forks::PartitionForks;
use super::names::PreviousNames;
use super::{ArchiveHold, LogHolds, RetentionHolds};
use crate::cluster::MAX_CONSUMER_NAME;
use crate::id::{ArchiveId, Fork, LogId};
use crate::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};

const EXEMPTION: ArchiveHold = ArchiveHold { archive: ArchiveId(0), all_partitions: false };

/// The highest log id, which no cluster reaches in practice.
const MARKER_LOG: LogId = LogId::LAST;

const DELETION: ArchiveHold = ArchiveHold { archive: ArchiveId(u64::MAX), all_partitions: false };

const DELETION_PREFIX: &str = "__waltz.deletion.";

/// The longest id of an attempt to delete a log, in bytes.
pub(super) const MAX_ATTEMPT_BYTES: usize = MAX_CONSUMER_NAME - DELETION_PREFIX.len();

/// Returns the name of the hold that stands for an attempt to delete a log.
fn deletion_name(attempt: &str) -> String {
    format!("{DELETION_PREFIX}{attempt}")
}

/// The inverse of [`deletion_name`].
fn deletion_attempt(name: &str) -> Option<&str> {
    name.strip_prefix(DELETION_PREFIX)
}

/// Checks that a real archive's hold would not be read back as something else.
pub(super) fn check_storable(consumer: &str, archive: ArchiveId) -> Result<(), String> {
    if archive == EXEMPTION.archive {
        return Err(format!("{archive} is not a valid archive id"));
    }
    if deletion_attempt(consumer).is_some() {
        return Err(format!("the name of an archive can't begin with {DELETION_PREFIX}"));
    }
    Ok(())
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredHolds {
    losses: u32,
    fork: Fork,
    logs: BTreeMap<LogId, StoredLog>,
    new_logs: BTreeMap<String, ArchiveId>,
    names: PreviousNames,
    forks: PartitionForks,
}

#[derive(Default, Serialize, Deserialize)]
struct StoredLog {
    is_unconfirmed: bool,
    archives: BTreeMap<String, ArchiveHold>,
}

impl From<RetentionHolds> for StoredHolds {
    fn from(holds: RetentionHolds) -> Self {
        let RetentionHolds {
            logs,
            new_logs,
            removed_node_archive,
            losses,
            metadata_fork,
            names,
            forks,
        } = holds;
        let mut logs: BTreeMap<LogId, StoredLog> =
            logs.into_iter().map(|(log, holds)| (log, holds.into())).collect();
        if let Some(archive) = removed_node_archive {
            let archives = &mut logs.entry(MARKER_LOG).or_default().archives;
            let marker = ArchiveHold { archive, all_partitions: false };
            archives.entry(ARCHIVE_HOLD.to_owned()).or_insert(marker);
        }
        Self { losses, fork: metadata_fork, logs, new_logs, names, forks }
    }
}

impl From<StoredHolds> for RetentionHolds {
    fn from(stored: StoredHolds) -> Self {
        let StoredHolds { losses, fork, mut logs, new_logs, names, forks } = stored;
        let removed_node_archive = logs.get_mut(&MARKER_LOG).and_then(|log| {
            log.archives.get(ARCHIVE_HOLD).filter(|hold| !hold.all_partitions)?;
            log.archives.remove(ARCHIVE_HOLD).map(|marker| marker.archive)
        });
        let logs = logs.into_iter().map(|(log, stored)| (log, LogHolds::from(stored)));
        let logs = logs.filter(|(_, holds)| *holds != LogHolds::default()).collect();
        Self { logs, new_logs, removed_node_archive, losses, metadata_fork: fork, names, forks }
    }
}

impl From<LogHolds> for StoredLog {
    fn from(holds: LogHolds) -> Self {
        let LogHolds { is_unconfirmed, mut archives, is_exempt, deletions } = holds;
        if is_exempt {
            archives.insert(ARCHIVE_CONSUMER.to_owned(), EXEMPTION);
        }
        archives.extend(deletions.iter().map(|attempt| (deletion_name(attempt), DELETION)));
        Self { is_unconfirmed, archives }
    }
}

impl From<StoredLog> for LogHolds {
    fn from(stored: StoredLog) -> Self {
        let mut holds = Self { is_unconfirmed: stored.is_unconfirmed, ..Self::default() };
        for (name, hold) in stored.archives {
            if let Some(attempt) = deletion_attempt(&name) {
                holds.deletions.insert(attempt.to_owned());
            } else if name == ARCHIVE_CONSUMER && hold == EXEMPTION {
                holds.is_exempt = true;
            } else {
                holds.archives.insert(name, hold);
            }
        }
        holds
    }
}
