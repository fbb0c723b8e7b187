//! Runs in which several instances of a service share one SQL database, through the state machine
//! of `waltz-marks`.
//!
//! Besides the cluster's faults, instances are killed, connections are lost before and after a
//! commit, statements deadlock, the application fails or catches errors, and the database fails over
//! to an older copy. In some runs the application also commits or rolls back behind the guard. In
//! half of them, the database has too few locks for a batch of more than a few transactions, and in
//! half of them the batches of different partitions abort each other. Migrations change the application's table.
//!
//! Every commit is checked: the rows are exactly the transactions before the mark, or the partition
//! is stopped because of the application's own commit or rollback. At the end, every other partition
//! has to take one more decision and apply it, through one [`Stall`]. Then the database fails over once more, and
//! an instance has to notice that although the partitions are quiet.
//!
//! `trials/`, `deployments/` and `read_models.rs` run other applications on the same database and driver, and
//! `rebuilds.rs` adds a second database.

mod database;
mod deployments;
mod imports;
mod read_models;
mod rebuilds;
mod service;
mod trials;

use std::time::Duration;

pub(crate) use database::Database;
use database::{Migration, Stall};
use futures_util::future::join_all;
use madsim::time::{Instant, sleep, timeout};
pub(crate) use service::Service;
use waltz_client::{AppendRequest, Client, LockId, LockKind, Outcome, PartitionId, SubmitOptions};
use waltz_core::partition::retention::RetentionConfig;
use waltz_core::time::Random;
use waltz_runtime_sim::SimHost;

use crate::plan::{FaultKind, Plan};
use crate::workloads::{Stage, TIMEOUT, service_host};

const PARTITIONS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(200);
const QUIET: Duration = Duration::from_secs(30);

/// The scenarios that use the simulated database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Scenario {
    #[default]
    Apply,
    /// Afterwards, an empty database with very few locks has to apply the whole log.
    Refill,
    Trials,
    Waiting,
    Rebuilds,
    Rules,
    ReadModels,
    Skips,
    Deployments,
}

impl Scenario {
    fn has_trials(self) -> bool {
        matches!(self, Self::Trials | Self::Waiting | Self::Rules | Self::Skips)
    }
}

/// Makes a plan one of these runs.
pub(crate) fn prepare(plan: &mut Plan, scenario: Scenario) {
    use FaultKind::{ArchiveOutage, Grow, Trim};
    plan.databases = true;
    plan.archive = false;
    plan.services = plan.services.max(2);
    plan.shape.partitions = PARTITIONS;
    plan.retention = RetentionConfig::default();
    plan.faults.retain(|fault, _| ![ArchiveOutage, Grow, Trim].contains(fault));
    plan.database_scenario = scenario;
    if plan.database_scenario.has_trials() {
        trials::prepare(plan);
    } else if scenario == Scenario::Deployments {
        deployments::prepare(plan);
    }
}

/// Runs the service through the storm. Returns how many transactions it applied, and the violations.
pub(crate) async fn perform(stage: &Stage) -> (u64, Vec<String>) {
    if stage.plan.database_scenario.has_trials() {
        return Box::pin(trials::perform(stage)).await;
    }
    if stage.plan.database_scenario == Scenario::Rebuilds {
        return Box::pin(rebuilds::perform(stage)).await;
    }
    if stage.plan.database_scenario == Scenario::ReadModels {
        return Box::pin(read_models::perform(stage)).await;
    }
    if stage.plan.database_scenario == Scenario::Deployments {
        return Box::pin(deployments::perform(stage)).await;
    }
    let mut random = stage.world.random();
    let database = Database::new(Random::new(random.bits()));
    let members = if stage.plan.groups { 3 } else { 1 };
    if random.bits().is_multiple_of(2) {
        database.limit_locks(members + (random.bits() % 6) as usize);
    }
    if random.bits().is_multiple_of(2) {
        database.let_partitions_collide();
    }
    if random.bits().is_multiple_of(2) {
        database.behave_like_postgres();
    }
    let work = move |client, service, random| work(client, service, random, members);
    for instance in 0..stage.plan.services {
        drop(start(stage, &database, instance, work));
    }
    let end = stage.world.now() + stage.plan.storm;
    while stage.world.now() < end {
        sleep(random.between(Duration::ZERO, 3 * PAUSE)).await;
        match random.bits() % 6 {
            0 => database.replicate(),
            1 => database.fail_over(),
            2 | 3 => {
                let migration = Migration::draw(&mut random);
                database.migrate(migration, random.between(Duration::ZERO, PAUSE)).await
            }
            _ => {
                let instance = (random.bits() % u64::from(stage.plan.services)) as u32;
                drop(start(stage, &database, instance, work));
            }
        }
    }
    database.calm();
    let stalls = [Stall::Frozen, Stall::SlowApply, Stall::LongStatement, Stall::Silent];
    database.stall_soon(stalls[random.bits() as usize % stalls.len()]);
    let last = (0..stage.plan.services).map(|instance| start(stage, &database, instance, finish));
    let finished = timeout(2 * TIMEOUT, join_all(last.collect::<Vec<_>>())).await;
    let recovered = timeout(2 * TIMEOUT, start(stage, &database, 0, fail_over_quietly)).await;
    let mut violations = database.violations();
    if !finished.is_ok_and(|ended| ended.iter().all(Result::is_ok)) {
        violations.push("promise 9: an instance does not get its last decision applied".to_owned());
    } else if !recovered.is_ok_and(|ended| ended.is_ok()) {
        violations
            .push("promise 9: an instance does not recover from the last failover".to_owned());
    }
    if stage.plan.database_scenario == Scenario::Refill {
        violations.extend(refill(stage, members).await);
    }
    (database.applied(), violations)
}

