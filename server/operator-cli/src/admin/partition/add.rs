//! `waltz admin partition add`: increases the number of partitions of a log.

use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::opening::wait_until_open;
use waltz_client::operator::{LogChange, OperatorRequest};
use waltz_client::tools::survey::describe;
use waltz_core::cluster::{DEFAULT_LOG, MAX_PARTITIONS};

use super::super::operator::ChangeArgs;

#[derive(Debug, Args)]
#[command(
    after_help = "Partitions can't be removed. Adding partitions remaps keys in applications \
that partition by key."
)]
pub struct AddArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// New total number of partitions
    #[arg(long, value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_PARTITIONS)))]
    total: u32,

    /// Don't wait until the new partitions are open
    #[arg(long)]
    detach: bool,
}

pub(super) async fn run(args: &AddArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.of_one_log().operator().await?;
    let now = describe(&operator.client).await?.partitions.len();
    operator.confirm(&format!(
        "permanently increase the number of partitions from {now} to {}?",
        args.total
    ))?;
    let partitions = args.total;
    let request = match args.change.server.log.clone().filter(|log| log != DEFAULT_LOG) {
        Some(name) => {
            let change = LogChange { name: None, partitions: Some(partitions), settings: None };
            OperatorRequest::AlterLog { name, change }
        }
        None => OperatorRequest::AddPartitions { partitions },
    };
    if !operator.ask(request).await? {
        return operator.leave(Exit::Failure).await;
    }
    if !args.detach && !operator.dry_run {
        wait_until_open(
            &mut operator,
            &args.change.server.of_one_log().connector(),
            Some(args.total as usize),
        )
        .await?;
    }
    operator.leave(Exit::Success).await
}
