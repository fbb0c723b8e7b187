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
use waltz_client::{
    ArchiveId, Client, ClientConfig, Limits, LogId, NoDatabase, OperatorRequest, TermsChange,
};
use waltz_core::archiving::{ARCHIVE_CONSUMER, ARCHIVE_HOLD};
use waltz_core::id::NodeId;
use waltz_core::membership::ALL_LOGS;
use waltz_core::wire::Version;
use waltz_runtime_tokio::TokioRuntime;
use waltz_runtime_tokio::priority::lower_priority;

use super::shards::Shard;
use super::{Conflict, archive_identity, cataloguer, own_client, security, shard};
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
/// How often a node checks that the archive is claimed under the system name.
const BETWEEN_CHECKS: Duration = Duration::from_secs(2);
/// The archive may lack this part of what nodes keep before it is written at once.
const URGENT_SHARE: u64 = 16;
/// An archiver fills the next objects of so many busy partitions in memory.
const OBJECTS_IN_MEMORY: u64 = 8;
/// However little memory it has, an object is not full with fewer bytes of records.
const SMALLEST_OBJECT: u64 = 1 << 20;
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
    let object_bytes = settings.archive.write_memory.0 / OBJECTS_IN_MEMORY;
    config.sizes.bytes = object_bytes.clamp(SMALLEST_OBJECT, config.sizes.bytes);
    if let Keep::Bytes(bytes) = keep {
        config.urgent_bytes = bytes / URGENT_SHARE;
    }
    let client = own_client::config(settings, listen).log(ALL_LOGS).limits(Limits::WIDEST);
    let client = security::tls_files(&settings.tls)?.into_iter().fold(client, ClientConfig::tls);
    let archive = Archive::open(url.expose())?.counting_in(statistics.clone());
    let cluster = settings.cluster.name.clone();
    let keep_identity = archive_identity::keep(
        client.clone(),
        archive.clone(),
        cluster.clone(),
        statistics.clone(),
    );
    let (format, named) = (settings.log.format, shard.named());
    let packer = Packer::start(|| lower_priority(19))?;
    let speaks = settings.node.protocol_version.map_or(Version::NEWEST, |held| held.0);
    let archiving = async move {
        let (client, identity) =
            claim_in_the_end(&client, &archive, (&cluster, speaks), &statistics).await;
        tracing::info!("this node writes what it serves to the archive {}", archive.url());
        let (runtime, store) = (TokioRuntime::current(), archive.expecting(identity));
        let report = |report, names: &_| shard::log(format, report, names);
        let (own, counted) = ((config.node, config.lag), statistics.clone());
        let catalogs = cataloguer::run(own, client.clone(), store.clone(), &counted);
        tokio::join!(
            keep_claim(client.clone(), identity),
            Archiver { config, runtime, client, store, packer, statistics }.run(report),
            catalogs
        );
    };
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.spawn(keep_identity);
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
    (cluster, speaks): (&str, Version),
    statistics: &ArchiveStatistics,
) -> (Client, ArchiveId) {
    let mut report_at = Instant::now() + FIRST_REPORT;
    loop {
        let error = match claim(config.clone(), archive, cluster, speaks).await {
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
    speaks: Version,
) -> anyhow::Result<(Client, ArchiveId)> {
    let runtime = TokioRuntime::current().unhurried();
    let client = Client::connect_on(runtime, config, NoDatabase::newest()).await;
    let client = client.context("this node does not answer its own archiver")?;
    let (terms, owner) = (terms(&client).await?, archive.owner().await?);
    let claimed = |name| {
        let of_default = terms.archives(LogId::DEFAULT).get(name).map(|claim| claim.archive);
        of_default.or(terms.new_logs().get(name).copied())
    };
    // Older nodes know the archive only by its legacy name, and `keep_claim` migrates it later.
    let is_legacy =
        speaks < Version::HOLDS || owner.is_some() && claimed(ARCHIVE_CONSUMER).is_some();
    let consumer = match claimed(ARCHIVE_HOLD) {
        None if is_legacy => ARCHIVE_CONSUMER,
        _ => terms.archive_hold(),
    };
    if let Some(owner) = owner {
        let (found, known) = (archive.identity().await?, claimed(consumer));
        ensure!(
            known.is_some() && known == found,
            "{} belongs to another cluster, which is called {owner:?}: name another folder, or \
             remove the object `archive-owner` there if that cluster writes it no more",
            archive.url()
        );
    }
    let log = Some(ALL_LOGS);
    let identity = Claim { client: &client, archive, consumer, log, is_whole: true }.make().await?;
    archive.clone().expecting(identity).own(cluster).await?;
    Ok((client, identity))
}

/// Keeps the archive claimed for all logs under [`ARCHIVE_HOLD`]. In a cluster that claimed it under the legacy name,
/// this migrates the hold as soon as all servers are upgraded.
async fn keep_claim(client: Client, archive: ArchiveId) {
    loop {
        let is_settled = client.terms().await.map_or(true, |terms| {
            terms.new_logs().contains_key(ARCHIVE_HOLD) && !terms.is_moving_archive_hold()
        });
        if !is_settled {
            let change = TermsChange::ArchiveNewLogs { consumer: ARCHIVE_HOLD.to_owned(), archive };
            if let Err(error) = client.operate(OperatorRequest::ChangeTerms { change }).await {
                tracing::debug!("the archive's retention hold keeps its legacy name: {error}");
            }
        }
        sleep(BETWEEN_CHECKS).await;
    }
}
