//! Finds a partition's earliest offset, its latest offset, and the offset of a time. The archive counts as part of it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use waltz_client::{Client, CreationId, FetchError, Mark, PartitionId, TransactionId};
use waltz_core::log::time_search::TimeSearch;
use waltz_core::time::{Time, WallTime};

use crate::error::{ErrorCode, Result, unavailable};
use crate::lock;
use crate::wire::records::timestamp;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const NO_TIME: i64 = -1;

/// The records that one connection's fetches have just found missing. An archive can have a gap, and Kafka's logs
/// can't. If this connection's earliest offset stayed before the gap, a consumer that resets to it would read the same
/// records for ever.
#[derive(Debug, Clone, Default)]
pub(crate) struct Gaps(Arc<Mutex<BTreeMap<CreationId, (Time, TransactionId)>>>);

impl Gaps {
    const REMEMBERED: Duration = Duration::from_secs(10);

    pub(super) fn note(&self, now: Time, log: CreationId, missing: TransactionId) {
        let mut gaps = lock(&self.0);
        gaps.retain(|_, (noted, _)| now.since(*noted) < Self::REMEMBERED);
        gaps.insert(log, (now, missing));
    }

    /// The consumer has chosen where to read next.
    pub(super) fn forget(&self, log: CreationId) {
        lock(&self.0).remove(&log);
    }

    /// Returns the mark after which to look for the earliest record.
    pub(crate) fn last(&self, now: Time, log: CreationId) -> Mark {
        let gap = lock(&self.0)
            .get(&log)
            .copied()
            .filter(|(noted, _)| now.since(*noted) < Self::REMEMBERED);
        gap.map_or(Mark::NONE, |(_, missing)| missing.mark())
    }
}

/// Answers ListOffsets with an offset and its record's timestamp, or with `None` if no record is that new.
pub(crate) async fn find_offset(
    client: &Client,
    partition: PartitionId,
    after: Mark,
    time: i64,
) -> Result<Option<(Mark, i64)>> {
    let end = client.end_of(partition).await.map_err(unavailable)?;
    match time {
        LATEST => Ok(Some((end, NO_TIME))),
        EARLIEST => Ok(Some((earliest(client, partition, after.min(end), end).await?, NO_TIME))),
        ..0 => Err(ErrorCode::InvalidRequest),
        millis => {
            let start = earliest(client, partition, Mark::NONE, end).await?;
            let wanted = WallTime((millis as u64).saturating_mul(1000));
            let mut search = TimeSearch::new(wanted, start, end);
            while let Some(id) = search.next() {
                match client.fetch(partition, id).await {
                    Ok(record) => search.saw(id, record.view().time()),
                    // The records before a gap may be new enough.
                    Err(FetchError::Trimmed { .. }) => {
                        match last_before_gap(client, partition, search.found(), id).await? {
                            Some((last, time)) if time >= Some(wanted) => search.saw(last, time),
                            _ => search.saw(id, None),
                        }
                    }
                    Err(error) => return Err(unavailable(error)),
                }
            }
            if search.found() >= end {
                return Ok(None);
            }
            let first =
                client.fetch(partition, search.found().next()).await.map_err(unavailable)?;
            Ok(Some((search.found(), timestamp(&first.view()))))
        }
    }
}

/// Searches for the last record between `low` and a missing record that can be read. Returns it with its time.
async fn last_before_gap(
    client: &Client,
    partition: PartitionId,
    mut low: Mark,
    missing: TransactionId,
) -> Result<Option<(TransactionId, Option<WallTime>)>> {
    let (mut last, mut probe, mut high) = (None, low.next(), Mark::before(missing));
    while low < high {
        match client.fetch(partition, probe).await {
            Ok(record) => (last, low) = (Some((probe, record.view().time())), probe.mark()),
            Err(FetchError::Trimmed { .. }) => high = Mark::before(probe),
            Err(error) => return Err(unavailable(error)),
        }
        probe = TransactionId(low.count().midpoint(high.count()));
    }
    Ok(last)
}

/// Searches for the first record that can be read. Only a read tells what the archive has.
async fn earliest(
    client: &Client,
    partition: PartitionId,
    mut low: Mark,
    mut high: Mark,
) -> Result<Mark> {
    let mut probe = low.next();
    while low < high {
        match client.fetch(partition, probe).await {
            Ok(_) => high = Mark::before(probe),
            Err(FetchError::Trimmed { start, .. }) => (low, high) = (probe.mark(), high.min(start)),
            Err(error) => return Err(unavailable(error)),
        }
        probe = TransactionId(low.count().midpoint(high.count()));
    }
    Ok(low)
}
