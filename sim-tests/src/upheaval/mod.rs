//! Upheavals: while services go on deciding, an operator deletes and renames logs, recovers the cluster by force
//! without a majority, restores it after it was deleted, and empties disks. Nodes that were given up come back.
//! All of this happens within a minute, or in hours, with quiet times between.
//!
//! Committed transactions may get lost then. So this run has checks of its own, in place of those in
//! [`checks`](crate::checks): a service applies each record to the very past that it was decided on
//! ([`database`]), and what was acknowledged is where it belongs or was given up openly ([`register`]).

mod database;
mod operator;
mod pace;
mod register;
mod service;
mod survey;

use std::time::Duration;

use madsim::time::{sleep, timeout};
use tokio::sync::watch;
use waltz_core::id::PartitionId;
use waltz_core::membership::DEFAULT_LOG;
use waltz_core::partition::retention::RetentionConfig;
use waltz_runtime_sim::SimWorld;

use crate::cluster::Cluster;
use crate::history::History;
use crate::plan::Plan;
use operator::Operator;
pub(crate) use pace::Pace;
use register::Register;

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
const PATIENCE: Duration = Duration::from_secs(120);

/// Makes room for upheavals in a plan: no other fault strikes.
pub(crate) fn prepare(plan: &mut Plan, pace: Pace) {
    let shape = &mut plan.shape;
    (shape.nodes, shape.storages, shape.servers) = (NODES, NODES, NODES);
    (shape.replicas, shape.partitions) = (3, 1);
    plan.faults.clear();
    if pace != Pace::Seconds {
        // In smaller segments, a journal would move all its records every few minutes.
        plan.segment_bytes = 1 << 20;
    }
    (plan.upheaval, plan.old, plan.archive, plan.calm) = (Some(pace), false, false, None);
    plan.retention = RetentionConfig::default();
}

/// What upheavals left.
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
    history: &History,
) -> Aftermath {
    let register = Register::default();
    let mut operator = Operator::new(world.clone(), cluster.clone(), history.clone(), plan);
    let mut violations: Vec<_> = operator.begin().await.err().into_iter().collect();
    let first = match pace {
        Pace::Seconds => None,
        Pace::Hours(_) => Some(operator.quiet_minute().await),
    };
    let (over, is_over) = watch::channel(false);
    let mut services = Vec::new();
    for name in [DEFAULT_LOG, NAMED] {
        for number in 0..SERVICES {
            let host = format!("{name}-service-{}", number + 1);
            let at_work = (register.clone(), is_over.clone());
            services.push(service::start(world, cluster, (host, name, pace), at_work));
        }
    }
    if violations.is_empty() {
        // A service that follows no log yet would follow that of any cluster.
        while register.deciders() < services.len() {
            sleep(LOOK_EVERY).await;
        }
        violations.extend(operator.work(pace).await.err());
    }
    // Nobody listens any more if every service has failed.
    let _ = over.send(true);
    for service in services {
        match timeout(PATIENCE + 3 * pace.decisions(), service).await {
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
            Err(error) => violations.push(format!("the logs can't be read: {error}")),
        }
    }
    violations.extend(register.violations());
    Aftermath { acknowledged: register.acknowledged(), violations }
}
