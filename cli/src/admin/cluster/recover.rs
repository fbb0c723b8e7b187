//! `waltz admin cluster recover`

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
#[command(after_help = "\
Name one of the nodes that are left with --server. No transaction is lost, but what only the others
had recorded is, such as drains and consumers. What other nodes have on their disks is found again.
Nothing is trimmed by itself until the logs' settings are confirmed.")]
pub struct RecoverArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The nodes that are left of those that kept the cluster's record, such as 3 or 3,4
    #[arg(long, value_name = "NODES", value_delimiter = ',', required = true)]
    survivors: Vec<u32>,
}

/// Nodes that were given up can't know that until they reach a node that does.
const GIVEN_UP: &str = "keep the nodes that were given up stopped, or empty their data directories. If most of \
    them run while they reach no survivor, they acknowledge appends that are lost later";

pub(super) async fn run(args: &RecoverArgs) -> anyhow::Result<Exit> {
    let mut operator = args.change.operator().await?;
    operator.confirm("give up the nodes that are not named, for good?")?;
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
        operator.output.line("the cluster's record goes on as it was")?;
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
