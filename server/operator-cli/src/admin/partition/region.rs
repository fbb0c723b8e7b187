//! `waltz admin partition region`: sets or clears the preferred region for partitions' servers.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::values::ranges::PartitionRanges;
use waltz_client::operator::OperatorRequest;
use waltz_client::tools::survey::describe;

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(after_help = "A node in the region serves the partitions whenever possible. A node set \
with `waltz admin server prefer` takes precedence, whatever its region.")]
pub struct RegionArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The partitions: all, or numbers and ranges such as 0-6,9
    #[arg(long, value_name = "P")]
    partition: PartitionRanges,

    /// The region, as in the nodes' settings
    #[arg(long, value_name = "NAME", required_unless_present = "any")]
    to: Option<String>,

    /// Let nodes in any region serve the partitions again
    #[arg(long, conflicts_with = "to")]
    any: bool,
}

pub(super) async fn run(args: &RegionArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.of_one_log().operator().await?;
    let mut exit = Exit::Success;
    for partition in args.partition.resolve(&describe(&operator.client).await?)? {
        let region = args.to.clone();
        if !operator.ask(OperatorRequest::PreferRegion { partition, region }).await? {
            exit = Exit::Failure;
        }
    }
    operator.leave(exit).await
}
