//! Recovers partitions by force from a minority of their replicas. It shows the expected data loss and asks for
//! confirmation first.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail};
use waltz_client::operator::{LogId, NodeId, OperatorRequest};
use waltz_client::tools::survey::{Survey, describe, inspect_all};
use waltz_client::{Client, PartitionId};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::id::{SHARD_NUMBERS, SetVersion};

use super::loss::{hear, loss, tell};
use super::metadata::{recover_metadata, warn_of_given_up};
use super::recall::recall;
use crate::command::connect::require_partition;
use crate::command::exit::Exit;
use crate::operate::connector::Connector;
use crate::operate::operator::Operator;
use crate::status::{PartitionLine, gather, obstacles};

/// The recovery of one partition.
#[derive(Debug, Clone)]
pub struct PartitionRecovery {
    /// The name of its log.
    pub log: String,
    /// Its number within that log.
    pub partition: PartitionId,
    /// The nodes whose replicas go on.
    pub survivors: Vec<NodeId>,
    /// Whether to return before the partition is open.
    pub detach: bool,
}

impl PartitionRecovery {
    /// Recovers the cluster metadata if necessary, and then the partition. The operator and the connector see all logs.
    ///
    /// # Errors
    /// When the partition is open or unknown, the cluster can't be reached, or the operator does not confirm.
    pub async fn run(
        &self,
        operator: &mut Operator,
        connector: &Connector,
    ) -> anyhow::Result<Exit> {
        if operator.is_coordinated().await? {
            // The cluster metadata may have an outdated replica set for the partition.
            recall(operator, connector).await?;
        } else if let Some(voters) = self.voters_of_restarted(&operator.client).await? {
            operator.confirm(
                "the cluster metadata has no majority either: recover it from these survivors first?",
            )?;
            let is_granted = recover_metadata(operator, connector, voters).await?;
            if !is_granted || operator.dry_run {
                return Ok(Exit::granted(is_granted));
            }
        }
        let of_log = connector.of_log(&self.log).connect().await?;
        let of_all = std::mem::replace(&mut operator.client, of_log.clone());
        let forced = self.force(operator).await;
        operator.client = of_all;
        let Some(was_coordinated) = forced? else { return Ok(Exit::Failure) };
        if !was_coordinated && !operator.dry_run {
            // The cluster metadata was recovered with the partition.
            operator.coordinated().await?;
            recall(operator, connector).await?;
        }
        if !self.detach && !operator.dry_run {
            let polling = operator.polling();
            let mut shown = BTreeSet::new();
            while !line(&of_log, self.partition).await?.open {
                for obstacle in obstacles(&Survey::take(&of_log).await?) {
                    if shown.insert(obstacle.clone()) {
                        tracing::warn!("{obstacle}");
                    }
                }
                polling.pause().await;
            }
            operator.say(format_args!("partition {} is open again", self.partition.0))?;
        }
        of_log.close().await;
        Ok(Exit::Success)
    }

    /// Requests the recovery through an operator of the log. Returns whether the cluster had a coordinator before, or
    /// `None` if the request was refused.
    async fn force(&self, operator: &mut Operator) -> anyhow::Result<Option<bool>> {
        let partition = self.partition;
        require_partition(&operator.client, partition).await?;
        let line = settled_line(operator, partition).await?;
        if line.open {
            bail!(
                "partition {} is open: a majority of its replicas is available, so it needs no \
                 recovery; to move replicas use `waltz admin partition assign`",
                partition.0
            );
        }
        let id =
            PartitionId::of(operator.client.log_number().unwrap_or(LogId::DEFAULT), partition.0);
        let requests = show_losses(operator, vec![(id, line, self.survivors.clone())]).await?;
        let was_coordinated = operator.is_coordinated().await?;
        let question = format!("recover partition {} from these survivors?", partition.0);
        Ok(request_all(operator, &question, requests).await?.then_some(was_coordinated))
    }

