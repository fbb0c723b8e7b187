//! Bounds the cluster metadata that consumer groups use, so that the readers of one log can't crowd out others.

use std::cmp::Reverse;

use waltz_protocol::cluster::OperatorRefusal;
use waltz_protocol::cluster::kafka::{GroupKey, GroupOffsets};

use crate::metadata::schema::MetadataEntries;
use crate::metadata::{Directory, Edit};

/// The bytes for the groups of existing logs. Half is divided equally among logs, and half among partitions.
const SHARED_BYTES: usize = 1536 << 10;
/// The bytes for the groups of names that no log has now. Beyond this, the groups of the oldest logs are dropped.
const ORPHAN_BYTES: usize = 256 << 10;
/// The bound on all groups. Shares alone are no bound, because they shrink when logs are created.
const TOTAL_BYTES: usize = 2 << 20;
/// A topic's entries without offsets are dropped once there are this many, or half of its share is used.
const EMPTY_ENTRIES: usize = 128;

impl MetadataEntries {
    pub(crate) fn groups_of<'a>(
        &'a self,
        topic: &'a str,
    ) -> impl Iterator<Item = &'a GroupOffsets> {
        let all = self.groups.range(GroupKey::all_of(topic)).map(|(_, entry)| entry);
        all.filter(move |entry| entry.topic == topic)
    }

    /// Returns the bytes that a topic's groups use, and the bytes that they may use.
    fn group_usage(&self, topic: &str) -> (usize, usize) {
        let logs = self.logs.get(&());
        let named = logs.and_then(|logs| logs.find(topic)).map(|(_, log)| log.partitions);
        let own = named.or(self.cluster.get(&()).map(|cluster| cluster.partitions)).unwrap_or(0);
        let by_log = SHARED_BYTES / 2 / (1 + logs.map_or(0, |logs| logs.iter().count()));
        let by_partition = SHARED_BYTES / 2 / self.partitions.len().max(1) * own as usize;
        (self.groups_of(topic).map(GroupOffsets::bytes).sum(), by_log + by_partition)
    }

    /// Checks that an entry can be replaced by `next`. An entry that does not grow always fits.
    pub(crate) fn check_group_share(&self, next: &GroupOffsets) -> Result<(), OperatorRefusal> {
        let current = self.groups.get(&GroupKey::new(&next.topic, &next.group));
        let growth = next.bytes().saturating_sub(current.map_or(0, GroupOffsets::bytes));
        if growth == 0 {
            return Ok(());
        }
        let total = self.groups.values().map(GroupOffsets::bytes).sum();
        let limits =
            [("this log", self.group_usage(&next.topic)), ("all logs", (total, TOTAL_BYTES))];
        match limits.into_iter().find(|(_, (used, limit))| used + growth > *limit) {
            None => Ok(()),
            Some((whose, (_, limit))) => Err(OperatorRefusal::Refused {
                reason: format!(
                    "the consumer groups of {whose} have used their {limit} bytes of the cluster metadata: \
                     delete groups that are no longer needed"
                ),
            }),
        }
    }
}

/// Returns the edits that make room before a topic gets another group.
pub(crate) fn evictions(directory: &Directory, topic: &str) -> Vec<Edit> {
    let entries = &directory.entries;
    let (used, share) = entries.group_usage(topic);
    let mut dropped: Vec<_> =
        entries.groups_of(topic).filter(|one| one.offsets.is_empty()).collect();
    if dropped.len() < EMPTY_ENTRIES && used < share / 2 {
        dropped.clear();
    }
    let is_orphan = |one: &&GroupOffsets| {
        directory.topic_name(one.log) != Some(&one.topic)
            && directory.topic_log(&one.topic).is_none()
    };
    let mut orphans: Vec<_> = entries.groups.values().filter(is_orphan).collect();
    orphans.sort_by_key(|one| Reverse(one.log));
    let mut kept = 0;
    dropped.extend(orphans.into_iter().skip_while(|one| {
        kept += one.bytes();
        kept <= ORPHAN_BYTES
    }));
    let evict = |one: &GroupOffsets| Edit::EvictGroup {
        key: GroupKey::new(&one.topic, &one.group),
        token: one.token,
    };
    dropped.into_iter().map(evict).collect()
}

#[cfg(test)]
mod tests {
    use waltz_protocol::cluster::kafka::CommittedOffset;
    use waltz_protocol::id::{CreationId, LogId, Mark};

    use super::*;

    #[test]
    fn only_entries_without_offsets_and_those_of_the_oldest_deleted_logs_are_evicted() {
        let mut directory = Directory::default();
        let mut add = |topic: &str, log, group: usize, bytes: Option<usize>| {
            let offset = |bytes| {
                (
                    0,
                    CommittedOffset {
                        mark: Mark::NONE,
                        log: CreationId(1),
                        metadata: "m".repeat(bytes),
                    },
                )
            };
            let topic = topic.to_owned();
            let group = group.to_string();
            let offsets = bytes.map(offset).into_iter().collect();
            let entry =
                GroupOffsets { group, topic, log: LogId(log), offsets, ..GroupOffsets::default() };
            for edit in evictions(&directory, &entry.topic) {
                edit.apply(&mut directory.entries).unwrap();
            }
            directory.entries.groups.insert(GroupKey::new(&entry.topic, &entry.group), entry);
        };
        add("newer", 2, 0, Some(ORPHAN_BYTES / 2));
        add("older", 1, 0, Some(ORPHAN_BYTES / 2));
        add("default", 0, 0, Some(1));
        (1..=EMPTY_ENTRIES + 1).for_each(|group| add("default", 0, group, None));
        let mut left: Vec<_> = directory
            .entries
            .groups
            .values()
            .map(|one| format!("{}/{}", one.topic, one.group))
            .collect();
        left.sort();
        assert_eq!(left, ["default/0", "default/129", "newer/0"]);
    }
}
