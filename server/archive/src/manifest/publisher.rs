//! Writes the cluster's manifests to the archive, and publishes one as a restore point once the archive has all of its
//! transactions. The server of the first partition does that.

use std::time::Duration;

use waltz_client::operator::{Lineage, NodeId};
use waltz_client::tools::explain;
use waltz_client::{Client, Mark, PartitionId, TransactionId};
use waltz_core::id::SessionId;
use waltz_core::time::WallTime;

use crate::census::{Census, HoldSearch};
use crate::planted::ArchiveBug;
use crate::{Archive, ArchiveError, ArchiveStatistics, Chain, Manifest, ObjectSource, Stall};

/// So many manifests are taken within the archive's lag.
const WITHIN_LAG: u32 = 8;
/// So many wait for their transactions at most.
const WAITING: usize = 16;
/// A node that has taken none looks again after this time at the latest.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Failures that last for less than this are never reported.
const BRIEF_FAILURE: Duration = Duration::from_secs(1);
/// Failures are reported this often at most.
const BETWEEN_REPORTS: Duration = Duration::from_secs(60);

/// Consumer marks that move are recorded once in this many times the archive's lag. Manifests are never removed, so
/// this weighs their number against what consumers read again after a point-in-time restore.
const LAGS_BETWEEN_MARKS: u32 = 15;

