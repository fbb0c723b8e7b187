//! The step that imports a table, and builds a SQL copy of it with a rebuild.

use anyhow::ensure;
use waltz_client::import::{ImportOptions, ImportRow};
use waltz_client::{AppendRequest, Client, NoDatabase, PartitionId, Rebuild, RebuildOptions};

use crate::application::SqlCopy;
use crate::{Day, until};

const ROWS: u32 = 200;

impl Day {
    pub(super) async fn import(&mut self) -> anyhow::Result<()> {
        let log = self.new_name();
        self.make(&log, 2).await?;
        let copy = SqlCopy::create(&self.site.directory().join(format!("{log}-copy.db"))).await?;
        until(async || self.import_rows(&log, ROWS / 2).await).await?;
        self.rebuild(&log, &copy).await?;
        self.blackout().await?;
        until(async || self.import_rows(&log, ROWS).await).await?;
        let reader = self.site.reader(&log).await?;
        let hold = until(async || Ok(reader.consumer_marks("rebuild.v2").await?)).await?;
        reader.close().await;
        let retaining =
            hold.partitions().filter(|one| hold.mark(*one).count() <= (ROWS / 4).into());
        ensure!(retaining.count() == 2, "the hold {hold:?} does not retain what the copy lacks");
        self.rebuild(&log, &copy).await?;

        let keys = copy.rows().await?.into_iter().map(|row| row.data.parse());
        let mut keys = keys.collect::<Result<Vec<u32>, _>>()?;
        keys.sort_unstable();
        ensure!(keys.iter().copied().eq(0..ROWS), "the copy has the rows {keys:?}");
        let release =
            format!("consumer remove --log={log} --partition=all --name=rebuild.v2 --yes");
        until(async || self.site.waltz(&release).await).await?;
        self.delete(&log).await
    }

    /// Runs the import from its first row, with a new client.
    async fn import_rows(&self, log: &str, count: u32) -> anyhow::Result<()> {
        let client = Client::connect(self.site.config(log), NoDatabase::newest()).await?;
        let row = |key: u32| {
            let request = AppendRequest::new(key.to_string()).event("ordered");
            ImportRow::new(key.to_string(), PartitionId(key % 2), request)
        };
        let mut import = client.import(ImportOptions::new("orders")).await?;
        import.add((0..count).map(row)).await?;
        import.finish().await?;
        client.close().await;
        Ok(())
    }

    /// Runs the rebuild until it has caught up.
    async fn rebuild(&self, log: &str, copy: &SqlCopy) -> anyhow::Result<()> {
        let mut rebuild = until(async || {
            let options = RebuildOptions::new("v2");
            Ok(Rebuild::connect(self.site.config(log), copy.callbacks(), options).await?)
        })
        .await?;
        until(async || {
            let progress = rebuild.progress().await?;
            ensure!(progress.is_caught_up, "the rebuild reports: {progress}");
            Ok(())
        })
        .await?;
        rebuild.close().await;
        Ok(())
    }
}
