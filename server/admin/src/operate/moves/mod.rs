//! Executes planned replica moves, a limited number at a time, and reports their progress.
//!
//! A request only stores the target replica set. The partition's server then changes one replica at a time, even if
//! this procedure is interrupted. Running it again resumes the remaining moves.

mod progress;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::num::NonZeroU16;
use std::time::Duration;

use anyhow::bail;
pub use progress::{Lines, Progress};
use waltz_client::PartitionId;
use waltz_client::operator::{Member, ReplicaSet};
use waltz_client::tools::survey::Survey;
use waltz_core::cluster::Processes;

use super::operator::Operator;
use super::plan::Move;
use super::replicas::request;
use crate::command::exit::Exit;
use crate::command::output::Output;
use crate::status::{ClusterStatus, MemberLine, PartitionLine, members_of, nodes_of};

/// Shows the progress of moves.
pub trait Board {
    /// Receives a move's progress after each survey, until it is done.
    ///
    /// # Errors
    /// When nothing can be printed.
    fn show(&mut self, progress: Progress, output: &mut Output) -> io::Result<()>;
}

/// How moves are carried out.
pub struct Pace {
    /// How many partitions move at the same time. With `None`, all moves are requested at once and not waited for.
    pub parallel: Option<NonZeroU16>,
    /// Where their progress is shown.
    pub board: Box<dyn Board>,
}

/// Carries moves out. [`Exit::Failure`] means that one was refused.
///
/// # Errors
/// When the cluster can't be reached any more, or another request changes a target meanwhile.
pub async fn carry_out(
    operator: &mut Operator,
    moves: Vec<Move>,
    pace: Pace,
) -> anyhow::Result<Exit> {
    let Some(parallel) = pace.parallel.filter(|_| !moves.is_empty() && !operator.dry_run) else {
        return request(operator, moves).await;
    };
    let mut waiting: VecDeque<_> = moves.into();
    let mut watch = Watch { board: pace.board, active: BTreeMap::new() };
    let mut exit = Exit::Success;
    let polling = operator.polling();
    loop {
        while watch.active.len() < parallel.get().into()
            && let Some(planned) = waiting.pop_front()
        {
            match operator.ask(planned.request()).await? {
                true => watch.add(planned, polling.elapsed()),
                false => exit = Exit::Failure,
            }
        }
        if watch.active.is_empty() {
            return Ok(exit);
        }
        let survey = Survey::take(&operator.client).await?;
        watch.look(&survey, polling.elapsed(), &mut operator.output)?;
        if !watch.active.is_empty() {
            polling.pause().await;
        }
    }
}

/// A move that was asked for.
#[derive(Debug)]
struct Active {
    planned: Move,
    /// When it was requested, counted from the first move.
    since: Duration,
    /// Whether the partition's server has been seen to know of it.
    is_known: bool,
}

struct Watch {
    board: Box<dyn Board>,
    active: BTreeMap<PartitionId, Active>,
}

impl Watch {
    fn add(&mut self, planned: Move, since: Duration) {
        let active = Active { since, is_known: false, planned };
        self.active.insert(active.planned.partition, active);
    }

    /// Shows how far the moves are, and forgets those that are done.
    fn look(&mut self, survey: &Survey, now: Duration, output: &mut Output) -> anyhow::Result<()> {
        let status = ClusterStatus::of(survey);
        let processes = Processes::at(survey.view.nodes.iter().map(|it| (it.node, &it.address)));
        let served = survey.served();
        let mut done = Vec::new();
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
            let progress = Progress::of(&active.planned, line, &recorded, now - active.since);
            if progress.done {
                done.push(*partition);
            } else {
                active.check_target(line)?;
            }
            self.board.show(progress, output)?;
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
            let mut active = Active { planned, since: Duration::ZERO, is_known: false };
            active.follow_leveling(&ReplicaSet(on(target).into()), &processes);
            assert_eq!(active.planned.to, on(ends_on).into(), "from {from}, target {target}");
        }
    }
}