impl Manifest {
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

/// What one node has written during one session of the first partition. No other node takes a manifest during that
/// session, so these are the archive's last ones.
#[derive(Debug, Default)]
struct Written {
    session: Option<SessionId>,
    /// The last timestamped manifest.
    added: Option<Manifest>,
    /// The last one that was taken, whether or not it was stored.
    last_census: Option<Manifest>,
    /// The last one that was complete.
    newest: Option<Manifest>,
    /// Those of which the archive lacks transactions, the oldest one first.
    waiting: Vec<Manifest>,
    /// The stored `newest` is checked each time this number has doubled.
    rounds_since_newest: u64,
    hold_search: HoldSearch,
}

/// Goes on until it is dropped. The client sees all logs.
pub(crate) async fn run(
    (node, lag): (NodeId, Duration),
    client: Client,
    archive: Archive,
    statistics: &ArchiveStatistics,
) {
    let clock = client.clock();
    let mut written = Written::default();
    let mut report_at = None;
    loop {
        let mut pause = (lag / WITHIN_LAG).min(LONGEST_PAUSE);
        if !serves_first_partition(&client, node).await {
            written = Written::default();
            report_at = None;
        } else if let Err(error) = written.renew(&client, &archive, (node, lag)).await {
            // Brief failures are part of every failover.
            if clock.now() >= *report_at.get_or_insert(clock.now() + lag.max(BRIEF_FAILURE)) {
                report_at = Some(clock.now() + BETWEEN_REPORTS);
                if error.is::<ArchiveError>()
                    || report_stall(&archive, clock.wall_time(), &error).await.is_err()
                {
                    statistics.write_failed();
                }
                tracing::warn!("can't publish a newer restore point: {}", explain(&error));
            }
        } else {
            pause = lag / WITHIN_LAG;
            report_at = None;
        }
        clock.sleep(pause).await;
    }
}

pub(crate) async fn serves_first_partition(client: &Client, node: NodeId) -> bool {
    let view = client.cluster().await.unwrap_or_default();
    let first = view.partitions.first();
    first.is_some_and(|first| first.partition == PartitionId(0) && first.owner == Some(node))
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
    /// Takes a census, and writes the manifests that are due.
    async fn renew(
        &mut self,
        client: &Client,
        archive: &Archive,
        (node, lag): (NodeId, Duration),
    ) -> anyhow::Result<()> {
        let taken = Census::take_with_session(client, &mut self.hold_search).await?;
        let Some((mut census, session)) = taken else { return Ok(()) };
        anyhow::ensure!(
            session.is_some_and(|session| session.server == node),
            "partition 0 of the default log is changing its server"
        );
        if self.session != session {
            // Another node may have served the partition, and written manifests, since the last round.
            let Self { last_census, hold_search, .. } = std::mem::take(self);
            *self = Self { session, last_census, hold_search, ..Self::default() };
        }
        for log in census.catalog.logs.iter_mut().filter(|log| log.is_exempt) {
            for one in &mut log.partitions {
                one.start = Mark::NONE;
                one.before = Mark::NONE;
                one.after = Mark::NONE;
                one.consumers.values_mut().for_each(|applied| *applied = Mark::NONE);
            }
        }
        census.catalog.previous = match &self.added {
            Some(added) => Some(added.time),
            None => {
                archive.catalogs().await?.times.range(..census.catalog.time).next_back().copied()
            }
        };
        if self.added.as_ref().is_none_or(|added| census.catalog.is_due_after(added, lag)) {
            self.add(archive, &mut census.catalog).await?;
        }
        let now = &census.catalog;
        self.last_census = Some(now.clone());
        if self.waiting.last().or(self.newest.as_ref()).is_none_or(|last| last.logs != now.logs) {
            // The oldest ones stay, or none would be complete in an archive that is far behind.
            self.waiting.truncate(WAITING - 1);
            self.waiting.push(now.clone());
        }
        self.waiting.retain(|manifest| can_be_completed(manifest, now));
        if let Some(last) = self.waiting.iter().rposition(|manifest| is_complete(manifest, &census))
        {
            archive.confirm().await?;
            archive.complete(&self.waiting[last]).await?;
            self.newest = self.waiting.drain(..=last).next_back();
            self.rounds_since_newest = 0;
        }
        self.rounds_since_newest += 1;
        if self.rounds_since_newest >= WITHIN_LAG.into()
            && self.rounds_since_newest.is_power_of_two()
        {
            self.repair_newest(archive).await?;
        }
        Ok(())
    }

    /// Stores a timestamped manifest. If partitions have come or gone, the last restore point and the last census
    /// before that change are stored too. Nothing else would say where a deleted log ended, or until when a new log
    /// did not exist.
    async fn add(&mut self, archive: &Archive, now: &mut Manifest) -> Result<(), ArchiveError> {
        archive.confirm().await?;
        // A write that fails may still take effect. Then another manifest has to follow, whatever the cluster does.
        let added = self.added.take();
        let newest = match self.newest.clone().filter(|_| added.is_some()) {
            Some(own) => Some(own),
            None => stored_newest(archive).await?,
        };
        find_starts(archive, now, added.as_ref().or(newest.as_ref())).await?;
        // The listing may lag.
        now.previous = now.previous.max(newest.as_ref().and_then(|newest| newest.previous));
        let point = newest.map(|newest| Manifest { is_kept_point: true, ..newest });
        let mut before: Vec<_> = point.into_iter().chain(self.last_census.clone()).collect();
        before.dedup_by_key(|earlier| earlier.time);
        before.retain(|earlier| {
            !can_be_completed(earlier, now)
                || now.partitions().count() > earlier.partitions().count()
        });
        if archive.planted.has(ArchiveBug::ForgetRestorePoint) {
            before.clear();
        }
        for mut earlier in before {
            earlier.previous =
                earlier.previous.max(now.previous.filter(|time| *time < earlier.time));
            archive.add_catalog(&earlier).await?;
            now.previous = now.previous.max(Some(earlier.time));
        }
        archive.add_catalog(now).await?;
        self.added = Some(now.clone());
        Ok(())
    }

    /// Writes `newest.catalog` again if a delayed write, or a node that was replaced, has put an older one there. In an
    /// idle cluster that one would stay.
    async fn repair_newest(&self, archive: &Archive) -> Result<(), ArchiveError> {
        let Some(newest) = &self.newest else { return Ok(()) };
        if stored_newest(archive).await?.is_none_or(|stored| stored.time < newest.time) {
            archive.confirm().await?;
            archive.complete(newest).await?;
        }
        Ok(())
    }
}

/// The first manifest of a partition says where its history begins, and nobody misses what comes before. So its start
/// is moved back over the transactions that were archived and trimmed before the manifest was taken.
async fn find_starts(
    archive: &Archive,
    now: &mut Manifest,
    earlier: Option<&Manifest>,
) -> Result<(), ArchiveError> {
    for log in &mut now.logs {
        for (id, one) in
            (0..).map(|number| PartitionId::of(log.id, number)).zip(&mut log.partitions)
        {
            let known = earlier.and_then(|earlier| earlier.partition(id));
            if one.start > Mark::NONE && known.is_none_or(|known| known.lineage != one.lineage) {
                // A restored log may begin later than its original, whose objects are in this archive too.
                let own = Lineage::unforked(one.lineage.log());
                let mut chain =
                    Chain::new(archive, id, if known.is_some() { &one.lineage } else { &own });
                chain.list(TransactionId::FIRST).await?;
                one.start = one.start.min(chain.objects.start().unwrap_or(one.start));
                if *chain.lineage() != one.lineage {
                    // The log may have forked instead. Then the objects of its ancestors lead up to its start.
                    let mut chain = Chain::new(archive, id, &one.lineage);
                    chain.list(TransactionId::FIRST).await?;
                    one.start = chain.objects.whole_after(one.start);
                }
            }
        }
    }
    Ok(())
}

/// The archive's newest restore point, unless its manifest is missing or can't be read.
pub(crate) async fn stored_newest(archive: &Archive) -> Result<Option<Manifest>, ArchiveError> {
    match archive.newest_catalog().await {
        Err(error) if error.is_of_object() => Ok(None),
        read => read,
    }
}

/// The archive gets no more of a log that was deleted, has forked, or is left out by now.
fn can_be_completed(manifest: &Manifest, now: &Manifest) -> bool {
    let mut partitions = manifest.partitions();
    partitions.all(|(id, then)| {
        now.partition(id).is_some_and(|now| now.lineage == then.lineage && now.after >= then.after)
    })
}

/// What was trimmed by command, the archive will never have.
fn is_complete(manifest: &Manifest, now: &Census) -> bool {
    manifest.partitions().all(|(id, then)| {
        let trimmed = now.catalog.partition(id).map(|now| now.start);
        then.after <= now.archived.get(&id).copied().max(trimmed).unwrap_or(Mark::NONE)
    })
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;
    use waltz_client::NoDatabase;
    use waltz_client::operator::OperatorRequest;
    use waltz_client::testing::{TestCluster, TestClusterConfig};
    use waltz_core::cluster::{ALL_LOGS, LogSettings};
    use waltz_core::id::{CreationId, LogId};

    use super::*;
    use crate::testing::{LOG, test_object};
    use crate::{ManifestLog, ManifestPartition};

    #[tokio::test]
    async fn a_first_manifest_starts_with_the_objects_of_ancestors_that_lead_up_to_the_log() {
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
        for (object, bytes) in [0..6, 6..21].map(test_object) {
            archive.write(LOG, object, bytes).await.unwrap();
        }
        let mark = |count| Mark::before(TransactionId(count));
        // A log that has forked, and one that was restored without the transactions before a gap.
        for (start, expected) in [(mark(21), Mark::NONE), (mark(25), mark(25))] {
            let end = mark(30);
            let consumers = [].into();
            let lineage = Lineage::new(CreationId(1), vec![(LOG.creation, end)]);
            let one = ManifestPartition { lineage, start, before: end, after: end, consumers };
            let partitions = vec![one; LOG.partition.0 as usize + 1];
            let name = "default".to_owned();
            let settings = LogSettings::default();
            let log =
                ManifestLog { id: LogId::DEFAULT, name, settings, is_exempt: false, partitions };
            let mut manifest = Manifest::new(WallTime(1), vec![log]);
            find_starts(&archive, &mut manifest, None).await.unwrap();
            assert_eq!(manifest.partition(LOG.partition).unwrap().start, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_lost_the_first_partition_between_two_rounds_adds_a_manifest() {
        const ROUND: Duration = Duration::from_secs(60);
        let config =
            TestClusterConfig { nodes: 3, replicas: 3, partitions: 1, ..Default::default() };
        let cluster = TestCluster::start_with(config).unwrap();
        let config = cluster.client_config().log(ALL_LOGS);
        let client = cluster.connect(config, NoDatabase::newest()).await.unwrap();
        client.flush().await.unwrap();
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
        let move_to = async |node| {
            let prefer = |preferred| OperatorRequest::Prefer {
                node,
                partitions: vec![PartitionId(0)],
                preferred,
            };
            client.operate(prefer(true)).await.unwrap();
            sleep(ROUND / 5).await;
            assert!(serves_first_partition(&client, node).await, "{node} serves");
            client.operate(prefer(false)).await.unwrap();
        };
        let manifests = async || archive.catalogs().await.unwrap().times.len();
        move_to(NodeId(1)).await;
        let steps = async {
            sleep(ROUND + ROUND / 5).await;
            assert_eq!(manifests().await, 1, "nothing has changed");
            move_to(NodeId(2)).await;
            move_to(NodeId(1)).await;
            sleep(ROUND).await;
            assert_eq!(manifests().await, 2, "node 2 may have recorded a change that was undone");
        };
        let statistics = ArchiveStatistics::default();
        let publisher =
            run((NodeId(1), ROUND * WITHIN_LAG), client.clone(), archive.clone(), &statistics);
        tokio::select! {
            () = publisher => unreachable!("it runs until it is dropped"),
            () = steps => {}
        }
    }
}
