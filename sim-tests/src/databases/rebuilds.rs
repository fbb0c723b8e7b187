//! Runs in which a rebuild fills a second database beside a busy service (`--set rebuilds`).
//!
//! During the storm the rebuild is killed, its database goes back to older states, the serving table is migrated, and
//! both databases lose connections. The run checks that:
//!
//! - a copy that has "caught up" has everything that the service had applied when the report began;
//! - no comparison finds a difference in a correct copy.
//!
//! After the storm, and still under load, it checks that:
//!
//! - a comparison succeeds, and names the cell that was edited by hand;
//! - a restarted rebuild holds back retention for everything that its copy lacks;
//! - a rebuild refuses the marks of the serving database.
//!
//! A run without faults of nodes ends with the checks of [`imports`].

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::join;
use madsim::time::{Instant, sleep, timeout};
use waltz_client::errors::RebuildError;
use waltz_client::{AppendRequest, Client, ClientConfig, PartitionId, Rebuild, RebuildOptions};
use waltz_core::time::Random;
use waltz_marks::Dialect;
use waltz_runtime_sim::{Crash, SimHost};

use super::database::Migration;
use super::{Database, PARTITIONS, PAUSE, Service, imports, start};
use crate::workloads::{Stage, TIMEOUT, late_host, service_host};

/// The rebuild's number among the users of a database.
const INSTANCE: u32 = 100;
/// How often something is tried that the last faults of the storm may still spoil.
const ATTEMPTS: usize = 10;

#[derive(Clone)]
struct Deployment {
    config: ClientConfig,
    serving: Database,
    copy: Database,
}

/// Returns how many transactions the copy has applied, and the violations.
pub(super) async fn perform(stage: &Stage) -> (u64, Vec<String>) {
    let mut random = stage.world.random();
    let [serving, copy] = [(); 2].map(|()| Database::for_rebuilds(Random::new(random.bits())));
    if random.bits().is_multiple_of(2) {
        serving.behave_like_postgres();
        copy.behave_like_postgres();
    }
    let members = if stage.plan.groups { 3 } else { 1 };
    drop(start(stage, &serving, 0, move |client, _, random| write(client, random, members)));
    // A rebuild asks particular nodes for its hold, and a node may be gone for good.
    let config = stage.client_config().request_timeout(TIMEOUT / 10);
    let deployment = Deployment { config, serving: serving.clone(), copy: copy.clone() };
    let kill = || {
        stage.world.crash(&late_host(), Crash::Process);
        serving.disconnect(INSTANCE);
        copy.disconnect(INSTANCE);
    };
    let end = stage.world.now() + stage.plan.storm;
    while stage.world.now() < end {
        let running = deployment.clone();
        drop(stage.world.start(&late_host(), move |host| running.compare_repeatedly(host)));
        for _ in 0..=random.bits() % 30 {
            sleep(random.between(Duration::ZERO, PAUSE)).await;
            if serving.dialect() == Dialect::Postgres {
                serving.migrate(Migration::Table, PAUSE / 20).await;
            }
        }
        kill();
        match random.bits() % 3 {
            0 => copy.replicate(),
            1 => copy.fail_over(),
            _ => {}
        }
    }
    serving.calm();
    copy.calm();
    // A cluster that does not recover is reported by the caller.
    stage.recovery.wait().await;
    let is_cluster_healthy = stage.plan.faults.is_empty();
    let audit = stage.world.start(&late_host(), move |host| async move {
        let config = deployment.config.clone();
        deployment.audit(host.clone()).await?;
        if is_cluster_healthy { imports::check(&host, config).await } else { Ok(()) }
    });
    let failure = match timeout(2 * TIMEOUT, audit).await {
        Ok(ended) => {
            ended.expect("nobody kills it").err().map(|error| format!("rebuild: {error:#}"))
        }
        Err(_) => Some("promise 9: a rebuild does not catch up".to_owned()),
    };
    kill();
    stage.world.crash(&service_host(0), Crash::Process);
    (copy.applied(), [serving.violations(), copy.violations(), Vec::from_iter(failure)].concat())
}

/// Appends so steadily that the marks of the two databases rarely meet by themselves.
async fn write(client: Client, mut random: Random, members: usize) {
    loop {
        sleep(random.between(Duration::ZERO, PAUSE / 8)).await;
        let partition = PartitionId((random.bits() % u64::from(PARTITIONS)) as u32);
        let one = AppendRequest::new("");
        let group = (1..members).fold(one.clone(), |group, _| group.followed_by(one.clone()));
        drop(client.append(partition, group.timeout(TIMEOUT / 10)).await);
    }
}

fn counts(database: &Database) -> [u64; PARTITIONS as usize] {
    std::array::from_fn(|partition| database.requests(PartitionId(partition as u32)).len() as u64)
}

