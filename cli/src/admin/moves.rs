//! Executes planned replica moves, a limited number at a time, and shows their progress.
//!
//! A request only stores the target replica set. The partition's server then changes one replica at a time, even if
//! this command exits. Running an interrupted command again resumes the remaining moves.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use anyhow::bail;
use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::operator::Operator;
use waltz_admin::operate::plan::Move;
use waltz_admin::operate::replicas::request;
use waltz_admin::status::{ClusterStatus, MemberLine, PartitionLine, members_of};
use waltz_client::tools::survey::Survey;
use waltz_client::{Member, PartitionId, ReplicaSet};
use waltz_core::cluster::Processes;

use super::LOOK_EVERY;
use super::progress::{Board, Progress};
use crate::status::nodes_of;

/// How moves are carried out.
#[derive(Debug, Clone, Args)]
pub(super) struct MovesArgs {
    /// How many partitions to move at the same time
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = clap::value_parser!(u16).range(1..))]
    parallel: u16,

    /// Request all moves at once and don't wait for them
    #[arg(long, conflicts_with = "parallel")]
    pub(super) detach: bool,
}

/// Carries moves out, one after another or some at a time. [`Exit::Failure`]: one was refused.
///
/// # Errors
/// When the cluster can't be reached any more, or somebody wants something else meanwhile.
pub(super) async fn carry_out(
    operator: &mut Operator,
    moves: Vec<Move>,
    args: &MovesArgs,
) -> anyhow::Result<Exit> {
    if moves.is_empty() || args.detach || operator.dry_run {
        return request(operator, moves).await;
    }
    let mut waiting: VecDeque<_> = moves.into();
    let mut watch = Watch { board: Board::new(operator.json), active: BTreeMap::new() };
    let mut exit = Exit::Success;
    loop {
        while watch.active.len() < args.parallel.into()
            && let Some(planned) = waiting.pop_front()
        {
            match operator.ask(planned.request()).await? {
                true => watch.add(planned),
                false => exit = Exit::Failure,
            }
        }
        if watch.active.is_empty() {
            return Ok(exit);
        }
        watch.look(operator).await?;
        if !watch.active.is_empty() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

/// A move that was asked for.
#[derive(Debug)]
struct Active {
    planned: Move,
    since: Instant,
    /// Whether the partition's server has been seen to know of it.
    is_known: bool,
}

#[derive(Debug)]
struct Watch {
    board: Board,
    active: BTreeMap<PartitionId, Active>,
}

impl Watch {
    fn add(&mut self, planned: Move) {
        let active = Active { since: Instant::now(), is_known: false, planned };
        self.active.insert(active.planned.partition, active);
    }

    /// Shows how far the moves are, and forgets those that are done.
    async fn look(&mut self, operator: &mut Operator) -> anyhow::Result<()> {
        let survey = Survey::take(&operator.client).await?;
        let status = ClusterStatus::of(&survey);
        let processes = Processes::at(survey.view.nodes.iter().map(|it| (it.node, &it.address)));
        let (served, mut done) = (survey.served(), Vec::new());
        for (partition, active) in &mut self.active {
            let line = status.partitions.iter().find(|line| line.partition == partition.0);
            let view = survey.view.partitions.iter().find(|view| view.partition == *partition);
            let (Some(line), Some(view)) = (line, view) else {
                bail!("partition {} is gone", survey.names.partition(*partition))
            };
            if let Some(target) = served.get(partition).and_then(|status| status.target.as_ref()) {
                active.follow_leveling(target, &processes);
            }
            let recorded = members_of(&view.replicas);
            let progress = Progress::of(&active.planned, line, &recorded, active.since.elapsed());
            if progress.done {
                done.push(*partition);
            } else {
                active.check_target(line)?;
            }
            self.board.show(progress, &mut operator.output)?;
        }
        self.active.retain(|partition, _| !done.contains(partition));
        Ok(())
    }
}

impl Active {
    /// As soon as a replica has arrived, the cluster may pass it on to another shard of its process. The move ends
    /// there, then.
    fn follow_leveling(&mut self, target: &ReplicaSet, processes: &Processes) {
        let target: BTreeSet<_> = target.0.iter().copied().collect();
        let of = |set: &BTreeSet<Member>| -> BTreeSet<_> {
            set.iter().map(|member| processes.of(member.node)).collect()
        };
        let is_new = self.is_known || target != self.planned.from;
        if is_new && of(&target) == of(&self.planned.to) {
            self.planned.to = target;
        }
    }

    /// Another operator may want something else meanwhile. What the partition's server has not
    /// heard of yet is not that.
    fn check_target(&mut self, line: &PartitionLine) -> anyhow::Result<()> {
        let wanted: Vec<_> = self.planned.to.iter().copied().map(MemberLine::from).collect();
        match &line.target {
            Some(target) if *target == wanted => self.is_known = true,
            Some(target) if self.is_known => bail!(
                "partition {}: another request has changed the target replicas to nodes {}",
                line.name,
                nodes_of(target)
            ),
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use waltz_core::id::{NodeId, StorageId};
    use waltz_core::io::Address;

    use super::*;

    #[test]
    fn a_move_follows_its_replica_to_another_shard_and_nowhere_else() {
        let on = |node: u32| [Member { node: NodeId(node), storage: StorageId(node.into()) }];
        let processes = Processes::at([(NodeId(1002), &Address("a:7400/1".to_owned()))]);
        for (from, target, ends_on) in [(1, 1002, 1002), (1, 3, 2), (1, 1, 2), (1002, 1002, 2)] {
            let planned =
                Move { partition: PartitionId(0), from: on(from).into(), to: on(2).into() };
            let mut active = Active { planned, since: Instant::now(), is_known: false };
            active.follow_leveling(&ReplicaSet(on(target).into()), &processes);
            assert_eq!(active.planned.to, on(ends_on).into(), "from {from}, target {target}");
        }
    }
}
