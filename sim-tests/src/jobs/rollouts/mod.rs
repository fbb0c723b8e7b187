//! Runs with rolling deployments, orderly closes and a process that fails every job (`--set rollouts`).
//!
//! Releases are rolled out and back during the cluster's faults, and every order must get exactly one result. The rules
//! that need a working cluster are checked afterwards. To keep a run short, its seed chooses one of the longer checks.

mod bookkeeping;
mod fleet;
mod payments;
mod schedules;

use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use fleet::{Fleet, LEASE, NEWEST, ORDERS, PROCESSES, ReportAttempt};
use futures_util::future::{join, join_all, join4, select};
use madsim::time::sleep;
use waltz_client::workers::{Unpark, WorkerStatus};
use waltz_client::{AppendRequest, Client, NoDatabase, PartitionId};
use waltz_core::io::Address;
use waltz_core::time::Random;

use super::{Oracle, PARTITIONS, PAUSE};
use crate::plan::Plan;
use crate::workloads::Stage;

const LONGEST_STORM: Duration = Duration::from_secs(3);
const MOST_NODES: u32 = 3;
/// How many pauses a check waits for its condition.
const ROUNDS: u32 = 150;

/// Makes a plan for jobs one of these runs.
pub(crate) fn prepare(plan: &mut Plan) {
    plan.rollouts = true;
    plan.retention = Default::default();
    plan.storm = plan.storm.min(LONGEST_STORM);
    let shape = &mut plan.shape;
    if shape.nodes > MOST_NODES {
        shape.nodes = MOST_NODES;
        shape.storages = MOST_NODES;
        shape.servers = MOST_NODES;
        shape.replicas = shape.replicas.min(MOST_NODES);
    }
}

/// Returns the number of results.
pub(super) async fn perform(stage: &Stage) -> anyhow::Result<u64> {
    let config = stage.client_config();
    let storm = stage.plan.storm;
    let recovery = stage.recovery.clone();
    let choice = stage.world.random().bits() % 4;
    let processes = Fleet::new(stage.world.clone(), config.clone(), choice == 0);
    let fleet = processes.clone();
    let checked = stage.world.start(&Address("auditor".to_owned()), move |host| async move {
        let fleet = &fleet;
        let mut random = host.random();
        let client = &Client::connect_on(host.runtime(), config, NoDatabase::newest()).await?;
        let disturb = join4(
            schedules::operate(client, Random::new(random.bits())),
            roll_out(fleet, Random::new(random.bits())),
            produce(client, Random::new(random.bits())),
            payments::produce(client, Random::new(random.bits())),
        );
        select(Box::pin(disturb), pin!(sleep(storm))).await;
        // A cluster that does not recover is reported by the caller.
        recovery.wait().await;
        recover(fleet, client).await?;
        let (of_schedules, of_orders) =
            join(schedules::check(client, random.bits()), check_orders_finish(client)).await;
        of_orders.context("beside a broken process").and(of_schedules)?;
        payments::check(client).await?;
        if choice == 0 {
            check_long_job(fleet, client, &mut random).await?;
        }
        let mut oracle = Oracle::default();
        oracle.read(client).await?;
        oracle.check_complete(&[])?;
        check_final_failure(client).await?;
        fleet.kill_all();
        wait_for_status(client, ORDERS, |it| it.processes == 0)
            .await
            .context("all processes are dead")?;
        match choice {
            1 => bookkeeping::check_deployment(client).await?,
            2 => bookkeeping::check_rollback(client).await?,
            3 => bookkeeping::check_checkpoints(client).await?,
            _ => {}
        }
        anyhow::Ok(oracle.results)
    });
    let results = checked.await.expect("nobody kills the auditor");
    processes.kill_all();
    results
}

/// Deploys releases process by process. A quarter of the deployments go back, and some kill their processes.
async fn roll_out(fleet: &Fleet, mut random: Random) {
    let mut release = 0;
    (0..PROCESSES).for_each(|process| fleet.start(process, release));
    loop {
        release = if random.bits().is_multiple_of(4) {
            release.saturating_sub(1)
        } else {
            NEWEST.min(release + 1)
        };
        for process in 0..PROCESSES {
            sleep(random.between(PAUSE, 3 * PAUSE)).await;
            fleet.state().close_timeout = random.between(Duration::ZERO, PAUSE / 5);
            match random.bits() % 6 {
                0 => fleet.start(process, release),
                _ => fleet.deploy(process, release).await,
            }
        }
    }
}

