//! Pauses the service for longer than the log keeps its transactions, while a clone of its database goes on.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::join;
use madsim::time::{Instant, sleep};
use waltz_core::time::Random;

use super::fleet::Fleet;
use super::instance::{MAIL, Release, SALE, VIEW};
use super::{INSTANCES, PARTITIONS, RETENTION_AGE, SECOND};
use crate::databases::PAUSE;
use crate::databases::database::Migration;
use crate::workloads::service_host;

/// How often a client identifies its database and advances the consumer.
const CONSUMER_PERIOD: Duration = Duration::from_secs(30);
const CLONE: u32 = INSTANCES;

pub(super) async fn perform(mut fleet: Fleet) -> anyhow::Result<()> {
    fleet.database.calm();
    fleet.deploy_all(Release::Old);
    trade(&mut fleet).await?;
    fleet.database.replicate();
    trade(&mut fleet).await?;
    advance_consumer(&mut fleet, 0).await?;

    let database = fleet.database.clone_to_new_host(Random::new(fleet.random.bits()));
    let random = Random::new(fleet.random.bits());
    let mut clone = Fleet::new(fleet.stage.clone(), fleet.log.clone(), database, random);
    clone.database.calm();
    let is_restored = fleet.below(4) > 0;
    if is_restored {
        restore(&mut fleet).await;
    } else {
        (0..INSTANCES).for_each(|number| fleet.stage.world.pause(&service_host(number)));
    }
    clone.deploy(CLONE, Release::Old);
    trade(&mut clone).await.context("the clone")?;
    advance_consumer(&mut clone, CLONE).await.context("the clone")?;
    sleep(RETENTION_AGE + 2 * SECOND).await;
    for (partition, mark) in PARTITIONS.into_iter().zip(fleet.marks()) {
        let start = fleet.log.history.start(partition);
        ensure!(start <= mark, "{partition} is trimmed to {start}, and the database is at {mark}");
    }

    if is_restored {
        fleet.deploy_all(Release::Old);
    } else {
        (0..INSTANCES).for_each(|number| fleet.stage.world.resume(&service_host(number)));
    }
    fleet.settle().await?;
    if fleet.below(2) == 0 {
        await_trim(&mut fleet).await?;
    }
    fleet.check_hooks().await?;
    clone.settle().await.context("the clone")?;
    ensure!(clone.database.violations().is_empty(), "{:?}", clone.database.violations());
    Ok(())
}

async fn trade(fleet: &mut Fleet) -> anyhow::Result<()> {
    for _ in 0..4 {
        fleet.trade(&[SALE, MAIL, VIEW]).await?;
    }
    fleet.log.append_everywhere(SALE).await?;
    fleet.settle().await.map(drop)
}

/// A starting instance sets the consumer to the database's marks, which saves waiting for its period.
async fn advance_consumer(fleet: &mut Fleet, number: u32) -> anyhow::Result<()> {
    fleet.restart(number);
    fleet.settle().await?;
    sleep(PAUSE).await;
    Ok(())
}

/// Restores a backup that is behind the consumer. The service starts, but is stopped before it has applied a row.
async fn restore(fleet: &mut Fleet) {
    (0..INSTANCES).for_each(|number| _ = fleet.stop(number));
    fleet.database.fail_over();
    let database = fleet.database.clone();
    let starting = async {
        fleet.deploy(0, Release::Old);
        sleep(SECOND).await;
        fleet.stop(0);
    };
    join(database.migrate(Migration::Table, SECOND + PAUSE), starting).await;
}

/// The running instances advance their consumer. If the database moves to another host, they replace the consumer.
async fn await_trim(fleet: &mut Fleet) -> anyhow::Result<()> {
    if fleet.below(2) == 0 {
        fleet.database.relocate();
    }
    sleep(CONSUMER_PERIOD + SECOND).await;
    let began = Instant::now();
    for (partition, mark) in PARTITIONS.into_iter().zip(fleet.marks()) {
        while fleet.log.history.start(partition) < mark {
            ensure!(began.elapsed() < RETENTION_AGE, "{partition} is not trimmed to {mark}");
            sleep(PAUSE).await;
        }
    }
    fleet.settle().await.map(drop)
}
