//! `waltz admin partition trim`: removes the oldest transactions of partitions, optionally after archiving them.

use clap::Args;
use indicatif::ProgressBar;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::trim::{Keeping, Trim};
use waltz_admin::values::ranges::PartitionRanges;
use waltz_archive::Archive;
use waltz_cli::progress::shown_in;
use waltz_client::TransactionId;

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(
    after_help = "Reading trimmed transactions fails, unless the nodes can read them from an \
archive. The trim is refused if a registered consumer, an archive or the partition's entities still need \
those transactions."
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

    /// Allow an archive other than the ones that the nodes or `waltz archive follow` write for the log
    #[arg(long, requires = "archive")]
    other_archive: bool,

    /// Allow a gap in the archive where transactions were trimmed before they were archived
    #[arg(long, requires = "archive")]
    accept_gap: bool,

    /// Trim even if consumers, archives or entities still need the transactions. Entities can't be loaded afterwards,
    /// unless the nodes can read the transactions from an archive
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
