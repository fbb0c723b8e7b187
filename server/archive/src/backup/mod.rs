//! Backs up a whole cluster. The backup is an archive with one restore point.

mod source;

use std::time::Duration;

use anyhow::{Context, ensure};
pub use source::Source;
use source::while_held;
use waltz_client::errors::FeedError;
use waltz_client::tools::survey::describe;
use waltz_client::{Client, Mark, PartitionId};

use crate::census::{Census, HoldSearch};
use crate::planted::ArchiveBug;
use crate::polling::retry_for;
use crate::{Archive, LogName, ManifestLog, ManifestPartition, ObjectSource, Progress, Upload};

/// The consumer that keeps partitions from being trimmed while a backup reads them. It is never restored.
pub const BACKUP_CONSUMER: &str = waltz_core::cluster::BACKUP_CONSUMER;

/// The parameters of one backup.
pub struct Backup<'a> {
    /// A client of all logs.
    pub client: &'a Client,
    /// An empty archive.
    pub to: &'a Archive,
    /// Leaves out the trimmed transactions that nodes read from their own archive.
    pub without_archive: bool,
    /// How long a partition's server may take to answer.
    pub timeout: Duration,
    /// Receives the progress within each partition.
    pub progress: Progress<'a>,
}

impl Backup<'_> {
    /// Writes the backup while retention is suspended. `connect` returns a client of the log with the given name.
    ///
    /// # Errors
    /// When a partition can't be read, the store fails, or `interrupted` completes first.
    pub async fn create(
        &self,
        connect: impl AsyncFn(&str) -> anyhow::Result<Client>,
        interrupted: impl Future<Output = anyhow::Error>,
    ) -> anyhow::Result<()> {
        let view = describe(self.client).await?;
        let mut partitions: Vec<_> = view.partitions.iter().map(|it| it.partition).collect();
        if self.to.planted.has(ArchiveBug::BackupWithoutHold) {
            partitions.clear();
        }
        while_held(self.client, &partitions, self.write(connect), interrupted).await
    }

    /// The manifest is written last, because a backup without it can't be restored.
    async fn write(
        &self,
        connect: impl AsyncFn(&str) -> anyhow::Result<Client>,
    ) -> anyhow::Result<()> {
        let census = self.census().await.context("the cluster can't be backed up now")?;
        let mut manifest = census.context("the cluster is being copied from an archive")?.catalog;
        let archive = self.to.clone().expecting(self.to.identify().await?);
        for ManifestLog { name, partitions, .. } in &mut manifest.logs {
            let client = &connect(name).await?;
            for (partition, one) in (0..).map(PartitionId).zip(partitions) {
                one.consumers.remove(BACKUP_CONSUMER);
                let source = Source { client, partition, timeout: self.timeout };
                one.start =
                    self.write_partition(&source, &archive, one).await.with_context(|| {
                        format!(
                            "the backup lacks partition {} of log {name}; remove its folder",
                            partition.0
                        )
                    })?;
            }
            client.clone().close().await;
        }
        archive.add_catalog(&manifest).await?;
        Ok(archive.complete(&manifest).await?)
    }

    /// Takes a census. A partition that moves to another server gets `timeout` to be served again.
    async fn census(&self) -> anyhow::Result<Option<Census>> {
        let mut search = if self.without_archive {
            HoldSearch::without_archive()
        } else {
            HoldSearch::default()
        };
        let take = async || Census::take_with(self.client, &mut search).await;
        retry_for(self.client.clock(), self.timeout, take).await
    }

    /// Writes the last stretch of a partition that can be read without a hole, and returns the mark that it begins after.
    async fn write_partition(
        &self,
        source: &Source<'_>,
        archive: &Archive,
        listed: &ManifestPartition,
    ) -> anyhow::Result<Mark> {
        let Some(to) = listed.after.id() else { return Ok(Mark::NONE) };
        let Source { client, partition, timeout } = *source;
        let log = LogName { partition, creation: listed.lineage.log() };
        let mut start = if self.without_archive { listed.start } else { Mark::NONE };
        loop {
            start = source.first_readable(start).await?;
            ensure!(
                start <= listed.start || start < listed.before,
                "it was trimmed up to {start} before the backup had read it"
            );
            let upload = Upload { client, archive, log, start, to, accept_gap: false, timeout };
            let written = upload.write(start.next(), self.progress).await;
            let Err(error) = written else { return Ok(start) };
            start = match error.downcast_ref() {
                Some(&FeedError::Trimmed { client: hole, .. }) if hole > start => hole,
                // A trim that was decided before retention was suspended has overtaken the feed.
                _ if source.first_readable(start).await? > start => start,
                _ => return Err(error),
            };
            for object in archive.pieces(log).await?.into_keys() {
                archive.remove(log, object).await?;
            }
        }
    }
}
