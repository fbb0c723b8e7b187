//! `waltz admin partition trim`: removes the oldest transactions of partitions, optionally after archiving them.

use anyhow::{Context, ensure};
use clap::Args;
use indicatif::ProgressBar;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::holds::restore_holds;
use waltz_admin::operate::operator::Operator;
use waltz_admin::values::ranges::PartitionRanges;
use waltz_archive::claim::check;
use waltz_archive::{Archive, LogName, ObjectFormat, Upload};
use waltz_client::tools::survey::{Survey, describe};
use waltz_client::{Mark, OperatorRequest, PartitionId, PartitionStatus, TransactionId};
use waltz_core::cluster::ENTITY_HOLD;

use super::super::operator::ChangeArgs;
use crate::archive::{ArchivedLine, Logs, wait_until_served};
use crate::progress::shown_in;

#[derive(Debug, Args)]
#[command(
    after_help = "Reading trimmed transactions fails, unless the nodes can read them from an \
archive. This command does not wait for registered consumers, but it refuses to trim the history of entities."
)]
pub struct TrimArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The partitions: all, or numbers and ranges such as 0-6,9
    #[arg(long, value_name = "P")]
    partition: PartitionRanges,

    /// The last transaction to trim
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u64).range(..u64::MAX))]
    to: u64,

    /// Write the transactions to this archive first, and trim only what can be read back from it: a directory, or
    /// s3://BUCKET/FOLDER (configured by the AWS_* variables)
    #[arg(long, value_name = "URL")]
    archive: Option<String>,

    /// Allow an archive other than the ones that `waltz archive follow` has registered for the log
    #[arg(long, requires = "archive")]
    other_archive: bool,

    /// Allow a gap in the archive where transactions were trimmed before they were archived
    #[arg(long, requires = "archive")]
    accept_gap: bool,

    /// Trim even if the partitions store entities. Unless the nodes can read the trimmed transactions from an archive,
    /// no entity of these partitions can be loaded afterwards
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(args: &TrimArgs) -> anyhow::Result<Exit> {
    let archive = args.archive.as_deref().map(Archive::open).transpose()?;
    let mut operator = args.change.of_one_log().operator().await?;
    let partitions = args.partition.resolve(&describe(&operator.client).await?)?;
    if let Some(archive) = archive.as_ref().filter(|_| !args.other_archive) {
        let log = args.change.server.log.as_deref();
        let checked = check(&operator.client, archive, log).await;
        checked.context("nothing was trimmed")?;
    }
    let first = archive.as_ref().map_or_else(String::new, |archive| {
        format!("archive everything up to {} in {}, and then ", args.to, archive.url())
    });
    operator.confirm(&format!(
        "{first}trim everything up to {} in {} partitions?",
        args.to,
        partitions.len()
    ))?;
    if !restore_holds(&mut operator).await? {
        return operator.leave(Exit::Failure).await;
    }
    let client = operator.client.clone();
    let logs = match &archive {
        Some(archive) => {
            for partition in &partitions {
                wait_until_served(&client, *partition).await?;
            }
            Some((archive, Logs::ask(&client).await?))
        }
        None => None,
    };
    let (mut exit, start) = (Exit::Success, Mark::at(TransactionId(args.to)));
    for partition in partitions {
        if let Some((archive, logs)) = &logs {
            let kept = match logs.of(partition).await {
                Ok(log) => keep(&mut operator, args, (archive, logs.format()), log).await,
                Err(error) => Err(error),
            };
            if let Err(error) = kept {
                tracing::error!(
                    "partition {}: {}",
                    partition.0,
                    waltz_admin::command::exit::explain(&error)
                );
                exit = Exit::Failure;
                continue;
            }
        }
        if args.force && !give_up_entities(&mut operator, partition, start).await?
            || !operator.ask(OperatorRequest::Trim { partition, start }).await?
        {
            exit = Exit::Failure;
        }
    }
    operator.leave(exit).await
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

/// Has everything that is to be forgotten of a partition in the archive.
async fn keep(
    operator: &mut Operator,
    args: &TrimArgs,
    (archive, format): (&Archive, ObjectFormat),
    (log, status): (LogName, &PartitionStatus),
) -> anyhow::Result<()> {
    let to = TransactionId(args.to);
    ensure!(status.committed.includes(to), "its log ends with {}", status.committed);
    let archived = match operator.dry_run {
        true => None,
        false => {
            let (client, start, accept_gap) = (&operator.client, status.start, args.accept_gap);
            let bar = ProgressBar::new(0).with_message("transactions in the archive");
            let timeout = args.change.server.timeout;
            let archive = &archive.clone().expecting(archive.identify().await?);
            let upload = Upload { client, archive, format, log, start, to, accept_gap, timeout };
            let archived = upload.run(&shown_in(&bar)).await;
            let archived =
                archived.context("nothing was trimmed; run the command again to continue")?;
            bar.finish_and_clear();
            Some(archived)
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
    Ok(())
}
