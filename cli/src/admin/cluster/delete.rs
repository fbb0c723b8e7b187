//! `waltz admin cluster delete`

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_client::OperatorRequest;
use waltz_client::tools::survey::Survey;

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "\
Nothing is served any more. `waltz admin cluster restore` brings the cluster back. A new cluster
takes empty disks.")]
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
    let partitions = Survey::take(&operator.client).await?.view.partitions.len();
    operator.confirm(&format!("delete the cluster of {partitions} partitions?"))?;
    let exit = match operator.ask(OperatorRequest::DeleteCluster).await? {
        true => Exit::Success,
        false => Exit::Failure,
    };
    operator.leave(exit).await
}
