//! Writes the cluster's catalogs to the archive. The server of the first partition does that.

use std::time::Duration;

use waltz_client::tools::explain;
use waltz_client::{Client, Mark, NodeId, PartitionId};
use waltz_core::time::WallTime;

use crate::census::Census;
use crate::{Archive, ArchiveError, ArchiveStatistics, Catalog, PieceStore, Stall};

/// So many catalogs are taken within the archive's lag.
const WITHIN_LAG: u32 = 8;
/// So many wait for their transactions at most.
const WAITING: usize = 16;
/// A node that has taken none looks again after this time at the latest.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Failures are reported this often at most.
const BETWEEN_REPORTS: Duration = Duration::from_secs(60);

/// Consumer marks that move are recorded once in this many times the archive's lag. Manifests are never removed, so
/// this weighs their number against what consumers read again after a point-in-time restore.
const LAGS_BETWEEN_MARKS: u32 = 15;

impl Catalog {
    /// Whether this manifest has to be added to an archive whose last one is `last`.
    pub fn is_due_after(&self, last: &Self, lag: Duration) -> bool {
        let is_old = self.time.since(last.time) >= lag.saturating_mul(LAGS_BETWEEN_MARKS);
        !self.is_like(last) || is_old && self.has_moved_consumers(last)
    }

    /// Whether a consumer that both manifests have is at another mark here.
    pub(crate) fn has_moved_consumers(&self, earlier: &Self) -> bool {
        self.partitions().any(|(id, now)| {
            let mut before = earlier.partition(id).into_iter().flat_map(|one| &one.consumers);
            before.any(|(name, mark)| now.consumers.get(name).is_some_and(|now| now != mark))
        })
    }
}

/// What one node has written since it serves the first partition.
#[derive(Debug, Default)]
struct Written {
    /// The last catalog under its own moment.
    added: Option<Catalog>,
    /// The last one that was complete.
    newest: Option<Catalog>,
    /// Those of which the archive lacks transactions, the oldest one first.
    waiting: Vec<Catalog>,
}

/// Goes on until it is dropped. The client sees all logs.
pub(crate) async fn run(
    (node, lag): (NodeId, Duration),
    client: Client,
    archive: Archive,
    statistics: &ArchiveStatistics,
) {
    let clock = client.clock();
    let (mut written, mut report_at) = (Written::default(), None);
    loop {
        let view = client.cluster().await.unwrap_or_default();
        let first = view.partitions.first().filter(|it| it.partition == PartitionId(0));
        let mut pause = (lag / WITHIN_LAG).min(LONGEST_PAUSE);
        if first.is_none_or(|first| first.owner != Some(node)) {
            (written, report_at) = (Written::default(), None);
        } else if let Err(error) = written.renew(&client, &archive, lag).await {
            // For a moment that is part of every failover.
            if clock.now() >= *report_at.get_or_insert(clock.now() + lag.max(LONGEST_PAUSE)) {
                report_at = Some(clock.now() + BETWEEN_REPORTS);
                if error.is::<ArchiveError>()
                    || report_stall(&archive, clock.wall_time(), &error).await.is_err()
                {
                    statistics.write_failed();
                }
                tracing::warn!("the archive gets no newer moment to restore: {}", explain(&error));
            }
        } else {
            (pause, report_at) = (lag / WITHIN_LAG, None);
        }
        clock.sleep(pause).await;
    }
}

/// Leaves the reason why there is no newer restore point in the archive.
async fn report_stall(
    archive: &Archive,
    time: WallTime,
    error: &anyhow::Error,
) -> Result<(), ArchiveError> {
    archive.confirm().await?;
    archive.report_stall(&Stall { time, reason: explain(error) }).await
}

impl Written {
    /// Asks nothing of the store while the cluster stays as it is.
    async fn renew(
        &mut self,
        client: &Client,
        archive: &Archive,
        lag: Duration,
    ) -> anyhow::Result<()> {
        let Some(mut census) = Census::take(client).await? else { return Ok(()) };
        for log in census.catalog.logs.iter_mut().filter(|log| log.is_exempt) {
            for one in &mut log.partitions {
                (one.start, one.before, one.after) = (Mark::NONE, Mark::NONE, Mark::NONE);
                one.consumers.values_mut().for_each(|applied| *applied = Mark::NONE);
            }
        }
        let now = &census.catalog;
        if self.added.as_ref().is_none_or(|added| now.is_due_after(added, lag)) {
            archive.confirm().await?;
            archive.add_catalog(now).await?;
            self.added = Some(now.clone());
        }
        if self.waiting.last().or(self.newest.as_ref()).is_none_or(|last| last.logs != now.logs) {
            // The oldest ones stay, or none would be complete in an archive that is far behind.
            self.waiting.truncate(WAITING - 1);
            self.waiting.push(now.clone());
        }
        self.waiting.retain(|catalog| can_be_completed(catalog, now));
        if let Some(last) = self.waiting.iter().rposition(|catalog| is_complete(catalog, &census)) {
            archive.confirm().await?;
            archive.complete(&self.waiting[last]).await?;
            self.newest = self.waiting.drain(..=last).next_back();
        }
        Ok(())
    }
}

/// The archive gets no more of a log that was deleted, has forked, or is left out by now.
fn can_be_completed(catalog: &Catalog, now: &Catalog) -> bool {
    let mut partitions = catalog.partitions();
    partitions.all(|(id, then)| {
        now.partition(id).is_some_and(|now| now.lineage == then.lineage && now.after >= then.after)
    })
}

/// What was trimmed by command, the archive will never have.
fn is_complete(catalog: &Catalog, now: &Census) -> bool {
    catalog.partitions().all(|(id, then)| {
        let trimmed = now.catalog.partition(id).map(|now| now.start);
        then.after <= now.archived.get(&id).copied().max(trimmed).unwrap_or(Mark::NONE)
    })
}
