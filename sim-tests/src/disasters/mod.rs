//! The disaster scenario (`--set disasters`). While services append, an operator deletes and renames logs, forces
//! recovery without a majority, restores deleted cluster metadata, and wipes disks. Abandoned nodes come back. A run
//! takes a simulated minute, or hours with quiet periods (`--set hours=N`).
//!
//! Committed transactions may be lost here, so two other checks replace [`checks`](crate::checks): each record is
//! applied to exactly the log prefix that it was computed from ([`database`]), and each acknowledged transaction is
//! either in the right log or was explicitly given up ([`register`]).

mod database;
mod operator;
mod pace;
mod past;
mod register;
mod service;
mod tokens;

use std::time::Duration;

use database::Database;
use madsim::time::{sleep, timeout};
pub(crate) use operator::Disaster;
use operator::Operator;
pub(crate) use pace::Pace;
pub(crate) use past::Past;
use register::Register;
pub(crate) use tokens::access;
use tokio::sync::watch;
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::id::PartitionId;
use waltz_core::partition::retention::RetentionConfig;
use waltz_runtime_sim::SimWorld;

use crate::cluster::Cluster;
use crate::history::JournalHistory;
use crate::plan::Plan;

/// The nodes. A majority can be lost while two are left.
const NODES: u32 = 5;
/// The partition of each log.
const P: PartitionId = PartitionId(0);
/// The name that logs get again and again.
const NAMED: &str = "orders";
/// How many services decide in each log.
const SERVICES: u32 = 2;
/// How often to look whether all services are at work.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How long everything may take to end once the operator has done its work.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Adapts a plan to the disaster scenario, which disables all other faults.
pub(crate) fn prepare(plan: &mut Plan, pace: Pace) {
    let shape = &mut plan.shape;
    shape.nodes = NODES;
    shape.storages = NODES;
    shape.servers = NODES;
    shape.replicas = 3;
    shape.partitions = 1;
    plan.faults.clear();
    if pace != Pace::Seconds {
        // In smaller segments, a journal would move all its records every few minutes.
        plan.segment_bytes = 1 << 20;
    }
    plan.disasters = Some(pace);
    plan.archive = true;
    plan.calm = None;
    plan.shards = plan.past == Past::Sharded;
    plan.retention = RetentionConfig::default();
}

/// The results of the disaster scenario.
pub(crate) struct Aftermath {
    /// Transactions that services heard to be committed.
    pub(crate) acknowledged: u64,
    /// What is not as it must be.
    pub(crate) violations: Vec<String>,
}

/// Lets them happen.
pub(crate) async fn happen(
    world: &SimWorld,
    (cluster, plan, pace): (&Cluster, &Plan, Pace),
    history: &JournalHistory,
) -> Aftermath {
    let register = Register::default();
    let mut operator = Operator::new(world.clone(), cluster.clone(), history.clone(), (plan, pace));
    let (over, is_over) = watch::channel(false);
    let mut services = Vec::new();
    let mut first = None;
    let mut serve = async |log| {
        let database = Database::empty(None, plan.past.origin(log));
        for number in 1..=SERVICES {
            let job = (format!("{log}-service-{number}"), log, database.clone(), pace);
            services.push(service::start(world, cluster, job, (register.clone(), is_over.clone())));
        }
        // A service that follows no log yet would follow that of any cluster.
        while register.deciders() < services.len() {
            sleep(LOOK_EVERY).await;
        }
    };
    let worked = async {
        operator.begin().await?;
        serve(DEFAULT_LOG).await;
        operator.upgrade(pace).await?;
        operator.make_log(NAMED).await?;
        serve(NAMED).await;
        operator.settle().await?;
        if pace != Pace::Seconds {
            first = Some(operator.quiet_minute().await);
        }
        operator.work(pace, plan.only_disaster).await
    };
    let mut violations: Vec<_> =
        worked.await.err().iter().map(|error| format!("{error:#}")).collect();
    // Nobody listens any more if every service has failed.
    let _ = over.send(true);
    for service in services {
        match timeout(TIMEOUT + 3 * pace.decisions(), service).await {
            Ok(ended) => violations.extend(ended.expect("nobody ends its process").err()),
            Err(_) => violations.push("a service does not come to an end".to_owned()),
        }
    }
    if let (Some(first), true) = (first, violations.is_empty()) {
        violations.extend(operator.compare(first, register.acknowledged()).await);
    }
    if violations.is_empty() {
        let identities = history.identities();
        match operator.read_all(&register.decided_in(), &identities).await {
            Ok(logs) => violations.extend(register.judge(&logs, &identities, operator.deleted())),
            Err(error) => violations.push(format!("the logs can't be read: {error:#}")),
        }
    }
    violations.extend(register.violations());
    Aftermath { acknowledged: register.acknowledged(), violations }
}
