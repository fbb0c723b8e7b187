//! Writes the archive's `archive-id` again when it is lost, as when a lifecycle rule of the store has expired it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use waltz_client::operator::LogId;
use waltz_client::tools::explain;
use waltz_client::tools::survey::Survey;
use waltz_client::{Client, NoDatabase};
use waltz_core::log::archiving::ARCHIVE_CONSUMER;
use waltz_runtime::{Clock, Runtime};

use super::claim::{listed_name, progress_of};
use crate::{ArchiveService, LogName};

/// How often the archiver's count of failures is read.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped. It sends no request while the archiver has no failures.
pub(super) async fn keep(service: &ArchiveService, runtime: &impl Runtime) {
    let ArchiveService { archive, statistics, .. } = service;
    let clock = Clock::of(runtime.clone());
    let mut seen = 0;
    loop {
        clock.sleep(INTERVAL).await;
        let failures = statistics.failed_writes();
        if failures != std::mem::replace(&mut seen, failures)
            && matches!(archive.identity().await, Ok(None))
            && let Err(error) = repair(service, runtime.clone()).await
        {
            tracing::debug!("the archive's id could not be written again: {}", explain(&error));
        }
    }
}

async fn repair(service: &ArchiveService, runtime: impl Runtime) -> anyhow::Result<()> {
    let ArchiveService { archive, cluster, client, .. } = service;
    let client = Client::connect_on(runtime, client.clone(), NoDatabase::newest()).await?;
    let holds = client.terms().await?;
    let of_default =
        holds.archives(LogId::DEFAULT).into_iter().map(|(name, it)| (name, it.archive));
    let claims = of_default.chain(holds.new_logs().iter().map(|(name, id)| (name.as_str(), *id)));
    let claims: BTreeMap<_, _> =
        claims.filter(|(name, _)| listed_name(name) == ARCHIVE_CONSUMER).collect();
    // With a command's archive under the same name, it is not known which of the two this is.
    let is_unique = claims.values().collect::<BTreeSet<_>>().len() == 1;
    let Some((name, id)) = claims.into_iter().next().filter(|_| is_unique) else { return Ok(()) };
    archive.settle_identity(id).await?;

    let survey = Survey::take(&client).await?;
    let lineages = client.lineages(None).await?;
    let served = survey.served();
    let archived = lineages.partitions.iter().filter_map(|(partition, lineage)| {
        let log = LogName { partition: partition.within_log(), creation: lineage.log() };
        Some((log, progress_of(served.get(partition)?, name)?.1))
    });
    let archived: Vec<_> = archived.collect();
    if archive.reinstate_identity(id, &archived).await? {
        archive.clone().expecting(id).own(cluster).await?;
        tracing::warn!(
            "{} had lost its object `archive-id`, which is written again. If a lifecycle rule removed \
             it, transactions may be lost too: remove the rule, and run `waltz archive verify`",
            archive.url()
        );
    }
    Ok(())
}