    /// A node that has started without a metadata quorum knows no partition. Returns the surviving voters if its disk shows
    /// that most voters are among the partition's replicas that the operator gives up.
    async fn voters_of_restarted(&self, client: &Client) -> anyhow::Result<Option<Vec<NodeId>>> {
        let own = client.inspect(None).await?;
        let (None, Ok(info)) = (own.cluster, client.standing(own.node).await) else {
            return Ok(None);
        };
        let log = match self.log.as_str() {
            DEFAULT_LOG => Some(LogId::DEFAULT),
            name => client.recollection(own.node).await?.logs.find(name).map(|(id, _)| id),
        };
        let is_wanted =
            |id: PartitionId| Some(id.log()) == log && id.within_log() == self.partition;
        let Some(replica) = own.replicas.iter().find(|replica| is_wanted(replica.partition)) else {
            bail!(
                "{} has no coordinator, and does not know that partition: run `waltz recover`",
                own.node
            )
        };
        // The first shard of a process is its voter.
        let is_shard_of =
            |node: u32, voter: &NodeId| node == voter.0 || node % SHARD_NUMBERS == voter.0;
        let (left, gone): (Vec<_>, Vec<_>) = info
            .keepers
            .into_iter()
            .partition(|voter| self.survivors.iter().any(|node| is_shard_of(node.0, voter)));
        let are_given_up =
            gone.iter().all(|voter| replica.members.nodes().any(|node| is_shard_of(node.0, voter)));
        Ok((are_given_up && left.contains(&own.node) && left.len() <= gone.len()).then_some(left))
    }
}

/// Shows what is lost of several partitions, asks once, and recovers each from its survivors. The operator sees all
/// logs. Returns false if a recovery was refused.
pub(super) async fn recover_all(
    operator: &mut Operator,
    survivors: &BTreeMap<PartitionId, Vec<NodeId>>,
) -> anyhow::Result<bool> {
    let lines = gather(&operator.client).await?.partitions.into_iter().filter_map(|line| {
        let id = PartitionId(line.partition);
        Some((id, line, survivors.get(&id)?.clone()))
    });
    let requests = show_losses(operator, lines.collect()).await?;
    let question = format!("recover these {} partitions?", requests.len());
    request_all(operator, &question, requests).await
}

/// Shows the known loss of each partition, given with its cluster-wide id and its survivors. Returns the requests.
async fn show_losses(
    operator: &mut Operator,
    partitions: Vec<(PartitionId, PartitionLine, Vec<NodeId>)>,
) -> anyhow::Result<Vec<OperatorRequest>> {
    let inspections = inspect_all(&operator.client, &describe(&operator.client).await?).await?;
    // Without a coordinator, a node may be unable to report the holds.
    let holds = operator.client.terms().await.unwrap_or_default();
    let mut requests = Vec::new();
    for (id, mut line, survivors) in partitions {
        inspections.values().flatten().for_each(|node| hear(&mut line, id, node));
        let is_archived = holds.archives(id.log()).contains_key(holds.archive_hold());
        let loss = loss(&line, &Vec::from_iter(survivors.iter().map(|node| node.0)), is_archived);
        match operator.json {
            true => operator.output.json(&loss)?,
            false => tell(&line.name, &loss, &mut operator.output)?,
        }
        let partition = PartitionId(line.partition);
        let version = SetVersion(line.version);
        requests.push(OperatorRequest::Recover { partition, survivors, version });
    }
    Ok(requests)
}

async fn request_all(
    operator: &mut Operator,
    question: &str,
    requests: Vec<OperatorRequest>,
) -> anyhow::Result<bool> {
    operator.confirm(question)?;
    for request in requests {
        if !operator.ask(request).await? {
            return Ok(false);
        }
    }
    warn_of_given_up();
    Ok(true)
}

/// The partition once it is closed or has a majority: a session stays open for seconds after it has lost that.
async fn settled_line(
    operator: &Operator,
    partition: PartitionId,
) -> anyhow::Result<PartitionLine> {
    let polling = operator.polling();
    loop {
        let line = line(&operator.client, partition).await?;
        let joined = line.replicas.iter().filter(|replica| replica.has_joined()).count();
        if !line.open || 2 * joined > line.members.len() || polling.elapsed() >= operator.timeout {
            return Ok(line);
        }
        polling.pause().await;
    }
}

async fn line(client: &Client, partition: PartitionId) -> anyhow::Result<PartitionLine> {
    let status = gather(client).await?;
    let mut lines = status.partitions.into_iter();
    lines.find(|line| line.partition == partition.0).context("the partition is gone")
}
