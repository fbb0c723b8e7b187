//! Removes the oldest transactions of partitions, optionally after archiving them.
//!
//! A trim can't be undone. So it asks for confirmation, and first registers any retention holds that the cluster
//! metadata has lost. With an archive, a partition is trimmed only after its transactions were written there and read
//! back. The partition's server decides whether consumers still need them, also in a dry run.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use serde::Serialize;
use waltz_archive::claim::check;
use waltz_archive::{Archive, Archived, LogName, Progress, Upload};
use waltz_client::operator::{OperatorRequest, PartitionStatus, TrimOptions};
use waltz_client::tools::survey::{Survey, describe};
use waltz_client::{Mark, PartitionId, TransactionId};
use waltz_core::cluster::ENTITY_HOLD;
use waltz_core::id::ArchiveId;

use super::holds::restore_holds;
use super::identities::{Logs, wait_until_served};
use super::operator::Operator;
use crate::command::exit::{Exit, explain};
use crate::values::ranges::PartitionRanges;

/// A trim of some partitions of the operator's log.
#[derive(Debug, Clone)]
pub struct Trim {
    pub partitions: PartitionRanges,
    /// The last transaction to remove.
    pub to: TransactionId,
    /// Whether the trim also removes transactions that consumers or entities need.
    pub force: bool,
}

/// An archive that gets the transactions before they are trimmed.
#[derive(Clone, Copy)]
pub struct Keeping<'a> {
    pub archive: &'a Archive,
    /// The name of the operator's log, unless it is `default`.
    pub log: Option<&'a str>,
    /// Whether to accept an archive that is not one of those registered for the log.
    pub is_other: bool,
    /// Whether the archive may lack transactions that were trimmed earlier.
    pub accept_gap: bool,
    pub progress: Progress<'a>,
}

/// The JSON output for a partition that was archived up to a transaction.
#[derive(Debug, Serialize)]
pub struct ArchivedLine<'a> {
    /// `archived`, or `planned` in a dry run.
    pub outcome: &'static str,
    /// The log, where several are archived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log: Option<&'a str>,
    pub partition: u32,
    /// The archive's URL.
    pub archive: &'a str,
    /// The last transaction that is archived.
    pub to: u64,
    /// What the upload has done. `None` in a dry run.
    #[serde(flatten)]
    pub archived: Option<&'a Archived>,
}

impl Trim {
    /// Trims the partitions. [`Exit::Failure`] means that a request was refused.
    ///
    /// # Errors
    /// When the cluster can't be reached, has no such partition, or the operator does not confirm.
    pub async fn run(&self, operator: &mut Operator) -> anyhow::Result<Exit> {
        let Some(partitions) = self.prepare(operator, "").await? else { return Ok(Exit::Failure) };
        let mut is_done = true;
        for partition in partitions {
            is_done &= self.trim(operator, partition, None).await?;
        }
        Ok(Exit::granted(is_done))
    }

    /// As [`Self::run`], but trims only what it has written to an archive and read back.
    ///
    /// # Errors
    /// As [`Self::run`], and when the archive is not one of the log's.
    pub async fn run_keeping(
        &self,
        operator: &mut Operator,
        keeping: Keeping<'_>,
    ) -> anyhow::Result<Exit> {
        let client = operator.client.clone();
        if !keeping.is_other {
            check(&client, keeping.archive, keeping.log).await.context("nothing was trimmed")?;
        }
        let first = format!(
            "archive everything up to {} in {}, and then ",
            self.to.0,
            keeping.archive.url()
        );
        let Some(partitions) = self.prepare(operator, &first).await? else {
            return Ok(Exit::Failure);
        };
        for partition in &partitions {
            wait_until_served(&client, *partition).await?;
        }
        let logs = Logs::ask(&client).await?;
        let mut is_done = true;
        for partition in partitions {
            let kept = match logs.of(partition).await {
                Ok(log) => self.keep(operator, keeping, log).await,
                Err(error) => Err(error),
            };
            is_done &= match kept {
                Ok(archive) => self.trim(operator, partition, archive).await?,
                Err(error) => {
                    tracing::error!("partition {}: {}", partition.0, explain(&error));
                    false
                }
            };
        }
        Ok(Exit::granted(is_done))
    }

