//! The metadata of named logs (like Kafka topics), which exist in addition to the log `default`.
//!
//! All named logs are stored in one metadata entry, which keeps names and ids unique. The id of a deleted log is
//! remembered and never reused: nodes delete a log's data only if the log is known to be deleted.
//!
//! After a rename or deletion, the old name is reserved for a while. A node with stale metadata may still serve the old
//! log under it, so appends meant for a new log of that name would go to the old log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::cluster::{MAX_PARTITIONS, MAX_REPLICAS, OperatorRefusal};
use crate::id::{DEFAULT_LOG, LogId, PartitionId};
use crate::text::lists::LogNames;

/// The most named logs that a cluster has at a time.
pub const MAX_LOGS: usize = 1000;
/// The longest name of a log, in bytes.
pub const MAX_LOG_NAME: usize = 64;
/// The name that stands for all logs: an operator's tools see the partitions of all of them.
pub const ALL_LOGS: &str = "*";
/// The same for a restore: nodes refuse its admin requests once the cluster has stopped being a copy of an archive.
pub const ALL_LOGS_OF_COPY: &str = "*copy";
/// The names of staging logs begin with this, which no other name can. A restore of one log fills a staging log, which
/// takes no appends, and then renames it. So applications never see a partly restored log.
pub const STAGING_PREFIX: &str = "restoring~";

/// A named log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Log {
    /// Its name: letters, digits, `.`, `-` and `_`.
    pub name: String,
    /// The partition count, which can only increase.
    pub partitions: u32,
    /// How many replicas each has when it is created.
    pub replicas: u32,
    /// The log's retention, quota and region.
    pub settings: LogSettings,
}

impl Log {
    /// Whether a restore is still filling it.
    pub fn is_staging(&self) -> bool {
        self.name.starts_with(STAGING_PREFIX)
    }
}

/// The changeable settings of a log. A setting that is `None` falls back to the nodes' configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LogSettings {
    /// The approximate number of bytes to retain per partition.
    pub retain_bytes: Option<u64>,
    /// Transactions older than this are trimmed.
    pub retain_age: Option<Duration>,
    /// The approximate size of a replica's records, in bytes, above which its partition refuses appends.
    pub quota_bytes: Option<u64>,
    /// The region in which the log's partitions are served, while a live server is available there.
    pub region: Option<String>,
}

/// A change to a log. Fields that are `None` stay unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogChange {
    /// The new name.
    pub name: Option<String>,
    /// The new, higher partition count.
    pub partitions: Option<u32>,
    /// The new settings, which replace all previous settings.
    pub settings: Option<LogSettings>,
}

/// A rename that an unsafe recovery of the cluster metadata has lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rename {
    pub log: LogId,
    pub from: String,
    pub to: String,
}

/// Why a client can't use the log that it named.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum LogRefusal {
    /// The node that was asked knows none of this name.
    #[error("there is no such log")]
    Unknown,
    /// It was deleted.
    #[error("the log was deleted")]
    Deleted,
    /// It has another name by now, and the client wanted it only under this one.
    #[error("the log was renamed")]
    Renamed,
}

/// The named logs, and the numbers of those that were deleted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Logs {
    /// The last number that was given to a log.
    last: LogId,
    /// Ascending ranges with a gap between any two, both ends included.
    deleted: Vec<(LogId, LogId)>,
    logs: BTreeMap<LogId, Log>,
    /// Names that logs gave up, under which some node may still serve them.
    former: BTreeSet<String>,
}

impl Logs {
    /// All of them, by number.
    pub fn iter(&self) -> impl Iterator<Item = (LogId, &Log)> {
        self.logs.iter().map(|(id, log)| (*id, log))
    }

    /// The log of this number.
    pub fn get(&self, id: LogId) -> Option<&Log> {
        self.logs.get(&id)
    }

    /// The log of this name.
    pub fn find(&self, name: &str) -> Option<(LogId, &Log)> {
        self.iter().find(|(_, log)| log.name == name)
    }

    /// What they are called.
    pub fn names(&self) -> LogNames {
        self.iter().map(|(id, log)| (id, log.name.clone())).collect()
    }

