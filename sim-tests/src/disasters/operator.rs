//! The plot of the disaster scenario: what breaks, and which procedures of `waltz admin` the operator runs then.

mod beginning;
mod growth;
mod leaving;
mod reading;
mod recoveries;
mod waste;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use anyhow::{Context, bail};
use madsim::time::sleep;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::logs::{NewLog, create_log, delete_log};
use waltz_admin::operate::trim::Trim;
use waltz_admin::values::ranges::PartitionRanges;
use waltz_client::operator::{
    LogChange, LogId, LogSettings, Member, NodeId, OperatorRequest, PartitionStatus, PartitionView,
};
use waltz_client::tools::survey::{Survey, describe};
use waltz_client::{Client, ClientConfig, Mark, PartitionId};
use waltz_core::id::SHARD_NUMBERS;
use waltz_core::io::Address;
use waltz_core::time::Random;
use waltz_core::wire::Version;
use waltz_runtime_sim::{Crash, Event, SimWorld};

use super::tokens::ADMIN;
use super::{NAMED, Pace, Past};
use crate::cluster::{Cluster, address};
use crate::history::JournalHistory;
use crate::plan::Plan;
use crate::replicas::Replicas;
use crate::terminal::{Terminal, parallel};

const HOST: &str = "operator";
/// How long it waits before it looks again.
const PAUSE: Duration = Duration::from_millis(500);
/// How often it looks before it says that something does not come about.
const LOOKS: u32 = 120;
/// The `--timeout` of commands.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long dead nodes are taken for live ones, at most.
const LEASES: Duration = Duration::from_secs(8);
/// How many disasters there are at least, and how many more at most.
const STEPS: (u32, u32) = (3, 5);
/// Each so many looks lost replicas are replaced.
const LOOKS_AT_LOST: u32 = 10;
/// The node that is told to found a cluster.
const FOUNDER: u32 = 0;

/// What can be done to a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disaster {
    /// A node is started anew.
    Restart,
    /// Replicas move to other nodes.
    Move,
    /// The named log gives its name to a new one.
    Rename,
    /// The named log is deleted, and made anew.
    Delete,
    /// All nodes stop, and the founder comes back first, without its disk.
    FoundAgain,
    /// A majority is lost, and the others go on without it. The lost ones come back.
    Recover,
    /// The cluster metadata is deleted, and restored from what is on disks.
    Restore,
    /// A node is taken out of the cluster for good, and a new one gets its number later.
    Leave,
    /// A log is filled, trimmed and deleted.
    Waste,
    /// A log is archived and trimmed.
    Archive,
}

/// What happens whether there is much time or little.
const SOON: &[Disaster] = &[
    Disaster::Restart,
    Disaster::Move,
    Disaster::Rename,
    Disaster::Delete,
    Disaster::FoundAgain,
    Disaster::Recover,
    Disaster::Restore,
    Disaster::Archive,
];
/// What happens in hours only.
const IN_TIME: &[Disaster] = &[Disaster::Leave, Disaster::Waste];

/// The operator. What it can't bring about is an error.
pub(super) struct Operator {
    world: SimWorld,
    terminal: Terminal,
    cluster: Cluster,
    history: JournalHistory,
    /// Whether the cluster metadata is outside of it.
    outside: bool,
    past: Past,
    /// The oldest protocol version that all nodes must accept, whatever has happened since it was raised.
    protocol: Version,
    nodes: u32,
    replicas: u32,
    segment_bytes: u64,
    random: Random,
    deleted: BTreeSet<LogId>,
    /// The logs that have given up their name.
    retired: BTreeSet<LogId>,
}

impl Operator {
    pub(super) fn new(
        world: SimWorld,
        cluster: Cluster,
        history: JournalHistory,
        (plan, pace): (&Plan, Pace),
    ) -> Self {
        let mut runtime = None;
        drop(world.start(&Address(HOST.to_owned()), |host| {
            runtime = Some(host.runtime());
            std::future::pending::<()>()
        }));
        let config = ClientConfig::new((0..plan.shape.nodes).map(|index| address(index).0));
        let config = ClientConfig { planted: plan.planted, ..config.token(ADMIN) };
        let runtime = runtime.expect("it has booted");
        let timeout = TIMEOUT * pace.slowness().isqrt();
        let terminal = Terminal::new(&world, runtime, config, timeout);
        let random = world.random();
        let nodes = plan.shape.nodes;
        let replicas = plan.shape.replicas;
        let (deleted, retired) = Default::default();
        let segment_bytes = plan.segment_bytes.into();
        Self {
            world,
            terminal,
            cluster,
            history,
            outside: plan.outside,
            past: plan.past,
            protocol: if plan.past == Past::Previous { Version::PREVIOUS } else { Version::NEWEST },
            nodes,
            replicas,
            segment_bytes,
            random,
            deleted,
            retired,
        }
    }

