//! Finds a partition's earliest offset, its latest offset, and the offset of a time. The archive counts as part of it.

use std::time::{Duration, SystemTime};

use waltz_client::{Client, CreationId, Mark, PartitionId};

use super::Gaps;
use crate::error::{ErrorCode, Result, unavailable};
use crate::wire::records::timestamp;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const NO_TIME: i64 = -1;

/// Answers ListOffsets with an offset and its record's timestamp, or with `None` if no record is that new.
pub(crate) async fn find_offset(
    client: &Client,
    (partition, log): (PartitionId, CreationId),
    gaps: &Gaps,
    time: i64,
) -> Result<Option<(Mark, i64)>> {
    let found = match time {
        LATEST => client.end_of(partition).await,
        EARLIEST => {
            client.skip_trimmed(partition, gaps.earliest_after(client.clock().now(), log)).await
        }
        ..0 => return Err(ErrorCode::InvalidRequest),
        millis => return find_time(client, partition, millis as u64).await,
    };
    Ok(Some((found.map_err(unavailable)?, NO_TIME)))
}

async fn find_time(
    client: &Client,
    partition: PartitionId,
    millis: u64,
) -> Result<Option<(Mark, i64)>> {
    let time = SystemTime::UNIX_EPOCH + Duration::from_millis(millis);
    let end = client.end_of(partition).await.map_err(unavailable)?;
    let found = client.mark_before(partition, time).await.map_err(unavailable)?;
    if found >= end {
        return Ok(None);
    }
    let first = client.fetch(partition, found.next()).await.map_err(unavailable)?;
    Ok(Some((found, timestamp(&first.view()))))
}
