//! Reads and writes a group's offsets in the cluster metadata, under the fencing tokens of `coordinator.rs`.

use std::time::Duration;

use waltz_client::{OperateError, OperatorRefusal, OperatorRequest};
use waltz_core::cluster::kafka::{
    CommittedOffset, FencingToken, GroupAction, GroupChange, KafkaView, Selection,
};
use waltz_core::planted::PlantedBug;

use super::coordinator::Purpose;
use super::history::{OTHER_HISTORY, Stored};
use super::service::no_coordinator;
use super::{GroupHandle, Membership, Offset};
use crate::caller::Topics;
use crate::error::{ErrorCode, Result};
use crate::wire::ByTopic;

/// How often a write is tried that loses against concurrent writes or a lagging cache. Then the client retries.
const ATTEMPTS: u32 = 20;
const BACKOFF: Duration = Duration::from_millis(2);
/// The bytes of offsets in one write. Nodes take messages of up to 4 KiB from clients that are not admins.
const WRITE_BYTES: usize = 3500;
/// The most bytes of one offset without its metadata.
const OFFSET_BYTES: usize = 28;

type Changes = Vec<(u32, Option<CommittedOffset>)>;

impl<'a> GroupHandle<'a> {
    async fn current_view(self, topics: Selection) -> Result<KafkaView> {
        let view = self.view(topics).await?;
        if !view.is_current {
            return Err(no_coordinator("this node has lost contact with it"));
        }
        Ok(view)
    }

