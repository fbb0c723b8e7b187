//! Keeps one connection's positions, and opens the cursors that its fetches need.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use waltz_client::errors::ClientError;
use waltz_client::{CreationId, FeedOptions, Mark, PartitionId, TransactionId};
use waltz_core::cluster::MAX_PARTITIONS;
use waltz_core::time::Time;

use super::cursor::Cursor;
use super::response::{Fetched, Response};
use super::{Gaps, SharedReads};
use crate::Caller;
use crate::caller::{Topics, including};
use crate::epoch::Epochs;
use crate::error::{ErrorCode, Result};
use crate::wire::ByTopic;
use crate::wire::request::{Fetch, FetchPartition};

/// The most bytes of records in a response, unless its first record is longer.
const RESPONSE_BYTES: usize = 8 << 20;
/// Cursors that are opened together share a feed. Some clients add partitions one by one, so a topic's cursors are
/// opened anew when a fetch would use more feeds than this.
const FEEDS_PER_TOPIC: usize = 4;

/// How far a connection has read a partition. It outlives its cursor, to protect clients without leader epochs from
/// continuing in another log.
#[derive(Debug)]
pub(super) struct Position {
    pub(super) log: CreationId,
    /// The last record that the consumer has got.
    pub(super) mark: Mark,
    /// The last record that the listener has read: `mark`, or the end of a gap that the consumer passes.
    pub(super) read: Mark,
    pub(super) used: Time,
    /// When the cursor was opened, which identifies its feed.
    pub(super) opened: Time,
    pub(super) cursor: Option<Cursor>,
}

impl Position {
    fn continues_with(&self, wanted: FetchPartition) -> bool {
        let fits = |cursor: &Cursor| {
            (wanted.epoch < 0 || wanted.epoch == cursor.epoch) && wanted.filter == cursor.filter
        };
        self.mark.count() as i64 == wanted.offset && self.cursor.as_ref().is_some_and(fits)
    }
}

/// What one connection has read.
#[derive(Debug)]
pub(crate) struct Fetcher {
    /// By topic and partition.
    pub(super) positions: BTreeMap<String, BTreeMap<u32, Position>>,
    pub(crate) gaps: Gaps,
}

impl Fetcher {
    /// A cursor is closed when no fetch has named it for this long.
    pub(crate) const IDLE: Duration = Duration::from_secs(30);
    /// The limit for the time that a fetch waits for records, whatever the client asks for.
    const LONGEST_WAIT: Duration = Duration::from_secs(30);

    pub(crate) fn new(shared: &SharedReads) -> Self {
        Self { positions: BTreeMap::new(), gaps: shared.gaps.clone().unwrap_or_default() }
    }

    pub(crate) fn close_idle(&mut self, now: Time) {
        let is_crowded =
            self.positions.values().map(BTreeMap::len).sum::<usize>() > 2 * MAX_PARTITIONS as usize;
        self.positions.retain(|_, positions| {
            positions.retain(|_, position| {
                position.cursor.take_if(|_| now.since(position.used) >= Self::IDLE);
                position.cursor.is_some() || !is_crowded
            });
            !positions.is_empty()
        });
    }

    pub(crate) async fn fetch(
        &mut self,
        shared: &SharedReads,
        caller: &Caller,
        mut fetch: Fetch,
    ) -> Result<ByTopic<Fetched>, ClientError> {
        loop {
            let topics = std::mem::take(&mut fetch.topics);
            let fetched = self.fetch_once(shared, caller, Fetch { topics, ..fetch }).await?;
            let entries =
                || fetched.iter().flat_map(|(_, entries)| entries).map(|(_, entry)| entry);
            // A response that has only passed a gap would be empty, although records are stored.
            if !entries().any(|entry| entry.has_passed_gap)
                || entries().any(|entry| entry.error.is_some() || !entry.batches.is_empty())
            {
                return Ok(fetched);
            }
            let wanted = |(number, entry): (u32, Fetched)| (number, entry.wanted);
            let each = fetched.into_iter();
            fetch.topics =
                each.map(|(topic, all)| (topic, all.into_iter().map(wanted).collect())).collect();
        }
    }

