//! The changes of the retention holds, and how each one is applied.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::stored::{MAX_ATTEMPT_BYTES, check_storable};
use super::{ArchiveHold, LogHolds, RetentionHolds};
use crate::cluster::consumers::in_namespace;
use crate::cluster::{MAX_CONSUMER_NAME, MAX_HOLDS, OperatorRefusal};
use crate::id::{ArchiveId, LogId};
use crate::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};

/// A change of the retention holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldsChange {
    /// Records that a log has released its name. A mark without a log identity may still refer to that log.
    ReleaseName {
        /// The name.
        name: String,
        /// The log.
        log: LogId,
    },
    /// Adds a hold that blocks trimming of a log until it is archived.
    Archive {
        /// The log. A client that is bound to one log can refer only to that log.
        log: LogId,
        /// The archive's consumer name.
        consumer: String,
        /// The hold. Until [`Self::RemoveArchive`], its archive can't be replaced, and a hold on all partitions can't
        /// be narrowed.
        hold: ArchiveHold,
    },
    /// Adds an archive hold for every log that is created from now on.
    ArchiveNewLogs {
        /// The archive's consumer name.
        consumer: String,
        /// The archive.
        archive: ArchiveId,
    },
    /// Removes an archive hold from a log and from future logs.
    RemoveArchive {
        /// The log.
        log: LogId,
        /// The archive's consumer name.
        consumer: String,
        /// Whether the archive is still a consumer of some partition, where it continues to block trimming.
        is_registered: bool,
    },
    /// Suspends automatic trimming of these logs after a metadata loss, until [`Self::Confirm`].
    SuspendTrimming {
        /// The logs.
        logs: BTreeSet<LogId>,
    },
    /// Merges in holds from the nodes' on-disk copies that the metadata has lost.
    Merge {
        /// The holds from the on-disk copies.
        holds: RetentionHolds,
    },
    /// Confirms a log's settings, which resumes automatic trimming.
    Confirm {
        /// The log.
        log: LogId,
    },
    /// Removes the holds of a deleted log.
    Forget {
        /// The log.
        log: LogId,
    },
    /// Excludes a log from the archive that the nodes write, or includes it again. An excluded log is trimmed without
    /// waiting for that archive.
    Exempt {
        /// The log.
        log: LogId,
        /// Whether the log is excluded.
        is_exempt: bool,
    },
    /// Stops a log's appends for one attempt to delete it.
    BeginDeletion {
        /// The log. A client that is bound to one log can refer only to that log.
        log: LogId,
        /// An id that the caller chooses for this attempt.
        attempt: String,
    },
    /// Undoes [`Self::BeginDeletion`]. The log takes appends again once no attempt is left.
    CancelDeletion {
        /// The log.
        log: LogId,
        /// The id of the attempt.
        attempt: String,
    },
}

impl RetentionHolds {
    /// Applies a change.
    ///
    /// # Errors
    /// When the consumer name belongs to another archive or can't be registered, the archive id is invalid, or a log
    /// has too many attempts to delete it.
    pub fn change(&mut self, change: &HoldsChange) -> Result<(), OperatorRefusal> {
        let result = self.apply(change);
        self.logs.retain(|_, holds| *holds != LogHolds::default());
        result
    }

    fn apply(&mut self, change: &HoldsChange) -> Result<(), OperatorRefusal> {
        match change {
            HoldsChange::ReleaseName { name, log } => self.names.release(name, *log),
            HoldsChange::Archive { log, consumer, hold } => {
                self.log_mut(*log).add_archive(consumer, *hold)?;
            }
            HoldsChange::ArchiveNewLogs { consumer, archive } => {
                check_archive(consumer, *archive, &self.new_logs, |archive| *archive)?;
                self.new_logs.insert(consumer.clone(), *archive);
            }
            HoldsChange::RemoveArchive { log, consumer, is_registered } => {
                self.remove_archive(*log, consumer, *is_registered);
            }
            HoldsChange::SuspendTrimming { logs } => {
                self.losses = self.losses.saturating_add(1);
                for log in logs {
                    self.log_mut(*log).is_unconfirmed = true;
                }
            }
            HoldsChange::Merge { holds } => self.merge(holds),
            HoldsChange::Confirm { log } => self.log_mut(*log).is_unconfirmed = false,
            HoldsChange::Forget { log } => _ = self.logs.remove(log),
            HoldsChange::Exempt { log, is_exempt } => self.log_mut(*log).set_exempt(*is_exempt),
            HoldsChange::BeginDeletion { log, attempt } => {
                self.log_mut(*log).begin_deletion(attempt)?;
            }
            HoldsChange::CancelDeletion { log, attempt } => {
                self.log_mut(*log).deletions.remove(attempt);
            }
        }
        Ok(())
    }

