//! Runs in which instances try their decisions on the database before they append (`docs/contributing/trials.md`).
//!
//! `storm.rs` has random requests and faults (`--set trials`), `waiting.rs` checks the bounds on waiting
//! (`--set trial-waiting`), and `rules.rs` goes straight to the situations that the rules of trials are about
//! (`--set trial-rules`). In `skips.rs` an operator has transactions skipped (`--set skips`). After each,
//! `oracle.rs` replays the log and checks that:
//!
//! - every commit of the database has the rows that the replay has at its mark;
//! - every decision in the log has read its account as it was directly before, even if it has declared no lock;
//! - every refusal rests on rows that the replay has too, and nothing of a refused call is in the log;
//! - no call fails because of another's value, size or conflict;
//! - no call, request name or job is in the log twice, and readers see each decision as a group of its own.

mod instance;
mod oracle;
mod posting;
mod request;
mod rules;
mod skips;
mod storm;
mod waiting;

use std::time::Duration;

use anyhow::Context;
use instance::Deployment;
pub(super) use instance::ORDER;
use madsim::time::sleep;
use oracle::Oracle;
pub(super) use posting::{Posting, UNKNOWN_EVENT};
use waltz_client::errors::FeedError;
use waltz_client::{Client, NoDatabase, PartitionId, Partitions, Query, Transaction};
use waltz_marks::SkipTransactions;
use waltz_runtime_sim::{Crash, SimHost};

use super::{Database, PAUSE, Scenario};
use crate::plan::Plan;
use crate::workloads::{Stage, late_host, service_host};

const PARTITIONS: u32 = 2;
const INSTANCES: u32 = 4;

pub(super) fn prepare(plan: &mut Plan) {
    plan.shape.partitions = PARTITIONS;
    plan.services = INSTANCES;
    plan.storm = plan.storm.min(Duration::from_secs(3)).max(plan.storm / 4);
    if !matches!(plan.database_scenario, Scenario::Trials | Scenario::Skips) {
        plan.faults.clear();
        // A busy writer outruns a tiny lock window, and then every decision with a lock conflicts.
        plan.locks = Default::default();
        plan.calm = None;
        plan.tight = false;
        plan.storm = Duration::ZERO;
    }
}

/// Returns the number of transactions in the log, and the violations.
pub(super) async fn perform(stage: &Stage) -> (u64, Vec<String>) {
    let database = Database::with_accounts(stage.world.random());
    if stage.world.random().bits().is_multiple_of(2) {
        database.behave_like_postgres();
    }
    let deployment = Deployment {
        config: stage.client_config(),
        database: database.clone(),
        oracle: Oracle::default(),
        database_timeout: Duration::from_secs(30),
        skip_transactions: SkipTransactions::default(),
    };
    let ended = match stage.plan.database_scenario {
        Scenario::Waiting => waiting::perform(stage, deployment.clone()).await,
        Scenario::Rules => rules::perform(stage, deployment.clone()).await,
        Scenario::Skips => skips::perform(stage, &deployment).await,
        _ => storm::perform(stage, &deployment).await,
    };
    (0..INSTANCES).for_each(|number| stage.world.crash(&service_host(number), Crash::Process));
    let audited = stage.world.start(&late_host(), move |host| audit(host, deployment)).await;
    let audited = audited.expect("nobody kills the auditor");
    let errors = [audited.as_ref().err(), ended.as_ref().err()].into_iter().flatten();
    let mut violations = database.violations();
    violations.extend(errors.map(|error| format!("trials on {:?}: {error:#}", database.dialect())));
    (audited.unwrap_or(0), violations)
}

async fn audit(
    host: SimHost,
    Deployment { config, database, oracle, .. }: Deployment,
) -> anyhow::Result<u64> {
    let config = config.partitions(Partitions::none());
    let client = Client::connect_on(host.runtime(), config, NoDatabase::newest()).await?;
    let mut count = 0;
    for partition in (0..PARTITIONS).map(PartitionId) {
        let log = read_log(&client, partition).await?;
        oracle
            .check(partition, &log, &database.commits())
            .with_context(|| format!("partition {partition}"))?;
        count += log.len() as u64;
    }
    Ok(count)
}

async fn read_log(client: &Client, partition: PartitionId) -> Result<Vec<Transaction>, FeedError> {
    loop {
        match client.history(partition, &Query::new()).await {
            Err(FeedError::TimedOut(_) | FeedError::Failed(_) | FeedError::UnknownPartition(_)) => {
                sleep(PAUSE).await
            }
            history => return Ok(history?.transactions),
        }
    }
}
