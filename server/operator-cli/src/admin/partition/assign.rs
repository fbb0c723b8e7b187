//! `waltz admin partition assign` and `move`: change which nodes store a partition's replicas.
//!
//! A new replica is added once it has copied the log, and old replicas are removed last. The partition stays available.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::moves::carry_out;
use waltz_admin::operate::replicas::{assigned, exchange, spread};
use waltz_admin::values::ranges::PartitionRanges;
use waltz_client::operator::NodeId;
use waltz_core::cluster::MAX_REPLICAS;

use super::super::moves::MovesArgs;
use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  waltz admin partition assign --partition 0-3 --set 1,2,4
  waltz admin partition assign --partition all --auto")]
pub struct AssignArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The partitions: all, or numbers and ranges such as 0-6,9
    #[arg(long, value_name = "P")]
    partition: PartitionRanges,

    /// The nodes to store the replicas on, such as 1,2,4
    #[arg(long, value_name = "NODES", value_delimiter = ',', required_unless_present = "auto")]
    set: Vec<u32>,

    /// Choose nodes automatically: spread replicas over all zones and regions with the fewest moves
    #[arg(long, conflicts_with = "set")]
    auto: bool,

    /// Number of replicas per partition [default: unchanged]
    #[arg(long, value_name = "N", requires = "auto",
        value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_REPLICAS)))]
    replicas: Option<u32>,

    #[command(flatten)]
    moves: MovesArgs,
}

#[derive(Debug, Args)]
pub struct MoveArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The partitions to move: all, or numbers and ranges. Partitions without a replica on --from are skipped
    #[arg(long, value_name = "P", default_value = "all")]
    partition: PartitionRanges,

    /// The source node
    #[arg(long, value_name = "NODE")]
    from: u32,

    /// The destination node
    #[arg(long, value_name = "NODE")]
    to: u32,

    #[command(flatten)]
    moves: MovesArgs,
}

/// Brings the replicas of partitions to the nodes that were named.
///
/// # Errors
/// When the cluster can't be reached, or has no such partition or node.
pub async fn assign(args: &AssignArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.of_one_log().operator().await?;
    let moves = match args.auto {
        true => spread(&operator, &args.partition, args.replicas).await?,
        false => assigned(&operator, &args.partition, &args.set).await?,
    };
    let exit = carry_out(&mut operator, moves, args.moves.pace(args.change.server.json)).await?;
    operator.leave(exit).await
}

/// Brings the replicas on one node to another.
///
/// # Errors
/// When the cluster can't be reached, has no such partition or node, or the other one can't take a
/// replica.
pub async fn move_replicas(args: &MoveArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.of_one_log().operator().await?;
    let from = NodeId(args.from);
    let to = NodeId(args.to);
    let moves = exchange(&operator, &args.partition, from, to).await?;
    let exit = carry_out(&mut operator, moves, args.moves.pace(args.change.server.json)).await?;
    operator.leave(exit).await
}
