//! Waits for partitions to open after they were created, recovered or restored, and reports any that lack a quorum.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use serde::Serialize;
use waltz_client::PartitionId;
use waltz_client::operator::{LogId, Member, NodeId, PartitionView};
use waltz_client::tools::survey::Survey;
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::text::lists::{nodes, ranges};

use super::connector::Connector;
use super::operator::Operator;

/// Partitions of one log that have no majority of their replicas, as nodes are gone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Stranded {
    log: LogId,
    /// The nodes that have their replicas.
    members: Vec<NodeId>,
    /// Those that are up.
    left: Vec<NodeId>,
}

/// The same for programs, of one partition.
#[derive(Debug, Serialize)]
struct StrandedLine<'a> {
    log: &'a str,
    partition: u32,
    open: bool,
    replicas: Vec<u32>,
    survivors: Vec<u32>,
}

/// Waits until all partitions are open, and shows progress. For partitions whose nodes stay down, it stops and prints
/// the remaining steps. If the command has `created` partitions, up to this total, the wait has no time limit.
///
/// # Errors
/// When the cluster can't be reached any more, or after a recovery no further partition opens within the timeout.
pub async fn wait_until_open(
    operator: &mut Operator,
    connector: &Connector,
    created: Option<usize>,
) -> anyhow::Result<()> {
    let mut progressed = operator.polling();
    let mut most = None;
    loop {
        let survey = connector.survey().await?;
        let served = survey.served();
        let partitions = survey.view.partitions.len().max(created.unwrap_or(0));
        let is_open =
            |view: &&PartitionView| served.get(&view.partition).is_some_and(|status| status.open);
        let open = survey.view.partitions.iter().filter(is_open).count();
        if most < Some(open) {
            progressed = operator.polling();
            most = Some(open);
            operator.say(format_args!("{open} of {partitions} partitions are open"))?;
        }
        if open > 0 && open == partitions {
            return Ok(());
        }
        // Until then, nodes may be about to register, or to be found gone.
        if progressed.elapsed() >= operator.timeout {
            let stranded = stranded(&survey);
            let closed = partitions - open - stranded.values().map(BTreeSet::len).sum::<usize>();
            if closed == 0 || created.is_none() {
                tell(operator, &stranded).await?;
                ensure!(
                    closed == 0,
                    "{closed} partitions have a majority and are not open yet: run `waltz recover`"
                );
                return Ok(());
            }
        }
        progressed.pause().await;
    }
}

/// Whether a replica's node answers, and still has the replica's disk.
pub(super) fn is_there(survey: &Survey, replica: Member) -> bool {
    survey.is_up(replica.node)
        && survey
            .view
            .nodes
            .iter()
            .any(|known| known.node == replica.node && known.storage == Some(replica.storage))
}

/// The partitions that are not open, and can't be before nodes come back.
fn stranded(survey: &Survey) -> BTreeMap<Stranded, BTreeSet<PartitionId>> {
    let served = survey.served();
    let mut stranded = BTreeMap::<_, BTreeSet<_>>::new();
    for view in &survey.view.partitions {
        let is_open = served.get(&view.partition).is_some_and(|status| status.open);
        let members: Vec<_> = view.replicas.nodes().collect();
        let left: Vec<_> = view
            .replicas
            .0
            .iter()
            .filter(|replica| is_there(survey, **replica))
            .map(|replica| replica.node)
            .collect();
        if !is_open && left.len() <= members.len() / 2 {
            let log = view.partition.log();
            stranded.entry(Stranded { log, members, left }).or_default().insert(view.partition);
        }
    }
    stranded
}

