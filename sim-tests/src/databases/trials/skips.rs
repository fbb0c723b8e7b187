//! An operator appends transactions and groups that `apply` fails for, and has them skipped with the values that a stalled
//! instance reports. The instances are those of [`storm`], with its faults. One of them is restarted for each new value, one
//! only by chance, and two never get the setting. The setting also has values that must have no effect.
//!
//! The oracle knows the mistakes from their requests, and not from the setting. Its replay leaves out exactly those. The run
//! ends with a value that names a transaction before a trial appends it, and with a rebuild.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::{join_all, select};
use madsim::task::JoinHandle;
use madsim::time::{Instant, sleep, timeout};
use waltz_client::{ClientCallbacks, CreationId, PartitionId, Transaction};
use waltz_marks::Dialect;
use waltz_runtime_sim::{Crash, SimHost};

use super::instance::{Deployment, Instance};
use super::posting::Effect;
use super::request::{FIRST_UNLOCKED, Request};
use super::{INSTANCES, PARTITIONS, audit, read_log, storm};
use crate::databases::service::Trials;
use crate::databases::{Database, PAUSE};
use crate::workloads::{Stage, TIMEOUT, late_host, service_host};

/// This instance always has the latest setting.
const CURRENT: u32 = 2;
/// This instance has the setting of the time when it was last restarted.
const LAGGING: u32 = 3;
/// The operator's own instance, which lacks the setting.
const OPERATOR: u32 = INSTANCES;

/// The values that the operator has copied so far.
type Values = Arc<Mutex<BTreeSet<String>>>;

fn partitions() -> impl Iterator<Item = PartitionId> {
    (0..PARTITIONS).map(PartitionId)
}

/// Adds values for valid transactions, as if they were copied from another log.
fn with_setting(deployment: &Deployment, values: &BTreeSet<String>) -> Deployment {
    let foreign = (0..40).map(|id| format!("{}/{id}@{}", id % PARTITIONS, CreationId(7)));
    let all = Vec::from_iter(values.iter().cloned().chain(foreign)).join(",");
    Deployment {
        skip_transactions: all.parse().expect("all values are valid"),
        ..deployment.clone()
    }
}

pub(super) async fn perform(stage: &Stage, deployment: &Deployment) -> anyhow::Result<()> {
    let values = timeout(2 * TIMEOUT, free_stalls(stage, deployment)).await;
    let values = values.context("a stall does not end, or a call does not")?;
    (0..INSTANCES).for_each(|number| stage.world.crash(&service_host(number), Crash::Process));
    let deployment = deployment.clone();
    let last = stage.world.start(&late_host(), move |host| async move {
        let values = name_ahead(&host, &deployment, values).await?;
        rebuild(&host, &deployment, values).await
    });
    timeout(2 * TIMEOUT, last).await.context("the last decisions or the rebuild don't end")??
}

/// Runs the storm, and goes on until every instance has had a decision applied after the last mistake.
async fn free_stalls(stage: &Stage, deployment: &Deployment) -> BTreeSet<String> {
    let database = &deployment.database;
    let mut random = stage.world.random();
    let end = Instant::now() + stage.plan.storm;
    let values = Values::default();
    let current = || values.lock().expect("nobody panics").clone();
    let start = |number| match number {
        CURRENT | LAGGING => storm::start(stage, with_setting(deployment, &current()), number, end),
        _ => storm::start(stage, deployment.clone(), number, end),
    };
    let mut tasks: Vec<_> = (0..INSTANCES).map(start).collect();
    let operator = deployment.clone();
    let copied = values.clone();
    tasks.push(stage.world.start(&late_host(), move |host| operate(host, operator, copied, end)));
    let mut deployed = BTreeSet::new();
    while !tasks.iter().all(JoinHandle::is_finished) {
        sleep(random.between(Duration::ZERO, PAUSE)).await;
        if deployed != current() {
            deployed = current();
            tasks[CURRENT as usize] = start(CURRENT);
        }
        let number = (random.bits() % u64::from(INSTANCES)) as u32;
        match random.bits() % 12 {
            _ if Instant::now() >= end => database.calm(),
            0 | 1 => database.replicate(),
            2 => database.fail_over(),
            3 => tasks[number as usize] = start(number),
            _ => {}
        }
    }
    deployed
}