    /// The logs that it has deleted.
    pub(super) fn deleted(&self) -> &BTreeSet<LogId> {
        &self.deleted
    }

    /// Does one thing after another. Each time it waits until the cluster is whole again. With `only`, that
    /// disaster happens twice, and no other.
    pub(super) async fn work(&mut self, pace: Pace, only: Option<Disaster>) -> anyhow::Result<()> {
        let mut fewest = if only.is_some() { 2 } else { STEPS.0 + self.below(STEPS.1) };
        while fewest > 0 || self.world.now() < pace.end() {
            fewest = fewest.saturating_sub(1);
            let scenarios = match pace {
                _ if only.is_some() => only.as_slice(),
                Pace::Seconds => SOON,
                Pace::Hours(_) => &[SOON, IN_TIME].concat(),
            };
            let scenario = scenarios[self.below(scenarios.len() as u32) as usize];
            self.note(format_args!("begins: {scenario:?}"));
            let done = match scenario {
                Disaster::Restart => self.restart().await,
                Disaster::Move => self.move_replicas().await,
                Disaster::Rename => self.rename().await,
                Disaster::Delete => self.delete().await,
                Disaster::FoundAgain => self.found_again().await,
                Disaster::Recover => self.recover(pace).await,
                Disaster::Restore => self.restore().await,
                Disaster::Leave => self.leave(pace).await,
                Disaster::Waste => self.waste().await,
                Disaster::Archive => self.archive().await,
            };
            let settled = match done {
                Ok(()) => self.settle().await,
                Err(error) => Err(error),
            };
            settled.with_context(|| format!("{scenario:?}"))?;
            self.rest(pace).await;
        }
        Ok(())
    }

    async fn rest(&mut self, pace: Pace) {
        sleep(pace.rest(self.world.now(), &mut self.random)).await;
    }

    async fn restart(&mut self) -> anyhow::Result<()> {
        let node = self.below(self.nodes);
        self.cluster.crash(node, Crash::Power);
        self.pause(LEASES).await;
        self.cluster.boot(node);
        Ok(())
    }

    async fn move_replicas(&mut self) -> anyhow::Result<()> {
        for view in describe(&self.terminal.connect().await?).await?.partitions {
            let nodes = self.some_nodes(self.replicas);
            let moves = self.below(2) as u16;
            self.assign(view.partition, nodes.into_iter().map(node).collect(), moves).await;
        }
        Ok(())
    }

    /// A failure only leaves the replicas where they are.
    async fn assign(&self, partition: PartitionId, nodes: Vec<NodeId>, moves: u16) {
        let partitions = PartitionRanges::Some([partition].into());
        let nodes = Vec::from_iter(nodes.into_iter().map(|node| node.0));
        drop(self.terminal.assign(&partitions, &nodes, parallel(moves)).await);
    }

    /// A request whose answer is lost is refused when it is repeated, so each of these commands first looks at the logs.
    pub(super) async fn make_log(&self, name: &str) -> anyhow::Result<()> {
        let replicas = Some(self.replicas);
        let settings = LogSettings::default();
        let log = NewLog { name: name.to_owned(), partitions: 1, replicas, settings };
        let create =
            self.terminal.repeat("admin log create", async |operator, _| {
                match number_of(&operator.client, name).await? {
                    Some(id) if !self.retired.contains(&id) => Ok(Exit::Success),
                    _ => create_log(operator, log.clone()).await,
                }
            });
        create.await
    }

    async fn rename(&mut self) -> anyhow::Result<()> {
        let id = self.retire(NAMED).await?;
        let name = format!("{NAMED}.{}", self.retired.len());
        let change = LogChange { name: Some(name.clone()), partitions: None, settings: None };
        let request = OperatorRequest::AlterLog { name: NAMED.to_owned(), change };
        let rename = self.terminal.repeat("admin log alter", async |operator, _| {
            let is_done = number_of(&operator.client, &name).await? == Some(id);
            Ok(Exit::granted(is_done || operator.ask(request.clone()).await?))
        });
        rename.await?;
        self.make_log(NAMED).await
    }

    async fn delete(&mut self) -> anyhow::Result<()> {
        self.delete_log(NAMED).await?;
        self.make_log(NAMED).await
    }

    async fn delete_log(&mut self, name: &str) -> anyhow::Result<()> {
        let id = self.retire(name).await?;
        self.deleted.insert(id);
        let delete = self.terminal.repeat("admin log delete", async |operator, _| {
            match number_of(&operator.client, name).await? == Some(id) {
                true => delete_log(operator, name, Some(TIMEOUT)).await,
                false => Ok(Exit::Success),
            }
        });
        delete.await
    }

