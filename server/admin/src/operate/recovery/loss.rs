//! Works out what the recovery of a partition by force is known to lose, from the replicas that answer. No I/O.
//!
//! The operator sees this before confirming. A replica that does not answer may hold anything, so the counts are lower
//! bounds, and such replicas are listed by name.

use std::collections::BTreeSet;

use serde::Serialize;
use waltz_client::operator::{NodeInspection, ReplicaStage};
use waltz_client::{Mark, PartitionId};

use crate::command::output::Output;
use crate::status::{MemberLine, PartitionLine, ReplicaLine};

/// What a recovery by force would lose in one partition. The *survivors* are the replicas that it continues with.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Loss {
    partition: u32,
    /// The last transaction of the survivors, if one of them has reported it.
    survivors_end: Option<u64>,
    /// How many transactions the survivors lack that another reachable replica knows to be committed.
    lost: u64,
    /// How many further transactions, committed or not, only the other reachable replicas have.
    uncertain: u64,
    /// The survivors that have not answered.
    silent: Vec<u32>,
    /// The other replicas that have not answered. Whatever only they have is lost too.
    unknown: Vec<u32>,
    /// Transactions that no survivor may be able to read.
    damaged: u64,
    /// Whether the nodes archive the log. The recovery then loses nothing that the archive has.
    archived: bool,
}

/// Replaces what a partition's server has reported about a replica by that node's own report. The server may not have
/// heard from the replica yet, or there may be no server.
pub(super) fn hear(line: &mut PartitionLine, partition: PartitionId, node: &NodeInspection) {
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
        stage: ReplicaStage::Answered,
        last: number(kept.last),
        lag: 0,
        damaged: kept.damaged,
        low_water: number(kept.low_water),
    });
}

/// Computes the loss from the replicas that have answered.
pub(super) fn loss(line: &PartitionLine, survivors: &[u32], archived: bool) -> Loss {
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
        archived,
    }
}

pub(super) fn tell(partition: &str, loss: &Loss, output: &mut Output) -> std::io::Result<()> {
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
    if loss.archived {
        output
            .line("  later transactions are recovered from the archive; of those that it lacks:")?;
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

#[cfg(test)]
mod tests {
    use waltz_client::TransactionId;
    use waltz_client::operator::{NodeId, ReplicaInspection};
    use waltz_core::id::{CreationId, ReplicaSet, SetVersion, StorageId};

    use super::*;

    fn replica(node: u32, last: Option<u64>, low_water: Option<u64>) -> ReplicaLine {
        ReplicaLine {
            node,
            disk: last.map(|_| node.to_string()),
            counts: last.is_some(),
            state: "answered".to_owned(),
            stage: ReplicaStage::Answered,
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
            archived: false,
        };
        assert_eq!(loss(&line, &[1, 4], false), expected);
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
        assert_eq!(loss(&line, &[1], false).silent, [1], "another disk than the set names");
        hear(&mut line, PartitionId(0), &inspection(7));
        let loss = loss(&line, &[1], false);
        assert_eq!((loss.survivors_end, loss.silent, loss.unknown), (Some(9), vec![], vec![2]));
    }

    #[test]
    fn survivors_with_everything_lose_nothing_known() {
        let line = line(vec![replica(1, Some(9), Some(9)), replica(2, None, None)]);
        let loss = loss(&line, &[1], false);
        assert_eq!((loss.lost, loss.uncertain, loss.unknown), (0, 0, vec![2]));
    }
}
