//! The committed offsets of one consumer group in one topic, and the fencing of their writers.
//!
//! They are stored under the topic's name, so they outlive a log that is deleted or replaced. Each offset has the
//! identity of the log that it refers to.
//!
//! During a failover, two listeners can both believe that they coordinate a group. So a coordinator first takes the
//! entry over by compare-and-set, and only the last one that did so can write.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::cluster::OperatorRefusal;
use crate::codec::hash::stable_hash;
use crate::id::{CreationId, LogId, Mark};

/// The longest name of a consumer group, in bytes.
pub const MAX_GROUP_NAME: usize = 255;
/// The longest text that a consumer can commit with an offset, in bytes.
pub const MAX_OFFSET_METADATA: usize = 2048;

/// The metadata key of a [`GroupOffsets`]: the hash of the topic's name, followed by the hash of the group's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupKey(pub u64);

impl GroupKey {
    pub fn new(topic: &str, group: &str) -> Self {
        Self::of_hashes(name_hash(topic), name_hash(group))
    }

    pub(super) fn of_hashes(topic: u32, group: u32) -> Self {
        Self(u64::from(topic) << 32 | u64::from(group))
    }

    pub fn all_of(topic: &str) -> RangeInclusive<Self> {
        let first = u64::from(name_hash(topic)) << 32;
        Self(first)..=Self(first | u64::from(u32::MAX))
    }
}

pub(super) fn name_hash(name: &str) -> u32 {
    stable_hash(name.bytes()) as u32
}

/// Identifies one write of a group coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FencingToken {
    /// Chosen at random whenever a listener begins to coordinate the group.
    pub term: u64,
    /// Orders the writes of one term. Where offsets expire, listeners raise it to the wall time in microseconds to
    /// record that the group is in use.
    pub sequence: u64,
}

/// A group's position in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedOffset {
    /// What the group has consumed. Kafka's offset is [`Mark::count`].
    pub mark: Mark,
    /// The identity of the log that `mark` refers to.
    pub log: CreationId,
    /// The consumer's own text.
    pub metadata: String,
}

/// The committed offsets of one group in one topic.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GroupOffsets {
    /// The group's name.
    pub group: String,
    /// The topic's name.
    pub topic: String,
    /// The log that had this name at the last write.
    pub log: LogId,
    /// The last write.
    pub token: FencingToken,
    /// The offsets by partition number.
    pub offsets: BTreeMap<u32, CommittedOffset>,
}

/// A coordinator's write to a [`GroupOffsets`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupChange {
    /// The group's name.
    pub group: String,
    /// The topic's name.
    pub topic: String,
    /// Identifies this write.
    pub token: FencingToken,
    /// What it does.
    pub action: GroupAction,
}

/// What a [`GroupChange`] does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupAction {
    /// Fences the previous coordinator, if this is still the last write. `None` expects that there is no entry.
    TakeOver(Option<FencingToken>),
    /// Sets or deletes the offsets of partitions. An empty list only fences the earlier writes of the same term.
    Set(Vec<(u32, Option<CommittedOffset>)>),
}

impl GroupChange {
    pub fn key(&self) -> GroupKey {
        GroupKey::new(&self.topic, &self.group)
    }

    /// Returns the entry after this write in a new term, which no coordinator has.
    pub fn force(
        &self,
        log: LogId,
        current: Option<GroupOffsets>,
    ) -> Result<GroupOffsets, OperatorRefusal> {
        let group = self.group.clone();
        let topic = self.topic.clone();
        let current = current.unwrap_or(GroupOffsets { group, topic, ..GroupOffsets::default() });
        let token = FencingToken { term: current.token.term.wrapping_add(1), sequence: 0 };
        Self { token, ..self.clone() }.apply(log, Some(GroupOffsets { token, ..current }))
    }

    /// Returns the entry after this write. Repeating the last write changes nothing.
    pub fn apply(
        &self,
        log: LogId,
        current: Option<GroupOffsets>,
    ) -> Result<GroupOffsets, OperatorRefusal> {
        if current.as_ref().is_some_and(|one| one.group != self.group || one.topic != self.topic) {
            let reason =
                "the group's name has the same hash as another group's: choose another name";
            return Err(OperatorRefusal::Refused { reason: reason.to_owned() });
        }
        match current.as_ref().map(|current| current.token) {
            Some(last) if last.term == self.token.term && last.sequence > self.token.sequence => {
                return Err(OperatorRefusal::Busy);
            }
            Some(last) if last.term == self.token.term => {}
            last if self.action == GroupAction::TakeOver(last) => {}
            _ => return Err(OperatorRefusal::GroupFenced),
        }
        let mut offsets = current.unwrap_or_default().offsets;
        if let GroupAction::Set(changes) = &self.action {
            for (partition, offset) in changes {
                match offset {
                    Some(offset) => offsets.insert(*partition, offset.clone()),
                    None => offsets.remove(partition),
                };
            }
        }
        let group = self.group.clone();
        let topic = self.topic.clone();
        Ok(GroupOffsets { group, topic, log, token: self.token, offsets })
    }
}

impl GroupOffsets {
    /// An upper bound on the size, stored or listed. Listings repeat the group's name for each partition.
    pub fn bytes(&self) -> usize {
        let offsets = self.offsets.values().map(|one| 24 + self.group.len() + one.metadata.len());
        80 + self.group.len() + self.topic.len() + offsets.sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_coordinator_writes_and_only_in_order() {
        let write = |term, sequence, action, current: Option<&GroupOffsets>| {
            let token = FencingToken { term, sequence };
            let change = GroupChange { group: "g".into(), topic: "t".into(), token, action };
            change.apply(LogId::DEFAULT, current.cloned())
        };
        let set = || GroupAction::Set(Vec::new());
        let fenced = Err(OperatorRefusal::GroupFenced);
        assert_eq!(write(1, 1, set(), None), fenced);
        let first = write(1, 1, GroupAction::TakeOver(None), None).unwrap();
        let later = write(1, 3, set(), Some(&first)).unwrap();
        assert_eq!(write(1, 3, set(), Some(&later)).as_ref(), Ok(&later));
        assert_eq!(write(1, 2, set(), Some(&later)), Err(OperatorRefusal::Busy));
        assert_eq!(write(2, 1, GroupAction::TakeOver(Some(first.token)), Some(&later)), fenced);
        let taken = write(2, 1, GroupAction::TakeOver(Some(later.token)), Some(&later)).unwrap();
        assert_eq!(write(1, 4, set(), Some(&taken)), fenced);
    }
}