    /// Notes that the log with this name is about to lose it, and returns the log's number.
    async fn retire(&mut self, name: &str) -> anyhow::Result<LogId> {
        let id = number_of(&self.terminal.connect().await?, name).await?;
        let id = id.with_context(|| format!("there is no log {name}"))?;
        self.retired.insert(id);
        Ok(id)
    }

    /// A failure only leaves the transactions where they are.
    async fn trim(&self, log: &str, start: Mark) {
        let Some(to) = start.id() else { return };
        let trim = Trim { partitions: PartitionRanges::All, to, force: false };
        let terminal = self.terminal.of_log(log);
        drop(terminal.run("admin partition trim", async |it, _| trim.run(it).await).await);
    }

    /// Waits until every partition is open, with all its replicas on disks that are there.
    pub(super) async fn settle(&mut self) -> anyhow::Result<()> {
        let mut unsettled = "nobody answers".to_owned();
        for look in 1..=LOOKS {
            sleep(PAUSE).await;
            if self.cluster.has_stopped(FOUNDER) {
                self.cluster.replace_founder();
                self.cluster.replace_disk(FOUNDER);
            }
            let Ok(survey) = self.survey().await else { continue };
            let served = survey.served();
            let waits: Vec<_> = (survey.view.partitions.iter())
                .filter(|view| {
                    !served.get(&view.partition).is_some_and(|status| self.is_whole(status))
                })
                .collect();
            let is_settled =
                survey.statuses().all(|node| node.coordinator && node.protocol == self.protocol)
                    && self.is_record_safe();
            if waits.is_empty() && !survey.view.partitions.is_empty() && is_settled {
                return Ok(());
            }
            unsettled = format!("{waits:?} wait; they are served as {served:?}");
            for view in waits.into_iter().filter(|_| look.is_multiple_of(LOOKS_AT_LOST)) {
                self.complete(view).await;
            }
        }
        bail!(unsettled)
    }

    async fn survey(&self) -> anyhow::Result<Survey> {
        Survey::take(&self.terminal.connect().await?).await
    }

    /// The disks that store the cluster metadata.
    fn metadata_disks(&self) -> Vec<Member> {
        let logs = self.history.logs_of(PartitionId::RECORD);
        Replicas::new(&logs).set().map(|set| set.replicas.0.clone()).unwrap_or_default()
    }

    fn voters(&self) -> Vec<NodeId> {
        self.metadata_disks().into_iter().map(|disk| disk.node).collect()
    }

    /// Whether the cluster metadata outlives the loss of any node.
    fn is_record_safe(&self) -> bool {
        let is_there = |member: &Member| self.cluster.disk(member.node.0 - 1) == Some(*member);
        let disks = self.metadata_disks();
        self.outside || disks.len() > 2 && disks.iter().all(is_there)
    }

    fn is_whole(&self, status: &PartitionStatus) -> bool {
        let is_there = |member: &Member| self.cluster.disk(member.node.0 - 1) == Some(*member);
        let joined = status.replicas.iter().filter(|one| one.counts && one.has_joined());
        status.open
            && status.members.0.len() == self.replicas as usize
            && status.members.0.iter().all(is_there)
            && joined.count() == self.replicas as usize
    }

    /// Wants as many replicas as there should be: those that are on their disks still, and others.
    async fn complete(&mut self, view: &PartitionView) {
        let is_there = |member: &&Member| self.cluster.disk(member.node.0 - 1) == Some(**member);
        let there = Vec::from_iter(view.replicas.0.iter().filter(is_there).map(|one| one.node));
        let all = there.into_iter().chain(self.some_nodes(self.nodes).into_iter().map(node));
        let mut taken = BTreeSet::new();
        let nodes = all.filter(|node| taken.insert(process(*node))).take(self.replicas as usize);
        self.assign(view.partition, nodes.collect(), 0).await;
    }

    /// Some nodes, in any order.
    fn some_nodes(&mut self, count: u32) -> Vec<u32> {
        let mut nodes: Vec<_> = (0..self.nodes).collect();
        (0..count).map(|_| nodes.remove(self.below(nodes.len() as u32) as usize)).collect()
    }

    fn below(&mut self, bound: u32) -> u32 {
        (self.random.bits() % u64::from(bound)) as u32
    }

    async fn pause(&mut self, longest: Duration) {
        sleep(self.random.between(Duration::ZERO, longest)).await;
    }

    fn note(&self, text: fmt::Arguments<'_>) {
        let host = Address(HOST.to_owned());
        self.world.trace().record(self.world.now(), Event::on(&host, text));
    }
}

fn node(index: u32) -> NodeId {
    NodeId(index + 1)
}

/// The index of the process that a node is a shard of.
fn process(node: NodeId) -> u32 {
    node.0 % SHARD_NUMBERS - 1
}

async fn number_of(client: &Client, name: &str) -> anyhow::Result<Option<LogId>> {
    Ok(client.logs().await?.into_iter().find(|(_, log)| log.name == name).map(|(id, _)| id))
}
