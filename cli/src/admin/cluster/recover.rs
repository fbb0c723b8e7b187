//! `waltz admin cluster recover`: unsafe recovery of the cluster metadata from a minority of its voters.

use std::sync::Once;

use clap::Args;
use waltz_admin::command::connect::ServerArgs;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::operator::Operator;
use waltz_client::{NodeId, OperatorRequest};

use super::super::operator::ChangeArgs;
use super::super::recall::recall;
use super::opening::wait_until_open;

#[derive(Debug, Args)]
#[command(after_help = "Point --server at a surviving node. No transaction is lost, but metadata \
changes that reached only the lost voters are, such as drains and consumers. Logs and partitions \
are rediscovered from the disks of the running nodes. Retention is paused for each log until you \
run `waltz admin log confirm`.")]
pub struct RecoverArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The surviving voters of the metadata quorum, such as 3 or 3,4
    #[arg(long, value_name = "NODES", value_delimiter = ',', required = true)]
    survivors: Vec<u32>,
}

/// Nodes that were given up can't know that until they reach a node that does.
const GIVEN_UP: &str = "keep the nodes that were given up stopped, or empty their data \
directories. If a majority of them runs and can't reach a survivor, they acknowledge appends that \
are lost later";

pub(super) async fn run(args: &RecoverArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    operator.confirm("permanently give up the voters that are not in --survivors?")?;
    let survivors = args.survivors.iter().copied().map(NodeId).collect();
    if !recover_metadata(&mut operator, &args.change.server, survivors).await? {
        return operator.leave(Exit::Failure).await;
    }
    if !operator.dry_run {
        wait_until_open(&mut operator, &args.change.server, None).await?;
    }
    operator.leave(Exit::Success).await
}

/// Recovers the cluster metadata, and adds what the nodes' disks know. Returns false if that was refused.
pub(in crate::admin) async fn recover_metadata(
    operator: &mut Operator,
    server: &ServerArgs,
    survivors: Vec<NodeId>,
) -> anyhow::Result<bool> {
    let is_recovered = operator.ask(OperatorRequest::RecoverCluster { survivors }).await?;
    // Metadata that needs no recovery may still lack what nodes know that have come back since.
    if !is_recovered && !operator.is_coordinated().await? {
        return Ok(false);
    }
    if is_recovered {
        warn_of_given_up();
    } else if !operator.json {
        operator.output.line("the cluster metadata is available and was left as it is")?;
    }
    if !operator.dry_run {
        operator.coordinated().await?;
        recall(operator, server).await?;
    }
    Ok(true)
}

pub(in crate::admin) fn warn_of_given_up() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| tracing::warn!("{GIVEN_UP}"));
}
