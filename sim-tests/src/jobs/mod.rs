//! Runs in which several processes share a worker's jobs, timers and messages (`--set jobs`).
//!
//! Besides the cluster's faults, the processes are killed and paused, and their clocks jump. A quarter of all attempts
//! fail, and servers trim all that they may. `oracle.rs` checks the log. With `restores` the cluster is lost and
//! restored instead (`restores/jobs.rs`). `awkward-jobs` runs `handlers.rs` instead, and `rollouts` runs `rollouts/`.

mod database;
mod erasure;
mod handlers;
mod oracle;
mod releases;
pub(crate) mod rollouts;
mod service;
mod tally;

use std::time::Duration;

use anyhow::Context;
pub(crate) use erasure::Keys;
use futures_util::future::{Either, select};
use madsim::time::sleep;
pub(crate) use oracle::Oracle;
pub(crate) use service::Service;
use waltz_client::{Client, NoDatabase, Partitions};
use waltz_core::io::Address;
use waltz_core::partition::retention::RetentionConfig;

use crate::plan::{FaultKind, Plan};
use crate::workloads::Stage;

pub(crate) const PARTITIONS: u32 = 2;
const PAUSE: Duration = Duration::from_millis(200);

/// Makes a plan one of these runs.
pub(crate) fn prepare(plan: &mut Plan) {
    use FaultKind::{ArchiveOutage, Grow, Roll, Trim};
    plan.jobs = true;
    plan.archive = false;
    plan.shape.partitions = PARTITIONS;
    plan.services = service::PROCESSES;
    plan.retention = RetentionConfig { bytes: Some(1), ..RetentionConfig::default() };
    plan.faults.retain(|fault, _| ![ArchiveOutage, Grow, Roll, Trim].contains(fault));
}

/// Runs the service through the storm. Returns the number of results, and the first violation.
pub(crate) async fn perform(stage: &Stage) -> (u64, Vec<String>) {
    let checked = match stage.plan.awkward_handlers {
        true => handlers::perform(stage).await,
        false if stage.plan.rollouts => rollouts::perform(stage).await,
        false => share_jobs(stage).await,
    };
    match checked {
        Ok(results) => (results, Vec::new()),
        Err(violation) => (0, vec![format!("jobs: {violation:#}")]),
    }
}

async fn share_jobs(stage: &Stage) -> anyhow::Result<u64> {
    let config = stage.client_config();
    let storm = stage.plan.storm;
    let service = Service::new(stage.world.clone(), config.clone());
    let recovery = stage.recovery.clone();
    let checked = stage.world.start(&Address("auditor".to_owned()), move |host| async move {
        let client = Client::connect_on(
            host.runtime(),
            config.partitions(Partitions::none()),
            NoDatabase::newest(),
        )
        .await?;
        let mut oracle = Oracle::start(&client).await;
        let disturb = Box::pin(async {
            service.disturb(storm).await;
            // A cluster that does not recover is reported by the caller.
            recovery.wait().await;
        });
        let follow = Box::pin(async {
            loop {
                oracle.read(&client).await?;
                sleep(PAUSE).await;
            }
        });
        if let Either::Right((violation, _)) = select(disturb, follow).await {
            service.kill_all();
            return violation;
        }
        client.set_partitions(Partitions::All).await?;
        service.drain(&client, &mut oracle).await?;
        erasure::check(&client, host.random()).await.context("erasure")?;
        anyhow::Ok(oracle.results)
    });
    checked.await.expect("nobody kills the auditor")
}
