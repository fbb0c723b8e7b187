//! Retention holds, which block trimming until a log is archived or its settings are confirmed. The same metadata entry
//! stores the previous names of logs and the points at which partitions forked.
//!
//! The entry is separate from [`Logs`](crate::cluster::Logs), which older versions must still be able to read.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::consumers::in_namespace;
use crate::cluster::{DEFAULT_LOG, MAX_CONSUMER_NAME, MAX_HOLDS, OperatorRefusal, RESTORED};
use crate::id::{ArchiveId, Fork, Generation, LogId, PartitionId};
use crate::locks::LockId;
use crate::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};
use crate::log::lineage::{ForkPoint, Forks};

/// How many names are remembered that logs gave up.
const MOST_NAMES: usize = 4_000;

/// How many forks are remembered, of all partitions together.
const MOST_FORKS: usize = 1_500;

/// A log that never exists. When the nodes' claim of all logs is removed while a command has one under the legacy name,
/// it is kept under this log, so that the command's claim is not mistaken for one of older nodes.
const RELEASED_HOLD: LogId = LogId::LAST;

/// Each attempt to delete a log stops its appends with a hold whose name has this prefix. The hold is stored among the
/// log's archives, where older versions keep it without obeying it.
const DELETION_PREFIX: &str = "__waltz.deletion.";

/// Whether a hold of this name stops a log's appends for its deletion.
pub(crate) fn is_deletion(name: &str) -> bool {
    name.starts_with(DELETION_PREFIX)
}

/// The retention holds of all logs, which block automatic trimming. Also stores forks and previous log names.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RetentionHolds {
    /// An upper bound on how often the metadata was restored or recovered by force.
    losses: u32,
    /// The last fork of the metadata log that was handled.
    fork: Fork,
    logs: BTreeMap<LogId, LogHolds>,
    /// Archives that must contain all partitions of every log without its own hold of that name, including future logs.
    new_logs: BTreeMap<String, ArchiveId>,
    /// Hashes of the names that logs gave up, with the log that did if it was one.
    names: BTreeMap<u32, Option<LogId>>,
    /// Where the logs of partitions forked when they were recovered by force.
    forks: BTreeMap<PartitionId, Forks>,
}

/// The retention holds of one log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LogHolds {
    /// Whether trimming by age, size or consumers is suspended until an operator confirms the log's settings, which a
    /// restore may have lost.
    pub is_held: bool,
    /// The archives that must contain a transaction before it is trimmed by age, size or consumers, keyed by their
    /// consumer names.
    pub archives: BTreeMap<String, ArchiveHold>,
}

/// A hold that blocks trimming of transactions until an archive contains them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveHold {
    /// The archive's id. The hold's marks are valid only for this archive.
    pub archive: ArchiveId,
    /// Whether the hold covers all partitions, including future ones. Otherwise it covers those in which the archive is
    /// registered as a consumer.
    pub is_whole: bool,
}

impl ArchiveHold {
    /// Stored under [`ARCHIVE_CONSUMER`], it excludes the log from the nodes' archive. No archive has this identity.
    const NONE: Self = Self { archive: ArchiveId(0), is_whole: false };
}

/// A change of the retention holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldsChange {
    /// Records that a log has released its name. A mark without a log identity may still refer to that log.
    GiveUpName {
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
        /// The hold. Until [`Self::NoArchive`], its archive can't be replaced, and a hold on all partitions can't be
        /// narrowed.
        terms: ArchiveHold,
    },
    /// Adds an archive hold for every log that is created from now on.
    ArchiveNewLogs {
        /// The archive's consumer name.
        consumer: String,
        /// The archive.
        archive: ArchiveId,
    },
    /// Removes an archive hold from a log and from future logs.
    NoArchive {
        /// The log.
        log: LogId,
        /// The archive's consumer name.
        consumer: String,
        /// Whether the archive is still a consumer of some partition, where it continues to block trimming.
        is_registered: bool,
    },
    /// Suspends automatic trimming of these logs after a metadata loss, until [`Self::Confirm`].
    Hold {
        /// The logs.
        logs: BTreeSet<LogId>,
    },
    /// Merges in holds from the nodes' on-disk copies that the metadata has lost.
    Recall {
        /// The holds from the on-disk copies.
        terms: RetentionHolds,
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
}

impl HoldsChange {
    /// Stops a log's appends for one attempt to delete it.
    #[doc(hidden)]
    pub fn begin_deletion(log: LogId, attempt: &str) -> Self {
        let terms = ArchiveHold { archive: ArchiveId(u64::MAX), is_whole: false };
        Self::Archive { log, consumer: format!("{DELETION_PREFIX}{attempt}"), terms }
    }