    /// Whether a log of this number was deleted.
    pub fn is_deleted(&self, id: LogId) -> bool {
        self.deleted.iter().any(|(first, last)| (*first..=*last).contains(&id))
    }

    /// The names that logs gave up and that can't be used again yet.
    pub fn former_names(&self) -> &BTreeSet<String> {
        &self.former
    }

    /// These names can be used again.
    pub fn free_names(&mut self, names: &BTreeSet<String>) {
        self.former.retain(|name| !names.contains(name));
    }

    /// Whether any log was ever deleted.
    pub fn has_deleted(&self) -> bool {
        !self.deleted.is_empty()
    }

    /// How many partitions they have together.
    pub fn partitions(&self) -> u32 {
        self.logs.values().map(|log| log.partitions).sum()
    }

    /// Adds a log.
    ///
    /// # Errors
    /// When it can't be, or there is one of its name.
    pub fn create(&mut self, log: Log) -> Result<LogId, OperatorRefusal> {
        self.check_name(&log.name)?;
        self.insert(log)
    }

    /// Adds a staging log.
    pub fn stage(&mut self, log: Log) -> Result<LogId, OperatorRefusal> {
        if !log.name.strip_prefix(STAGING_PREFIX).is_some_and(is_log_name) {
            return Err(OperatorRefusal::LogName { most: MAX_LOG_NAME as u32 });
        }
        self.check_free(&log.name)?;
        self.insert(log)
    }

    fn insert(&mut self, log: Log) -> Result<LogId, OperatorRefusal> {
        if self.last >= LogId::LAST {
            return Err(OperatorRefusal::TooManyLogs { most: LogId::LAST.0 });
        }
        if self.logs.len() >= MAX_LOGS {
            return Err(OperatorRefusal::TooManyLogs { most: MAX_LOGS as u32 });
        }
        self.last = LogId(self.last.0 + 1);
        self.logs.insert(self.last, log);
        Ok(self.last)
    }

    /// Adds a log under the number that its original has in another cluster.
    ///
    /// # Errors
    /// As [`Self::create`], and when a log has had this number or a higher one.
    pub fn create_as(&mut self, id: LogId, log: Log) -> Result<(), OperatorRefusal> {
        if id <= self.last {
            let reason = format!("this cluster has already used log id {}", id.0);
            return Err(OperatorRefusal::Refused { reason });
        }
        self.last = LogId(id.0 - 1);
        self.create(log).map(drop)
    }

    /// Changes a log.
    ///
    /// # Errors
    /// When there is none of this name, or it can't be changed so.
    pub fn alter(&mut self, name: &str, change: &LogChange) -> Result<(), OperatorRefusal> {
        let (id, log) = self.find(name).ok_or_else(|| unknown(name))?;
        let mut log = log.clone();
        if let Some(name) = change.name.as_ref().filter(|name| **name != log.name) {
            self.check_name(name)?;
            self.former.insert(std::mem::replace(&mut log.name, name.clone()));
        }
        if let Some(count) = change.partitions {
            if count < log.partitions {
                let now = log.partitions;
                return Err(OperatorRefusal::NotMorePartitions { count, now });
            }
            log.partitions = count;
        }
        if let Some(settings) = &change.settings {
            log.settings.clone_from(settings);
        }
        self.logs.insert(id, log);
        Ok(())
    }

    /// Deletes the log of this name, if it still is the one of this number.
    ///
    /// # Errors
    /// When there is no such log.
    pub fn delete(&mut self, name: &str, id: LogId) -> Result<(), OperatorRefusal> {
        let is_it = self.find(name).is_some_and(|(found, _)| found == id);
        if !is_it {
            return Err(unknown(name));
        }
        self.logs.remove(&id);
        self.former.insert(name.to_owned());
        self.deleted.push((id, id));
        self.join_deleted();
        Ok(())
    }

