//! Decides whether committed offsets belong to the current history of their partitions.

use waltz_client::operator::LogId;
use waltz_client::{CreationId, Mark, TransactionId};
use waltz_core::cluster::kafka::{
    CommittedOffset, FencingToken, GroupOffsets, KafkaView, MAX_OFFSET_METADATA,
};
use waltz_core::planted::Planted;

use super::coordinator::Observed;
use super::{Membership, Offset};
use crate::caller::Topics;
use crate::error::{ErrorCode, Result};
use crate::planted::KafkaBug;

/// The error for an offset of another history. Clients neither retry it nor apply `auto.offset.reset`.
pub(super) const OTHER_HISTORY: ErrorCode = ErrorCode::PolicyViolation;

/// What the cluster metadata has of one group in one topic.
#[derive(Debug)]
pub(super) struct Stored<'a> {
    group: &'a str,
    pub(super) topic: &'a str,
    topics: Topics,
    logs: Vec<CreationId>,
    entry: Option<GroupOffsets>,
    /// The last write that is known.
    pub(super) token: Option<FencingToken>,
    planted: Planted,
}

impl<'a> Stored<'a> {
    /// Fails if the caller may not read the topic, or if neither the topic nor offsets under its name exist.
    pub(super) fn new(
        mut view: KafkaView,
        group: &'a str,
        topic: &'a str,
        planted: Planted,
    ) -> Result<Self> {
        let topics = Topics::take_from(&mut view);
        let entry =
            view.groups.into_iter().find(|entry| entry.group == group && entry.topic == topic);
        if entry.is_none() {
            topics.get(topic)?;
        }
        let logs = topics.logs(topic);
        let token = entry.as_ref().map(|entry| entry.token);
        Ok(Self { group, topic, topics, logs, entry, token, planted })
    }

    pub(super) fn observed(&self) -> Observed<'_> {
        Observed { topic: self.topic, logs: &self.logs, token: self.token }
    }

    /// The log that has the topic's name.
    pub(super) fn log(&self) -> Option<LogId> {
        self.topics.get(self.topic).ok().map(|topic| topic.log)
    }

    pub(super) fn has_offset(&self, partition: u32) -> bool {
        self.entry.as_ref().is_some_and(|entry| entry.offsets.contains_key(&partition))
    }

    /// A group's retention hold stands in for a missing offset, because the hold belongs to the log and not to its name.
    fn committed(&self, partition: u32) -> Option<&CommittedOffset> {
        self.entry.as_ref().and_then(|entry| entry.offsets.get(&partition)).or_else(|| {
            let holds =
                &self.topics.get(self.topic).ok()?.partitions.get(partition as usize)?.holds;
            holds.iter().find(|(group, _)| group == self.group).map(|(_, hold)| hold)
        })
    }

    /// Returns the offset at which the group resumes, if it has one.
    pub(super) fn offset(&self, partition: u32) -> Result<Option<Offset>> {
        let Some(CommittedOffset { mark, log, metadata }) = self.committed(partition) else {
            return Ok(None);
        };
        // Some clients take UNKNOWN_TOPIC_OR_PARTITION for "no offset", and the log may yet be restored.
        let epochs = self.topics.epochs(self.topic, partition).map_err(|_| OTHER_HISTORY)?;
        if epochs.lineage.translated(*log, *mark) < *mark
            && !self.planted.has(KafkaBug::OffsetOfOtherHistory)
        {
            return Err(OTHER_HISTORY);
        }
        Ok(Some(Offset {
            offset: mark.count() as i64,
            epoch: epochs.current(),
            metadata: metadata.clone(),
        }))
    }

    /// Returns what a commit stores. Only a commit from outside the group replaces an offset of another history.
    pub(super) fn accept(
        &self,
        who: &Membership,
        partition: u32,
        offset: &Offset,
    ) -> Result<Option<CommittedOffset>> {
        let epochs = self.topics.epochs(self.topic, partition)?;
        if offset.metadata.len() > MAX_OFFSET_METADATA {
            return Err(ErrorCode::OffsetMetadataTooLarge);
        }
        if who.generation >= 0 {
            self.offset(partition)?;
        }
        // Some tools reset a group by committing a negative offset.
        let Ok(next) = u64::try_from(offset.offset) else { return Ok(None) };
        let mark = Mark::before(TransactionId(next));
        // Several clients send 0 where they have no epoch.
        if offset.epoch > 0 && epochs.divergence(offset.epoch).is_some_and(|shared| shared < mark) {
            return Err(OTHER_HISTORY);
        }
        Ok(Some(CommittedOffset {
            mark,
            log: epochs.lineage.log(),
            metadata: offset.metadata.clone(),
        }))
    }
}