    /// Undoes [`Self::begin_deletion`]. The log takes appends again once no attempt is left.
    #[doc(hidden)]
    pub fn cancel_deletion(log: LogId, attempt: &str) -> Self {
        Self::NoArchive {
            log,
            consumer: format!("{DELETION_PREFIX}{attempt}"),
            is_registered: false,
        }
    }
}

impl RetentionHolds {
    /// The attempts to delete a log that are running or were interrupted.
    #[doc(hidden)]
    pub fn deletions(&self, log: LogId) -> impl Iterator<Item = &str> {
        let names = self.of(log).into_iter().flat_map(|holds| holds.archives.keys());
        names.filter_map(|name| name.strip_prefix(DELETION_PREFIX))
    }

    /// Whether a log refuses appends, because its deletion has begun.
    pub fn is_being_deleted(&self, log: LogId) -> bool {
        self.deletions(log).next().is_some()
    }

    /// Returns the holds that are specific to a log, if any.
    pub fn of(&self, log: LogId) -> Option<&LogHolds> {
        self.logs.get(&log)
    }

    /// Returns the archive holds that apply to a log, keyed by consumer name.
    pub fn archives(&self, log: LogId) -> BTreeMap<&str, ArchiveHold> {
        let whole = |archive| ArchiveHold { archive, is_whole: true };
        let new = self.new_logs.iter().map(|(name, archive)| (name.as_str(), whole(*archive)));
        let own = self.of(log).into_iter().flat_map(|holds| &holds.archives);
        let own = own.filter(|(name, _)| !is_deletion(name));
        let mut all: BTreeMap<_, _> =
            new.chain(own.map(|(name, it)| (name.as_str(), *it))).collect();
        if self.is_exempt(log) {
            all.retain(|name, _| ![ARCHIVE_CONSUMER, ARCHIVE_HOLD].contains(name));
        }
        all
    }

    /// As [`Self::archives`], by the names that listings of consumers use.
    pub fn listed_archives(&self, log: LogId) -> BTreeMap<&str, ArchiveHold> {
        let mut all = self.archives(log);
        if !all.contains_key(ARCHIVE_CONSUMER)
            && let Some(claim) = all.remove(ARCHIVE_HOLD)
        {
            all.insert(ARCHIVE_CONSUMER, claim);
        }
        all
    }