    async fn stored(self, topic: &'a str) -> Result<Stored<'a>> {
        let view = self.current_view(Selection::named(topic)).await?;
        Stored::new(view, self.name, topic, self.groups.planted)
    }

    /// Stores changes under one token, which it returns. Takes the offsets over first if necessary.
    async fn write(
        self,
        topic: &'a str,
        purpose: Purpose<'_>,
        changes: Changes,
    ) -> Result<FencingToken> {
        for attempt in 1..=ATTEMPTS {
            let stored = self.stored(topic).await?;
            let logs = stored.logs();
            let (token, is_taken) =
                self.step(|group, step| group.begin_write(step, topic, &logs, purpose))?;
            // The cluster may have evicted an entry without offsets.
            let is_taken = is_taken && stored.token().is_some();
            let action = if is_taken {
                GroupAction::Set(changes.clone())
            } else {
                GroupAction::TakeOver(stored.token())
            };
            let change =
                GroupChange { group: self.name.to_owned(), topic: topic.to_owned(), token, action };
            match self.caller.client.operate(OperatorRequest::ChangeGroup { change }).await {
                Ok(()) => {
                    self.step(|group, _| {
                        group.on_taken_over(token, topic, logs);
                        Ok(())
                    })?;
                    if is_taken || changes.is_empty() {
                        return Ok(token);
                    }
                    continue;
                }
                Err(OperateError::Refused(refusal)) if refusal == GroupChange::fenced() => self
                    .step(|group, step| {
                        if is_taken {
                            group.on_fenced(step, token);
                        }
                        Ok(())
                    })?,
                Err(OperateError::Refused(OperatorRefusal::Busy)) => {}
                Err(OperateError::Refused(OperatorRefusal::Refused { reason })) => {
                    tracing::warn!(
                        "can't store the offsets of Kafka group {:?} in {topic}: {reason}",
                        self.name
                    );
                    return Err(ErrorCode::InvalidCommitOffsetSize);
                }
                Err(OperateError::Denied(_)) => return Err(ErrorCode::GroupAuthorizationFailed),
                Err(error) => return Err(no_coordinator(error)),
            }
            self.groups.clock.sleep(BACKOFF * attempt).await;
        }
        Err(no_coordinator("other writes of the group's offsets keep coming first"))
    }

    /// Stores any number of changes, in as few writes as fit. Returns the last token.
    async fn write_all(
        self,
        topic: &'a str,
        purpose: Purpose<'_>,
        changes: Changes,
    ) -> Result<FencingToken> {
        let (mut part, mut bytes) = (Vec::new(), 0);
        for change in changes {
            let size = OFFSET_BYTES + change.1.as_ref().map_or(0, |offset| offset.metadata.len());
            if bytes + size > WRITE_BYTES {
                self.write(topic, purpose, std::mem::take(&mut part)).await?;
                bytes = 0;
            }
            bytes += size;
            part.push(change);
        }
        self.write(topic, purpose, part).await
    }

    /// Waits until the node's cache has a write.
    async fn stored_after(self, topic: &'a str, written: FencingToken) -> Result<Stored<'a>> {
        for attempt in 1..=ATTEMPTS {
            let stored = self.stored(topic).await?;
            if stored
                .token()
                .is_some_and(|last| last.term == written.term && last.sequence >= written.sequence)
            {
                return Ok(stored);
            }
            self.groups.clock.sleep(BACKOFF * attempt).await;
        }
        Err(no_coordinator("another node has taken the group over"))
    }

    pub(super) async fn take_over(self, topic: &'a str) -> Result<()> {
        if self.step(|group, _| Ok(group.has_taken_over(topic)))? {
            return Ok(());
        }
        match self.write(topic, Purpose::Read, Vec::new()).await {
            Ok(_) | Err(ErrorCode::UnknownTopicOrPartition) => Ok(()),
            Err(code) => Err(code),
        }
    }

    /// Answers OffsetFetch for one topic. The read is linearizable.
    pub async fn offsets(
        self,
        topic: &'a str,
        partitions: &[u32],
    ) -> Result<Vec<Result<Option<Offset>>>> {
        let offsets = self.read(topic, partitions).await;
        // librdkafka gives this request up after a few errors, and then keeps its partitions without reading them. As
        // a new member it asks again.
        if offsets == Err(ErrorCode::CoordinatorNotAvailable) {
            self.unload();
        }
        offsets
    }

    async fn read(self, topic: &'a str, partitions: &[u32]) -> Result<Vec<Result<Option<Offset>>>> {
        let stored = if self.groups.planted.has(PlantedBug::OffsetsFromCache) {
            self.stored(topic).await?
        } else {
            match self.write(topic, Purpose::Read, Vec::new()).await {
                Err(ErrorCode::UnknownTopicOrPartition) => {
                    return Ok(vec![Ok(None); partitions.len()]);
                }
                written => self.stored_after(topic, written?).await?,
            }
        };
        Ok(self.explained(
            topic,
            partitions.iter().map(|partition| stored.offset(*partition)).collect(),
        ))
    }

    /// Answers OffsetCommit for one topic.
    pub async fn commit(
        self,
        who: &Membership,
        topic: &'a str,
        offsets: &[(u32, Offset)],
    ) -> Result<Vec<Result<()>>> {
        let (stored, mut changes, mut results) =
            (self.stored(topic).await?, Vec::new(), Vec::new());
        for (partition, offset) in offsets {
            results.push(
                stored
                    .accept(who, *partition, offset)
                    .map(|offset| changes.push((*partition, offset))),
            );
        }
        if !changes.is_empty() {
            self.write_all(topic, Purpose::Commit(who), changes).await?;
        }
        Ok(self.explained(topic, results))
    }

    pub(crate) async fn delete_offsets(self, topic: &'a str, partitions: &[u32]) -> Result<()> {
        let changes = partitions.iter().map(|partition| (*partition, None)).collect();
        let written = self.write_all(topic, Purpose::Delete, changes).await?;
        self.stored_after(topic, written).await.map(drop)
    }

    /// Returns the existing partitions in which the group has an offset.
    pub(crate) async fn committed_partitions(self) -> Result<ByTopic<()>> {
        let mut view = self.current_view(Selection::All).await?;
        let topics = Topics::take_from(&mut view);
        let each = view.groups.into_iter().filter_map(|entry| {
            let existing = entry
                .offsets
                .into_keys()
                .filter(|number| topics.epochs(&entry.topic, *number).is_ok());
            let partitions: Vec<_> = existing.map(|number| (number, ())).collect();
            (!partitions.is_empty()).then_some((entry.topic, partitions))
        });
        Ok(each.collect())
    }

    /// Logs what the error code of another history can't tell the client.
    fn explained<T>(self, topic: &str, results: Vec<Result<T>>) -> Vec<Result<T>> {
        if results.iter().any(|result| matches!(result, Err(OTHER_HISTORY))) {
            tracing::warn!(
                "Kafka group {:?} is refused: it has consumed records of {topic} that the log no longer has, after a \
                 fork, a restore or a replacement; repair what it has derived, stop its members, and run \
                 `kafka-consumer-groups --reset-offsets`",
                self.name
            );
        }
        results
    }
}
