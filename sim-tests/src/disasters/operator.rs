//! The simulated operator of the disaster scenario. It follows the same steps and rules as `waltz admin`.

mod beginning;
mod growth;
mod leaving;
mod reading;
mod recoveries;
mod waste;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use madsim::time::sleep;
use tokio::sync::oneshot;
use waltz_client::{
    Client, ClientConfig, Log, LogChange, LogId, LogSettings, Member, NoDatabase, NodeId,
    OperatorRequest, PartitionId, PartitionStatus, PartitionView, Partitions,
};
use waltz_core::cluster::ALL_LOGS;
use waltz_core::id::SHARD_NUMBERS;
use waltz_core::io::Address;
use waltz_core::time::Random;
use waltz_runtime_sim::{Crash, Event, SimWorld};

use super::survey::Survey;
use super::tokens::ADMIN;
use super::{NAMED, Pace, Past};
use crate::cluster::{Cluster, address};
use crate::history::JournalHistory;
use crate::plan::Plan;
use crate::replicas::Replicas;

/// How long it waits before it looks again.
const PAUSE: Duration = Duration::from_millis(500);
/// How often it looks before it says that something does not come about.
const LOOKS: u32 = 120;
/// How long a node may take to answer.
const ANSWER: Duration = Duration::from_secs(3);
/// How long dead nodes are taken for live ones, at most.
const LEASES: Duration = Duration::from_secs(8);
/// Longer than any run.
const FOR_EVER: Duration = Duration::from_secs(1_000_000_000);
/// How many disasters there are at least, and how many more at most.
const STEPS: (u32, u32) = (3, 5);
/// Each so many looks lost replicas are replaced.
const LOOKS_AT_LOST: u32 = 10;
/// The node that is told to found a cluster.
const FOUNDER: u32 = 0;
/// What servers call a replica that has all records.
const JOINED: &str = "joined";

/// What can be done to a cluster.
#[derive(Debug, Clone, Copy)]
enum Disaster {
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

/// The operator. What it can't bring about is an error, in words.
pub(super) struct Operator {
    world: SimWorld,
    cluster: Cluster,
    history: JournalHistory,
    /// Whether the cluster metadata is outside of it.
    outside: bool,
    past: Past,
    nodes: u32,
    replicas: u32,
    segment_bytes: u64,
    random: Random,
    deleted: BTreeSet<LogId>,
    /// How many logs have given up their name.
    renamed: u32,
}

impl Operator {
    pub(super) fn new(
        world: SimWorld,
        cluster: Cluster,
        history: JournalHistory,
        plan: &Plan,
    ) -> Self {
        let random = world.random();
        let (nodes, replicas) = (plan.shape.nodes, plan.shape.replicas);
        let (deleted, renamed) = (BTreeSet::new(), 0);
        let segment_bytes = plan.segment_bytes.into();
        Self {
            world,
            cluster,
            history,
            outside: plan.outside,
            past: plan.past,
            nodes,
            replicas,
            segment_bytes,
            random,
            deleted,
            renamed,
        }
    }

    /// The logs that it has deleted.
    pub(super) fn deleted(&self) -> &BTreeSet<LogId> {
        &self.deleted
    }

