//! Translates requests about consumer groups into metadata edits.

use waltz_protocol::cluster::kafka::{
    CommittedOffset, FencingToken, GROUP_HOLD_PREFIX, GROUP_PREFIX, GroupAction, GroupChange,
    MAX_GROUP_NAME, MAX_OFFSET_METADATA,
};
use waltz_protocol::cluster::{OperatorRefusal, OperatorRequest, unknown};
use waltz_protocol::id::{LogId, PartitionId};

use crate::metadata::kafka::share::evictions;
use crate::metadata::{Directory, Edit};

/// Returns the steps of a coordinator's write. The group's retention hold moves only after the offsets are stored.
pub(crate) fn change(
    directory: &Directory,
    change: GroupChange,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    let stored = directory.entries.groups.get(&change.key()).map(|entry| entry.log);
    let log =
        directory.topic_log(&change.topic).or(stored).ok_or_else(|| unknown(&change.topic))?;
    let offsets = match &change.action {
        GroupAction::Set(offsets) => &offsets[..],
        GroupAction::TakeOver(_) => &[],
    };
    let HoldSteps { marks, logs } = move_hold(directory, log, &change.group, offsets)?;
    let room = if stored.is_none() { evictions(directory, &change.topic) } else { Vec::new() };
    Ok(vec![room, vec![Edit::Group { log, change }], marks, logs])
}

/// The two steps that move a group's retention hold.
struct HoldSteps {
    /// Sets the hold's mark in each partition.
    marks: Vec<Edit>,
    /// Then records which log each of those marks belongs to.
    logs: Vec<Edit>,
}

/// Validates new offsets, and returns the steps that move the group's retention hold to them, if it has one.
fn move_hold(
    directory: &Directory,
    log: LogId,
    group: &str,
    offsets: &[(u32, Option<CommittedOffset>)],
) -> Result<HoldSteps, OperatorRefusal> {
    if !(1..=MAX_GROUP_NAME).contains(&group.len()) {
        return Err(OperatorRefusal::ConsumerName { most: MAX_GROUP_NAME as u32 });
    }
    let hold = format!("{GROUP_HOLD_PREFIX}{group}");
    let mut marks = Vec::new();
    let mut logs = Vec::new();
    for (number, offset) in offsets {
        let (partition, Some(offset)) = (PartitionId::of(log, *number), offset) else { continue };
        let lineage =
            directory.lineage(partition).ok_or(OperatorRefusal::UnknownPartition { partition })?;
        if offset.metadata.len() > MAX_OFFSET_METADATA {
            let reason = format!("an offset's metadata can have up to {MAX_OFFSET_METADATA} bytes");
            return Err(OperatorRefusal::Refused { reason });
        }
        if directory.consumers(partition).is_some_and(|all| all.applied(&hold).is_some()) {
            let mark = lineage.translated(offset.log, offset.mark);
            let log = Some(lineage.log());
            marks.push(Edit::MoveConsumer { partition, consumer: hold.clone(), mark });
            logs.push(Edit::ConsumerLog { partition, consumer: hold.clone(), log });
        }
    }
    Ok(HoldSteps { marks, logs })
}

/// Returns the steps of an admin's request that sets or removes a group's offset under the name that listings show.
pub(crate) fn reset(
    directory: &Directory,
    partition: PartitionId,
    group: &str,
    request: &OperatorRequest,
) -> Result<Vec<Vec<Edit>>, OperatorRefusal> {
    let known = directory.topic_name(partition.log()).zip(directory.lineage(partition));
    let (topic, lineage) = known.ok_or(OperatorRefusal::UnknownPartition { partition })?;
    let current = directory
        .group_offsets(partition)
        .find(|(entry, _)| entry.group == group)
        .map(|(_, offset)| offset);
    let mark = match *request {
        // A log that is restored alone keeps the offsets that are stored under its final name.
        _ if directory.is_staging(partition.log()) => return Ok(Vec::new()),
        OperatorRequest::AdvanceConsumer { mark, .. }
            if current.is_some_and(|now| now.mark >= mark) =>
        {
            return Ok(Vec::new());
        }
        OperatorRequest::AdvanceConsumer { mark, .. } => Some(mark),
        OperatorRequest::SetConsumer { mark, log, back_from, .. } => {
            if let Some(client) = log.filter(|log| lineage.translated(*log, mark) < mark) {
                return Err(OperatorRefusal::OtherLog { client, log: lineage.log() });
            }
            if let Some(now) = current.filter(|now| back_from != Some(now.mark)) {
                let other =
                    Some(now.log).filter(|log| lineage.translated(*log, now.mark) < now.mark);
                if other.is_some() || mark < now.mark {
                    return Err(OperatorRefusal::ConsumerAt { applied: now.mark, log: other });
                }
            }
            Some(mark)
        }
        _ if current.is_none() => {
            return Err(OperatorRefusal::UnknownConsumer {
                name: format!("{GROUP_PREFIX}{group}"),
            });
        }
        _ => None,
    };
    let offset =
        mark.map(|mark| CommittedOffset { mark, log: lineage.log(), metadata: String::new() });
    let log = partition.log();
    let offsets = vec![(partition.within_log().0, offset)];
    let HoldSteps { marks, logs } = move_hold(directory, log, group, &offsets)?;
    let group = group.to_owned();
    let topic = topic.to_owned();
    let token = FencingToken::default();
    let change = GroupChange { group, topic, token, action: GroupAction::Set(offsets) };
    Ok(vec![vec![Edit::ResetGroup { log, change }], marks, logs])
}
