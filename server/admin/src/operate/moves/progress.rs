//! Computes the progress of replica moves, and shows it as text lines or JSON.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use serde::Serialize;
use waltz_core::id::SetVersion;

use super::Board;
use crate::command::output::Output;
use crate::operate::plan::Move;
use crate::status::{MemberLine, PartitionLine, ReplicaLine};

/// How far a partition is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Progress {
    pub partition: u32,
    /// What people call it.
    #[serde(skip)]
    pub name: String,
    /// Whether it has the replicas that are wanted, and the coordinator knows.
    pub done: bool,
    /// The version of its replica set.
    version: u64,
    /// The nodes of its replica set.
    replicas: Vec<u32>,
    /// How many records new replicas have.
    pub copied: u64,
    /// How many they need.
    pub to_copy: u64,
    /// How many they got a second, so far.
    records_per_second: u64,
    /// What the wanted replicas do that don't count or have not joined.
    waits_for: Vec<String>,
}

impl Progress {
    /// How far a move is, by what the partition's server says, so long after it was asked for.
    pub(super) fn of(
        planned: &Move,
        line: &PartitionLine,
        recorded: &[MemberLine],
        elapsed: Duration,
    ) -> Self {
        let lines = |members: &mut dyn Iterator<Item = MemberLine>| members.collect::<Vec<_>>();
        let wanted = lines(&mut planned.to.iter().copied().map(MemberLine::from));
        let new = lines(&mut planned.to.difference(&planned.from).copied().map(MemberLine::from));
        let count = |id: Option<u64>| id.map_or(0, |id| id + 1);
        let length = count(line.hwm).saturating_sub(count(line.start));
        let copied = |replica: &ReplicaLine| {
            let is_new = new.iter().any(|member| {
                member.node == replica.node && replica.disk.as_ref() == Some(&member.disk)
            });
            let held = count(replica.last).saturating_sub(count(line.start)).min(length);
            if is_new { held } else { 0 }
        };
        let copied = line.replicas.iter().map(copied).sum::<u64>();
        let named = |node: u32| wanted.iter().any(|member| member.node == node);
        let late =
            line.replicas.iter().filter(|replica| named(replica.node) && !replica.has_joined());
        let waits_for = late.map(|replica| format!("node {} is {}", replica.node, replica.state));
        Self {
            partition: line.partition,
            name: line.name.clone(),
            done: line.members == wanted && recorded == wanted,
            version: line.version,
            replicas: line.members.iter().map(|member| member.node).collect(),
            copied,
            to_copy: length * new.len() as u64,
            records_per_second: (copied as f64 / elapsed.as_secs_f64().max(0.001)) as u64,
            waits_for: waits_for.collect(),
        }
    }

    fn percent(&self) -> u64 {
        (self.copied * 100).checked_div(self.to_copy).unwrap_or(100)
    }

    /// In a word, or what it waits for.
    pub fn state(&self) -> String {
        match (self.done, self.waits_for.is_empty()) {
            (true, _) => "done".to_owned(),
            (false, true) => "changing".to_owned(),
            (false, false) => self.waits_for.join("; "),
        }
    }

    /// Whether a line about it would say more than the one before; a tenth of a copy is.
    fn is_worth_reporting(&self, former: Option<&Self>) -> bool {
        former.is_none_or(|former| {
            let rough = |progress: &Self| (progress.version, progress.state(), progress.done);
            rough(self) != rough(former)
                || self.replicas != former.replicas
                || self.percent() / 10 != former.percent() / 10
        })
    }
}

/// Shows progress in a line whenever it has changed noticeably.
#[derive(Debug)]
pub struct Lines {
    json: bool,
    told: BTreeMap<u32, Progress>,
}

impl Lines {
    /// Lines for programs, or for people.
    pub fn new(json: bool) -> Self {
        Self { json, told: BTreeMap::new() }
    }
}

impl Board for Lines {
    fn show(&mut self, progress: Progress, output: &mut Output) -> io::Result<()> {
        if !progress.is_worth_reporting(self.told.get(&progress.partition)) {
            return Ok(());
        }
        match self.json {
            true => output.json(&progress)?,
            false => tell(&progress, output)?,
        }
        self.told.insert(progress.partition, progress);
        output.flush()
    }
}

fn tell(progress: &Progress, output: &mut Output) -> io::Result<()> {
    let Progress { name, version, replicas, copied, to_copy, records_per_second, .. } = progress;
    let nodes = replicas.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
    let state = progress.state();
    let copy = match (progress.done, to_copy) {
        (true, _) | (_, 0) => String::new(),
        _ => format!(
            "; {copied} of {to_copy} records copied ({}%, {records_per_second}/s)",
            progress.percent()
        ),
    };
    let version = SetVersion(*version);
    output.line(format_args!("partition {name}: {version} on nodes {nodes}: {state}{copy}"))?;
    output.flush()
}

#[cfg(test)]
mod tests {
    use waltz_client::PartitionId;
    use waltz_client::operator::NodeId;
    use waltz_core::id::{Member, StorageId};

    use waltz_client::operator::ReplicaStage;

    use super::*;

    fn member(node: u32) -> Member {
        Member { node: NodeId(node), storage: StorageId(node.into()) }
    }

    fn replica(node: u32, last: Option<u64>, state: &str) -> ReplicaLine {
        ReplicaLine {
            node,
            disk: Some(MemberLine::from(member(node)).disk),
            counts: state == "joined",
            state: state.to_owned(),
            stage: if state == "joined" { ReplicaStage::Joined } else { ReplicaStage::Copying },
            last,
            lag: 0,
            damaged: 0,
            low_water: None,
        }
    }

    /// Transactions 100 to 299; nodes 1 to 3 have them, 4 is to replace 3 and has them up to `last`.
    fn progress(last: u64, members: &[u32]) -> Progress {
        let line = PartitionLine {
            partition: 0,
            name: "0".to_owned(),
            owner: Some(1),
            generation: 1,
            answered: true,
            session: None,
            open: true,
            hwm: Some(299),
            start: Some(99),
            version: 2,
            members: members.iter().map(|node| member(*node).into()).collect(),
            target: None,
            replicas: vec![
                replica(1, Some(299), "joined"),
                replica(2, Some(299), "joined"),
                replica(3, Some(299), "joined"),
                replica(4, Some(last), "learner, copying"),
            ],
            consumers: Vec::new(),
        };
        let planned = Move {
            partition: PartitionId(0),
            from: [1, 2, 3].map(member).into(),
            to: [1, 2, 4].map(member).into(),
        };
        Progress::of(&planned, &line, &line.members, Duration::from_secs(10))
    }

    #[test]
    fn what_was_copied_is_counted_from_the_start_of_the_log() {
        let half = progress(199, &[1, 2, 3]);
        assert_eq!((half.copied, half.to_copy, half.percent()), (100, 200, 50));
        assert_eq!((half.records_per_second, half.done), (10, false));
        assert_eq!(half.state(), "node 4 is learner, copying");
        assert!(progress(299, &[1, 2, 4]).done);
    }

    #[test]
    fn progress_is_reported_per_tenth_and_not_per_record() {
        let now = 199;
        let soon = 200;
        let later = 219;
        let former = progress(now, &[1, 2, 3]);
        assert!(!progress(soon, &[1, 2, 3]).is_worth_reporting(Some(&former)));
        assert!(progress(later, &[1, 2, 3]).is_worth_reporting(Some(&former)));
        assert!(progress(now, &[1, 2, 3, 4]).is_worth_reporting(Some(&former)));
        assert!(former.is_worth_reporting(None));
    }
}
