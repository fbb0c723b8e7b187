//! Advances the counters in the cluster metadata after an unsafe recovery of the metadata log. The recovery may have
//! lost the newest writes, and numbers that those writes allocated must not be allocated again.

use waltz_protocol::cluster::{HoldsChange, Logs, RESTORED, RetentionHolds};
use waltz_protocol::coordinator::{Key, Revision, Versioned};
use waltz_protocol::id::{Epoch, Fork, Generation, LogId};

use crate::metadata::{Assignment, MetadataEntry, Name, Survived};

/// Returns the entries to write after the metadata log has forked, or none if this fork was already handled. They raise
/// the counters far enough that no number is reused, and suspend automatic trimming of each log until an operator
/// confirms its settings.
pub fn bump_counters<'a>(
    left: impl Iterator<Item = (&'a Key, &'a Versioned)>,
    fork: Fork,
) -> Vec<MetadataEntry> {
    let mut entries = Vec::new();
    let mut logs = Logs::default();
    let mut holds = RetentionHolds::default();
    let mut logs_revision = Revision::default();
    let left = left.filter_map(|(key, now)| {
        Some((MetadataEntry::decode(Name::parse(key)?, &now.value).ok()?, now.revision))
    });
    for (entry, revision) in left {
        match entry {
            MetadataEntry::Epoch(partition, Epoch(last)) => {
                entries.push(MetadataEntry::Epoch(partition, Epoch(last.saturating_add(RESTORED))));
            }
            MetadataEntry::Assignment(partition, Assignment { server, generation }) => {
                let generation = Generation(generation.0.saturating_add(RESTORED));
                entries
                    .push(MetadataEntry::Assignment(partition, Assignment { server, generation }));
            }
            MetadataEntry::Logs(known) => (logs, logs_revision) = (known, revision),
            MetadataEntry::Terms(known) => holds = known,
            _ => {}
        }
    }
    let held = logs.iter().map(|(log, _)| log).chain([LogId::DEFAULT]).collect();
    entries.push(MetadataEntry::Survived(Survived {
        fork: holds.metadata_fork(),
        revision: logs_revision,
    }));
    if !holds.set_metadata_fork(fork) {
        return Vec::new();
    }
    // Holding logs is a change that can't be refused.
    if holds.change(&HoldsChange::SuspendTrimming { logs: held }).is_ok() {
        entries.push(MetadataEntry::Terms(holds));
    }
    logs.bump_last_id();
    entries.push(MetadataEntry::Logs(logs));
    entries
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use waltz_protocol::cluster::{Log, LogSettings};
    use waltz_protocol::id::{NodeId, PartitionId};

    use super::*;

    #[test]
    fn no_number_is_given_out_twice_and_nothing_is_trimmed() {
        let partition = PartitionId(3);
        let settings = LogSettings::default();
        let log = |name: &str| Log {
            name: name.to_owned(),
            partitions: 1,
            replicas: 1,
            settings: settings.clone(),
        };
        let mut logs = Logs::default();
        let orders = logs.create(log("orders")).expect("there is room");
        let assignment = Assignment { server: NodeId(1), generation: Generation(7) };
        let left = [
            MetadataEntry::Epoch(partition, Epoch(9)),
            MetadataEntry::Assignment(partition, assignment),
            MetadataEntry::Logs(logs),
        ];
        let entry = |metadata_entry: &MetadataEntry| {
            let value: Bytes = metadata_entry.value();
            (metadata_entry.name().key(), Versioned { revision: Revision(1), value, lease: None })
        };
        let left = left.each_ref().map(entry);
        assert_eq!(bump_counters(left.iter().map(|(key, value)| (key, value)), Fork::NONE), []);
        let entries = bump_counters(left.iter().map(|(key, value)| (key, value)), Fork(7));
        assert_eq!(entries.len(), 5, "{entries:?}");
        for metadata_entry in entries {
            match metadata_entry {
                MetadataEntry::Epoch(_, epoch) => assert!(epoch > Epoch(1 << 30)),
                MetadataEntry::Assignment(_, now) => {
                    assert!(now.server == NodeId(1) && now.generation > Generation(1 << 30));
                }
                MetadataEntry::Logs(mut logs) => {
                    assert!(logs.create(log("new")).is_ok_and(|id| id > LogId(1000)));
                }
                MetadataEntry::Terms(holds) => {
                    let is_held = |log| holds.of(log).is_some_and(|holds| holds.is_unconfirmed);
                    assert!(is_held(orders) && is_held(LogId::DEFAULT));
                }
                MetadataEntry::Survived(survived) => assert_eq!(survived.revision, Revision(1)),
                other => panic!("{other:?}"),
            }
        }
    }
}
