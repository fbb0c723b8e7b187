//! Loses a cluster while a worker runs, and restores it to a random restore point (`--set jobs,restores`). The
//! worker must then finish exactly the jobs, timers and messages that the restored log has.

use std::time::Duration;

use anyhow::Context;
use madsim::time::sleep;
use waltz_archive::RestoreTime;
use waltz_client::Partitions;
use waltz_client::operator::{Log, OperatorRequest};
use waltz_core::cluster::{ALL_LOGS, ALL_LOGS_OF_COPY};

use super::site::Site;
use super::standby::restore;
use super::{STORE_SETTLES, Scene, retry};
use crate::jobs::{Oracle, PARTITIONS, Service};

const LOG: &str = "jobs";

pub(super) async fn perform(scene: &Scene) -> anyhow::Result<()> {
    let config = |site: &Site| site.config(LOG).partitions(Partitions::All);
    let original = Site::start(scene, 3, true).await?;
    let log = Log {
        name: LOG.to_owned(),
        partitions: PARTITIONS,
        replicas: 3,
        settings: Default::default(),
    };
    original.connect(ALL_LOGS).await?.operate(OperatorRequest::CreateLog { log }).await?;
    let mut service = Service::new(scene.world.clone(), config(&original));
    service.disturb(Duration::from_secs(3)).await;
    let busy_since = scene.now();
    service.disturb(Duration::from_secs(5)).await;
    let folder = original.folder.as_ref().expect("it archives");
    let pick = || {
        scene
            .pick(&Vec::from_iter(folder.published().split_off(&busy_since)))
            .context("no restore point")
    };
    retry(async || pick()).await?;
    original.crash();
    sleep(STORE_SETTLES).await;
    folder.forget_withdrawn_points().await?;

    let copy = Site::start(scene, 1, false).await?;
    restore(copy.connect(ALL_LOGS_OF_COPY).await?, false)
        .to(&folder.open(), RestoreTime::At(pick()?))
        .await?;
    service.config = config(&copy);
    service.disturb(Duration::from_secs(2)).await;
    let client = copy.connect(LOG).await?;
    client.set_partitions(Partitions::All).await?;
    let mut oracle = Oracle::start(&client).await;
    service.drain(&client, &mut oracle).await?;
    scene.committed.set(oracle.results);
    Ok(())
}