    /// Returns the name that the hold of the nodes' archive is stored under. That is [`ARCHIVE_CONSUMER`] in a cluster
    /// that claimed an archive for all logs with protocol 13 or older, until it is migrated.
    pub fn archive_hold(&self) -> &'static str {
        let has = |name| self.new_logs.contains_key(name);
        let is_migrated = has(ARCHIVE_HOLD) || self.logs.contains_key(&RELEASED_HOLD);
        if has(ARCHIVE_CONSUMER) && !is_migrated { ARCHIVE_CONSUMER } else { ARCHIVE_HOLD }
    }

    /// Whether the migration to [`ARCHIVE_HOLD`] has begun and not ended: one archive is claimed under both names.
    pub fn is_moving_archive_hold(&self) -> bool {
        let legacy = self.new_logs.get(ARCHIVE_CONSUMER);
        legacy.is_some() && legacy == self.new_logs.get(ARCHIVE_HOLD)
    }

    /// Ends that migration: the claims of single logs get the new name, too.
    #[doc(hidden)]
    pub fn move_archive_claims(&mut self) {
        if !self.is_moving_archive_hold() {
            return;
        }
        let archive = self.new_logs.remove(ARCHIVE_CONSUMER);
        for LogHolds { archives, .. } in self.logs.values_mut() {
            let claim = archives.get(ARCHIVE_CONSUMER).copied();
            if let Some(claim) = claim.filter(|claim| Some(claim.archive) == archive) {
                archives.remove(ARCHIVE_CONSUMER);
                archives.entry(ARCHIVE_HOLD.to_owned()).or_insert(claim);
            }
        }
    }

    /// Whether nodes leave a log out of the archive that they write.
    pub fn is_exempt(&self, log: LogId) -> bool {
        let own = self.of(log).and_then(|holds| holds.archives.get(ARCHIVE_CONSUMER));
        own == Some(&ArchiveHold::NONE)
    }

    /// Returns the archives whose holds apply to future logs, keyed by consumer name.
    pub fn new_logs(&self) -> &BTreeMap<String, ArchiveId> {
        &self.new_logs
    }

    /// Whether a hold blocks all automatic trimming of a partition of this log, whatever its consumers have applied. An
    /// archive that is not registered in the partition yet counts as having applied nothing.
    pub fn keep_all(&self, log: LogId, is_registered: impl Fn(&str) -> bool) -> bool {
        let is_awaited = |(name, hold): (&str, ArchiveHold)| hold.is_whole && !is_registered(name);
        self.of(log).is_some_and(|holds| holds.is_held)
            || self.archives(log).into_iter().any(is_awaited)
    }

    /// Whether a log other than `log` may have had this name before.
    pub fn is_ambiguous(&self, name: &str, log: LogId) -> bool {
        let former = self.names.get(&hash(name));
        name != DEFAULT_LOG && former.is_some_and(|former| *former != Some(log))
    }

    /// Returns the holds after a total metadata loss, given the highest generation on the disks. Each loss raises
    /// generations by [`RESTORED`], which gives the number of losses. The result allows for an interrupted restoration
    /// having counted one loss several times.
    #[doc(hidden)]
    pub fn lost_before(highest: Generation) -> Self {
        const ROOM: u64 = 1 << 8;
        let losses = (highest.0 / RESTORED).saturating_mul(ROOM);
        Self { losses: losses.try_into().unwrap_or(u32::MAX), ..Self::default() }
    }

    /// An upper bound on the number of metadata losses.
    #[doc(hidden)]
    pub fn losses(&self) -> u32 {
        self.losses
    }

    /// The forks of a partition's log, if it has any.
    pub fn forks(&self, partition: PartitionId) -> Option<&Forks> {
        self.forks.get(&partition)
    }

    /// A partition's log has forked. Where there are too many forks, the oldest one is forgotten of the
    /// partition that has most: who still follows that log can't be told how far it is today's.
    #[doc(hidden)]
    pub fn fork(&mut self, partition: PartitionId, point: ForkPoint) {
        self.forks.entry(partition).or_default().add(point);
        let count: usize = self.forks.values().map(Forks::count).sum();
        if count > MOST_FORKS
            && let Some((_, longest)) = self.forks.iter_mut().max_by_key(|(_, forks)| forks.count())
        {
            longest.forget_first();
            self.forks.retain(|_, forks| forks.count() > 0);
        }
    }

    /// The fork of the metadata log that these retention holds were recorded in.
    #[doc(hidden)]
    pub fn metadata_fork(&self) -> Fork {
        self.fork
    }

    /// Whether a log may have had this name and given it up.
    #[doc(hidden)]
    pub fn has_given_up(&self, log: LogId, name: &str) -> bool {
        self.names.get(&hash(name)).is_some_and(|former| former.is_none_or(|former| former == log))
    }

    /// Notes a fork of the metadata log. Returns `false` if it was already known.
    #[doc(hidden)]
    pub fn follow_record(&mut self, fork: Fork) -> bool {
        std::mem::replace(&mut self.fork, fork) != fork
    }

    /// Applies a change.
    ///
    /// # Errors
    /// When the consumer name belongs to another archive or can't be registered, or the archive id is invalid.
    pub fn change(&mut self, change: &HoldsChange) -> Result<(), OperatorRefusal> {
        match change {
            HoldsChange::GiveUpName { name, log } => {
                self.remember(hash(name), Some(*log));
            }
            HoldsChange::Archive { log, consumer, terms: ArchiveHold { archive, is_whole } } => {
                let known = &mut self.logs.entry(*log).or_default().archives;
                check_name(consumer, *archive, known, |hold| hold.archive)?;
                let hold = ArchiveHold { archive: *archive, is_whole: false };
                known.entry(consumer.clone()).or_insert(hold).is_whole |= *is_whole;
            }
            HoldsChange::ArchiveNewLogs { consumer, archive } => {
                check_name(consumer, *archive, &self.new_logs, |archive| *archive)?;
                self.new_logs.insert(consumer.clone(), *archive);
            }
            HoldsChange::NoArchive { log, consumer, is_registered } => {
                let known = self.archives(*log).get(consumer.as_str()).copied();
                let removed = self.new_logs.remove(consumer).filter(|_| consumer == ARCHIVE_HOLD);
                if !self.new_logs.contains_key(ARCHIVE_CONSUMER) {
                    self.logs.remove(&RELEASED_HOLD);
                } else if let Some(archive) = removed {
                    let kept = &mut self.logs.entry(RELEASED_HOLD).or_default().archives;
                    kept.insert(consumer.clone(), ArchiveHold { archive, is_whole: false });
                }
                let archives = &mut self.logs.entry(*log).or_default().archives;
                archives.remove(consumer);
                if let Some(known) = known.filter(|_| *is_registered) {
                    let hold = ArchiveHold { is_whole: false, ..known };
                    archives.insert(consumer.clone(), hold);
                }
            }
            HoldsChange::Recall { terms: recalled } => {
                self.losses = self.losses.max(recalled.losses);
                for (name, log) in &recalled.names {
                    self.remember(*name, *log);
                }
                for (partition, forks) in &recalled.forks {
                    forks.points().for_each(|point| self.fork(*partition, point));
                }
                for (log, remembered) in &recalled.logs {
                    // It may have been taken back since, and an archive too many loses nothing.
                    let archives =
                        remembered.archives.iter().filter(|(_, it)| **it != ArchiveHold::NONE);
                    // A deletion may have been cancelled since. If it still runs, it fails without its hold.
                    let archives = archives.filter(|(name, _)| !is_deletion(name));
                    let holds = self.logs.entry(*log).or_default();
                    holds.is_held |= remembered.is_held;
                    for (consumer, archive) in archives {
                        holds.archives.entry(consumer.clone()).or_insert(*archive);
                    }
                }
                for (consumer, archive) in &recalled.new_logs {
                    self.new_logs.entry(consumer.clone()).or_insert(*archive);
                }
            }
            HoldsChange::Hold { logs } => {
                self.losses = self.losses.saturating_add(1);
                for log in logs {
                    self.logs.entry(*log).or_default().is_held = true;
                }
            }
            HoldsChange::Confirm { log } => {
                if let Some(holds) = self.logs.get_mut(log) {
                    holds.is_held = false;
                }
            }
            HoldsChange::Exempt { log, is_exempt } if self.is_exempt(*log) == *is_exempt => {}
            HoldsChange::Exempt { log, is_exempt } => {
                let archives = &mut self.logs.entry(*log).or_default().archives;
                match is_exempt {
                    true => archives.insert(ARCHIVE_CONSUMER.to_owned(), ArchiveHold::NONE),
                    false => archives.remove(ARCHIVE_CONSUMER),
                };
            }
            HoldsChange::Forget { log } => _ = self.logs.remove(log),
        }
        self.logs.retain(|_, holds| *holds != LogHolds::default());
        Ok(())
    }

    /// A name was given up by this log, or by several.
    fn remember(&mut self, name: u32, log: Option<LogId>) {
        if self.names.len() >= MOST_NAMES && !self.names.contains_key(&name) {
            self.names.pop_first();
        }
        let former = self.names.entry(name).or_insert(log);
        *former = former.filter(|_| *former == log);
    }
}

