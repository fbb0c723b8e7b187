//! `waltz admin partition trim`: removes the oldest transactions of partitions, optionally after archiving them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use indicatif::ProgressBar;
use tokio::time::timeout;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::trim::{Keeping, Trim};
use waltz_admin::values::ranges::PartitionRanges;
use waltz_archive::Archive;
use waltz_client::operator::LogId;
use waltz_client::tools::survey::Survey;
use waltz_client::{Client, TransactionId};
use waltz_core::cluster::lags_by_design;

use super::super::operator::ChangeArgs;
use crate::progress::shown_in;

/// A trim may be urgent, so it waits only this long for the nodes to list their consumers.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(
    after_help = "Reading trimmed transactions fails, unless the nodes can read them from an \
archive. This command warns of registered consumers and archives that are behind, but does not wait for them. It refuses to trim the history of entities."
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
    let partitions = args.partition.clone();
    let to = TransactionId(args.to);
    let trim = Trim { partitions, to, force: args.force };
    let Some(archive) = &archive else {
        if !matches!(
            timeout(SURVEY_TIMEOUT, warn_of_overtaken(&operator.client, &trim)).await,
            Ok(Ok(()))
        ) {
            tracing::warn!(
                "could not check whether an archive or a consumer needs these transactions"
            );
        }
        let exit = trim.run(&mut operator).await?;
        return operator.leave(exit).await;
    };
    let bar = ProgressBar::new(0).with_message("transactions in the archive");
    let show = shown_in(&bar);
    let progress = &|done, total| {
        if done < total && bar.is_finished() {
            bar.reset();
        }
        show(done, total);
        if done == total {
            bar.finish_and_clear();
        }
    };
    let log = args.change.server.log.as_deref();
    let is_other = args.other_archive;
    let keeping = Keeping { archive, log, is_other, accept_gap: args.accept_gap, progress };
    let exit = trim.run_keeping(&mut operator, keeping).await?;
    operator.leave(exit).await
}

/// Names the archives and consumers that have not read all transactions that the trim removes.
async fn warn_of_overtaken(client: &Client, trim: &Trim) -> anyhow::Result<()> {
    let survey = Survey::take(client).await?;
    // The trim itself reports a partition that does not exist.
    let partitions = trim.partitions.resolve(&survey.view).unwrap_or_default();
    let mut overtaken = BTreeMap::<&str, BTreeSet<u32>>::new();
    for (partition, status) in survey.served() {
        if partitions.contains(&partition) && !status.start.includes(trim.to) {
            for (name, applied) in &status.consumers {
                if !applied.includes(trim.to) && !lags_by_design(name) {
                    overtaken.entry(name).or_default().insert(partition.0);
                }
            }
        }
    }
    let holds = client.terms().await?;
    let archives = holds.listed_archives(client.log_number().unwrap_or(LogId::DEFAULT));
    for (name, partitions) in overtaken {
        let consequence = match archives.contains_key(name) {
            true => {
                "so this trim can leave a permanent gap in its archive; --archive prevents that"
            }
            false => "and after this trim it can read the rest only from an archive",
        };
        tracing::warn!(
            "the consumer {name:?} has not reached transaction {} in the partitions {partitions:?}, {consequence}",
            trim.to.0
        );
    }
    Ok(())
}