/// Applies the whole log to an empty database that has the locks for only one atomic group. Returns the violations.
async fn refill(stage: &Stage, members: usize) -> Vec<String> {
    let database = Database::new(stage.world.random());
    database.calm();
    database.limit_locks(members);
    match timeout(TIMEOUT, start(stage, &database, 0, finish)).await {
        Ok(Ok(())) => database.violations(),
        _ => vec!["promise 9: a database with few locks does not catch up".to_owned()],
    }
}

/// Starts an instance, and kills the one that ran on its host.
fn start<F: Future<Output = ()> + Send + 'static>(
    stage: &Stage,
    database: &Database,
    instance: u32,
    job: impl FnOnce(Client, Service, Random) -> F + Send + 'static,
) -> madsim::task::JoinHandle<()> {
    let config = stage.client_config();
    let database = database.clone();
    let planted = stage.plan.planted;
    database.disconnect(instance);
    stage.world.start(&service_host(instance), move |host: SimHost| async move {
        let mut random = host.random();
        let service = Service::new(database, instance, random.bits(), planted);
        let client = Client::connect_on(host.runtime(), config, service.clone()).await;
        job(client.expect("nobody gives up"), service, random).await;
    })
}

/// Makes decisions, and appends bursts that the instances apply as batches.
async fn work(client: Client, service: Service, mut random: Random, members: usize) {
    loop {
        sleep(random.between(Duration::ZERO, PAUSE)).await;
        let partition = PartitionId((random.bits() % u64::from(PARTITIONS)) as u32);
        for _ in 0..random.bits() % 6 {
            let append = AppendRequest::new("").lock(LockKind::Append, rows_lock());
            let append =
                (1..members).fold(append.clone(), |group, _| group.followed_by(append.clone()));
            client.append(partition, append.timeout(PAUSE)).detach();
        }
        let options = SubmitOptions::default().timeout(PAUSE);
        drop(client.submit_with(service.count_rows(partition), options).await);
    }
}

/// Has one more decision applied in each partition that the application has not stopped.
async fn finish(client: Client, service: Service, _: Random) {
    for partition in (0..PARTITIONS).map(PartitionId) {
        while !service.database().was_tampered_with(partition) {
            match client.submit(service.count_rows(partition)).await {
                Outcome::Committed(id) if service.database().has_applied(partition, id) => break,
                _ => sleep(PAUSE).await,
            }
        }
    }
}

/// Has the database lose the last decisions. They have to come back without a further append: before a flush returns,
/// or else within [`QUIET`].
async fn fail_over_quietly(client: Client, service: Service, mut random: Random) {
    let database = service.database();
    database.replicate();
    let flushes = random.bits().is_multiple_of(2);
    finish(client.clone(), service.clone(), random).await;
    let running = (0..PARTITIONS).map(PartitionId).filter(|it| !database.was_tampered_with(*it));
    let applied: Vec<_> = running.map(|it| (it, database.requests(it).len())).collect();
    let is_behind =
        || applied.iter().any(|&(partition, count)| database.requests(partition).len() < count);
    database.fail_over();
    let began = Instant::now();
    // A flush would wait for a stopped partition.
    if flushes && applied.len() == PARTITIONS as usize {
        while client.flush().await.is_err() {
            sleep(PAUSE).await;
        }
    } else {
        while is_behind() && began.elapsed() < QUIET {
            sleep(PAUSE).await;
        }
    }
    if is_behind() {
        database.report("a quiet partition lacks transactions after a failover".to_owned());
    }
}

/// The lock of a partition's rows, which every transaction changes.
fn rows_lock() -> LockId {
    LockId::new("rows", 0)
}