    /// Merges in what an on-disk copy has and the metadata lacks: deletions, logs, and the names and settings of logs
    /// that were restored without a name.
    pub fn recall(&mut self, remembered: &Self) {
        if remembered.last > self.last {
            self.last = remembered.last;
            self.bump_last_id();
        }
        self.deleted.extend(&remembered.deleted);
        self.join_deleted();
        // Deleted logs go first, because a newer log may have one of their names.
        let deleted = std::mem::take(&mut self.deleted);
        self.logs.retain(|id, _| !deleted.iter().any(|(first, last)| (first..=last).contains(&id)));
        self.deleted = deleted;
        for (id, log) in &remembered.logs {
            if self.is_deleted(*id) {
                continue;
            }
            let is_free = self.find(&log.name).is_none_or(|(other, _)| other == *id);
            let name = if is_free { log.name.clone() } else { placeholder(*id) };
            let known = self
                .logs
                .entry(*id)
                .or_insert_with(|| Log { name: placeholder(*id), ..log.clone() });
            let partitions = known.partitions.max(log.partitions);
            if known.name == placeholder(*id) {
                *known = Log { name, ..log.clone() };
            }
            known.partitions = partitions;
        }
    }

    /// Renames logs all at once, so that they can exchange names. A rename applies only if the log still has the name
    /// that it starts from, and no log keeps the name that it leads to.
    pub fn rename_all(&mut self, renames: &[Rename]) {
        let is_current = |one: &&Rename| self.get(one.log).is_some_and(|log| log.name == one.from);
        let mut possible: Vec<_> = renames.iter().filter(is_current).collect();
        while let Some(blocked) = possible.iter().position(|one| {
            self.find(&one.to)
                .is_some_and(|(holder, _)| possible.iter().all(|other| other.log != holder))
        }) {
            possible.swap_remove(blocked);
        }
        for Rename { log, from, to } in possible {
            self.former.insert(from.clone());
            self.logs.entry(*log).and_modify(|log| log.name.clone_from(to));
        }
    }

    /// Adds the logs of `other` that are neither here nor deleted. One whose name is taken gets a placeholder.
    pub(crate) fn add_missing(&mut self, other: &Self) {
        for (id, log) in &other.logs {
            if !self.logs.contains_key(id) && !self.is_deleted(*id) {
                let is_free = self.find(&log.name).is_none();
                let name = if is_free { log.name.clone() } else { placeholder(*id) };
                self.logs.insert(*id, Log { name, ..log.clone() });
                self.last = self.last.max(*id);
            }
        }
    }

    /// Those logs alone of which this holds, and all that were deleted.
    #[must_use]
    pub fn only(&self, holds: impl Fn(LogId, &Log) -> bool) -> Self {
        let logs = self.logs.iter().filter(|(id, log)| holds(**id, log));
        Self { logs: logs.map(|(id, log)| (*id, log.clone())).collect(), ..self.clone() }
    }

    /// Skips far ahead in log ids after a metadata loss, because lost writes may have allocated some.
    pub fn bump_last_id(&mut self) {
        const BUMP: u32 = 1 << 10;
        self.last = LogId((self.last.0 + BUMP).min(LogId::LAST.0));
    }

    fn join_deleted(&mut self) {
        self.deleted.sort_unstable();
        self.deleted.dedup_by(|next, range| {
            let touches = next.0.0 <= range.1.0.saturating_add(1);
            if touches {
                range.1 = range.1.max(next.1);
            }
            touches
        });
    }

    /// Gives a coordinator that lost everything the logs back whose partitions are on disks. Nobody knows
    /// what they were called. Numbers go on far above: disks that are away may have more of them.
    pub fn restored(partitions: impl Iterator<Item = PartitionId>, replicas: u32) -> Self {
        let mut logs = Self::default();
        for partition in partitions.filter(|one| one.log() != LogId::DEFAULT) {
            let id = partition.log();
            let log = logs.logs.entry(id).or_insert_with(|| Log {
                name: placeholder(id),
                partitions: 0,
                replicas,
                settings: LogSettings::default(),
            });
            log.partitions = log.partitions.max(partition.within_log().0 + 1);
            logs.last = logs.last.max(id);
        }
        if !logs.logs.is_empty() {
            logs.bump_last_id();
        }
        logs
    }

