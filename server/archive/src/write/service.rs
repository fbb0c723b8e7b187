//! All work of a node for the archive: it claims the archive, writes and indexes its partitions, and publishes restore
//! points.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::{join, join4, select};
use waltz_client::operator::{ArchiveId, HoldsChange, LogId, OperatorRequest};
use waltz_client::tools::explain;
use waltz_client::{Client, ClientConfig, NoDatabase};
use waltz_core::cluster::{ALL_LOGS, NodeHoldName};
use waltz_core::io::Report;
use waltz_core::log::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};
use waltz_core::text::lists::LogNames;
use waltz_runtime::{Clock, Runtime};

use super::archiver::batch::Batching;
use super::claim::Claim;
use super::{compaction, identity};
use crate::manifest::publisher;
use crate::{Archive, ArchiveStatistics, Archiver, ArchiverConfig, Packer, run_indexer};

/// The pause before a node tries again to claim the archive.
const PAUSE: Duration = Duration::from_millis(500);
/// A failure to claim the archive is first reported after this time, because a cluster needs time to form.
const FIRST_REPORT: Duration = Duration::from_secs(5);
/// And then this often.
const BETWEEN_REPORTS: Duration = Duration::from_secs(60);
/// How often a node checks that the archive is claimed under the system name.
const BETWEEN_CHECKS: Duration = Duration::from_secs(2);

/// The archive service of one node.
#[derive(Debug)]
pub struct ArchiveService {
    /// The settings of its archiver.
    pub config: ArchiverConfig,
    /// How long transactions stay in batches. With zero, each partition gets objects of its own from the start.
    pub batch_for: Duration,
    /// The settings of a client of all logs that connects to this node.
    pub client: ClientConfig,
    /// The archive.
    pub archive: Archive,
    /// The cluster's name, which the archive stores as its owner.
    pub cluster: String,
    /// Compresses objects in the background.
    pub packer: Packer,
    /// Counts writes and failures.
    pub statistics: Arc<ArchiveStatistics>,
}

impl ArchiveService {
    /// Runs until it is dropped, which is safe at any point.
    pub async fn run(
        self,
        runtime: impl Runtime,
        report: impl Fn(Report, &LogNames) + Send + Sync,
    ) {
        let archiving = async {
            loop {
                self.archive(runtime.clone(), &report).await;
            }
        };
        join(identity::keep(&self, &runtime), archiving).await;
    }

    /// Claims the archive and writes to it. Returns if it has to be claimed again.
    async fn archive(
        &self,
        runtime: impl Runtime,
        report: impl Fn(Report, &LogNames) + Send + Sync,
    ) {
        let (client, identity) = self.claim_with_retries(&runtime).await;
        let config = self.config;
        let packer = self.packer.clone();
        let statistics = self.statistics.clone();
        tracing::info!("this node writes what it serves to the archive {}", self.archive.url());
        let store = self.archive.clone().expecting(identity);
        let batch_for = self.batch_for;
        let has_batches = !batch_for.is_zero();
        let batching = has_batches.then(|| Batching { archive: store.clone(), batch_for });
        let archiver = Archiver {
            config,
            runtime,
            client: client.clone(),
            store: store.without_batches(),
            packer,
            statistics,
        };
        let work = join4(
            publisher::run(
                (config.node, config.lag),
                client.clone(),
                store.clone(),
                &self.statistics,
            ),
            compaction::run((config, batch_for), &client, &store, &self.statistics),
            run_indexer(config, &client, &store, &self.statistics),
            archiver.run_with(batching, report),
        );
        select(pin!(keep_claim(&client, &store, identity)), pin!(work)).await;
    }

    /// Tries until the archive is this cluster's. Meanwhile the node trims nothing that the archive lacks.
    async fn claim_with_retries(&self, runtime: &impl Runtime) -> (Client, ArchiveId) {
        let clock = Clock::of(runtime.clone());
        let mut report_at = clock.now() + FIRST_REPORT;
        loop {
            let error = match self.claim(runtime.clone()).await {
                Ok(claimed) => return claimed,
                Err(error) => explain(&error),
            };
            if clock.now() >= report_at {
                report_at = clock.now() + BETWEEN_REPORTS;
                self.statistics.write_failed();
                tracing::error!(
                    "the archive can't be written: {error}. Nodes keep what it lacks, and try again"
                );
            }
            clock.sleep(PAUSE).await;
        }
    }

    /// The cluster metadata names the archive first, and then the archive gets its owner. So an archive that has an
    /// owner, and that the metadata does not name, is another cluster's.
    async fn claim(&self, runtime: impl Runtime) -> anyhow::Result<(Client, ArchiveId)> {
        let Self { archive, cluster, .. } = self;
        let client = Client::connect_on(runtime, self.client.clone(), NoDatabase::newest()).await;
        let client = client.context("this node does not answer its own archiver")?;
        let holds = client.terms().await?;
        let owner = archive.owner().await?;
        let claimed = |name| {
            let of_default = holds.archives(LogId::DEFAULT).get(name).map(|claim| claim.archive);
            of_default.or(holds.new_logs().get(name).copied())
        };
        // Nodes of 0.1.1 claimed the archive under the legacy name. `keep_claim` migrates that claim later.
        let is_legacy = owner.is_some() && claimed(ARCHIVE_CONSUMER).is_some();
        let consumer = match claimed(ARCHIVE_HOLD) {
            None if is_legacy => ARCHIVE_CONSUMER,
            _ => holds.archive_hold(),
        };
        let foreign = |owner: &str| {
            format!(
                "{} belongs to another cluster, which is called {owner:?}: name another folder, or \
                 remove the object `archive-owner` there if that cluster no longer writes it",
                archive.url()
            )
        };
        if let Some(owner) = owner {
            let found = archive.identity().await?;
            let known = claimed(consumer);
            ensure!(known.is_some() && known == found, foreign(&owner));
        }
        let log = Some(ALL_LOGS);
        let identity =
            Claim { client: &client, archive, consumer, log, all_partitions: true }.make().await?;
        archive.clone().expecting(identity).own(cluster).await?;
        // Another cluster may have claimed the empty archive at the same time.
        let owner = archive.owner().await?.unwrap_or_default();
        ensure!(owner == cluster.trim(), foreign(&owner));
        Ok((client, identity))
    }
}

/// Keeps the archive claimed for all logs under [`ARCHIVE_HOLD`]. In a cluster that claimed it under the legacy name,
/// this migrates the hold as soon as all servers are upgraded.
///
/// Returns if the metadata and the store agree on another id. That happens if the metadata is lost during the first
/// claim, on a store that ignores conditional writes.
async fn keep_claim(client: &Client, store: &Archive, archive: ArchiveId) {
    loop {
        let holds = client.terms().await.ok();
        let claimed = holds.as_ref().and_then(|holds| holds.new_logs().get(ARCHIVE_HOLD).copied());
        if claimed.is_some_and(|claimed| claimed != archive)
            && store.identity().await.is_ok_and(|found| found == claimed)
        {
            return;
        }
        if holds.is_some_and(|holds| {
            claimed.is_none() || holds.node_hold_name() == NodeHoldName::Migrating
        }) {
            let change = HoldsChange::ArchiveNewLogs { consumer: ARCHIVE_HOLD.to_owned(), archive };
            if let Err(error) = client.operate(OperatorRequest::ChangeTerms { change }).await {
                tracing::debug!("the archive's retention hold keeps its legacy name: {error}");
            }
        }
        client.clock().sleep(BETWEEN_CHECKS).await;
    }
}
