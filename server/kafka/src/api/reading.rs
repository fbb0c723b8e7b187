//! Answers Fetch, ListOffsets and OffsetForLeaderEpoch.

use futures_util::future::join_all;
use waltz_client::errors::ClientError;
use waltz_client::{Client, PartitionId};

use crate::caller::{Topics, including};
use crate::epoch::Epochs;
use crate::error::{ErrorCode, Result, unavailable};
use crate::read::{Fetcher, Gaps, find_offset};
use crate::wire::request::Fetch;
use crate::wire::{ByTopic, Writer};
use crate::{Broker, Caller};

/// How many partitions of one request are looked up at a time.
const CONCURRENCY: usize = 64;

pub(super) async fn fetch(
    broker: &Broker,
    caller: &Caller,
    fetcher: &mut Fetcher,
    fetch: Fetch,
    w: &mut Writer,
) -> Result<(), ClientError> {
    // Session 0 tells the client that no fetch session was created.
    let error = fetch.is_incremental.then_some(ErrorCode::FetchSessionIdNotFound);
    w.throttle(1).since(7, |w| w.error(error).i32(0));
    let fetched = if error.is_some() {
        Vec::new()
    } else {
        fetcher.fetch(&broker.reads, caller, fetch).await?
    };
    w.by_topic(fetched, |w, one| {
        // Every record is committed, so the last stable offset is the high-water mark, and nothing is aborted.
        let end = one.end.map_or(-1, |end| end as i64);
        let unknown_start = -1;
        let no_read_replica = -1;
        w.error(one.error).i64(end).i64(end).since(5, |w| w.i64(unknown_start));
        w.empty_array().since(11, |w| w.i32(no_read_replica)).batches(one.batches)
    });
    Ok(())
}

/// Runs `look_up` for each partition that exists and has the leader epoch that the client believes.
async fn for_each_partition<'a, Q: Copy, T, F: Future<Output = Result<T>>>(
    caller: &Caller,
    topics: &'a Topics,
    wanted: ByTopic<(i32, Q)>,
    look_up: impl Fn(Client, PartitionId, Epochs<'a>, Q) -> F,
) -> ByTopic<Result<T>> {
    let mut answers = Vec::new();
    for (name, partitions) in wanted {
        let client = async { caller.log(topics.get(&name)?).await }.await;
        let mut results = Vec::new();
        for some in partitions.chunks(CONCURRENCY) {
            let mut pending = Vec::new();
            for &(number, (believed, question)) in some {
                let started = topics.epochs(&name, number).and_then(|epochs| {
                    epochs.check(believed)?;
                    Ok(look_up(client.clone()?, PartitionId(number), epochs, question))
                });
                pending.push(async move { (number, async { started?.await }.await) });
            }
            results.extend(join_all(pending).await);
        }
        answers.push((name, results));
    }
    answers
}

pub(super) async fn list_offsets(
    caller: &Caller,
    gaps: &Gaps,
    wanted: ByTopic<(i32, i64)>,
    w: &mut Writer,
) -> Result<(), ClientError> {
    let topics = caller.topics(including(wanted.iter().map(|(name, _)| name))).await?;
    let found =
        for_each_partition(caller, &topics, wanted, |client, partition, epochs, time| async move {
            let found = find_offset(&client, (partition, epochs.lineage.log()), gaps, time).await?;
            Ok(found.map(|(mark, time)| (mark.count() as i64, time, epochs.current())))
        });
    w.throttle(2).by_topic(found.await, |w, found| {
        let (offset, time, epoch) = found.ok().flatten().unwrap_or((-1, -1, -1));
        match w.error(found.err()).version {
            0 => w.array((offset >= 0).then_some(offset), Writer::i64),
            _ => w.i64(time).i64(offset).since(4, |w| w.i32(epoch)),
        }
    });
    Ok(())
}

pub(super) async fn epoch_ends(
    caller: &Caller,
    wanted: ByTopic<(i32, i32)>,
    w: &mut Writer,
) -> Result<(), ClientError> {
    let topics = caller.topics(including(wanted.iter().map(|(name, _)| name))).await?;
    let found = for_each_partition(
        caller,
        &topics,
        wanted,
        |client, partition, epochs, epoch| async move {
            let end = match epochs.divergence(epoch) {
                _ if epoch < 0 => return Ok((-1, -1)),
                Some(shared) => shared,
                None => client.end_of(partition).await.map_err(unavailable)?,
            };
            Ok((epoch.min(epochs.current()), end.count() as i64))
        },
    );
    w.throttle(2).array(found.await, |w, (name, partitions)| {
        w.string(&name).array(partitions, |w, (number, found)| {
            let (epoch, end) = found.unwrap_or((-1, -1));
            w.error(found.err()).i32(number as i32).i32(epoch).i64(end)
        })
    });
    Ok(())
}
