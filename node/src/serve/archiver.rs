//! Has a node write the partitions that it serves to the archive, on a thread of its own.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, ensure};
use tokio::runtime::Builder;
use tokio::time::{Instant, sleep};
use waltz_archive::{Archive, ArchiveStatistics, Archiver, ArchiverConfig, Packer};
use waltz_client::{ArchiveId, Client, ClientConfig, Limits, LogId, NoDatabase};
use waltz_core::archiving::ARCHIVE_CONSUMER;
use waltz_core::id::NodeId;
use waltz_core::membership::ALL_LOGS;
use waltz_core::wire::Version;
use waltz_runtime_tokio::TokioRuntime;
use waltz_runtime_tokio::priority::lower_priority;

use super::shards::Shard;
use super::{Conflict, cataloguer, own_client, security, shard};
use crate::archive_claim::Claim;
use crate::config::{ArchiveUrl, Keep, Settings};
use crate::exit::explain;
use crate::survey::terms;

/// The pause before a node tries again to claim the archive.
const PAUSE: Duration = Duration::from_millis(500);
/// That it can't is said first after so long, as a cluster takes a moment to form.
const FIRST_REPORT: Duration = Duration::from_secs(5);
/// And then this often.
const BETWEEN_REPORTS: Duration = Duration::from_secs(60);
/// The archive may lack this part of what nodes keep before it is written at once.
const URGENT_SHARE: u64 = 16;
/// No lag is shorter.
const SHORTEST_LAG: Duration = Duration::from_millis(100);

/// Makes sure that a node which is to write the archive can.
///
/// # Errors
/// When settings don't go together.
pub(super) fn check(settings: &Settings) -> Result<(), Conflict> {
    let Settings { archive, retention, node, access, .. } = settings;
    let Some(keep) = archive.keep else { return Ok(()) };
    let has_rules = security::has_rules(access);
    let reason = if archive.url.is_none() {
        "needs an archive to write: name it with --archive (archive.url)"
    } else if archive.lag.0 < SHORTEST_LAG {
        "needs an --archive-lag (archive.lag) of 100ms at least"
    } else if node.protocol_version.is_some_and(|held| held.0 < Version::QUERIES) {
        "writes what former releases can't read: leave it out until --protocol-version \
         (node.protocol_version) is lifted on all nodes"
    } else if has_rules && access.nodes.0.is_empty() {
        "needs nodes that prove who they are, as there are access rules: turn TLS on, and name \
         their certificates in access.nodes"
    } else if matches!(keep, Keep::Bytes(_)) && retention.bytes.is_some() {
        "and --retain-bytes (retention.bytes) both say how much is kept: leave one of them out"
    } else if matches!(keep, Keep::Age(_)) && retention.age.is_some() {
        "and --retain-age (retention.age) both say how long it is kept: leave one of them out"
    } else {
        return Ok(());
    };
    Err(Conflict::new(format_args!("--archive-keep (archive.keep) {reason}")))
}

/// Starts the archiver of a shard whose process listens here, if it is to have one. It ends with the process.
///
/// # Errors
/// When the archive can't be named, or the system refuses a thread.
pub(super) fn start(
    shard: &Shard,
    listen: SocketAddr,
    statistics: Arc<ArchiveStatistics>,
) -> anyhow::Result<()> {
    let settings = &shard.settings;
    let (Some(ArchiveUrl(url)), Some(keep)) = (&settings.archive.url, settings.archive.keep) else {
        return Ok(());
    };
    let mut config = ArchiverConfig::new(NodeId(settings.node.id), settings.archive.lag.0);
    if let Keep::Bytes(bytes) = keep {
        config.urgent_bytes = bytes / URGENT_SHARE;
    }
    let client = own_client::config(settings, listen).log(ALL_LOGS).limits(Limits::WIDEST);
    let client = security::tls_files(&settings.tls)?.into_iter().fold(client, ClientConfig::tls);
    let (archive, cluster) = (Archive::open(url)?, settings.cluster.name.clone());
    let (format, named) = (settings.log.format, shard.named());
    let packer = Packer::start(|| lower_priority(19))?;
    let archiving = async move {
        let (client, identity) = claim_in_the_end(&client, &archive, &cluster, &statistics).await;
        tracing::info!("this node writes what it serves to the archive {}", archive.url());
        let (runtime, store) = (TokioRuntime::current(), archive.expecting(identity));
        let report = |report, names: &_| shard::log(format, report, names);
        let (own, counted) = ((config.node, config.lag), statistics.clone());
        let catalogs = cataloguer::run(own, client.clone(), store.clone(), &counted);
        tokio::join!(
            Archiver { config, runtime, client, store, packer, statistics }.run(report),
            catalogs
        );
    };
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let run = move || {
        // Without its archiver a node would fill its disk. One that has ended is replaced, and started again.
        let _ = catch_unwind(AssertUnwindSafe(|| named.in_scope(|| runtime.block_on(archiving))));
        named.in_scope(|| {
            tracing::error!("the archiver has failed, so this node ends: start it again")
        });
        std::process::abort();
    };
    thread::Builder::new().name("archiver".to_owned()).spawn(run)?;
    Ok(())
}

/// Tries until the archive is this cluster's. Meanwhile the node trims nothing that the archive lacks.
async fn claim_in_the_end(
    config: &ClientConfig,
    archive: &Archive,
    cluster: &str,
    statistics: &ArchiveStatistics,
) -> (Client, ArchiveId) {
    let mut report_at = Instant::now() + FIRST_REPORT;
    loop {
        let error = match claim(config.clone(), archive, cluster).await {
            Ok(claimed) => return claimed,
            Err(error) => explain(&error),
        };
        if Instant::now() >= report_at {
            report_at = Instant::now() + BETWEEN_REPORTS;
            statistics.write_failed();
            tracing::error!(
                "the archive can't be written: {error}. Nodes keep what it lacks, and try again"
            );
        }
        sleep(PAUSE).await;
    }
}

/// The cluster's record names the archive first, and then the archive gets its owner. So an archive that has an
/// owner, and that the record does not name, is another cluster's.
async fn claim(
    config: ClientConfig,
    archive: &Archive,
    cluster: &str,
) -> anyhow::Result<(Client, ArchiveId)> {
    let runtime = TokioRuntime::current().unhurried();
    let client = Client::connect_on(runtime, config, NoDatabase::newest()).await;
    let client = client.context("this node does not answer its own archiver")?;
    if let Some(owner) = archive.owner().await? {
        let (found, terms) = (archive.identity().await?, terms(&client).await?);
        let known = terms.archives(LogId::DEFAULT).get(ARCHIVE_CONSUMER).map(|one| one.archive);
        let known = known.or(terms.new_logs().get(ARCHIVE_CONSUMER).copied());
        ensure!(
            known.is_some() && known == found,
            "{} belongs to another cluster, which is called {owner:?}: name another folder, or \
             remove the object `archive-owner` there if that cluster writes it no more",
            archive.url()
        );
    }
    let (consumer, log) = (ARCHIVE_CONSUMER, Some(ALL_LOGS));
    let identity = Claim { client: &client, archive, consumer, log, is_whole: true }.make().await?;
    archive.clone().expecting(identity).own(cluster).await?;
    Ok((client, identity))
}
