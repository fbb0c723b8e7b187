//! `waltz admin cluster upgrade`: finishes a rolling upgrade.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::upgrade::upgrade;

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "\
Run this once all nodes and clients have the new release. It changes nothing while one of the older \
release is connected. Afterwards the nodes refuse the older release, which can't open their data.")]
pub struct UpgradeArgs {
    #[command(flatten)]
    change: ChangeArgs,
}

pub(super) async fn run(args: &UpgradeArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.of_all_logs().operator().await?;
    upgrade(&mut operator).await?;
    operator.leave(Exit::Success).await
}
