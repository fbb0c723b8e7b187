//! `waltz admin cluster seal`: makes the cluster read-only, or writable again.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::cluster::seal;

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(
    after_help = "Reads and archiving continue. `waltz restore --take-over --stop-original` seals a cluster, too."
)]
pub struct SealArgs {
    #[command(flatten)]
    change: ChangeArgs,
    /// Accept appends again
    #[arg(long)]
    undo: bool,
}

pub(super) async fn run(args: &SealArgs) -> anyhow::Result<Exit> {
    anyhow::ensure!(
        args.change.server.log.is_none(),
        "a seal applies to all logs: leave --log out"
    );
    let mut operator = args.change.operator().await?;
    let exit = seal(&mut operator, !args.undo).await?;
    operator.leave(exit).await
}