    /// Asks for confirmation, and registers lost holds. Returns the partitions, or `None` if a hold was refused.
    async fn prepare(
        &self,
        operator: &mut Operator,
        first: &str,
    ) -> anyhow::Result<Option<BTreeSet<PartitionId>>> {
        let partitions = self.partitions.resolve(&describe(&operator.client).await?)?;
        let to = self.to.0;
        let count = partitions.len();
        operator.confirm(&format!("{first}trim everything up to {to} in {count} partitions?"))?;
        Ok(restore_holds(operator).await?.then_some(partitions))
    }

    async fn trim(
        &self,
        operator: &mut Operator,
        partition: PartitionId,
        archived_in: Option<ArchiveId>,
    ) -> anyhow::Result<bool> {
        let start = self.to.mark();
        let request = |dry_run| {
            let options = TrimOptions { force: self.force, archived_in, dry_run };
            OperatorRequest::TrimWith { partition, start, options }
        };
        Ok((!self.force || give_up_entities(operator, partition, start).await?)
            && operator.ask_or_check(request(false), request(true)).await?)
    }

    /// Writes all that is to be trimmed of a partition to the archive. Returns the archive's id, which it may lack in a dry
    /// run.
    async fn keep(
        &self,
        operator: &mut Operator,
        Keeping { archive, accept_gap, progress, .. }: Keeping<'_>,
        (log, status): (LogName, &PartitionStatus),
    ) -> anyhow::Result<Option<ArchiveId>> {
        let to = self.to;
        ensure!(status.committed.includes(to), "its log ends with {}", status.committed);
        let (identity, archived) = match operator.dry_run {
            true => (archive.identity().await?, None),
            false => {
                let client = &operator.client;
                let start = status.start;
                let timeout = operator.timeout;
                let identity = archive.identify().await?;
                let archive = &archive.clone().expecting(identity);
                let upload = Upload { client, archive, log, start, to, accept_gap, timeout };
                let archived = upload.run(progress).await;
                let archived =
                    archived.context("nothing was trimmed; run the command again to continue")?;
                (Some(identity), Some(archived))
            }
        };
        let partition = log.partition.0;
        match (operator.json, &archived) {
            (true, archived) => operator.output.json(&ArchivedLine {
                outcome: if archived.is_some() { "archived" } else { "planned" },
                log: None,
                partition,
                archive: archive.url(),
                to: to.0,
                archived: archived.as_ref(),
            })?,
            (false, Some(archived)) => {
                let text = format_args!("archived: partition {partition} up to {to}: {archived}");
                operator.output.line(text)?;
            }
            (false, None) => operator.output.line(format_args!(
                "planned: partition {partition} up to {to} into {}",
                archive.url()
            ))?,
        }
        operator.output.flush()?;
        Ok(identity)
    }
}

/// Advances the retention hold of a partition's entities, if it has one. Returns whether the trim can go ahead.
async fn give_up_entities(
    operator: &mut Operator,
    partition: PartitionId,
    mark: Mark,
) -> anyhow::Result<bool> {
    wait_until_served(&operator.client, partition).await?;
    let survey = Survey::take(&operator.client).await?;
    let hold = survey
        .served()
        .get(&partition)
        .and_then(|status| status.consumers.iter().find(|(name, _)| name == ENTITY_HOLD).cloned());
    let Some((consumer, held)) = hold else { return Ok(true) };
    // Naming the old mark also moves a hold that was registered before the log forked.
    let back_from = Some(held);
    operator
        .ask(OperatorRequest::SetConsumer { partition, consumer, mark, log: None, back_from })
        .await
}
