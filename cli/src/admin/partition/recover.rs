//! `waltz admin partition recover`: unsafe recovery of a partition from a minority of its replicas. It shows the
//! expected data loss and asks for confirmation first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use anyhow::{Context, bail};
use clap::Args;
use serde::Serialize;
use waltz_admin::command::connect::require_partition;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_admin::operate::operator::Operator;
use waltz_admin::status::{MemberLine, PartitionLine, ReplicaLine, gather};
use waltz_client::tools::survey::{describe, inspect_all};
use waltz_client::{Client, LogId, Mark, NodeId, NodeInspection, OperatorRequest, PartitionId};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::id::{SHARD_NUMBERS, SetVersion};

use super::super::LOOK_EVERY;
use super::super::cluster::recover::{recover_metadata, warn_of_given_up};
use super::super::operator::ChangeArgs;
use super::super::recall::recall;

#[derive(Debug, Args)]
#[command(after_help = "This loses committed transactions that were stored only on the lost \
replicas. The command shows the known loss and asks for confirmation. If no replica survives, name \
another node: the partition restarts there with an empty log.")]
pub struct RecoverArgs {
    #[command(flatten)]
    change: ChangeArgs,

    /// The partition
    #[arg(long, value_name = "P")]
    partition: u32,

    /// The nodes with surviving replicas, such as 3 or 3,4
    #[arg(long, value_name = "NODES", value_delimiter = ',', required = true)]
    survivors: Vec<u32>,

    /// Don't wait until the partition is open
    #[arg(long)]
    detach: bool,
}

/// What is known about what would be lost.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Loss {
    partition: u32,
    /// The last transaction of the survivors, if one of them has said so.
    survivors_end: Option<u64>,
    /// How many transactions that a replica at hand knows to be committed the survivors lack.
    lost: u64,
    /// How many more transactions, committed or not, only others at hand hold.
    uncertain: u64,
    /// Survivors that have not said what they hold.
    silent: Vec<u32>,
    /// Replicas that are not at hand: what only they hold is lost, however much that is.
    unknown: Vec<u32>,
    /// Transactions that no survivor may be able to read.
    damaged: u64,
}