/// Whether an archive can have a name among these.
fn check_name<T>(
    consumer: &str,
    archive: ArchiveId,
    known: &BTreeMap<String, T>,
    archive_of: impl Fn(&T) -> ArchiveId,
) -> Result<(), OperatorRefusal> {
    match known.get(consumer).map(archive_of) {
        _ if archive == ArchiveHold::NONE.archive => {
            Err(OperatorRefusal::Refused { reason: format!("{archive} is not a valid archive id") })
        }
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

fn hash(name: &str) -> u32 {
    LockId::new(name, 0).0 as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Mark;

    #[test]
    fn names_that_were_given_up_are_ambiguous() {
        let mut holds = RetentionHolds::default();
        let give_up = |holds: &mut RetentionHolds, name: &str, log| {
            let change = HoldsChange::GiveUpName { name: name.to_owned(), log: LogId(log) };
            holds.change(&change).expect("it can be");
        };
        assert!(!holds.is_ambiguous("orders", LogId(2)));
        give_up(&mut holds, "orders", 1);
        assert!(holds.is_ambiguous("orders", LogId(2)));
        assert!(!holds.is_ambiguous("payments", LogId(2)));
        assert!(!holds.is_ambiguous("orders", LogId(1)), "it has taken its name back, or kept it");
        give_up(&mut holds, "orders", 2);
        assert!(holds.is_ambiguous("orders", LogId(2)), "another one had it before");
        for number in 0..2 * MOST_NAMES {
            give_up(&mut holds, &number.to_string(), 1);
        }
        assert!(holds.names.len() <= MOST_NAMES);
    }

    const LOG: LogId = LogId(3);

    fn archive(id: u64, is_whole: bool) -> HoldsChange {
        let hold = ArchiveHold { archive: ArchiveId(id), is_whole };
        HoldsChange::Archive { log: LOG, consumer: "archive".to_owned(), terms: hold }
    }

    fn no_archive(log: LogId, is_registered: bool) -> HoldsChange {
        HoldsChange::NoArchive { log, consumer: "archive".to_owned(), is_registered }
    }

    #[test]
    fn an_archive_takes_no_others_place() {
        let mut holds = RetentionHolds::default();
        holds.change(&archive(7, true)).expect("it is the first");
        holds.change(&archive(7, false)).expect("it is the same");
        let known = ArchiveId(7);
        let other = OperatorRefusal::OtherArchive { consumer: "archive".to_owned(), known };
        assert_eq!(holds.change(&archive(8, true)), Err(other.clone()));
        holds.change(&no_archive(LOG, true)).expect("it can be");
        assert_eq!(holds.change(&archive(8, true)), Err(other), "marks are left of it");
        holds.change(&no_archive(LOG, false)).expect("it can be");
        assert_eq!(holds, RetentionHolds::default());
        holds.change(&archive(8, true)).expect("it is the first again");
    }

    #[test]
    fn a_partition_is_kept_until_its_archives_are_registered_there() {
        let mut holds = RetentionHolds::default();
        let is_kept =
            |holds: &RetentionHolds, registered: &str| holds.keep_all(LOG, |one| one == registered);
        assert!(!is_kept(&holds, "audit"), "there are no terms");
        holds.change(&archive(7, false)).expect("it is the first");
        assert!(!is_kept(&holds, "audit"), "it is wanted where it is registered");
        holds.change(&archive(7, true)).expect("it is the same");
        holds.change(&archive(7, false)).expect("it is the same");
        assert!(is_kept(&holds, "audit") && !is_kept(&holds, "archive"));
        holds.change(&no_archive(LOG, true)).expect("it can be");
        assert!(!is_kept(&holds, "audit"));
    }

    #[test]
    fn logs_that_are_made_later_are_kept_as_well() {
        let mut holds = RetentionHolds::default();
        let made = LogId(9);
        let consumer = "archive".to_owned();
        let archive = ArchiveId(7);
        let change = HoldsChange::ArchiveNewLogs { consumer, archive };
        holds.change(&change).expect("it is the first");
        assert!(holds.keep_all(made, |_| false) && !holds.keep_all(made, |_| true));
        assert_eq!(holds.archives(made)["archive"].archive, archive);
        let mut restored = RetentionHolds::default();
        restored.change(&HoldsChange::Recall { terms: holds.clone() }).expect("it can be");
        assert_eq!(restored, holds);
        holds.change(&no_archive(made, false)).expect("it can be");
        assert_eq!(holds, RetentionHolds::default());
    }

    #[test]
    fn the_claim_of_a_command_never_becomes_that_of_the_nodes() {
        let mut holds = RetentionHolds::default();
        for (name, id) in [(ARCHIVE_HOLD, 7), (ARCHIVE_CONSUMER, 8)] {
            let consumer = name.to_owned();
            let archive = ArchiveId(id);
            holds.change(&HoldsChange::ArchiveNewLogs { consumer, archive }).expect("it is new");
        }
        for name in [ARCHIVE_HOLD, ARCHIVE_CONSUMER] {
            let log = LOG;
            let consumer = name.to_owned();
            let is_registered = false;
            holds
                .change(&HoldsChange::NoArchive { log, consumer, is_registered })
                .expect("it can be");
            assert_eq!(holds.archive_hold(), ARCHIVE_HOLD);
        }
        assert_eq!(holds, RetentionHolds::default());
    }

    #[test]
    fn forks_are_remembered_up_to_a_number() {
        let point = |to| ForkPoint { from: Fork(to - 1), to: Fork(to), at: Mark::NONE };
        let mut holds = RetentionHolds::default();
        for partition in 0..2 * MOST_FORKS as u32 {
            holds.fork(PartitionId(partition), point(1));
            holds.fork(PartitionId(0), point(u64::from(partition) + 2));
        }
        assert_eq!(holds.forks.values().map(Forks::count).sum::<usize>(), MOST_FORKS);
    }

    #[test]
    fn logs_are_held_until_they_are_confirmed() {
        let mut holds = RetentionHolds::default();
        let logs = [LogId(0), LogId(2)].into();
        holds.change(&HoldsChange::Hold { logs }).expect("it can be");
        assert!(holds.keep_all(LogId(0), |_| true) && !holds.keep_all(LogId(1), |_| true));
        holds.change(&HoldsChange::Confirm { log: LogId(0) }).expect("it can be");
        assert_eq!((holds.of(LogId(0)), holds.losses()), (None, 1));
        assert!(holds.of(LogId(2)).is_some_and(|holds| holds.is_held));
        holds.change(&HoldsChange::Forget { log: LogId(2) }).expect("it can be");
        assert_eq!(holds.of(LogId(2)), None);
    }
}
