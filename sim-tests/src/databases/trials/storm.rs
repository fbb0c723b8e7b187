//! Three instances with trials and one without share a database. All of them also make plain appends, and in a third of the
//! runs they share a worker. Besides the faults of the cluster and of single statements, instances are killed and paused,
//! the table is migrated, and the database fails over. Afterwards every call has to end, and new ones have to commit.

use std::pin::pin;
use std::time::Duration;

use anyhow::Context;
use futures_util::future::{join_all, select, try_join_all};
use madsim::task::JoinHandle;
use madsim::time::{Instant, sleep, timeout};
use waltz_client::workers::{WorkerOptions, WorkerStart};
use waltz_client::{Outcome, PartitionId};
use waltz_core::time::Random;
use waltz_marks::Dialect;

use super::instance::{Deployment, Instance, ORDER};
use super::posting::Effect;
use super::request::{FIRST_UNLOCKED, Request};
use super::{INSTANCES, PARTITIONS};
use crate::databases::PAUSE;
use crate::databases::database::Migration;
use crate::workloads::{Stage, TIMEOUT, service_host};

const WITHOUT_TRIALS: u32 = 0;
/// This instance soon gives up on a failing database.
const IMPATIENT: u32 = 1;

pub(super) async fn perform(stage: &Stage, deployment: &Deployment) -> anyhow::Result<()> {
    let world = &stage.world;
    let database = &deployment.database;
    let mut random = stage.world.random();
    if random.bits().is_multiple_of(4) {
        database.limit_locks(8);
    }
    let end = Instant::now() + stage.plan.storm;
    let start = |number| start(stage, deployment.clone(), number, end);
    let mut instances: Vec<_> = (0..INSTANCES).map(start).collect();
    while Instant::now() < end {
        sleep(random.between(Duration::ZERO, 2 * PAUSE)).await;
        let number = (random.bits() % u64::from(INSTANCES)) as u32;
        match random.bits() % 10 {
            0 | 1 => database.replicate(),
            2 => database.fail_over(),
            3 | 4 => instances[number as usize] = start(number),
            5 => {
                // A long pause outlasts the database's idle timeout.
                let longest = if random.bits().is_multiple_of(8) { 40 * PAUSE } else { 4 * PAUSE };
                world.pause(&service_host(number));
                sleep(random.between(Duration::ZERO, longest)).await;
                world.resume(&service_host(number));
            }
            _ => {
                let migration = Migration::draw(&mut random);
                database.migrate(migration, random.between(Duration::ZERO, PAUSE)).await
            }
        }
    }
    database.calm();
    let ended = timeout(TIMEOUT, try_join_all(instances)).await;
    ended.context("a call does not end, or the last decisions are not applied")??;
    Ok(())
}

/// Starts an instance that works until `end`, and kills the one that ran on its host.
pub(super) fn start(
    stage: &Stage,
    mut deployment: Deployment,
    number: u32,
    end: Instant,
) -> JoinHandle<()> {
    let has_worker = stage.seed % 3 == 1;
    let dialect = deployment.database.dialect();
    deployment.database.disconnect(number);
    if number == IMPATIENT {
        deployment.database_timeout = PAUSE;
    }
    stage.world.start(&service_host(number), move |host| async move {
        let instance = deployment.connect(&host, number, (number != WITHOUT_TRIALS).into()).await;
        let calls = async {
            join_all([(); 2].map(|()| call(&instance, host.random(), dialect, end))).await;
            for partition in (0..PARTITIONS).map(PartitionId) {
                decide_until_applied(&instance, &deployment, partition).await;
            }
        };
        match has_worker {
            true => _ = select(pin!(calls), pin!(handle_jobs(&instance, host.random()))).await,
            false => calls.await,
        }
    })
}

pub(super) async fn decide_until_applied(
    instance: &Instance,
    deployment: &Deployment,
    partition: PartitionId,
) {
    loop {
        match instance.submit(Request { partition, ..Request::default() }).await {
            Outcome::Committed(id) if deployment.database.has_applied(partition, id) => break,
            _ => sleep(PAUSE).await,
        }
    }
}

/// Submits bursts of decisions, and now and then appends a record while they are being tried.
async fn call(instance: &Instance, mut random: Random, dialect: Dialect, end: Instant) {
    while Instant::now() < end {
        sleep(random.between(Duration::ZERO, 5 * PAUSE)).await;
        let partition = PartitionId((random.bits() % u64::from(PARTITIONS)) as u32);
        let name = random.bits() % 16;
        let count = 1 + random.bits() % 6;
        let mut burst = pin!(join_all((0..count).map(|_| {
            let request =
                Request::draw(&mut random, partition, instance.client.has_trials(), dialect);
            let name = (name < 6 && random.bits().is_multiple_of(2)).then(|| name.to_string());
            instance.submit(Request { name, ..request })
        })));
        if timeout(random.between(Duration::ZERO, PAUSE / 4), &mut burst).await.is_err() {
            if random.bits().is_multiple_of(2) {
                let account = random.bits() as usize % FIRST_UNLOCKED;
                instance.append(Request { partition, account, ..Request::default() });
            }
            burst.await;
        }
    }
}

async fn handle_jobs(instance: &Instance, mut random: Random) {
    let options = WorkerOptions::new("post")
        .event(ORDER)
        .start(WorkerStart::Beginning)
        .backoff(PAUSE / 4)
        .lease(3 * PAUSE);
    loop {
        let worker = instance.client.worker(options.clone()).await;
        while let Ok(worker) = &worker
            && let Some(job) = worker.next().await
        {
            let is_invalid = instance.client.has_trials() && random.bits().is_multiple_of(5);
            let request = Request {
                partition: job.transaction().partition(),
                account: random.bits() as usize % FIRST_UNLOCKED,
                effect: if is_invalid { Effect::InvalidValue } else { Effect::None },
                ..Request::default()
            };
            let duration = random.between(Duration::ZERO, PAUSE / 2);
            // The oracle learns from the log what was committed.
            match random.bits() % 3 {
                0 => drop(instance.finish(job, request)),
                _ => drop(instance.complete(job, Request { duration, ..request }).await),
            }
        }
        sleep(PAUSE).await;
    }
}
