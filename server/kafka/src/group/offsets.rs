//! Reads and writes a group's offsets in the cluster metadata, under the fencing tokens of `coordinator.rs`.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use waltz_client::operator::{OperateError, OperatorRefusal, OperatorRequest};
use waltz_core::cluster::kafka::{CommittedOffset, GroupAction, GroupChange, Selection};
use waltz_core::time::WallTime;

use super::coordinator::Purpose;
use super::history::{OTHER_HISTORY, Stored};
use super::rebalance::ITEM_BYTES;
use super::service::no_coordinator;
use super::{GroupHandle, Membership, Offset};
use crate::caller::Topics;
use crate::error::{ErrorCode, Result};
use crate::wire::ByTopic;

/// How often a write is tried that loses against concurrent writes. Then the client retries.
const ATTEMPTS: u32 = 20;
const BACKOFF: Duration = Duration::from_millis(2);
/// The bytes of offsets in one write. Nodes take messages of up to 4 KiB from clients that are not admins.
const WRITE_BYTES: usize = 3500;
/// The most bytes of one offset without its metadata.
const OFFSET_BYTES: usize = 28;

type Changes = Vec<(u32, Option<CommittedOffset>)>;

impl<'a> GroupHandle<'a> {
    /// Reads the group's offsets in a topic. The read is linearizable, and writes nothing.
    async fn stored(self, topic: &'a str) -> Result<Stored<'a>> {
        let view = self.view(Selection::named(topic), Selection::named(self.name)).await?;
        if !view.is_current {
            return Err(no_coordinator("this node can't confirm the committed offsets"));
        }
        Stored::new(view, self.name, topic, self.groups.planted)
    }

    /// Stores changes under one token. Takes the offsets over first if necessary.
    async fn write(
        self,
        stored: &mut Stored<'a>,
        purpose: Purpose<'_>,
        changes: Changes,
    ) -> Result<()> {
        let topic = stored.topic;
        for attempt in 1..=ATTEMPTS {
            let growth =
                ITEM_BYTES * usize::from(self.step(|group, _| group.lacks_baseline(topic)));
            let (token, takeover) =
                self.grow(stored.log().map(|log| (log, topic)), growth, |group, step| {
                    group.begin_write(step, stored.observed(), purpose)
                })?;
            let is_last = takeover.is_none() || changes.is_empty();
            let action = takeover.unwrap_or_else(|| GroupAction::Set(changes.clone()));
            let change =
                GroupChange { group: self.name.to_owned(), topic: topic.to_owned(), token, action };
            match self.caller.client.operate(OperatorRequest::ChangeGroup { change }).await {
                Ok(()) => {
                    stored.token = Some(token);
                    if is_last {
                        return Ok(());
                    }
                    continue;
                }
                Err(OperateError::Refused(
                    OperatorRefusal::GroupFenced | OperatorRefusal::Busy,
                )) => {}
                Err(OperateError::Refused(OperatorRefusal::Refused { reason })) => {
                    self.groups.refused_commits.fetch_add(1, Relaxed);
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
            *stored = self.stored(topic).await?;
        }
        Err(no_coordinator("other writes of the group's offsets keep coming first"))
    }

    /// Stores any number of changes, in as few writes as fit.
    async fn write_all(
        self,
        stored: &mut Stored<'a>,
        purpose: Purpose<'_>,
        changes: Changes,
    ) -> Result<()> {
        let mut part = Vec::new();
        let mut bytes = 0;
        for change in changes {
            let size = OFFSET_BYTES + change.1.as_ref().map_or(0, |offset| offset.metadata.len());
            if bytes + size > WRITE_BYTES {
                self.write(stored, purpose, std::mem::take(&mut part)).await?;
                bytes = 0;
            }
            bytes += size;
            part.push(change);
        }
        self.write(stored, purpose, part).await
    }

    /// Notes the state of a topic before members read their offsets in it.
    pub(super) async fn set_baseline(self, topic: &'a str) -> Result<()> {
        if self.step(|group, _| group.lacks_baseline(topic)) {
            match self.stored(topic).await {
                Ok(stored) => self.step(|group, _| group.set_baseline(stored.observed())),
                Err(ErrorCode::UnknownTopicOrPartition) => {}
                Err(code) => return Err(code),
            }
        }
        Ok(())
    }

    /// Answers OffsetFetch for one topic. The read is linearizable.
    pub async fn offsets(
        self,
        topic: &'a str,
        partitions: &[u32],
    ) -> Result<Vec<Result<Option<Offset>>>> {
        match self.stored(topic).await {
            Ok(stored) => {
                let offsets = partitions.iter().map(|partition| stored.offset(*partition));
                Ok(self.explained(topic, offsets.collect()))
            }
            Err(ErrorCode::UnknownTopicOrPartition) => Ok(vec![Ok(None); partitions.len()]),
            Err(code @ ErrorCode::CoordinatorNotAvailable) => {
                self.resign_if_cut_off().await.and(Err(code))
            }
            Err(code) => Err(code),
        }
    }

    /// Answers OffsetCommit for one topic.
    pub async fn commit(
        self,
        who: &Membership,
        topic: &'a str,
        offsets: &[(u32, Offset)],
    ) -> Result<Vec<Result<()>>> {
        self.reading(topic).of_member(&who.member).commit_here(who, topic, offsets).await
    }

    async fn commit_here(
        self,
        who: &Membership,
        topic: &'a str,
        offsets: &[(u32, Offset)],
    ) -> Result<Vec<Result<()>>> {
        let mut stored = self.stored(topic).await?;
        let mut changes = Vec::new();
        let mut results = Vec::new();
        self.step(|group, step| group.compare_logs(step, topic, stored.observed().logs));
        for (partition, offset) in offsets {
            results.push(
                stored
                    .accept(who, *partition, offset)
                    .map(|offset| changes.push((*partition, offset))),
            );
        }
        if !changes.is_empty() {
            self.write_all(&mut stored, Purpose::Commit(who), changes).await?;
            // After a rebalance during the write, the next owner may have resumed at the earlier offsets.
            self.step(|group, step| group.permit(step, topic, Purpose::Commit(who)))?;
        }
        Ok(self.explained(topic, results))
    }

    pub(crate) async fn delete_offsets(self, topic: &'a str, partitions: &[u32]) -> Result<()> {
        self.reading(topic).remove(topic, partitions, Purpose::Delete).await
    }

    pub(super) async fn remove(
        self,
        topic: &'a str,
        partitions: &[u32],
        purpose: Purpose<'_>,
    ) -> Result<()> {
        let mut stored = self.stored(topic).await?;
        let existing = partitions.iter().filter(|partition| stored.has_offset(**partition));
        let changes: Changes = existing.map(|partition| (*partition, None)).collect();
        match changes.is_empty() {
            true => self.step(|group, step| group.permit(step, topic, purpose)),
            false => self.write_all(&mut stored, purpose, changes).await,
        }
    }

    /// Records that the group is in use.
    pub(super) async fn renew(self, topic: &'a str, now: WallTime) -> Result<()> {
        self.write(&mut self.stored(topic).await?, Purpose::Renew(now), Vec::new()).await
    }

    /// Returns the existing partitions in which the group has an offset, as the node's cache has them.
    pub(crate) async fn committed_partitions(self) -> Result<ByTopic<()>> {
        let mut view = self.view(Selection::All, Selection::named(self.name)).await?;
        let topics = Topics::take_from(&mut view);
        let each = view.groups.into_iter().filter_map(|entry| {
            let existing = entry
                .offsets
                .into_keys()
                .filter(|number| topics.epochs(&entry.topic, *number).is_ok());
            let partitions: Vec<_> = existing.map(|number| (number, ())).collect();
            (!partitions.is_empty()).then_some((entry.topic, partitions))
        });
        let all: ByTopic<()> = each.collect();
        // During an outage, each listed partition gets its own error.
        if all.is_empty() && !view.is_current {
            self.resign_if_cut_off().await?;
            return Err(no_coordinator("this node has lost contact with it"));
        }
        Ok(all)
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
