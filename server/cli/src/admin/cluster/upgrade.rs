//! `waltz admin cluster upgrade`: finishes a rolling upgrade by restarting one node at a time with the newest protocol
//! version.

use std::time::Duration;

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::upgrade::upgrade;
use waltz_core::text::duration::parse_duration;

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "\
The nodes restart themselves with the newest protocol version, one after the other. After that, the \
older release can't be used with their data.")]
pub struct UpgradeArgs {
    #[command(flatten)]
    change: ChangeArgs,
    /// How long to wait for each node to restart and for its replicas to catch up
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_duration)]
    restart_timeout: Duration,
}

pub(super) async fn run(args: &UpgradeArgs) -> anyhow::Result<Exit> {
    let change = args.change.of_all_logs();
    let mut operator = change.operator().await?;
    upgrade(&mut operator, &change.server.connector(), args.restart_timeout).await?;
    operator.leave(Exit::Success).await
}
