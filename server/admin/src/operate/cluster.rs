//! Seals the cluster, and deletes its metadata.

use waltz_client::operator::OperatorRequest;
use waltz_client::tools::survey::Survey;

use super::operator::Operator;
use crate::command::exit::Exit;

/// Makes all logs refuse appends, or accept them again.
///
/// # Errors
/// When the operator does not confirm, or may not do it.
pub async fn seal(operator: &mut Operator, sealed: bool) -> anyhow::Result<Exit> {
    operator.confirm(match sealed {
        true => "refuse appends to all logs?",
        false => "accept appends again? This is only safe if no other cluster has taken over.",
    })?;
    Ok(Exit::granted(operator.ask(OperatorRequest::Seal { sealed }).await?))
}

/// Deletes the cluster metadata. The logs stay on the nodes' disks.
///
/// # Errors
/// When no node can be reached, or the operator does not confirm.
pub async fn delete_cluster(operator: &mut Operator) -> anyhow::Result<Exit> {
    let partitions = Survey::take(&operator.client).await?.view.partitions.len();
    operator.confirm(&format!("delete the cluster of {partitions} partitions?"))?;
    Ok(Exit::granted(operator.ask(OperatorRequest::DeleteCluster).await?))
}
