//! `waltz admin cluster delete`: deletes the cluster metadata. The logs stay on the nodes' disks.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::cluster::delete_cluster;

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "The nodes stop serving all partitions. `waltz admin cluster restore` \
brings the cluster back. A new cluster needs empty disks.")]
pub struct DeleteArgs {
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command. It can be run again where it was interrupted.
///
/// # Errors
/// When no node can be reached, or nobody says yes.
pub async fn run(args: &DeleteArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let exit = delete_cluster(&mut operator).await?;
    operator.leave(exit).await
}