/// Makes mistakes until `end`, and copies the value of each stall.
async fn operate(host: SimHost, deployment: Deployment, values: Values, end: Instant) {
    let instance = deployment.connect(&host, OPERATOR, Trials::Off).await;
    let mut random = host.random();
    let making_mistakes = async {
        while Instant::now() < end {
            let effect = match random.bits() % 3 {
                0 => Effect::Unknown,
                1 if deployment.database.dialect() == Dialect::Postgres => Effect::Orphan,
                _ => Effect::InvalidValue,
            };
            instance.append(Request {
                partition: PartitionId((random.bits() % u64::from(PARTITIONS)) as u32),
                account: random.bits() as usize % FIRST_UNLOCKED,
                effect,
                further_postings: random.bits() % 3,
                is_mistake: true,
                ..Request::default()
            });
            sleep(random.between(Duration::ZERO, 8 * PAUSE)).await;
        }
        // One client's appends commit in order, so no mistake can follow these decisions.
        for partition in partitions() {
            storm::decide_until_applied(&instance, &deployment, partition).await;
        }
    };
    let copying = async {
        loop {
            sleep(PAUSE / 2).await;
            for partition in partitions() {
                let Ok(mark) = instance.service.high_water_mark(partition).await else { continue };
                let value = instance.service.rejection(partition, mark.next()).and_then(|it| it.1);
                values.lock().expect("nobody panics").extend(value);
            }
        }
    };
    select(pin!(making_mistakes), pin!(copying)).await;
}

/// Names the next transaction of a partition, which `apply` accepts. A trial meets it first as its own record. After a
/// failover of the database, other trials may find it among the records that they lack.
async fn name_ahead(
    host: &SimHost,
    deployment: &Deployment,
    mut values: BTreeSet<String>,
) -> anyhow::Result<BTreeSet<String>> {
    let partition = PartitionId(0);
    let reader = deployment.connect(host, OPERATOR, Trials::Off).await;
    let log = log_id(&reader, partition).await;
    let next = read_log(&reader.client, partition).await?.len() as u64;
    reader.client.close().await;
    values.insert(format!("0/{next}@{log}"));
    deployment.oracle.named_ahead(partition, next);
    let deployment = with_setting(deployment, &values);
    deployment.database.replicate();
    for burst in [1, 4] {
        let instance = deployment.connect(host, CURRENT, Trials::InTurns).await;
        join_all(
            (0..burst).map(|_| storm::decide_until_applied(&instance, &deployment, partition)),
        )
        .await;
        instance.client.close().await;
        deployment.database.fail_over();
    }
    Ok(values)
}

/// A failover may have lost the stored log id. The new `instance` then stores it again when it mounts the partition.
async fn log_id(instance: &Instance, partition: PartitionId) -> CreationId {
    loop {
        match instance.service.feed_start(partition).await.ok().and_then(|start| start.log) {
            Some(log) => return log,
            None => sleep(PAUSE).await,
        }
    }
}

/// Fills an empty database, whose setting also names one member of each atomic group.
async fn rebuild(
    host: &SimHost,
    serving: &Deployment,
    mut values: BTreeSet<String>,
) -> anyhow::Result<()> {
    // The serving database has just failed over, and has to skip the transaction that was named ahead once more.
    let reader = with_setting(serving, &values).connect(host, OPERATOR, Trials::Off).await;
    for partition in partitions() {
        let log = log_id(&reader, partition).await;
        let transactions = read_log(&reader.client, partition).await?;
        let members = transactions.iter().filter(|it| it.group_continues()).map(Transaction::id);
        values.extend(members.map(|id| format!("{}/{id}@{log}", partition.0)));
    }
    reader.client.close().await;
    let database = Database::with_accounts(host.random());
    database.calm();
    let copy = Deployment { database, ..with_setting(serving, &values) };
    let instance = copy.connect(host, CURRENT, Trials::Off).await;
    for partition in partitions() {
        storm::decide_until_applied(&instance, &copy, partition).await;
    }
    ensure!(copy.database.violations().is_empty(), "{:?}", copy.database.violations());
    audit(host.clone(), copy).await.context("the rebuild").map(drop)
}