    /// Does one thing after another. Each time it waits until the cluster is whole again.
    pub(super) async fn work(&mut self, pace: Pace) -> Result<(), String> {
        let mut fewest = STEPS.0 + self.below(STEPS.1);
        while fewest > 0 || self.world.now() < pace.end() {
            fewest = fewest.saturating_sub(1);
            let scenarios = match pace {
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
            settled.map_err(|error| format!("{scenario:?}: {error}"))?;
            self.rest(pace).await;
        }
        Ok(())
    }

    /// Does nothing for a while. In hours its last command ends, whose pings would go on.
    async fn rest(&mut self, pace: Pace) {
        if pace != Pace::Seconds {
            self.world.crash(&Address("operator".to_owned()), Crash::Power);
        }
        sleep(pace.rest(self.world.now(), &mut self.random)).await;
    }

    async fn restart(&mut self) -> Result<(), String> {
        let node = self.below(self.nodes);
        self.cluster.crash(node, Crash::Power);
        self.pause(LEASES).await;
        self.cluster.boot(node);
        Ok(())
    }

    async fn move_replicas(&mut self) -> Result<(), String> {
        let client = self.connect(0..self.nodes).await;
        let view = client.cluster().await.map_err(|error| error.to_string())?;
        for partition in view.partitions {
            let nodes = self.some_nodes(self.replicas).into_iter().map(node).collect();
            let request = OperatorRequest::SetReplicas { partition: partition.partition, nodes };
            drop(client.operate(request).await);
        }
        Ok(())
    }

    pub(super) async fn make_log(&mut self) -> Result<(), String> {
        let client = self.connect(0..self.nodes).await;
        for _ in 0..LOOKS {
            let (name, settings) = (NAMED.to_owned(), LogSettings::default());
            let log = Log { name, partitions: 1, replicas: self.replicas, settings };
            drop(client.operate(OperatorRequest::CreateLog { log }).await);
            if number_of(&client, NAMED).await.is_some() {
                return Ok(());
            }
            sleep(PAUSE).await;
        }
        Err("the log is not made".to_owned())
    }

    async fn rename(&mut self) -> Result<(), String> {
        let client = self.connect(0..self.nodes).await;
        let id = number_of(&client, NAMED).await.ok_or("the log has no name")?;
        self.renamed += 1;
        let name = format!("{NAMED}.{}", self.renamed);
        for _ in 0..LOOKS {
            let change = LogChange { name: Some(name.clone()), partitions: None, settings: None };
            let request = OperatorRequest::AlterLog { name: NAMED.to_owned(), change };
            drop(client.operate(request).await);
            if number_of(&client, &name).await == Some(id) {
                return self.make_log().await;
            }
            sleep(PAUSE).await;
        }
        Err("the log is not renamed".to_owned())
    }

    async fn delete(&mut self) -> Result<(), String> {
        let client = self.connect(0..self.nodes).await;
        let id = number_of(&client, NAMED).await.ok_or("the log has no name")?;
        self.deleted.insert(id);
        for _ in 0..LOOKS {
            let request = OperatorRequest::DeleteLog { name: NAMED.to_owned(), id };
            drop(client.operate(request).await);
            if number_of(&client, NAMED).await != Some(id) {
                return self.make_log().await;
            }
            sleep(PAUSE).await;
        }
        Err("the log is not deleted".to_owned())
    }

    /// Waits until every partition is open, with all its replicas on disks that are there.
    pub(super) async fn settle(&mut self) -> Result<(), String> {
        let client = self.connect(0..self.nodes).await;
        let mut unsettled = "nobody answers".to_owned();
        for look in 1..=LOOKS {
            sleep(PAUSE).await;
            if self.cluster.has_stopped(FOUNDER) {
                self.cluster.replace_founder();
                self.cluster.replace_disk(FOUNDER);
            }
            let Some(survey) = Survey::take(&client, &self.cluster).await else { continue };
            let served = survey.served();
            let waits: Vec<_> = (survey.view.partitions.iter())
                .filter(|view| {
                    !served.get(&view.partition).is_some_and(|status| self.is_whole(status))
                })
                .collect();
            let is_settled = survey.is_coordinated() && self.is_record_safe();
            if waits.is_empty() && !survey.view.partitions.is_empty() && is_settled {
                return Ok(());
            }
            unsettled = format!("{waits:?} wait; they are served as {served:?}");
            for view in waits.into_iter().filter(|_| look.is_multiple_of(LOOKS_AT_LOST)) {
                self.complete(&client, view).await;
            }
        }
        Err(unsettled)
    }

    /// Whether the cluster metadata outlives the loss of any node.
    fn is_record_safe(&self) -> bool {
        let logs = self.history.logs_of(PartitionId::RECORD);
        let is_there = |member: &Member| self.cluster.disk(member.node.0 - 1) == Some(*member);
        let set = Replicas::new(&logs).set().map(|set| &set.replicas.0);
        // 0.1.0 (01b2313) stores the cluster metadata on one node.
        self.outside
            || !self.cluster.held_back().is_empty()
            || set.is_some_and(|disks| disks.len() > 2 && disks.iter().all(is_there))
    }

    fn is_whole(&self, status: &PartitionStatus) -> bool {
        let is_there = |member: &Member| self.cluster.disk(member.node.0 - 1) == Some(*member);
        let joined = status.replicas.iter().filter(|one| one.counts && one.state == JOINED);
        status.open
            && status.members.0.len() == self.replicas as usize
            && status.members.0.iter().all(is_there)
            && joined.count() == self.replicas as usize
    }

    /// Wants as many replicas as there should be: those that are on their disks still, and others.
    async fn complete(&mut self, client: &Client, view: &PartitionView) {
        let is_there = |member: &&Member| self.cluster.disk(member.node.0 - 1) == Some(**member);
        let there = view.replicas.0.iter().filter(is_there).map(|one| one.node).collect();
        let nodes = self.filled_up(there, None);
        let request = OperatorRequest::SetReplicas { partition: view.partition, nodes };
        drop(client.operate(request).await);
    }

    /// Nodes for a partition's replicas: these first, one in each process, and none in one that leaves.
    fn filled_up(&mut self, first: Vec<NodeId>, leaving: Option<u32>) -> Vec<NodeId> {
        let mut taken: BTreeSet<_> = leaving.into_iter().collect();
        let all = first.into_iter().chain(self.some_nodes(self.nodes).into_iter().map(node));
        all.filter(|node| taken.insert(process(*node))).take(self.replicas as usize).collect()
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

    /// A client that begins with these nodes, in the place of the last one.
    async fn connect(&self, nodes: impl IntoIterator<Item = u32>) -> Client {
        let config = ClientConfig::new(nodes.into_iter().map(|index| address(index).0))
            .log(ALL_LOGS)
            .partitions(Partitions::none());
        self.connect_as("operator", config).await
    }

    async fn connect_as(&self, host: &str, config: ClientConfig) -> Client {
        let config = config.token(ADMIN).connect_timeout(FOR_EVER).request_timeout(ANSWER);
        let (done, client) = oneshot::channel();
        drop(self.world.start(&Address(host.to_owned()), move |host| async move {
            let client = Client::connect_on(host.runtime(), config, NoDatabase::newest()).await;
            // Nobody has given up.
            let _ = done.send(client.expect("it looks for ever"));
            std::future::pending::<()>().await;
        }));
        client.await.expect("its process goes on")
    }

    fn note(&self, text: fmt::Arguments<'_>) {
        let host = Address("operator".to_owned());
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

async fn number_of(client: &Client, name: &str) -> Option<LogId> {
    let logs = client.logs().await.unwrap_or_default();
    logs.into_iter().find(|(_, log)| log.name == name).map(|(id, _)| id)
}
