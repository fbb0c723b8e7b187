//! `waltz admin partition`: partitions, their replicas and their logs.

pub mod add;
pub mod assign;
pub mod list;
pub mod recover;
pub mod region;
pub mod trim;

use clap::Subcommand;
use waltz_admin::command::exit::Exit;

#[derive(Debug, Subcommand)]
pub enum PartitionCommand {
    /// List partitions
    List(list::ListArgs),
    /// Show partitions with their replicas and consumers
    Describe(list::DescribeArgs),
    /// Choose the nodes that store partitions' replicas
    Assign(assign::AssignArgs),
    /// Move replicas from one node to another
    Move(assign::MoveArgs),
    /// Choose the region that serves partitions
    Region(region::RegionArgs),
    /// Add partitions to a log
    Add(add::AddArgs),
    /// Trim the oldest transactions
    Trim(trim::TrimArgs),
    /// Recover a partition after a majority of its replicas is permanently lost
    Recover(recover::RecoverArgs),
}

pub(super) async fn run(command: PartitionCommand) -> anyhow::Result<Exit> {
    match command {
        PartitionCommand::List(args) => list::list(&args).await,
        PartitionCommand::Describe(args) => list::describe(&args).await,
        PartitionCommand::Assign(args) => assign::assign(&args).await,
        PartitionCommand::Move(args) => assign::move_replicas(&args).await,
        PartitionCommand::Add(args) => add::run(&args).await,
        PartitionCommand::Region(args) => region::run(&args).await,
        PartitionCommand::Trim(args) => trim::run(&args).await,
        PartitionCommand::Recover(args) => recover::run(args).await,
    }
}