    fn check_name(&self, name: &str) -> Result<(), OperatorRefusal> {
        if !is_log_name(name) {
            return Err(OperatorRefusal::LogName { most: MAX_LOG_NAME as u32 });
        }
        self.check_free(name)
    }

    fn check_free(&self, name: &str) -> Result<(), OperatorRefusal> {
        if self.find(name).is_some() {
            return Err(OperatorRefusal::LogExists { name: name.to_owned() });
        }
        match self.former.contains(name) {
            true => Err(OperatorRefusal::FormerLogName { name: name.to_owned() }),
            false => Ok(()),
        }
    }
}

/// What a log is called whose name nobody knows.
pub fn placeholder(id: LogId) -> String {
    format!("restored-{}", id.0)
}

/// Whether a new log may have this name. A log that 0.1.0 (e7d34bb) created may be called
/// `.` or `..`, which no path can name: browsers and `curl` leave them out.
pub fn is_log_name(name: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    (1..=MAX_LOG_NAME).contains(&name.len())
        && name.bytes().all(is_valid)
        && ![DEFAULT_LOG, ".", ".."].contains(&name)
}

/// Whether a log can have so many partitions of so many replicas, beside `others`.
pub fn check_size(partitions: u32, replicas: u32, others: u32) -> Result<(), OperatorRefusal> {
    if partitions == 0 || partitions.saturating_add(others) > MAX_PARTITIONS {
        let most = MAX_PARTITIONS.saturating_sub(others);
        return Err(OperatorRefusal::PartitionCount { count: partitions, most });
    }
    match replicas {
        0 => Err(OperatorRefusal::NoReplicas),
        1..=MAX_REPLICAS => Ok(()),
        count => Err(OperatorRefusal::TooManyReplicas { count, most: MAX_REPLICAS }),
    }
}

