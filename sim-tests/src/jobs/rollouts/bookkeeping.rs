//! Checks that a worker's bookkeeping grows no faster than its work. Nothing else writes to the log meanwhile.

use anyhow::ensure;
use madsim::time::sleep;
use waltz_client::workers::{Worker, WorkerOptions};
use waltz_client::{AppendRequest, Client, HistoryOptions, PartitionId, Query};

use super::fleet::LEASE;
use super::{append_all, wait_for_status};
use crate::jobs::{PARTITIONS, PAUSE};

const WORKER: &str = "measured";
/// Less than the size of a record without data.
const HEADER_BYTES: usize = 32;

fn options() -> WorkerOptions {
    WorkerOptions::new(WORKER).event("task").attempts(1).lease(LEASE)
}

/// Starts a member that fails every job.
async fn start(client: &Client, options: WorkerOptions) -> anyhow::Result<Worker> {
    let worker = client.worker(options).await?;
    let taker = worker.clone();
    madsim::task::spawn(async move {
        while let Some(job) = taker.next().await {
            drop(job.fail("declined"));
        }
    });
    Ok(worker)
}

async fn records(client: &Client) -> anyhow::Result<u64> {
    let mut total = 0;
    for partition in (0..PARTITIONS).map(PartitionId) {
        total += client.end_of(partition).await?.count();
    }
    Ok(total)
}

/// Replacing a member takes three records on average, and not one for each other member.
pub(super) async fn check_deployment(client: &Client) -> anyhow::Result<()> {
    const MEMBERS: u64 = 10;
    let mut members = Vec::new();
    for _ in 0..MEMBERS {
        members.push(start(client, options()).await?);
    }
    sleep(PAUSE).await;
    let before = records(client).await?;
    for member in &mut members {
        member.close().await;
        *member = start(client, options()).await?;
        sleep(PAUSE / 4).await;
    }
    let each = (records(client).await? - before) / MEMBERS / u64::from(PARTITIONS);
    ensure!(each < 8, "replacing one of {MEMBERS} members takes {each} records in each partition");
    Ok(())
}

/// Members write nothing while their only jobs wait for a newer process.
pub(super) async fn check_rollback(client: &Client) -> anyhow::Result<()> {
    for options in [options(), options().event("added")] {
        client.worker(options).await?.close().await;
    }
    append_all(client, (0..4).map(|_| AppendRequest::new("").event("added"))).await?;
    for _ in 0..2 {
        start(client, options()).await?;
    }
    sleep(2 * LEASE).await;
    let before = records(client).await?;
    sleep(LEASE).await;
    let written = records(client).await? - before;
    ensure!(written == 0, "an idle worker has written {written} records after a rollback");
    Ok(())
}

/// The checkpoints of a worker with parked jobs are smaller than the rest of the log.
pub(super) async fn check_checkpoints(client: &Client) -> anyhow::Result<()> {
    const PARKED: usize = 48;
    start(client, options().tiny()).await?;
    append_all(client, (0..PARKED).map(|_| AppendRequest::new("").event("task"))).await?;
    wait_for_status(client, WORKER, |it| it.parked == PARKED).await?;
    let later = HistoryOptions::new().after(client.end_of(PartitionId(0)).await?);
    for _ in 0..4 {
        append_all(client, (0..30).map(|_| AppendRequest::new(vec![0; 10]))).await?;
        sleep(PAUSE).await;
    }
    let mut checkpoints = 0;
    let mut others = 0;
    for record in client.history_with(PartitionId(0), &Query::new(), later).await?.transactions {
        let total =
            if record.event() == Some("waltz-checkpoint") { &mut checkpoints } else { &mut others };
        *total += HEADER_BYTES + record.loaded_bytes().unwrap_or_default().len();
    }
    ensure!(checkpoints <= others, "{others} bytes have caused {checkpoints} bytes of checkpoints");
    Ok(())
}
