//! Waits for a log's archives before it is deleted, so that a restore to just before the deletion is complete.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use waltz_client::tools::survey::{Survey, terms};
use waltz_client::{Client, Log, LogId, Mark, PartitionId, PartitionStatus, RetentionHolds};
use waltz_core::log::archiving::ARCHIVE_HOLD;
use waltz_core::planted::PlantedBug;

use super::claim::progress_of;

/// How often the archive's progress is read.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How far one partition is committed and archived.
#[derive(Debug, Clone, Copy)]
struct Progress {
    committed: Mark,
    /// Transactions that were trimmed by a command count as archived, because the archive can no longer get them.
    archived: Mark,
}

/// Returns once all archives of the log have everything that the log had committed when this was called. Warns about
/// transactions that were committed later and are not archived.
///
/// # Errors
/// When that takes longer than `limit`, or a partition is not served for so long.
pub async fn wait_for_archive(
    client: &Client,
    (id, log): (LogId, &Log),
    limit: Duration,
) -> anyhow::Result<()> {
    let clock = client.clock();
    let (started, mut ends, mut has_announced) = (clock.now(), BTreeMap::new(), false);
    loop {
        let Some(all) = progress(client, id).await? else { return Ok(()) };
        for (number, one) in &all {
            ends.entry(*number).or_insert(one.committed);
        }
        let obstacle = (0..log.partitions).find_map(|number| match all.get(&number) {
            None => Some(format!("partition {number} is not served")),
            Some(one) if one.archived < ends[&number] => {
                let count = ends[&number].count() - one.archived.count();
                Some(format!("the archive lacks {count} transactions of partition {number}"))
            }
            Some(_) => None,
        });
        let Some(obstacle) = obstacle else {
            warn_of_late_appends(&log.name, all.values());
            return Ok(());
        };
        if clock.now().since(started) >= limit {
            bail!(
                "log {} is not deleted, because {obstacle}; the log of the nodes or of `waltz archive \
                 follow` says why. Try again, or add --without-archive to delete the log with whatever is not archived",
                log.name
            );
        }
        if clock.now().since(started) >= Duration::from_secs(1) && !has_announced {
            has_announced = true;
            tracing::warn!("waiting until log {} is archived: {obstacle}", log.name);
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}

/// Whether a partition's server is configured with an archive that the cluster has not claimed, for example because
/// the store has never been reachable. `holds` must be at least as recent as `status`.
pub fn awaits_claim(holds: &RetentionHolds, status: &PartitionStatus) -> bool {
    !holds.archives(status.partition.log()).contains_key(holds.archive_hold())
        && !holds.is_exempt(status.partition.log())
        && status.consumers.iter().any(|(name, _)| name == ARCHIVE_HOLD)
}

/// The progress of the log's partitions that are served, by their numbers. `None` if the log needs no archive.
async fn progress(client: &Client, log: LogId) -> anyhow::Result<Option<BTreeMap<u32, Progress>>> {
    let (survey, holds) = (Survey::take(client).await?, terms(client).await?);
    let archives = holds.archives(log);
    // Any server shows the nodes' configuration, also while this log has none.
    let is_unclaimed = survey.served().values().any(|status| awaits_claim(&holds, status))
        && !holds.is_exempt(log)
        && !client.planted().has(PlantedBug::DeleteBeforeClaim);
    if archives.is_empty() && !is_unclaimed {
        return Ok(None);
    }
    let served = survey.served().into_iter().filter(|(id, one)| id.log() == log && one.open);
    let progress = served.map(|(id, status)| {
        let marks = archives.iter().filter_map(|(name, hold)| {
            let registered = progress_of(status, name).map(|(_, mark)| *mark);
            registered.or(hold.is_whole.then_some(Mark::NONE))
        });
        let held =
            marks.chain(is_unclaimed.then_some(Mark::NONE)).min().unwrap_or(status.committed);
        let PartitionId(number) = id.within_log();
        (number, Progress { committed: status.committed, archived: held.max(status.start) })
    });
    Ok(Some(progress.collect()))
}

fn warn_of_late_appends<'a>(name: &str, all: impl Iterator<Item = &'a Progress>) {
    let late: u64 = all.map(|one| one.committed.count().saturating_sub(one.archived.count())).sum();
    if late > 0 {
        tracing::warn!(
            "log {name} is still in use: at least {late} transactions that were appended after this \
             command began are deleted without being archived"
        );
    }
}
