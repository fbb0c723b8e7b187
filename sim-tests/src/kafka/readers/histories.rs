//! Checks that readers miss no record when a log is replaced, and when its archive has gaps.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use madsim::time::{sleep, timeout};
use waltz_archive::{LogName, ObjectWriter};
use waltz_client::errors::FeedError;
use waltz_client::operator::{NodeId, OperatorRequest};
use waltz_client::{Mark, PartitionId, Transaction, TransactionId};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_kafka::ErrorCode;

use super::reader::Reader;
use super::wire::{Code, Connection, EARLIEST, Wait};
use super::{REPLACED, REPORTS, Site, append};
use crate::kafka::PAUSE;

/// How long a member may read a log that has replaced its own: several heartbeats and a rebalance.
const NOTICE: Duration = Duration::from_secs(10);
/// The records that the archive has, after a first gap. The ranges are short, so a bisection would miss them.
const ARCHIVED: [Range<i64>; 2] = [3..6, 11..14];
/// At least this many records are appended. All but the last few are trimmed.
const APPENDED: usize = 60;

/// What a client with `auto.offset.reset=earliest` does at a gap.
#[derive(Debug, Clone, Copy)]
enum Reset {
    /// Like librdkafka, it asks for the earliest offset on the same connection, and goes there.
    Follow,
    /// Like kafkajs, it asks on another connection.
    StartOver,
}

/// Replaces the log of a running member by a longer one. The member must get an error.
pub(super) async fn replace_log(site: &Site) {
    site.create_log(REPLACED, 10, 1).await;
    let reader = Reader::create(site, (REPORTS, "replaced".to_owned(), REPLACED), 1, true).await;
    let mut running = madsim::task::spawn(reader.clone().run());
    reader.until_committed(&[10]).await;
    site.create_log(REPLACED, 15, 1).await;
    if timeout(NOTICE, &mut running).await.is_err() {
        running.abort();
        let seen = reader.seen();
        site.oracle
            .accuse(format!("a member misses the start of a new log, and is not told: {seen:?}"));
    }
}

/// Trims more than the archive has. Every reader must get an error at each gap, and then all records that exist.
pub(super) async fn leave_gaps(site: &Site) {
    let client = site.client(DEFAULT_LOG).await;
    let partition = PartitionId(0);
    let base = site.ends().await[0];
    append(&client, APPENDED, 1).await;
    let mark = |offset: i64| Mark::before(TransactionId(offset as u64));
    let mut ranges = Vec::new();
    let mut times = Vec::new();
    for range in ARCHIVED.map(|range| base + range.start..base + range.end) {
        let mut feed = client.feed(partition, mark(range.start));
        let mut records = Vec::new();
        for _ in range.clone() {
            records.push(feed.next().await.expect("the log has more").expect("nothing fails now"));
        }
        let log = LogName { partition, creation: feed.log().expect("the feed has begun") };
        let mut object = ObjectWriter::new(log, mark(range.start).next());
        records.iter().for_each(|record| object.push(&record.view()));
        let archive = site.stage.cluster.archive().expect("these runs have an archive");
        archive.finish(log, object).await.expect("nothing fails now");
        let millis = |record: &Transaction| record.view().time().map_or(0, |time| time.0 / 1000);
        times.extend(range.clone().zip(records.iter().map(|record| millis(record) as i64)));
        ranges.push(range);
    }
    let end = site.ends().await[0];
    ranges.push(end - 5..end);
    while client.operate(OperatorRequest::Trim { partition, start: mark(end - 5) }).await.is_err() {
        sleep(PAUSE).await;
    }
    // A node serves trimmed records for as long as they are in its cache.
    sleep(20 * PAUSE).await;
    (0..site.stage.plan.shape.nodes).for_each(|index| site.stage.cluster.boot(index));
    while read_around_gaps(site, &ranges, &times).await.is_err() {
        sleep(PAUSE).await;
    }
    for (after, range) in [0, ranges[0].end, ranges[1].end].into_iter().zip(&ranges) {
        let told = client.feed(partition, mark(after)).next().await;
        if !matches!(told, Some(Err(FeedError::Trimmed { start, .. })) if start == mark(range.start))
        {
            site.oracle.accuse(format!("{ranges:?} exist, and a feed at {after} gets {told:?}"));
        }
    }
}

/// `times` has the timestamp of each archived offset.
async fn read_around_gaps(
    site: &Site,
    ranges: &[Range<i64>],
    times: &[(i64, i64)],
) -> Result<(), Code> {
    let connect = || site.connect(Some(NodeId(1)), REPORTS);
    let accuse = |text: String| site.oracle.accuse(format!("{ranges:?} exist, and {text}"));
    let mut other = connect().await?;
    let existing = Vec::from_iter(ranges.iter().cloned().flatten());
    let first = existing[0];
    let end = existing[existing.len() - 1] + 1;
    for reset in [Reset::Follow, Reset::StartOver] {
        let mut reader = connect().await?;
        let mut position = first;
        let mut seen = BTreeSet::new();
        let mut errors = Vec::new();
        while position < end && errors.len() <= ranges.len() {
            match reader.fetch(DEFAULT_LOG, &[position], Wait::default()).await?.remove(0) {
                Ok(fetched) => {
                    for (offsets, _) in fetched.batches {
                        position = offsets.end;
                        seen.extend(offsets);
                    }
                }
                Err(code) if code == ErrorCode::OffsetOutOfRange as Code => {
                    errors.push(position);
                    let begins = find(&mut other, EARLIEST).await?;
                    if begins != first {
                        accuse(format!(
                            "while one reader is at {position}, another begins at {begins}"
                        ));
                    }
                    position = match reset {
                        Reset::Follow => find(&mut reader, EARLIEST).await?,
                        Reset::StartOver => begins,
                    };
                }
                Err(code) => return Err(code),
            }
        }
        if !seen.iter().eq(&existing) || errors != [ranges[0].end, ranges[1].end] {
            accuse(format!("a reader with {reset:?} gets {seen:?}, and errors at {errors:?}"));
        }
    }
    for (_, time) in times {
        let (expected, _) =
            times.iter().find(|(_, other)| other >= time).expect("it has this time");
        let found = find(&mut other, *time).await?;
        if found != *expected {
            accuse(format!("the time of offset {expected} is found at {found}"));
        }
    }
    Ok(())
}

async fn find(connection: &mut Connection, time: i64) -> Result<i64, Code> {
    connection.list_offsets(DEFAULT_LOG, 1, time).await.map(|offsets| offsets[0])
}
