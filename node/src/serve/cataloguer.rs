//! Writes the cluster's catalogs to the archive. The server of the first partition does that.

use std::time::{Duration, SystemTime};

use tokio::time::{Instant, sleep};
use waltz_archive::{Archive, ArchiveError, ArchiveStatistics, Catalog, PieceStore, Stall};
use waltz_client::{Client, Mark, NodeId, PartitionId};

use crate::census::Census;
use crate::exit::explain;
use crate::values::wall_time;

/// So many catalogs are taken within the archive's lag.
const WITHIN_LAG: u32 = 8;
/// So many wait for their transactions at most.
const WAITING: usize = 16;
/// A node that has taken none looks again after this time at the latest.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Failures are reported this often at most.
const BETWEEN_REPORTS: Duration = Duration::from_secs(60);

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
pub(super) async fn run(
    (node, lag): (NodeId, Duration),
    client: Client,
    archive: Archive,
    statistics: &ArchiveStatistics,
) {
    let (mut written, mut report_at) = (Written::default(), None);
    loop {
        let view = client.cluster().await.unwrap_or_default();
        let first = view.partitions.first().filter(|it| it.partition == PartitionId(0));
        let mut pause = (lag / WITHIN_LAG).min(LONGEST_PAUSE);
        if first.is_none_or(|first| first.owner != Some(node)) {
            (written, report_at) = (Written::default(), None);
        } else if let Err(error) = written.renew(&client, &archive, lag).await {
            // For a moment that is part of every failover.
            if Instant::now() >= *report_at.get_or_insert(Instant::now() + lag.max(LONGEST_PAUSE)) {
                report_at = Some(Instant::now() + BETWEEN_REPORTS);
                if error.is::<ArchiveError>() || report_stall(&archive, &error).await.is_err() {
                    statistics.write_failed();
                }
                tracing::warn!("the archive gets no newer moment to restore: {}", explain(&error));
            }
        } else {
            (pause, report_at) = (lag / WITHIN_LAG, None);
        }
        sleep(pause).await;
    }
}

/// Leaves the reason why there is no newer restore point in the archive.
async fn report_stall(archive: &Archive, error: &anyhow::Error) -> Result<(), ArchiveError> {
    archive.confirm().await?;
    archive
        .report_stall(&Stall { time: wall_time(SystemTime::now()), reason: explain(error) })
        .await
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