/// The partition once it is closed or has a majority: a session stays open for seconds after it has lost that.
async fn settled_line(
    operator: &Operator,
    partition: PartitionId,
) -> anyhow::Result<PartitionLine> {
    let begun = Instant::now();
    loop {
        let line = line(&operator.client, partition).await?;
        let joined = line.replicas.iter().filter(|replica| replica.has_joined()).count();
        if !line.open || 2 * joined > line.members.len() || begun.elapsed() >= operator.timeout {
            return Ok(line);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

pub(super) async fn run(args: RecoverArgs) -> anyhow::Result<Exit> {
    let partition = PartitionId(args.partition);
    let all_logs = args.change.of_all_logs();
    let mut of_all = all_logs.operator().await?;
    if of_all.is_coordinated().await? {
        // The cluster metadata may have an outdated replica set for the partition.
        recall(&mut of_all, &all_logs.server).await?;
    } else if let Some(voters) = voters_of_restarted(&of_all.client, &args).await? {
        of_all.confirm(
            "the cluster metadata has no majority either: recover it from these survivors first?",
        )?;
        let is_granted = recover_metadata(&mut of_all, &all_logs.server, voters).await?;
        if !is_granted || of_all.dry_run {
            return of_all.leave(if is_granted { Exit::Success } else { Exit::Failure }).await;
        }
    }
    let mut operator = args.change.of_one_log().operator().await?;
    require_partition(&operator.client, partition).await?;
    let mut line = settled_line(&operator, partition).await?;
    if line.open {
        bail!(
            "partition {} is open: a majority of its replicas is available, so it needs no \
             recovery; to move replicas use `waltz admin partition assign`",
            partition.0
        );
    }
    let view = describe(&operator.client).await?;
    let inspections = inspect_all(&operator.client, &view).await?;
    let log = operator.client.log_number().unwrap_or(LogId::DEFAULT);
    let kept = inspections.into_values().filter_map(Result::ok);
    kept.for_each(|node| hear(&mut line, PartitionId::of(log, args.partition), &node));
    let loss = loss(&line, &args.survivors);
    match operator.json {
        true => operator.output.json(&loss)?,
        false => tell(&args.partition.to_string(), &loss, &mut operator.output)?,
    }
    operator.confirm(&format!("recover partition {} from these survivors?", partition.0))?;
    let survivors = args.survivors.iter().copied().map(NodeId).collect();
    let version = SetVersion(line.version);
    let request = OperatorRequest::Recover { partition, survivors, version };
    let is_coordinated = of_all.is_coordinated().await?;
    if !operator.ask(request).await? {
        return operator.leave(Exit::Failure).await;
    }
    warn_of_given_up();
    if !is_coordinated && !operator.dry_run {
        // The cluster metadata was recovered with the partition.
        of_all.coordinated().await?;
        recall(&mut of_all, &all_logs.server).await?;
    }
    of_all.leave(Exit::Success).await?;
    if !args.detach && !operator.dry_run {
        wait_until_open(&operator.client, partition).await?;
        if !operator.json {
            operator.output.line(format_args!("partition {} is open again", partition.0))?;
        }
    }
    operator.leave(Exit::Success).await
}

/// A node that has started without a metadata quorum knows no partition. Returns the surviving voters if its disk shows
/// that most voters are among the partition's replicas that the operator gives up.
async fn voters_of_restarted(
    client: &Client,
    args: &RecoverArgs,
) -> anyhow::Result<Option<Vec<NodeId>>> {
    let own = client.inspect(None).await?;
    let (None, Ok(info)) = (own.cluster, client.standing(own.node).await) else {
        return Ok(None);
    };
    let log = match args.change.server.log.as_deref() {
        None | Some(DEFAULT_LOG) => Some(LogId::DEFAULT),
        Some(name) => client.recollection(own.node).await?.logs.find(name).map(|(id, _)| id),
    };
    let is_wanted = |id: PartitionId| Some(id.log()) == log && id.within_log().0 == args.partition;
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
        .partition(|voter| args.survivors.iter().any(|node| is_shard_of(*node, voter)));
    let are_given_up =
        gone.iter().all(|voter| replica.members.nodes().any(|node| is_shard_of(node.0, voter)));
    Ok((are_given_up && left.contains(&own.node) && left.len() <= gone.len()).then_some(left))
}

/// Shows what is lost of several partitions, asks once, and recovers each from its survivors. The operator sees all
/// logs. Returns false if a recovery was refused.
pub(in crate::admin) async fn recover_all(
    operator: &mut Operator,
    survivors: &BTreeMap<PartitionId, Vec<NodeId>>,
) -> anyhow::Result<bool> {
    let inspections = inspect_all(&operator.client, &describe(&operator.client).await?).await?;
    let mut requests = Vec::new();
    for mut line in gather(&operator.client).await?.partitions {
        let partition = PartitionId(line.partition);
        let Some(survivors) = survivors.get(&partition).cloned() else { continue };
        inspections.values().flatten().for_each(|node| hear(&mut line, partition, node));
        let loss = loss(&line, &Vec::from_iter(survivors.iter().map(|node| node.0)));
        match operator.json {
            true => operator.output.json(&loss)?,
            false => tell(&line.name, &loss, &mut operator.output)?,
        }
        requests.push(OperatorRequest::Recover {
            partition,
            survivors,
            version: SetVersion(line.version),
        });
    }
    operator.confirm(&format!("recover these {} partitions?", requests.len()))?;
    for request in requests {
        if !operator.ask(request).await? {
            return Ok(false);
        }
    }
    warn_of_given_up();
    Ok(true)
}

async fn line(client: &Client, partition: PartitionId) -> anyhow::Result<PartitionLine> {
    let status = gather(client).await?;
    let mut lines = status.partitions.into_iter();
    lines.find(|line| line.partition == partition.0).context("the partition is gone")
}

/// A node tells what it keeps itself: the partition's server may have heard nothing of its replica yet, and
/// there may be no server.
fn hear(line: &mut PartitionLine, partition: PartitionId, node: &NodeInspection) {
    let disk = node.storage.map(|storage| storage.to_string());
    let is_it =
        |member: &MemberLine| member.node == node.node.0 && disk.as_ref() == Some(&member.disk);
    let kept = node.replicas.iter().find(|replica| replica.partition == partition);
    let Some(kept) = kept.filter(|_| line.members.iter().any(is_it)) else { return };
    let number = |mark: Mark| mark.id().map(|id| id.0);
    line.replicas.retain(|replica| replica.node != node.node.0);
    line.replicas.push(ReplicaLine {
        node: node.node.0,
        disk,
        counts: true,
        state: "heard".to_owned(),
        last: number(kept.last),
        lag: 0,
        damaged: kept.damaged,
        low_water: number(kept.low_water),
    });
}

/// What is known of the replicas that have answered.
fn loss(line: &PartitionLine, survivors: &[u32]) -> Loss {
    let count = |id: Option<u64>| id.map_or(0, |id| id + 1);
    let has_answered = |replica: &&ReplicaLine| replica.disk.is_some();
    let (left, others): (Vec<_>, Vec<_>) = line
        .replicas
        .iter()
        .filter(has_answered)
        .partition(|replica| survivors.contains(&replica.node));
    let end = left.iter().map(|replica| count(replica.last)).max().unwrap_or(0);
    let known = others.iter().map(|replica| count(replica.low_water)).max().unwrap_or(0);
    let held = others.iter().map(|replica| count(replica.last)).max().unwrap_or(0);
    let answered: BTreeSet<_> = line.replicas.iter().filter(has_answered).map(|r| r.node).collect();
    let silent = survivors.iter().copied().filter(|node| !answered.contains(node));
    let members = line.members.iter().map(|member| member.node);
    let unknown = members.filter(|node| !answered.contains(node) && !survivors.contains(node));
    Loss {
        partition: line.partition,
        survivors_end: end.checked_sub(1),
        lost: known.saturating_sub(end),
        uncertain: held.saturating_sub(end.max(known)),
        silent: silent.collect(),
        unknown: unknown.collect(),
        damaged: left.iter().map(|replica| replica.damaged).min().unwrap_or(0),
    }
}

fn tell(partition: &str, loss: &Loss, output: &mut Output) -> std::io::Result<()> {
    let nodes = |nodes: &[u32]| nodes.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
    let Loss { survivors_end, lost, uncertain, silent, unknown, damaged, .. } = loss;
    let held = match survivors_end {
        Some(id) => format!("the survivors hold everything up to {id}"),
        None if silent.is_empty() => "the survivors hold nothing".to_owned(),
        None => "it is not known what the survivors hold".to_owned(),
    };
    output.line(format_args!("partition {partition}: {held}"))?;
    if !silent.is_empty() {
        output.line(format_args!(
            "  no answer from node {}: the state of its replica is unknown",
            nodes(silent)
        ))?;
    }
    output.line(format_args!("  {lost} transactions known to be committed will be lost"))?;
    if *uncertain > 0 {
        output.line(format_args!("  {uncertain} more, committed or not, will be lost"))?;
    }
    if *damaged > 0 {
        output.line(format_args!(
            "  {damaged} can't be read by a survivor; the log ends before the first transaction \
             that no survivor can read"
        ))?;
    }
    if !unknown.is_empty() {
        output.line(format_args!(
            "  transactions stored only on node {} will be lost; their number is unknown",
            nodes(unknown)
        ))?;
    }
    Ok(())
}

async fn wait_until_open(client: &Client, partition: PartitionId) -> anyhow::Result<()> {
    while !line(client, partition).await?.open {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use waltz_client::{ReplicaInspection, TransactionId};
    use waltz_core::id::{CreationId, ReplicaSet, StorageId};

    use super::*;

    fn replica(node: u32, last: Option<u64>, low_water: Option<u64>) -> ReplicaLine {
        ReplicaLine {
            node,
            disk: last.map(|_| node.to_string()),
            counts: last.is_some(),
            state: "answered".to_owned(),
            last,
            lag: 0,
            damaged: 0,
            low_water,
        }
    }

    fn line(replicas: Vec<ReplicaLine>) -> PartitionLine {
        let member = |node: u32| MemberLine { node, disk: node.to_string() };
        PartitionLine {
            partition: 0,
            name: "0".to_owned(),
            owner: Some(1),
            generation: 1,
            answered: true,
            session: None,
            open: false,
            hwm: None,
            start: None,
            version: 3,
            members: replicas.iter().map(|replica| member(replica.node)).collect(),
            target: None,
            replicas,
            consumers: Vec::new(),
        }
    }

    #[test]
    fn what_is_known_of_the_loss_is_told_in_figures() {
        let line = line(vec![
            replica(1, Some(90), Some(80)),
            replica(2, Some(99), Some(95)),
            replica(3, None, None),
            replica(4, None, None),
        ]);
        let expected = Loss {
            partition: 0,
            survivors_end: Some(90),
            lost: 5,
            uncertain: 4,
            silent: vec![4],
            unknown: vec![3],
            damaged: 0,
        };
        assert_eq!(loss(&line, &[1, 4]), expected);
    }

    #[test]
    fn what_a_node_keeps_counts_before_any_server_has_heard_of_it() {
        let mut line = line(vec![replica(1, None, None), replica(2, None, None)]);
        line.members[0].disk = StorageId(7).to_string();
        let inspection = |storage| NodeInspection {
            node: NodeId(1),
            storage: Some(StorageId(storage)),
            suspect: false,
            coordinator: true,
            cluster: None,
            controller: None,
            nodes: Vec::new(),
            regions: Vec::new(),
            generations: Vec::new(),
            replicas: vec![ReplicaInspection {
                partition: PartitionId(0),
                creation: CreationId(1),
                promise: None,
                normal: None,
                start: Mark::NONE,
                last: TransactionId(9).mark(),
                low_water: TransactionId(9).mark(),
                version: SetVersion(3),
                members: ReplicaSet(Vec::new()),
                damaged: 0,
            }],
        };
        hear(&mut line, PartitionId(0), &inspection(8));
        assert_eq!(loss(&line, &[1]).silent, [1], "another disk than the set names");
        hear(&mut line, PartitionId(0), &inspection(7));
        let loss = loss(&line, &[1]);
        assert_eq!((loss.survivors_end, loss.silent, loss.unknown), (Some(9), vec![], vec![2]));
    }

    #[test]
    fn survivors_with_everything_lose_nothing_known() {
        let line = line(vec![replica(1, Some(9), Some(9)), replica(2, None, None)]);
        let loss = loss(&line, &[1]);
        assert_eq!((loss.lost, loss.uncertain, loss.unknown), (0, 0, vec![2]));
    }
}
