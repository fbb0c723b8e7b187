//! Runs in which releases of a shop share a database (`--set deployments`). Some instances have trials, and some don't.
//!
//! In `releases.rs` a release that adds an event is rolled out and back, while instances are killed and paused, and the
//! database fails over and is restored. In `retention.rs`, which every third seed runs, the log is trimmed while the service
//! pauses and a clone of its database goes on. The runs check that:
//!
//! - the rows are those of the log's declared events, in order. If the database has passed an event that a running
//!   instance declares, then that instance reports it, and a deployment alone never causes it;
//! - no after-commit hook runs twice for one database, and hooks do run while nothing fails;
//! - retention never passes a serving database, and goes on once all databases have caught up.

mod fleet;
mod instance;
mod releases;
mod retention;

use std::time::Duration;

use anyhow::Context;
use fleet::{Fleet, Log};
pub(super) use instance::{Release, apply};
use waltz_client::PartitionId;
use waltz_core::partition::retention::RetentionConfig;
use waltz_runtime_sim::{Crash, SimHost};

use super::Database;
use crate::checks::longest_logs;
use crate::history::JournalHistory;
use crate::plan::{Plan, Shape};
use crate::workloads::{Stage, late_host, service_host};

const PARTITIONS: [PartitionId; 2] = [PartitionId(0), PartitionId(1)];
/// The instances of the serving database. A clone's instance has the next number.
const INSTANCES: u32 = 3;
const SECOND: Duration = Duration::from_secs(1);
const RETENTION_AGE: Duration = Duration::from_secs(10);

pub(super) fn prepare(plan: &mut Plan) {
    let partitions = PARTITIONS.len() as u32;
    plan.shape = Shape { nodes: 1, storages: 1, servers: 1, replicas: 1, partitions };
    plan.services = INSTANCES + 1;
    plan.retention = RetentionConfig { age: Some(RETENTION_AGE), ..RetentionConfig::default() };
    plan.faults.clear();
    plan.calm = None;
    plan.storm = Duration::ZERO;
}

/// Returns the number of transactions in the log, and the violations.
pub(super) async fn perform(stage: &Stage) -> (u64, Vec<String>) {
    let operator = stage.recovery.wait().await;
    // A cluster that does not start is reported by the caller.
    let Some(history) = operator.map(|it| it.history) else { return (0, Vec::new()) };
    let database = Database::with_accounts(stage.world.random());
    if stage.world.random().bits().is_multiple_of(2) {
        database.behave_like_postgres();
    }
    let (own, disks, serving) = (stage.clone(), history.clone(), database.clone());
    let running = stage.world.start(&late_host(), move |host| operate(host, own, disks, serving));
    let ended = running.await.expect("nobody kills the operator");
    (0..=INSTANCES).for_each(|number| stage.world.crash(&service_host(number), Crash::Process));
    let mut violations = database.violations();
    let dialect = database.dialect();
    violations.extend(ended.err().map(|error| format!("deployments on {dialect:?}: {error:#}")));
    (longest_logs(&history).values().map(|log| log.len() as u64).sum(), violations)
}

async fn operate(
    host: SimHost,
    stage: Stage,
    history: JournalHistory,
    database: Database,
) -> anyhow::Result<()> {
    let log = Log::connect(&host, &stage, history).await?;
    let trims = stage.seed % 3 == 2;
    let fleet = Fleet::new(stage, log, database, host.random());
    match trims {
        true => Box::pin(retention::perform(fleet)).await.context("retention"),
        false => Box::pin(releases::perform(fleet)).await,
    }
}
