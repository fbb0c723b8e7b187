//! Checks that readers miss no record when a log is replaced, and when its archive has a gap.

use std::time::Duration;

use madsim::time::{sleep, timeout};
use waltz_archive::{LogName, ObjectFormat, ObjectWriter};
use waltz_client::{Mark, NodeId, OperatorRequest, PartitionId, TransactionId};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_kafka::ErrorCode;

use super::reader::Reader;
use super::wire::{Code, Connection, EARLIEST, Wait};
use super::{REPLACED, REPORTS, Site, append};
use crate::kafka::PAUSE;

/// How long a member may read a log that has replaced its own: several heartbeats and a rebalance.
const NOTICE: Duration = Duration::from_secs(10);
/// The records that the archive has. Those after them are trimmed.
const ARCHIVED: u64 = 20;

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

/// Trims more than the archive has. One reader runs into the gap, and that must not change what another one is told.
pub(super) async fn leave_gap(site: &Site) {
    let (client, partition) = (site.client(DEFAULT_LOG).await, PartitionId(0));
    append(&client, 3 * ARCHIVED as usize, 1).await;
    let mut feed = client.feed(partition, Mark::NONE);
    let mut records = Vec::new();
    while records.len() < ARCHIVED as usize {
        records.push(feed.next().await.expect("the log has more").expect("nothing fails now"));
    }
    let log = LogName { partition, creation: feed.log().expect("the feed has begun") };
    let mut object = ObjectWriter::new(ObjectFormat::Plain, log, TransactionId::FIRST);
    records.iter().for_each(|record| object.push(&record.view()));
    let archive = site.stage.cluster.archive().expect("these runs have an archive");
    archive.finish(log, object).await.expect("nothing fails now");
    let resumes = site.ends().await[0] - 5;
    let start = Mark::before(TransactionId(resumes as u64));
    while client.operate(OperatorRequest::Trim { partition, start }).await.is_err() {
        sleep(PAUSE).await;
    }
    // A node serves trimmed records for as long as they are in its cache.
    sleep(20 * PAUSE).await;
    (0..site.stage.plan.shape.nodes).for_each(|index| site.stage.cluster.boot(index));
    let seen = loop {
        match read_around_gap(site).await {
            Ok(seen) => break seen,
            Err(_) => sleep(PAUSE).await,
        }
    };
    let [stops, begins, found, resets] = seen;
    if (stops, begins, resets) != (ARCHIVED as i64, 0, resumes) || found >= stops {
        site.oracle.accuse(format!(
            "the offsets {ARCHIVED}..{resumes} are missing. Where a reader stops, where another one begins, where it \
             finds the second record's time, and where the first one resets to: {seen:?}"
        ));
    }
}

async fn read_around_gap(site: &Site) -> Result<[i64; 4], Code> {
    let connect = || site.connect(Some(NodeId(1)), REPORTS);
    let (mut first, mut other) = (connect().await?, connect().await?);
    let (mut position, mut first_time) = (0, 0);
    loop {
        match first.fetch(DEFAULT_LOG, &[position], Wait::default()).await?.remove(0) {
            Ok(fetched) if fetched.batches.is_empty() => break,
            Ok(fetched) => {
                for (offsets, time) in fetched.batches {
                    position = offsets.end;
                    first_time = if offsets.start == 0 { time } else { first_time };
                }
            }
            Err(code) if code == ErrorCode::OffsetOutOfRange as Code => break,
            Err(code) => return Err(code),
        }
    }
    let find = async |connection: &mut Connection, time| {
        connection.list_offsets(DEFAULT_LOG, 1, time).await.map(|offsets| offsets[0])
    };
    let (begins, found) =
        (find(&mut other, EARLIEST).await?, find(&mut other, first_time + 1).await?);
    Ok([position, begins, found, find(&mut first, EARLIEST).await?])
}
