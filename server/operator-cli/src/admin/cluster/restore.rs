//! `waltz admin cluster restore`: rebuilds lost or deleted cluster metadata from the nodes' disks.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::recovery::restore_cluster;
use waltz_core::cluster::MAX_REPLICAS;

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(
    after_help = "Start all nodes first. Every partition gets the newest replica set that a \
majority of its replicas agrees on. Drains, preferences, consumers and pending moves are not \
restored: set them again. Retention is paused for each log until you run `waltz admin log \
confirm`."
)]
pub struct RestoreArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// Number of replicas for partitions that are added later [default: as many as most partitions have; 3 if that is
    /// 1 and there are fewer than 3 nodes]
    #[arg(long, value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_REPLICAS)))]
    replicas: Option<u32>,
}

pub(super) async fn run(args: &RestoreArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let connector = args.change.server.connector();
    let exit = restore_cluster(&mut operator, &connector, args.replicas).await?;
    operator.leave(exit).await
}
