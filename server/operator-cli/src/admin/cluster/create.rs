//! `waltz admin cluster create`: creates a cluster in etcd or ZooKeeper, and waits for its partitions to open.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::opening::wait_until_open;
use waltz_client::operator::OperatorRequest;
use waltz_core::cluster::{MAX_PARTITIONS, MAX_REPLICAS};

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "\
For clusters with etcd or ZooKeeper. The nodes' disks have to be empty.")]
pub struct CreateArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// Number of partitions
    #[arg(long, value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_PARTITIONS)))]
    partitions: u32,

    /// Number of replicas per partition
    #[arg(long, value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_REPLICAS)))]
    replicas: u32,

    /// Don't wait until all partitions are open
    #[arg(long)]
    detach: bool,
}

pub(super) async fn run(args: &CreateArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    let partitions = args.partitions;
    let replicas = args.replicas;
    if !operator.ask(OperatorRequest::CreateCluster { partitions, replicas }).await? {
        return operator.leave(Exit::Failure).await;
    }
    if !args.detach && !operator.dry_run {
        wait_until_open(&mut operator, &args.change.server.connector(), Some(partitions as usize))
            .await?;
    }
    operator.leave(Exit::Success).await
}
