//! Refuses a drain if the remaining nodes can't form a working majority.
//!
//! An operator usually drains a node in order to stop it. A drain could succeed while another replica is down, lagging
//! or full, and stopping the node would then stall the partition.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use waltz_client::PartitionId;
use waltz_client::operator::NodeId;
use waltz_client::tools::survey::Survey;

use super::operator::Operator;
use super::plan::{Layout, Move};
use crate::health::ClusterHealth;
use crate::status::is_full;

/// Fails if a partition or the metadata quorum would stall once `node` is stopped. A drain of storage passes its
/// `moves`, and is judged by the replica sets that they lead to.
pub(super) async fn ensure_majority_without(
    operator: &Operator,
    node: NodeId,
    moves: Option<&[Move]>,
) -> anyhow::Result<()> {
    let survey = Survey::take(&operator.client).await?;
    let health = ClusterHealth::gather(&operator.client, &survey).await?;
    let stop = Stop { survey: &survey, health: &health, shards: Layout::of(&survey).shards(node) };
    let describe = |(what, why)| format!("{what} would have no working majority, because {why}");
    let stalled: Vec<_> = stop.stalled(moves).into_iter().map(describe).collect();
    ensure!(
        stalled.is_empty(),
        "nothing was changed, and node {} must not be stopped yet: {}. Repair that first, or drain with --force",
        node.0,
        stalled.join("; ")
    );
    Ok(())
}

/// A cluster in which these shards are about to be stopped.
struct Stop<'a> {
    survey: &'a Survey,
    health: &'a ClusterHealth,
    shards: BTreeSet<NodeId>,
}

impl Stop<'_> {
    /// What would stall, and why.
    fn stalled(&self, moves: Option<&[Move]>) -> Vec<(String, String)> {
        let is_affected = |set: &BTreeSet<NodeId>| !set.is_disjoint(&self.shards);
        let sets: Vec<(PartitionId, BTreeSet<NodeId>)> = match moves {
            Some(moves) => (moves.iter())
                .map(|one| (one.partition, one.to.iter().map(|member| member.node).collect()))
                .collect(),
            None => (self.survey.view.partitions.iter())
                .map(|one| (one.partition, one.replicas.nodes().collect()))
                .filter(|(_, set)| is_affected(set))
                .collect(),
        };
        let served = self.survey.served();
        let mut by_cause = BTreeMap::<_, BTreeSet<_>>::new();
        for (partition, set) in sets {
            let replica_fault = |node| {
                let replica =
                    served.get(&partition)?.replicas.iter().find(|one| one.node == node)?;
                let is_in_sync = replica.counts
                    && replica.has_joined()
                    && self.health.excessive_lag(partition, node).is_none();
                (!is_in_sync)
                    .then_some("is not in sync")
                    .or(is_full(replica).then_some("has no room"))
            };
            if let Some(cause) = self.lack_of_majority(&set, replica_fault) {
                by_cause.entry(cause).or_default().insert(partition);
            }
        }
        let names = &self.survey.names;
        let mut stalled: Vec<_> = (by_cause.into_iter())
            .map(|(cause, partitions)| (format!("partitions {}", names.ranges(&partitions)), cause))
            .collect();
        // A drain of storage replaces the voter, and waits for that.
        let mut voters = self.survey.standings.values().map(|info| &info.keepers);
        if let Some(voters) = voters.find(|voters| moves.is_none() && is_affected(voters))
            && let Some(cause) = self.lack_of_majority(voters, |_| None)
        {
            stalled.push(("the cluster metadata".to_owned(), cause));
        }
        stalled
    }

    /// Why the remaining members of a set are no working majority. `None` if they are one.
    fn lack_of_majority(
        &self,
        set: &BTreeSet<NodeId>,
        replica_fault: impl Fn(NodeId) -> Option<&'static str>,
    ) -> Option<String> {
        let remaining = set - &self.shards;
        let describe = |&node: &NodeId| {
            let fault = self.node_fault(node).or_else(|| replica_fault(node).map(str::to_owned))?;
            Some(format!("node {} {fault}", node.0))
        };
        let faults: Vec<_> = remaining.iter().filter_map(describe).collect();
        (remaining.len() - faults.len() <= set.len() / 2).then(|| match faults.is_empty() {
            true => format!("only {} of {} replicas would remain", remaining.len(), set.len()),
            false => faults.join("; "),
        })
    }

    fn node_fault(&self, node: NodeId) -> Option<String> {
        match self.health.conditions.get(&node) {
            Some(condition) => condition.impairs_replicas().then(|| condition.to_string()),
            None => (!self.survey.is_up(node)).then(|| "is down".to_owned()),
        }
    }
}