    fn log_mut(&mut self, log: LogId) -> &mut LogHolds {
        self.logs.entry(log).or_default()
    }

    fn remove_archive(&mut self, log: LogId, consumer: &str, is_registered: bool) {
        let hold = self.archives(log).get(consumer).copied();
        let of_new_logs = self.new_logs.remove(consumer);
        if !self.new_logs.contains_key(ARCHIVE_CONSUMER) {
            self.removed_node_archive = None;
        } else if consumer == ARCHIVE_HOLD && of_new_logs.is_some() {
            self.removed_node_archive = of_new_logs;
        }
        let archives = &mut self.log_mut(log).archives;
        match hold.filter(|_| is_registered) {
            Some(hold) => {
                archives.insert(consumer.to_owned(), ArchiveHold { all_partitions: false, ..hold })
            }
            None => archives.remove(consumer),
        };
    }

    /// Adds what an on-disk copy has and these holds lack. Where both have a value, these holds keep theirs.
    fn merge(&mut self, copy: &Self) {
        self.losses = self.losses.max(copy.losses);
        self.names.merge(&copy.names);
        self.forks.merge(&copy.forks);
        self.removed_node_archive = self.removed_node_archive.or(copy.removed_node_archive);
        for (log, holds) in &copy.logs {
            self.log_mut(*log).merge(holds);
        }
        for (consumer, archive) in &copy.new_logs {
            self.new_logs.entry(consumer.clone()).or_insert(*archive);
        }
    }
}

impl LogHolds {
    /// Whether the log's exemption rules out a hold of this name.
    fn is_exempt_from(&self, consumer: &str) -> bool {
        self.is_exempt && consumer == ARCHIVE_CONSUMER
    }

    fn add_archive(&mut self, consumer: &str, hold: ArchiveHold) -> Result<(), OperatorRefusal> {
        if self.is_exempt_from(consumer) {
            let reason = format!(
                "the log is excluded from the nodes' archive, so no archive named {consumer:?} can hold it: \
                 choose another name"
            );
            return Err(OperatorRefusal::Refused { reason });
        }
        check_archive(consumer, hold.archive, &self.archives, |hold| hold.archive)?;
        let known = self.archives.entry(consumer.to_owned()).or_insert(hold);
        known.all_partitions |= hold.all_partitions;
        Ok(())
    }

    fn set_exempt(&mut self, is_exempt: bool) {
        self.is_exempt = is_exempt;
        if is_exempt {
            self.archives.remove(ARCHIVE_CONSUMER);
        }
    }

    fn begin_deletion(&mut self, attempt: &str) -> Result<(), OperatorRefusal> {
        let reason = if attempt.len() > MAX_ATTEMPT_BYTES {
            format!("the id of an attempt to delete a log has at most {MAX_ATTEMPT_BYTES} bytes")
        } else if self.deletions.len() >= MAX_HOLDS && !self.deletions.contains(attempt) {
            format!(
                "the log has {MAX_HOLDS} unfinished attempts to delete it: cancel them with \
                 `waltz admin log delete --cancel`"
            )
        } else {
            self.deletions.insert(attempt.to_owned());
            return Ok(());
        };
        Err(OperatorRefusal::Refused { reason })
    }

    /// Adds the holds of an on-disk copy, except for its exemption and its deletions, which may have been withdrawn
    /// since. Archiving a log needlessly loses nothing, and a deletion that still runs fails without its entry.
    fn merge(&mut self, copy: &Self) {
        self.is_unconfirmed |= copy.is_unconfirmed;
        for (consumer, hold) in &copy.archives {
            if !self.is_exempt_from(consumer) {
                self.archives.entry(consumer.clone()).or_insert(*hold);
            }
        }
    }
}

/// Checks that `archive` can be registered as `consumer` beside the `known` holds.
fn check_archive<T>(
    consumer: &str,
    archive: ArchiveId,
    known: &BTreeMap<String, T>,
    archive_of: impl Fn(&T) -> ArchiveId,
) -> Result<(), OperatorRefusal> {
    check_storable(consumer, archive).map_err(|reason| OperatorRefusal::Refused { reason })?;
    match known.get(consumer).map(archive_of) {
        Some(known) if known == archive => Ok(()),
        Some(known) => Err(OperatorRefusal::OtherArchive { consumer: consumer.to_owned(), known }),
        None if consumer.is_empty() || consumer.len() > MAX_CONSUMER_NAME => {
            Err(OperatorRefusal::ConsumerName { most: MAX_CONSUMER_NAME as u32 })
        }
        None if in_namespace(known.keys(), consumer) >= MAX_HOLDS => {
            Err(OperatorRefusal::TooManyConsumers { most: MAX_HOLDS as u32 })
        }
        None => Ok(()),
    }
}
