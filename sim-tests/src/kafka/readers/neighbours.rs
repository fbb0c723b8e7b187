//! Checks that one token's requests never make another token's fail. Nothing else fails meanwhile.

use std::time::Duration;

use madsim::time::sleep;
use waltz_client::operator::NodeId;
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::cluster::kafka::{KafkaQuestion, Selection};

use super::reader::Reader;
use super::wire::{Code, Connection, Wait};
use super::{NOISY, PARTITIONS, REPORTS, Site};
use crate::kafka::PAUSE;
use crate::kafka::listeners::CONNECTIONS;

/// The listener that both tokens use.
const NODE: NodeId = NodeId(1);
/// After this time, the cluster has stopped moving partitions and voters because of the storm.
const SETTLING: Duration = Duration::from_secs(15);
const LONG_SESSION: Duration = Duration::from_secs(1800);
/// More readers than a listener has feeds and memory for.
const STALLED_READERS: usize = 40;

/// Returns the next group name that [`NODE`] coordinates.
async fn next_group(connection: &mut Connection, numbers: &mut u32) -> Result<String, Code> {
    loop {
        *numbers += 1;
        let group = format!("group-{numbers}");
        if connection.find_coordinator(&group).await? == NODE {
            return Ok(group);
        }
    }
}

pub(super) async fn check(site: &Site) {
    if let Some(coordinator) = site.stage.cluster.outside() {
        coordinator.make_prompt();
    }
    site.create_log(NOISY, 30, 4000).await;
    sleep(SETTLING).await;
    if let Err(code) = share_listener(site).await {
        site.oracle.accuse(format!("a request that needs no share of anything fails with {code}"));
    }
}

async fn share_listener(site: &Site) -> Result<(), Code> {
    let ends = site.ends().await;
    let mut numbers = 0;
    let mut noisy = site.connect(Some(NODE), NOISY).await?;
    let early = next_group(&mut noisy, &mut numbers).await?;
    let late = next_group(&mut noisy, &mut numbers).await?;
    let start = async |group| {
        let mut reader =
            Reader::create(site, (REPORTS, group, DEFAULT_LOG), PARTITIONS as usize, true).await;
        reader.broker = Some(NODE);
        (madsim::task::spawn(reader.clone().run()), reader)
    };
    let early = start(early).await;
    early.1.until_committed(&ends).await;

    // One of the other token's groups has members, and the other one gets them later.
    for group in [&early.1.group, &late] {
        noisy.join((group, NOISY), LONG_SESSION, 0).await?;
    }
    for padding in [1 << 20, 32 << 10, 0] {
        loop {
            let group = next_group(&mut noisy, &mut numbers).await?;
            if noisy.join((&group, NOISY), LONG_SESSION, padding).await.is_err() {
                break;
            }
        }
    }
    let mut stalled = Vec::new();
    for _ in 0..STALLED_READERS {
        let mut connection = site.connect(Some(NODE), NOISY).await?;
        connection.fetch_without_reading(NOISY).await?;
        stalled.push(connection);
        sleep(PAUSE / 10).await;
    }
    while stalled.len() < CONNECTIONS
        && let Ok(idle) = site.connect(Some(NODE), NOISY).await
    {
        stalled.push(idle);
    }
    for group in [&early.1.group, &next_group(&mut noisy, &mut numbers).await?] {
        noisy.committed((group, NOISY), 1, 1000).await?.error?;
    }
    let question = KafkaQuestion { topics: Selection::named(NOISY), groups: Selection::All };
    let stored = site.operator().await.kafka_view(question).await.map(|view| view.groups);
    if !stored.as_ref().is_ok_and(Vec::is_empty) {
        site.oracle.accuse(format!("joins and reads have written {stored:?}"));
    }

    // A fetch that may not wait gets the stored records, too.
    let mut single = site.connect(Some(NODE), REPORTS).await?;
    let fetched = single.fetch(DEFAULT_LOG, &[0; PARTITIONS as usize], Wait::default()).await?;
    let has_records = fetched.iter().map(|one| one.as_ref().map(|one| !one.batches.is_empty()));
    if !has_records.eq(ends.iter().map(|end| Ok(*end > 0))) {
        site.oracle
            .accuse(format!("beside a greedy token, a fetch up to {ends:?} gets {fetched:?}"));
        return Ok(());
    }
    let late = start(late).await;
    late.1.until_committed(&ends).await;
    for (task, reader) in [early, late] {
        task.abort();
        if let Some((request, code)) = reader.seen().error {
            site.oracle.accuse(format!(
                "beside a greedy token, {request} of another token fails with {code}"
            ));
        }
    }
    Ok(())
}