    async fn fetch_once(
        &mut self,
        shared: &SharedReads,
        caller: &Caller,
        fetch: Fetch,
    ) -> Result<ByTopic<Fetched>, ClientError> {
        let now = shared.clock.now();
        let max_bytes = fetch.max_bytes.min(RESPONSE_BYTES);
        let mut response = Vec::new();
        let mut moved = Vec::new();
        for (topic, partitions) in fetch.topics {
            let mut entries = Vec::new();
            let mut has_moved = false;
            for (number, mut wanted) in partitions {
                match self
                    .position(&topic, number)
                    .filter(|position| position.continues_with(wanted))
                {
                    Some(position) => position.used = now,
                    None => has_moved = true,
                }
                wanted.max_bytes = wanted.max_bytes.min(max_bytes);
                entries.push((number, Fetched::new(wanted)));
            }
            moved.extend(has_moved.then_some(response.len()));
            response.push((topic, entries));
        }
        self.close_idle(now);
        if !moved.is_empty() {
            let topics =
                caller.topics(including(moved.iter().map(|index| &response[*index].0))).await?;
            for index in moved {
                let (topic, entries) = &mut response[index];
                self.seek(shared, caller, &topics, topic, entries).await;
            }
        }
        let response = Response::new(response, now, max_bytes);
        let max_wait = fetch.max_wait.min(Self::LONGEST_WAIT);
        Ok(response.complete(self, &shared.clock, fetch.min_bytes, max_wait).await)
    }

    fn position(&mut self, topic: &str, partition: u32) -> Option<&mut Position> {
        self.positions.get_mut(topic)?.get_mut(&partition)
    }

    /// Opens the missing cursors of one topic, or sets the errors of their entries.
    async fn seek(
        &mut self,
        shared: &SharedReads,
        caller: &Caller,
        topics: &Topics,
        topic: &str,
        entries: &mut [(u32, Fetched)],
    ) {
        let feeds = entries.iter().filter_map(|(number, entry)| {
            let position = self.positions.get(topic)?.get(number)?;
            position.continues_with(entry.wanted).then_some(position.opened)
        });
        let keeps_feeds = feeds.collect::<BTreeSet<_>>().len() < FEEDS_PER_TOPIC;
        let mut starts = BTreeMap::new();
        let mut opening = BTreeMap::new();
        for (number, entry) in entries {
            match self.position(topic, *number) {
                Some(position) if keeps_feeds && position.continues_with(entry.wanted) => continue,
                Some(position) => position.cursor = None,
                None => {}
            }
            match self.check_start(topics, topic, *number, entry.wanted) {
                Ok((mark, epochs)) => {
                    let log = epochs.lineage.log();
                    let last = self.position(topic, *number);
                    let last = last.filter(|last| (last.log, last.mark) == (log, mark));
                    let read = last.map_or(mark, |last| last.read);
                    starts.insert(PartitionId(*number), (read, log));
                    opening.insert(*number, (entry, mark, read, epochs));
                }
                Err(code) => entry.error = Some(code),
            }
        }
        if starts.is_empty() {
            return;
        }
        let granted = async {
            Ok((
                caller.log(topics.get(topic)?).await?,
                shared.budget.grant(caller.tenant, starts.len())?,
            ))
        };
        let (client, allowances) = match granted.await {
            Ok(granted) => granted,
            Err(code) => {
                return opening.into_values().for_each(|(entry, ..)| entry.error = Some(code));
            }
        };
        let options = FeedOptions::new().credit_bytes(allowances[0].window() as u32 / 2);
        let feeds = client.shared_feeds(&starts, &options).into_iter().zip(allowances);
        let positions = self.positions.entry(topic.to_owned()).or_default();
        let used = shared.clock.now();
        for ((number, (entry, mark, read, epochs)), (feed, allowance)) in
            opening.into_iter().zip(feeds)
        {
            self.gaps.seek(used, epochs.lineage.log(), mark);
            let cursor =
                Cursor::open(shared, client.clone(), (feed, read), epochs, allowance, entry.wanted);
            positions.insert(
                number,
                Position {
                    log: epochs.lineage.log(),
                    mark,
                    read,
                    used,
                    opened: used,
                    cursor: Some(cursor),
                },
            );
        }
    }

    fn check_start<'a>(
        &mut self,
        topics: &'a Topics,
        topic: &str,
        partition: u32,
        wanted: FetchPartition,
    ) -> Result<(Mark, Epochs<'a>)> {
        let epochs = topics.epochs(topic, partition)?;
        if wanted.epoch > epochs.current() {
            tracing::warn!(
                "a Kafka client knows a newer log than {topic}/{partition}; if an older log has taken the name, restart the client"
            );
        }
        epochs.check(wanted.epoch)?;
        let offset = u64::try_from(wanted.offset).map_err(|_| ErrorCode::OffsetOutOfRange)?;
        let mark = Mark::before(TransactionId(offset));
        if let Some(last) = self.position(topic, partition)
            && wanted.epoch < 0
            && last.mark == mark
            && epochs.lineage.translated(last.log, mark) < mark
        {
            tracing::warn!(
                "a Kafka client has read {topic}/{partition} up to offset {offset} in a log that was replaced since"
            );
            // The client is told once. Its reset may lead to this very offset.
            last.log = epochs.lineage.log();
            last.read = mark;
            return Err(ErrorCode::OffsetOutOfRange);
        }
        Ok((mark, epochs))
    }
}