pub fn unknown(name: &str) -> OperatorRefusal {
    OperatorRefusal::UnknownLog { name: name.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(name: &str) -> Log {
        let settings = LogSettings::default();
        Log { name: name.to_owned(), partitions: 2, replicas: 1, settings }
    }

    fn with(names: &[&str]) -> Logs {
        let mut logs = Logs::default();
        for name in names {
            logs.create(log(name)).expect("there is room");
        }
        logs
    }

    #[test]
    fn a_deleted_logs_number_is_not_used_again() {
        let mut logs = with(&["a", "b"]);
        assert_eq!(logs.delete("b", LogId(1)), Err(unknown("b")), "that one is a");
        assert_eq!(logs.delete("b", LogId(2)), Ok(()));
        let kept_back = OperatorRefusal::FormerLogName { name: "b".to_owned() };
        assert_eq!(logs.create(log("b")), Err(kept_back));
        logs.free_names(&logs.former_names().clone());
        assert_eq!(logs.create(log("b")), Ok(LogId(3)));
        assert_eq!(logs.delete("b", LogId(2)), Err(unknown("b")), "it is another one by now");
        assert!(logs.is_deleted(LogId(2)) && !logs.is_deleted(LogId(3)));
    }

    #[test]
    fn deleted_logs_are_remembered_in_as_few_ranges_as_they_take() {
        let names = ["a", "b", "c", "d", "e", "f"];
        let range = |first, last| (LogId(first), LogId(last));
        let expected = [
            (3, vec![range(3, 3)]),
            (5, vec![range(3, 3), range(5, 5)]),
            (1, vec![range(1, 1), range(3, 3), range(5, 5)]),
            (4, vec![range(1, 1), range(3, 5)]),
            (2, vec![range(1, 5)]),
            (6, vec![range(1, 6)]),
        ];
        let mut logs = with(&names);
        for (id, deleted) in expected {
            logs.delete(names[id as usize - 1], LogId(id)).expect("it is there");
            assert_eq!(logs.deleted, deleted, "after {id}");
            assert!(logs.is_deleted(LogId(id)));
        }
    }

    #[test]
    fn a_cluster_without_numbers_is_not_told_to_delete_a_log() {
        let mut logs = Logs { last: LogId(LogId::LAST.0 - 1), ..Logs::default() };
        assert_eq!(logs.create(log("a")), Ok(LogId::LAST));
        let refusal = logs.create(log("b")).unwrap_err().to_string();
        assert!(refusal.contains("has used all 262142 log ids"), "{refusal}");
    }

    #[test]
    fn a_name_is_given_once() {
        let mut logs = with(&["a"]);
        assert_eq!(logs.create(log("a")), Err(OperatorRefusal::LogExists { name: "a".to_owned() }));
        let long = "a".repeat(MAX_LOG_NAME + 1);
        for name in ["", "a b", "a/b", "*", "ä", ".", "..", DEFAULT_LOG, &long] {
            let refused = Err(OperatorRefusal::LogName { most: MAX_LOG_NAME as u32 });
            assert_eq!(logs.create(log(name)), refused, "{name:?}");
        }
        assert!(is_log_name("...") && is_log_name(".a"));
        let rename = |name: &str| LogChange {
            name: Some(name.to_owned()),
            partitions: None,
            settings: None,
        };
        logs.create(log("b")).expect("there is room");
        assert!(logs.alter("b", &rename("a")).is_err());
        assert_eq!(logs.alter("b", &rename("c")), Ok(()));
        assert_eq!(logs.find("c").map(|(id, _)| id), Some(LogId(2)));
        let kept_back = OperatorRefusal::FormerLogName { name: "b".to_owned() };
        assert_eq!(logs.alter("a", &rename("b")), Err(kept_back), "it was another log's just now");
    }

    #[test]
    fn disks_remember_names_settings_and_deletions() {
        let mut before = Logs::default();
        for name in ["orders", "payments", "audit"] {
            before.create(log(name)).expect("there is room");
        }
        before.delete("payments", LogId(2)).expect("it is there");
        let settings = LogSettings { retain_bytes: Some(7), ..LogSettings::default() };
        let change = LogChange { name: None, partitions: None, settings: Some(settings.clone()) };
        before.alter("orders", &change).expect("it can be");
        let ids = [1, 2].map(|log| PartitionId::of(LogId(log), 0));
        let mut restored = Logs::restored(ids.into_iter(), 3);
        restored.recall(&before);
        let names: Vec<_> = restored.iter().map(|(id, log)| (id.0, log.name.as_str())).collect();
        assert_eq!(names, [(1, "orders"), (3, "audit")]);
        assert_eq!(restored.get(LogId(1)).map(|log| &log.settings), Some(&settings));
        assert!(restored.is_deleted(LogId(2)));
        let known = restored.clone();
        restored.recall(&before);
        assert_eq!(restored, known, "it is all there");
        assert!(restored.create(log("new")).is_ok_and(|id| id > LogId(1000)));
    }

    #[test]
    fn a_log_that_no_path_can_name_can_be_renamed_and_deleted() {
        let settings = LogSettings::default();
        let former = Log { name: "..".to_owned(), partitions: 1, replicas: 1, settings };
        let mut logs = with(&["a"]);
        logs.logs.insert(LogId(7), former);
        assert_eq!(logs.find("..").map(|(id, _)| id), Some(LogId(7)));
        let more = LogChange { name: None, partitions: Some(2), settings: None };
        assert_eq!(logs.alter("..", &more), Ok(()));
        let mut renamed = logs.clone();
        let change = LogChange { name: Some("b".to_owned()), ..more };
        assert_eq!(renamed.alter("..", &change), Ok(()));
        assert_eq!(renamed.find("b").map(|(id, _)| id), Some(LogId(7)));
        assert_eq!(logs.delete("..", LogId(7)), Ok(()));
    }

    #[test]
    fn what_is_on_disks_gives_logs_back() {
        let ids = [(0, 0), (3, 1), (3, 0), (7, 0)];
        let ids = ids.map(|(log, number)| PartitionId::of(LogId(log), number));
        let mut logs = Logs::restored(ids.into_iter(), 3);
        let sizes: Vec<_> = logs.iter().map(|(id, log)| (id.0, log.partitions)).collect();
        assert_eq!(sizes, [(3, 2), (7, 1)]);
        assert!(logs.create(log("new")).is_ok_and(|id| id > LogId(1000)));
    }
}