fn order(key: u64, data: &'static str) -> AppendRequest {
    AppendRequest::new(data).event("order").label("key", key.to_string())
}

async fn produce(client: &Client, mut random: Random) {
    loop {
        sleep(random.between(Duration::ZERO, 2 * PAUSE)).await;
        let partition = PartitionId((random.bits() % u64::from(PARTITIONS)) as u32);
        // The oracle learns from the log what was committed.
        let _ = client.append(partition, order(random.bits() % 12, "")).await;
    }
}

/// Appends an atomic group to partition 0.
async fn append_all(
    client: &Client,
    requests: impl IntoIterator<Item = AppendRequest>,
) -> anyhow::Result<()> {
    let group = requests.into_iter().reduce(AppendRequest::followed_by).context("no request")?;
    client.append(PartitionId(0), group.retries(u32::MAX)).await?;
    Ok(())
}

async fn wait_for_status(
    client: &Client,
    worker: &str,
    is_reached: impl Fn(&WorkerStatus) -> bool,
) -> anyhow::Result<WorkerStatus> {
    for round in 1..=ROUNDS / 5 {
        sleep(round.min(5) * PAUSE).await;
        if let Some(status) = client.worker_status(worker).await.ok().filter(&is_reached) {
            return Ok(status);
        }
    }
    bail!("worker {worker:?} stays at {:?}", client.worker_status(worker).await)
}

async fn wait_for_processes(fleet: &Fleet, client: &Client) -> anyhow::Result<()> {
    let all_run = |it: &WorkerStatus| {
        fleet.state().has_opened == [true; PROCESSES] && it.processes == PROCESSES
    };
    wait_for_status(client, ORDERS, all_run).await.map(drop)
}

/// Deploys the newest release, and finishes the storm's orders. The broken process parks orders while it is alone.
async fn recover(fleet: &Fleet, client: &Client) -> anyhow::Result<()> {
    client.flush().await?;
    join_all((0..PROCESSES).map(|process| fleet.deploy(process, NEWEST))).await;
    wait_for_processes(fleet, client).await?;
    for _ in 0..10 {
        if wait_for_status(client, ORDERS, |it| it.backlog == 0 || it.parked > 0).await?.parked == 0
        {
            return Ok(());
        }
        client.unpark(ORDERS, None, Unpark::Retry).await?;
    }
    bail!("orders keep getting parked beside healthy processes")
}

async fn check_orders_finish(client: &Client) -> anyhow::Result<()> {
    append_all(client, (0..12).map(|key| order(key, ""))).await?;
    let status = wait_for_status(client, ORDERS, |it| it.backlog == it.parked).await?;
    ensure!(status.parked == 0, "no healthy process has tried {:?}", status.parked_jobs);
    Ok(())
}

async fn check_final_failure(client: &Client) -> anyhow::Result<()> {
    append_all(client, [order(0, "declined")]).await?;
    let parked = wait_for_status(client, ORDERS, |it| it.parked == 1).await?.parked_jobs;
    ensure!(parked[0].attempts == 1, "a final failure was retried: {parked:?}");
    Ok(())
}

async fn next_report(fleet: &Fleet) -> anyhow::Result<ReportAttempt> {
    for _ in 0..ROUNDS {
        sleep(PAUSE / 2).await;
        if let Some(attempt) = fleet.state().report.take() {
            ensure!(attempt.number == 1, "an interrupted attempt was counted as a failure");
            return Ok(attempt);
        }
    }
    bail!("no process runs the report")
}

/// Deployments must not isolate a long job. Two crashes must, and orders must then go on in the other processes.
async fn check_long_job(fleet: &Fleet, client: &Client, random: &mut Random) -> anyhow::Result<()> {
    append_all(client, [AppendRequest::new("").event("report")]).await?;
    let mut attempt = next_report(fleet).await?;
    for _ in 0..2 {
        // With the long timeout, the process is killed while it closes.
        fleet.state().close_timeout =
            if random.bits().is_multiple_of(2) { Duration::ZERO } else { 60 * LEASE };
        fleet.deploy(attempt.process, NEWEST).await;
        attempt = next_report(fleet).await?;
        ensure!(!attempt.is_isolated, "orderly closes have isolated a job");
    }
    for _ in 0..2 {
        if !attempt.is_isolated {
            fleet.start(attempt.process, NEWEST);
            attempt = next_report(fleet).await?;
        }
    }
    ensure!(attempt.is_isolated, "no isolation is reported after two crashes");
    check_orders_finish(client).await.context("beside an isolated job")
}
