//! Validates the archive settings, and starts the thread that archives or indexes the partitions that a shard serves.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::runtime::Builder;
use waltz_archive::{
    Archive, ArchiveService, ArchiveStatistics, ArchiverConfig, Packer, index_on_demand,
};
use waltz_client::ClientConfig;
use waltz_client::operator::Limits;
use waltz_core::cluster::ALL_LOGS;
use waltz_core::id::NodeId;
use waltz_runtime_tokio::TokioRuntime;
use waltz_runtime_tokio::priority::lower_priority;

use super::shards::Shard;
use super::{Conflict, security, shard};
use crate::config::{ArchiveUrl, Keep, Settings};
use crate::own_client;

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
    let Settings { archive, retention, access, .. } = settings;
    let Some(keep) = archive.keep else { return Ok(()) };
    let has_rules = security::has_rules(access);
    let reason = if archive.url.is_none() {
        "needs an archive to write: name it with --archive (archive.url)"
    } else if archive.lag.0 < SHORTEST_LAG {
        "needs an --archive-lag (archive.lag) of 100ms at least"
    } else if has_rules && access.nodes.0.is_empty() {
        "requires nodes to authenticate, because there are access rules: turn TLS on, and name \
         their certificates in access.nodes"
    } else if matches!(keep, Keep::Bytes(_)) && retention.bytes.is_some() {
        "and --retain-bytes (retention.bytes) both set a size limit: leave one of them out"
    } else if matches!(keep, Keep::Age(_)) && retention.age.is_some() {
        "and --retain-age (retention.age) both set an age limit: leave one of them out"
    } else {
        return Ok(());
    };
    Err(Conflict::new(format_args!("--archive-keep (archive.keep) {reason}")))
}

/// Starts the archiver of a shard whose process listens here, if it is to have one. It ends with the process. A shard
/// that only reads an archive gets an indexer instead.
///
/// # Errors
/// When the archive can't be named, or the system refuses a thread.
pub(super) fn start(
    shard: &Shard,
    listen: SocketAddr,
    statistics: Arc<ArchiveStatistics>,
) -> anyhow::Result<()> {
    let settings = &shard.settings;
    let Some(ArchiveUrl(url)) = &settings.archive.url else { return Ok(()) };
    let mut config = ArchiverConfig::new(NodeId(settings.node.id), settings.archive.lag.0);
    let object_bytes = settings.archive.write_memory.0 / OBJECTS_IN_MEMORY;
    config.sizes.bytes = object_bytes.clamp(SMALLEST_OBJECT, config.sizes.bytes);
    if let Some(Keep::Bytes(bytes)) = settings.archive.keep {
        config.urgent_bytes = bytes / URGENT_SHARE;
    }
    let client = own_client::config(settings, listen).log(ALL_LOGS).limits(Limits::WIDEST);
    let client = security::tls_files(&settings.tls)?.into_iter().fold(client, ClientConfig::tls);
    let archive = Archive::open(url.expose())?.counting_in(statistics.clone());
    if settings.archive.keep.is_none() {
        return spawn(shard, async move {
            let runtime = TokioRuntime::current().unhurried();
            index_on_demand(config, runtime, client, &archive, &statistics).await;
        });
    }
    let cluster = settings.cluster.name.clone();
    let format = settings.log.format;
    let packer = Packer::start(|| lower_priority(19))?;
    let batch_for = settings.archive.batch_for.0;
    let service =
        ArchiveService { config, batch_for, client, archive, cluster, packer, statistics };
    spawn(shard, async move {
        let report = |report, names: &_| shard::log(format, report, names);
        service.run(TokioRuntime::current().unhurried(), report).await;
    })
}

fn spawn(
    shard: &Shard,
    archiving: impl Future<Output = ()> + Send + 'static,
) -> anyhow::Result<()> {
    let named = shard.named();
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let run = move || {
        // Without its archiver a node would fill its disk. One that has ended is replaced, and started again.
        let _ = catch_unwind(AssertUnwindSafe(|| named.in_scope(|| runtime.block_on(archiving))));
        named.in_scope(|| {
            tracing::error!("the archiver has failed, so this node is stopping: start it again")
        });
        std::process::abort();
    };
    thread::Builder::new().name("archiver".to_owned()).spawn(run)?;
    Ok(())
}
