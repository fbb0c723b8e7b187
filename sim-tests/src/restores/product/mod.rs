//! Promise 12: after any documented procedure, an application continues with exactly what its log holds, or stops with
//! an error that names the cause (`--set product`).
//!
//! A shop with a SQL copy, entities, a worker, timers, messages, a vault and a Kafka group runs on a cluster that
//! archives and trims all that it may. An operator runs the real procedures of `waltz admin`, expires and moves the
//! archive, and may end with a restore. Then each part of the application is compared with the log.

mod deletion;
mod group;
mod people;
mod recoveries;
mod shop;
mod upkeep;

use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::join;
use people::People;
use shop::Shop;
use waltz_admin::checks::{Outcome, Tolerances, verify};
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::logs::NewLog;
use waltz_client::operator::LogSettings;
use waltz_client::{AppendRequest, Client, PartitionId, Partitions};
use waltz_core::cluster::DEFAULT_LOG;

use super::bucket::Folder;
use super::site::Site;
use super::{Scene, faults, retry};
use crate::jobs::PARTITIONS;
use crate::terminal::Terminal;

/// The retention of a log that is trimmed as soon as its holds allow it.
const SHORT_AGE: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Trim,
    Seal,
    MoveReplicas,
    Expire,
    MoveArchive,
    Erase,
    /// Lets the log of erasures expire, deletes it and restores it.
    ForgetErasures,
    LoseMetadata,
    LoseMajority,
    DeleteBusyLog,
}

const STEPS: [Step; 10] = [
    Step::Trim,
    Step::Seal,
    Step::MoveReplicas,
    Step::Expire,
    Step::MoveArchive,
    Step::Erase,
    Step::ForgetErasures,
    Step::LoseMetadata,
    Step::LoseMajority,
    Step::DeleteBusyLog,
];

/// The cluster, its application and its operator.
struct Product {
    scene: Scene,
    site: Site,
    shop: Shop,
    people: People,
}

pub(super) async fn perform(scene: &Scene) -> anyhow::Result<()> {
    let mut product = Product::start(scene, scene.one_in(8)).await?;
    product.shop.start(&product.site);
    for _ in 0..1 + scene.below(3) {
        scene.pause_up_to(1_000).await;
        product.take_and_verify(STEPS[scene.below(STEPS.len())]).await?;
    }
    if scene.one_in(3) {
        product.lose_cluster().await.context("the loss of the cluster")?;
    }
    product.judge().await
}

/// Takes one given step. The shop takes most of a run's time, so it runs only if the step is about its data.
pub(super) async fn perform_only(scene: &Scene, step: Step) -> anyhow::Result<()> {
    let mut product = Product::start(scene, false).await?;
    if matches!(step, Step::ForgetErasures | Step::LoseMajority | Step::DeleteBusyLog) {
        product.take_and_verify(step).await?;
        return product.judge_vault().await;
    }
    product.shop.start(&product.site);
    scene.pause_up_to(2_000).await;
    product.take_and_verify(step).await?;
    product.judge().await
}

/// Starts while the store is away, and takes no step.
pub(super) async fn perform_late_start(scene: &Scene) -> anyhow::Result<()> {
    Product::start(scene, true).await?.verify().await
}

impl Product {
    async fn start(scene: &Scene, is_store_late: bool) -> anyhow::Result<Self> {
        scene.world.store().change_quality(|store| store.is_away = is_store_late);
        let site = Site::start(scene, 3, true).await?;
        let shop = Shop::new(scene);
        let people = People::new(scene);
        let product = Self { scene: scene.clone(), site, shop, people };
        product.create(shop::LOG, PARTITIONS, Some(SHORT_AGE)).await?;
        product.create(people::LOG, 1, None).await?;
        if is_store_late {
            product.delete_before_claim().await?;
        }
        Ok(product)
    }

    /// Compares each part of the application with the log.
    async fn judge(&self) -> anyhow::Result<()> {
        self.judge_vault().await?;
        let client = self.client(shop::LOG).await?;
        self.scene.committed.set(self.shop.judge(&self.site, &client).await?);
        Ok(())
    }

    async fn judge_vault(&self) -> anyhow::Result<()> {
        self.people.judge(&self.client(people::LOG).await?).await.context("the vault")
    }

    async fn take_and_verify(&mut self, step: Step) -> anyhow::Result<()> {
        self.scene.note(format_args!("begins: {step:?}"));
        self.take(step).await.with_context(|| format!("{step:?}"))?;
        self.verify().await.with_context(|| format!("after {step:?}"))
    }

    async fn take(&mut self, step: Step) -> anyhow::Result<()> {
        match step {
            Step::Trim => self.beside_fault(self.trim()).await,
            Step::Seal => self.beside_fault(self.seal()).await,
            Step::MoveReplicas => self.beside_fault(self.move_replicas()).await,
            Step::Expire => self.beside_fault(self.expire()).await,
            Step::Erase => self.beside_fault(self.erase()).await,
            Step::MoveArchive => self.move_archive().await,
            Step::ForgetErasures => self.forget_erasures().await,
            Step::LoseMetadata => self.lose_metadata().await,
            Step::LoseMajority => self.lose_majority().await,
            Step::DeleteBusyLog => self.delete_busy_log().await,
        }
    }

    async fn beside_fault<T>(&self, step: impl Future<Output = T>) -> T {
        join(step, faults::strike(&self.scene, &self.site)).await.0
    }

    fn terminal(&self) -> Terminal {
        self.site.terminal()
    }

    fn folder(&self) -> &Folder {
        self.site.folder.as_ref().expect("the first cluster archives")
    }

    /// A client that mounts all partitions of a log.
    async fn client(&self, log: &str) -> anyhow::Result<Client> {
        retry(async || {
            let client = self.site.connect(log).await?;
            client.set_partitions(Partitions::All).await?;
            Ok(client)
        })
        .await
    }

    async fn create(
        &self,
        name: &str,
        partitions: u32,
        age: Option<Duration>,
    ) -> anyhow::Result<()> {
        let settings = LogSettings { retain_age: age, ..LogSettings::default() };
        let log = NewLog { name: name.to_owned(), partitions, replicas: None, settings };
        self.terminal().create_log(log).await
    }

    /// Waits for a restore point that has all that was committed before this call.
    async fn wait_for_restore_point(&self) -> anyhow::Result<()> {
        let begun = self.scene.now();
        retry(async || {
            if self.folder().published().last() > Some(&begun) {
                return Ok(());
            }
            // An idle cluster publishes none.
            self.client(DEFAULT_LOG).await?.append(PartitionId(0), AppendRequest::new("")).await?;
            anyhow::bail!("no restore point is published")
        })
        .await
    }

    /// The checks that `waltz admin cluster verify` fails.
    async fn failed_checks(&self, client: &Client) -> anyhow::Result<Vec<String>> {
        let tolerances = Tolerances { max_lag: 100, max_archive_lag: Duration::from_secs(10) };
        let archive = self.site.folder.as_ref().map(Folder::open);
        let checks = verify(client, tolerances, archive.as_ref()).await?.into_iter();
        Ok(checks.filter(|check| check.outcome == Outcome::Fail).flat_map(|it| it.found).collect())
    }

    /// Waits until `waltz admin cluster verify` passes.
    async fn verify(&self) -> anyhow::Result<()> {
        self.terminal()
            .repeat("admin cluster verify", async |operator, _| {
                let failed = self.failed_checks(&operator.client).await?;
                ensure!(failed.is_empty(), "{failed:?}");
                Ok(Exit::Success)
            })
            .await
    }
}