/// Says what is left to do.
async fn tell(
    operator: &mut Operator,
    stranded: &BTreeMap<Stranded, BTreeSet<PartitionId>>,
) -> anyhow::Result<()> {
    if stranded.is_empty() {
        return Ok(());
    }
    let logs: BTreeMap<_, _> = operator.client.logs().await?.into_iter().collect();
    for (Stranded { log, members, left }, partitions) in stranded {
        let name = logs.get(log).map_or(DEFAULT_LOG, |log| log.name.as_str());
        let partitions: BTreeSet<_> = partitions.iter().map(|one| one.within_log()).collect();
        if operator.json {
            let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
            for partition in partitions.iter().map(|partition| partition.0) {
                let replicas = numbers(members);
                let survivors = numbers(left);
                let line = StrandedLine { log: name, partition, open: false, replicas, survivors };
                operator.output.json(&line)?;
            }
            continue;
        }
        operator.output.line(what_to_do(name, &partitions, members, left))?;
    }
    Ok(())
}

fn what_to_do(
    log: &str,
    partitions: &BTreeSet<PartitionId>,
    members: &[NodeId],
    left: &[NodeId],
) -> String {
    let first = partitions.first().map_or(0, |partition| partition.0);
    let each = if partitions.len() > 1 { ", and so on for each" } else { "" };
    let partitions = ranges(partitions);
    let members = nodes(members);
    let what = format!("partitions {partitions} of log {log} can't open");
    if left.is_empty() {
        return format!(
            "{what}: their replicas are on nodes {members}, which are all down. Start these nodes"
        );
    }
    let log = if log == DEFAULT_LOG { String::new() } else { format!(" --log {log}") };
    let left = nodes(left);
    format!(
        "{what}: their replicas are on nodes {members}, and only {left} answer. Start the others. \
         If they are permanently lost, continue without them: waltz admin partition recover{log} \
         --partition {first} --survivors {left}{each}"
    )
}

#[cfg(test)]
mod tests {
    use waltz_client::Address;
    use waltz_client::operator::{ClusterView, NodeView};
    use waltz_core::id::{Generation, Member, ReplicaSet, SetVersion, StorageId};
    use waltz_core::text::lists::LogNames;

    use super::*;

    fn member(node: u32) -> Member {
        Member { node: NodeId(node), storage: StorageId(node.into()) }
    }

    /// Partitions on these nodes, of which nobody says that they are open. Nodes 1 and 2 are up.
    fn survey(sets: &[&[u32]]) -> Survey {
        let node = |number: u32| NodeView {
            node: NodeId(number),
            address: Address(format!("host-{number}:1")),
            live: number < 3,
            storage: Some(StorageId(number.into())),
        };
        let partition = |(partition, set): (u32, &&[u32])| PartitionView {
            partition: PartitionId(partition),
            generation: Generation(1),
            owner: None,
            version: SetVersion::FIRST,
            replicas: ReplicaSet(set.iter().copied().map(member).collect()),
        };
        let partitions = (0..).zip(sets).map(partition).collect();
        let view = ClusterView { partitions, nodes: (1..=4).map(node).collect() };
        let answers = BTreeMap::new();
        Survey { view, answers, standings: [].into(), names: LogNames::default() }
    }

    #[test]
    fn partitions_without_a_majority_are_told_together_with_what_to_do() {
        let stranded = stranded(&survey(&[&[1, 3, 4], &[1, 2, 3], &[1, 3, 4], &[3, 4]]));
        let said = stranded.iter().map(|(Stranded { members, left, .. }, partitions)| {
            what_to_do(DEFAULT_LOG, partitions, members, left)
        });
        let said: Vec<_> = said.collect();
        assert_eq!(
            said,
            [
                "partitions 0,2 of log default can't open: their replicas are on nodes 1,3,4, and only 1 answer. \
                 Start the others. If they are permanently lost, continue without them: waltz admin partition \
                 recover --partition 0 --survivors 1, and so on for each",
                "partitions 3 of log default can't open: their replicas are on nodes 3,4, which are all down. Start \
                 these nodes",
            ]
        );
    }

    #[test]
    fn a_node_with_another_disk_has_no_replica() {
        let mut survey = survey(&[&[1, 2, 3]]);
        assert!(stranded(&survey).is_empty());
        survey.view.nodes[1].storage = Some(StorageId(22));
        let left: Vec<_> = stranded(&survey).into_keys().map(|it| it.left).collect();
        assert_eq!(left, [[NodeId(1)]]);
    }
}
