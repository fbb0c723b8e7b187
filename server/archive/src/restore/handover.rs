//! A planned takeover, which loses nothing: the original is sealed first, and the archive gets its last transactions.

use std::time::Duration;

use anyhow::{Context, ensure};
use waltz_client::Client;
use waltz_client::operator::OperatorRequest;
use waltz_client::tools::survey::Survey;

use super::records::end_of;
use super::target::Asker;
use super::{Restore, Restored};
use crate::census::{Census, HoldSearch};
use crate::{Archive, Manifest};

/// The pause before the restore point is compared with the original again.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Restore<'_> {
    /// As [`Self::take_over`], but first stops the appends of the original, and waits up to `limit` until a restore
    /// point has all of them. `original` is a client of all its logs.
    ///
    /// # Errors
    /// As [`Self::take_over`], and when the original does not write this archive or does not answer.
    pub async fn take_over_from(
        mut self,
        original: Client,
        archive: &Archive,
        limit: Duration,
    ) -> anyhow::Result<Restored> {
        ensure!(
            is_written_by(archive, &original).await?,
            "the cluster that is to be stopped does not write {}: check its address",
            archive.url()
        );
        archive.check_takeover(&self.target.identity().await?).await?;
        // Most is copied while the original still takes appends.
        self.copy_newest(archive, true).await?;
        let original =
            Asker { client: original, timeout: self.options.timeout, planted: archive.planted };
        let handed_over = async {
            original.ask(OperatorRequest::Seal { sealed: true }).await?;
            let clock = original.client.clock();
            let end = clock.now() + limit;
            let mut search = HoldSearch::default();
            while let Err(error) = check_archived(&original, archive, &mut search).await {
                ensure!(clock.now() < end, error);
                clock.sleep(POLL_INTERVAL).await;
            }
            let state = self.claim(archive).await?;
            // Consumers go on reading a sealed cluster, so their marks are newer than any restore point.
            let last = original.until(async || census(&original, &mut search).await).await?;
            self.target.set_consumers(&state, &last).await?;
            self.open(archive, Some(&state)).await
        };
        handed_over.await.context(
            "the takeover is not complete, and the original may be sealed: run the command \
             again, or give up with `waltz admin cluster seal --undo` on the original",
        )
    }
}

/// Whether the cluster metadata names this archive for all logs.
pub(super) async fn is_written_by(archive: &Archive, cluster: &Client) -> anyhow::Result<bool> {
    let id = archive.identity().await?;
    Ok(cluster.terms().await?.new_logs().values().any(|claimed| Some(*claimed) == id))
}

async fn census(original: &Asker, search: &mut HoldSearch) -> anyhow::Result<Manifest> {
    let census = Census::take_with(&original.client, search).await?;
    Ok(census.context("the original is a copy itself")?.catalog)
}

/// Fails unless every server is sealed, and the newest restore point ends where its partitions do.
async fn check_archived(
    original: &Asker,
    archive: &Archive,
    search: &mut HoldSearch,
) -> anyhow::Result<()> {
    let newest = archive.newest_catalog().await?.context("the archive has no restore point")?;
    let now = census(original, search).await?;
    ensure!(newest.is_like(&now), "the newest restore point lacks the last changes of the logs");
    for (partition, archived) in newest.partitions() {
        // A server answers this only once it knows of the seal.
        let end = end_of(original, partition).await?;
        let log = newest.log(partition.log()).expect("it has the partition");
        ensure!(
            log.is_exempt || archived.before == end,
            "the newest restore point lacks transactions of log {}",
            log.name
        );
    }
    let survey = Survey::take(&original.client).await?;
    ensure!(
        survey.statuses().all(|node| node.coordinator),
        "a node of the original has not heard of the seal"
    );
    Ok(())
}
