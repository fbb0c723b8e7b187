//! Cases in which an outdated process or partition of a worker meets a current one.

use std::future::pending;
use std::slice;
use std::time::Duration;

use anyhow::{Context, ensure};
use madsim::time::{sleep, timeout};
use tokio::sync::oneshot;
use waltz_admin::operate::logs::NewLog;
use waltz_client::operator::LogSettings;
use waltz_client::workers::{Job, Worker, WorkerOptions, WorkerStart};
use waltz_client::{AppendRequest, Client, NoDatabase, PartitionId, Partitions, Query};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::io::Address;

use super::site::Site;
use super::{Scene, TIMEOUT};

const PARTITION: PartitionId = PartitionId(0);
const LEASE: Duration = Duration::from_millis(400);

fn options() -> WorkerOptions {
    WorkerOptions::new("work").event("order").start(WorkerStart::Beginning).lease(LEASE)
}

fn event(name: &str) -> AppendRequest {
    AppendRequest::new("").event(name)
}

async fn connect(site: &Site) -> anyhow::Result<Client> {
    let client = site.connect(DEFAULT_LOG).await?;
    client.set_partitions(Partitions::All).await?;
    Ok(client)
}

async fn next_job(worker: &Worker) -> anyhow::Result<Job> {
    timeout(TIMEOUT, worker.next()).await.ok().flatten().context("the worker gets no job")
}

/// The network holds a process's result back until another process has evicted it, and has finished the job.
pub(super) async fn delay_result(scene: &Scene) -> anyhow::Result<()> {
    let site = Site::start(scene, 1, false).await?;
    let slow = Address("slow".to_owned());
    let (sender, taken) = oneshot::channel();
    let config = site.config(DEFAULT_LOG).partitions(Partitions::All);
    drop(scene.world.start(&slow, |host| async move {
        let client = Client::connect_on(host.runtime(), config, NoDatabase::newest()).await?;
        let worker = client.worker(options()).await?;
        client.append(PARTITION, event("order")).await?;
        drop(sender.send(next_job(&worker).await?));
        pending::<anyhow::Result<()>>().await
    }));
    let job = taken.await.context("the first process gets no job")?;
    scene.pause_up_to(100).await;
    scene.world.network().partition(&[slice::from_ref(&slow), &site.hosts]);
    drop(job.complete(Some(event("done"))));
    let client = connect(&site).await?;
    let worker = client.worker(options()).await?;
    drop(next_job(&worker).await?.complete(Some(event("done"))));
    scene.world.calm();
    sleep(10 * LEASE).await;
    let results = client.history(PARTITION, &Query::new().event("done")).await?.transactions.len();
    ensure!(results == 1, "the job has {results} results");
    Ok(())
}

/// A process of the earlier release starts again after a deployment has added an event to the worker.
pub(super) async fn restart_old_release(scene: &Scene) -> anyhow::Result<()> {
    let client = connect(&Site::start(scene, 1, false).await?).await?;
    let newer = || options().event("refund");
    for release in [options(), newer(), options()] {
        client.worker(release).await?.close().await;
    }
    client.append(PARTITION, event("refund")).await?;
    next_job(&client.worker(newer()).await?).await.map(drop).context("the refund is lost")
}

/// A worker is created and gets another event while one partition has no process. That partition's past events of the
/// new kind must not become jobs.
pub(super) async fn open_partition_late(scene: &Scene) -> anyhow::Result<()> {
    let site = Site::start(scene, 1, false).await?;
    let name = "shop";
    let late = PartitionId(1);
    let settings = LogSettings::default();
    let log = NewLog { name: name.to_owned(), partitions: 2, replicas: None, settings };
    site.terminal().create_log(log).await?;
    let client = site.connect(name).await?;
    let newer = || options().event("refund");
    client.set_partitions(Partitions::from_iter([PARTITION])).await?;
    for release in [options(), newer()] {
        client.worker(release).await?.close().await;
    }
    client.set_partitions(Partitions::All).await?;
    client.append(late, event("refund")).await?;
    let order = client.append(late, event("order")).await?;
    let worker = client.worker(newer()).await?;
    let refund = client.append(late, event("refund")).await?;
    for expected in [order, refund] {
        let job = next_job(&worker).await?;
        ensure!(job.transaction().id() == expected, "{job:?} runs instead of {expected}");
        job.complete(None).await?;
    }
    Ok(())
}