fn is_refusal(error: &RebuildError) -> bool {
    matches!(error, RebuildError::MarksInUse { .. })
}

impl Deployment {
    /// The callbacks of the serving database and of the copy.
    fn services(&self, host: &SimHost) -> [Service; 2] {
        let seed = host.random().bits();
        let planted = self.config.planted;
        [&self.serving, &self.copy].map(|it| Service::new(it.clone(), INSTANCE, seed, planted))
    }

    async fn connect(&self, host: &SimHost, service: &Service) -> Result<Rebuild, RebuildError> {
        let mut attempts = 1;
        loop {
            let config = self.config.clone();
            let options = RebuildOptions::new("v2");
            match Rebuild::connect_on(host.runtime(), config, service.clone(), options).await {
                Err(error) if attempts < ATTEMPTS && !is_refusal(&error) => sleep(5 * PAUSE).await,
                ended => return ended,
            }
            attempts += 1;
        }
    }

    async fn catch_up(&self, rebuild: &mut Rebuild) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            let served = counts(&self.serving);
            let progress = rebuild.progress().await?;
            ensure!(began.elapsed() < TIMEOUT / 2, "it stays at: {progress}");
            if progress.is_caught_up {
                let copied = counts(&self.copy);
                let has_all = copied.iter().zip(&served).all(|(copied, served)| copied >= served);
                ensure!(has_all, "it has caught up at {copied:?}, but the service had {served:?}");
                return Ok(());
            }
        }
    }

    async fn compare_repeatedly(self, host: SimHost) {
        let [serving, copy] = self.services(&host);
        let failed: anyhow::Result<()> = async {
            let mut rebuild = match self.connect(&host, &copy).await {
                Err(error) if !is_refusal(&error) => return Ok(()),
                started => started?,
            };
            loop {
                for _ in 0..3 {
                    if let Ok(comparison) = copy.compare_with(&serving).await {
                        ensure!(comparison.is_equal(), "{comparison}");
                    }
                }
                self.catch_up(&mut rebuild).await?;
            }
        }
        .await;
        failed.unwrap_or_else(|error| self.copy.report(format!("rebuild: {error:#}")));
    }

    async fn audit(self, host: SimHost) -> anyhow::Result<()> {
        let [serving, copy] = self.services(&host);
        self.copy.replicate();
        let mut rebuild = self.connect(&host, &copy).await?;
        let began = Instant::now();
        while self.serving.applied() == 0 && began.elapsed() < TIMEOUT / 2 {
            sleep(PAUSE).await;
        }
        self.find_edit(&mut rebuild, &serving, &copy).await?;
        // A migration blocks the copy, which has to notice that the log has grown.
        let report = async {
            sleep(PAUSE).await;
            self.catch_up(&mut rebuild).await
        };
        join(self.copy.migrate(Migration::Table, 7 * PAUSE), report).await.1?;
        rebuild.close().await;

        self.copy.fail_over();
        let restored = counts(&self.copy);
        let mut rebuild = self.connect(&host, &copy).await?;
        require_hold(&rebuild, restored).await?;
        self.catch_up(&mut rebuild).await?;
        rebuild.close().await;

        let foreign = self.connect(&host, &serving).await;
        ensure!(foreign.is_err_and(|error| is_refusal(&error)), "it accepts the serving marks");
        Ok(())
    }

    async fn find_edit(
        &self,
        rebuild: &mut Rebuild,
        serving: &Service,
        copy: &Service,
    ) -> anyhow::Result<()> {
        let key = self.serving.edit_by_hand().context("the service has no rows")?;
        let mut errors = Vec::new();
        while errors.len() < ATTEMPTS {
            self.catch_up(rebuild).await?;
            match copy.compare_with(serving).await {
                Ok(found) => {
                    let cell = format!("table applied, row id = {key}, column request:");
                    ensure!(found.to_string().contains(&cell), "{key} was edited, but {found}");
                    return Ok(());
                }
                Err(error) => errors.push(error),
            }
        }
        bail!("no comparison succeeds: {:?}", errors.last())
    }
}

/// The client's view of the cluster metadata may lag.
async fn require_hold(
    rebuild: &Rebuild,
    applied: [u64; PARTITIONS as usize],
) -> anyhow::Result<()> {
    for _ in 0..ATTEMPTS {
        if let Ok(hold) = rebuild.client().consumer_marks(rebuild.consumer()).await {
            let held =
                hold.partitions().filter(|it| hold.mark(*it).count() <= applied[it.0 as usize]);
            if held.count() == applied.len() {
                return Ok(());
            }
        }
        sleep(PAUSE).await;
    }
    bail!("retention may trim transactions that the copy lacks, after {applied:?}")
}
