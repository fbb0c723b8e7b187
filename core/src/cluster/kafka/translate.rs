//! Translates requests about consumer groups into metadata edits.

use super::share::evictions;
use super::{
    GROUP_HOLD_PREFIX, GROUP_PREFIX, GroupAction, GroupChange, GroupKey, MAX_GROUP_NAME,
    MAX_OFFSET_METADATA,
};
use crate::cluster::metadata::logs::unknown;
use crate::cluster::{Directory, Edit, OperatorRefusal};
use crate::id::PartitionId;

/// Returns the steps of a coordinator's write. The group's retention hold moves only after the offsets are stored.
pub(crate) fn change(
    directory: &Directory,
    change: GroupChange,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    if !(1..=MAX_GROUP_NAME).contains(&change.group.len()) {
        return Err(OperatorRefusal::ConsumerName { most: MAX_GROUP_NAME as u32 });
    }
    let stored = directory.facts.groups.get(&change.key()).map(|entry| entry.log);
    let log =
        directory.topic_log(&change.topic).or(stored).ok_or_else(|| unknown(&change.topic))?;
    let (mut marks, mut logs) = (Vec::new(), Vec::new());
    if let GroupAction::Set(offsets) = &change.action {
        let hold = format!("{GROUP_HOLD_PREFIX}{}", change.group);
        for (number, offset) in offsets {
            let (partition, Some(offset)) = (PartitionId::of(log, *number), offset) else {
                continue;
            };
            let lineage = directory
                .lineage(partition)
                .ok_or(OperatorRefusal::UnknownPartition { partition })?;
            if offset.metadata.len() > MAX_OFFSET_METADATA {
                let reason =
                    format!("an offset's metadata can have up to {MAX_OFFSET_METADATA} bytes");
                return Err(OperatorRefusal::Refused { reason });
            }
            if directory.consumers(partition).is_some_and(|all| all.applied(&hold).is_some()) {
                let (mark, log) =
                    (lineage.translated(offset.log, offset.mark), Some(lineage.log()));
                marks.push(Edit::MoveConsumer { partition, consumer: hold.clone(), mark });
                logs.push(Edit::ConsumerLog { partition, consumer: hold.clone(), log });
            }
        }
    }
    let room = if stored.is_none() { evictions(directory, &change.topic) } else { Vec::new() };
    Ok(vec![room, vec![Edit::Group { log, change }], marks, logs])
}

/// Returns the edit that deletes the offset which listings show as the consumer `name`.
pub(crate) fn remove(
    directory: &Directory,
    partition: PartitionId,
    name: String,
) -> Result<Edit, OperatorRefusal> {
    let mut groups = directory.group_offsets(partition).map(|(entry, _)| entry);
    let entry = groups.find(|entry| name.strip_prefix(GROUP_PREFIX) == Some(&entry.group));
    let entry = entry.ok_or(OperatorRefusal::UnknownConsumer { name })?;
    let key = GroupKey::new(&entry.topic, &entry.group);
    Ok(Edit::RemoveGroupOffset { key, partition: partition.within_log().0 })
}

/// The refusal of a request that sets a group's offset as if it were a registered consumer.
pub(crate) fn not_a_consumer() -> OperatorRefusal {
    let reason = "this name belongs to a Kafka consumer group: move it with `kafka-consumer-groups \
                  --reset-offsets`, or let it block trimming with `waltz consumer hold`";
    OperatorRefusal::Refused { reason: reason.to_owned() }
}
