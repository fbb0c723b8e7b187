//! Promise 9 under faults that do not end, in the manner of TigerBeetle's liveness mode.
//!
//! With `--set sick-minority`, a minority of the nodes gets lasting faults. Within [`BOUND`], every partition must take
//! appends, serve reads and fire timers at its usual pace, the healthy nodes must name the sick nodes, and partitions
//! must stop moving. Only after these checks are the faults repaired, and each node must then get its share back.
//!
//! With `--set sick-everywhere`, all nodes get the same fault. No node may count as sick, and nothing may move in circles.

mod clients;
mod faults;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{bail, ensure};
use clients::SharedWork;
pub(crate) use faults::Fault;
use faults::LARGEST_PACKET_BYTES;
use madsim::task::JoinHandle;
use madsim::time::sleep;
use waltz_core::cluster::LEASE_TTL;
use waltz_core::diagnostics::measure::Measurements;
use waltz_core::id::{NodeId, PartitionId, SessionId};
use waltz_core::time::{Random, Time};
use waltz_runtime_sim::{Crash, SimWorld};

use crate::cluster::Cluster;
use crate::history::JournalHistory;
use crate::plan::{Plan, Shape};

const SECOND: Duration = Duration::from_secs(1);
/// The time that the cluster has to work around each sick node.
const BOUND: Duration = Duration::from_secs(10);
/// For how long the cluster is observed after that. Two probations would end in this time.
const OBSERVATION: Duration = Duration::from_secs(14);
/// The same for a node that relapses, which may get partitions back [`MOST_RELAPSES`] times.
const LONG_OBSERVATION: Duration = Duration::from_secs(45);
const MOST_RELAPSES: usize = 3;
/// Longer than any fault, so that only the replicas of a lost journal are replaced.
const HEAL_AFTER: Duration = Duration::from_secs(60);
/// How long one round or one timer may wait while the cluster counts as working.
const LONGEST_WAIT: Duration = Duration::from_secs(5);

/// Which nodes are sick, and with what.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Scenario {
    pub(crate) strikes_all: bool,
    /// Without one, the seed draws the faults.
    pub(crate) fault: Option<Fault>,
}

/// Makes a plan one of these runs. Each node serves one partition, unless the plan has a single partition.
pub(crate) fn prepare(plan: &mut Plan, scenario: Scenario) {
    plan.sick = Some(scenario);
    let nodes = plan.shape.nodes.clamp(3, 5);
    let replicas = if plan.tight && !scenario.strikes_all { 3 } else { nodes };
    let partitions = if plan.shape.partitions == 1 && replicas == nodes { 1 } else { nodes };
    plan.shape = Shape { nodes, storages: nodes, servers: nodes, replicas, partitions };
    plan.faults.clear();
    plan.calm = None;
    plan.heal_after = Some(HEAL_AFTER);
    plan.lease = LEASE_TTL;
    (plan.archive, plan.tight, plan.retention) = Default::default();
}

/// Runs the scenario. Returns the number of the clients' rounds, and the violations.
pub(crate) async fn perform(
    world: &SimWorld,
    (cluster, shape, scenario): (&Cluster, Shape, Scenario),
    history: &JournalHistory,
) -> (u64, Vec<String>) {
    let world = world.clone();
    let cluster = cluster.clone();
    let history = history.clone();
    let run = Run { world, cluster, history, shape, work: SharedWork::default() };
    let mut random = run.world.random();
    let faults = run.draw_faults(scenario, &mut random);
    let checked = run.check(scenario, &faults, &mut random).await;
    let work = run.work.lock();
    let violations = work.errors.iter().cloned().chain(checked.err().map(|it| format!("{it:#}")));
    let faults: Vec<_> = faults.iter().map(|(at, it)| format!("{it:?} on {}", node(*at))).collect();
    let violations = violations.map(|text| format!("promise 9, {}: {text}", faults.join(", ")));
    (work.rounds.len() as u64, violations.collect())
}

/// The fault of each sick node, by the node's index.
type Faults = BTreeMap<u32, Fault>;

#[derive(Clone)]
struct Run {
    world: SimWorld,
    cluster: Cluster,
    history: JournalHistory,
    shape: Shape,
    work: SharedWork,
}

impl Run {
    fn draw_faults(&self, scenario: Scenario, random: &mut Random) -> Faults {
        let mut below = |bound: usize| (random.bits() % bound as u64) as usize;
        let Shape { nodes, replicas, .. } = self.shape;
        let kinds = if scenario.strikes_all { Fault::SHARED } else { Fault::ALL };
        let first = scenario.fault.unwrap_or(kinds[below(kinds.len())]);
        if scenario.strikes_all {
            return (0..nodes).map(|index| (index, first)).collect();
        }
        let mut faults = Faults::from([(below(nodes as usize) as u32, first)]);
        let second = scenario.fault.unwrap_or(kinds[below(kinds.len())]);
        if replicas >= 5 && first.is_constant() && second.is_constant() {
            faults.insert(below(nodes as usize) as u32, second);
        }
        faults
    }

    async fn check(
        &self,
        scenario: Scenario,
        faults: &Faults,
        random: &mut Random,
    ) -> anyhow::Result<()> {
        self.await_balance().await?;
        // The network cuts a write into three packets at most, so one of them is too large.
        let drops_packets = faults.values().any(|fault| *fault == Fault::LargePackets);
        let record_bytes = if drops_packets { 3 * LARGEST_PACKET_BYTES } else { 0 };
        let work = |host| clients::work(self.clone(), host, record_bytes);
        drop(self.world.start(&clients::host(), work));
        if faults.values().any(|fault| *fault == Fault::OneClient) {
            let unlucky = clients::unlucky_host();
            drop(self.world.start(&unlucky, |host| clients::insist(self.clone(), host)));
        }
        while self.work.lock().timers.len() < self.shape.partitions as usize {
            sleep(random.between(SECOND / 2, SECOND * 3 / 2)).await;
        }
        let relapses = faults.values().any(|fault| *fault == Fault::Relapsing);
        let sick = if scenario.strikes_all { 1 } else { faults.len() as u32 };
        let settled = self.world.now() + BOUND * sick;
        let end = settled + if relapses { LONG_OBSERVATION } else { OBSERVATION };
        let inject = |(index, fault): (&u32, &Fault)| {
            let random = Random::new(random.bits());
            madsim::task::spawn(fault.inject(self.clone(), *index, end, random))
        };
        let injectors: Vec<JoinHandle<()>> = faults.iter().map(inject).collect();
        match scenario.strikes_all {
            true => self.check_nobody_is_blamed(end).await?,
            false => self.check_minority(faults, settled, end).await?,
        }
        for injector in injectors {
            injector.await.expect("every fault ends by itself");
        }
        self.world.calm();
        if scenario.strikes_all {
            self.check_nobody_is_blamed(end + BOUND).await?;
            self.check_pace(end + BOUND / 2, end + BOUND)?;
        }
        self.world.crash(&clients::host(), Crash::Process);
        self.await_balance().await
    }

    async fn check_minority(
        &self,
        faults: &Faults,
        settled: Time,
        end: Time,
    ) -> anyhow::Result<()> {
        let began = self.world.now();
        let at_first = self.sessions();
        sleep(settled.since(began)).await;
        let before = self.sessions();
        while self.world.now() < end {
            self.check_verdicts(faults)?;
            sleep(end.since(self.world.now()).min(SECOND)).await;
        }
        self.check_pace(settled, end)?;
        if faults.values().all(|fault| fault.is_of_disk()) {
            // Reads go to another replica at once, without waiting for a verdict.
            self.check_waits(began, settled)?;
        }
        let (since, most) = match faults.values().next() {
            Some(Fault::OneClient) => (at_first, 0),
            Some(Fault::Relapsing) => (at_first, 2 * MOST_RELAPSES + 2),
            // A sick coordinator may have ended the leases of healthy nodes, which get their shares back once.
            _ => (before, 1),
        };
        for partition in self.partitions() {
            let new = &self.history.joined(partition) - &since;
            ensure!(new.len() <= most, "{partition} keeps getting sessions: {new:?}");
        }
        let returns = (&self.sessions() - &since).into_iter();
        let returns = returns.filter(|it| faults.contains_key(&(it.server.0 - 1))).count();
        ensure!(returns <= MOST_RELAPSES, "the sick node got a partition back {returns} times");
        Ok(())
    }

    /// Each healthy node must know each sick node as sick or as gone, and a healthy node must host the coordinator.
    fn check_verdicts(&self, faults: &Faults) -> anyhow::Result<()> {
        let all = self.cluster.measurements().all();
        let healthy = || all.iter().filter(|(index, _)| !faults.contains_key(index));
        for (index, measured) in healthy() {
            let sick = sick_nodes(measured);
            let may_be_sick =
                |it: &NodeId| faults.get(&(it.0 - 1)).is_some_and(|it| *it != Fault::OneClient);
            ensure!(sick.iter().all(may_be_sick), "{} blames {sick:?}", node(*index));
            for (victim, _) in faults.iter().filter(|(_, fault)| fault.is_constant()) {
                let is_gone = measured.missing_replicas.missing > 0;
                let here = node(*index);
                let victim = node(*victim);
                ensure!(sick.contains(&victim) || is_gone, "{here} takes {victim} for healthy");
            }
        }
        let is_led = self.cluster.outside().is_some()
            || !faults.values().all(|fault| fault.is_constant())
            || healthy().any(|(_, measured)| measured.controls);
        ensure!(is_led, "no healthy node hosts the coordinator");
        for (index, fault) in faults.iter().filter(|_| self.cluster.outside().is_none()) {
            let has_resigned = !fault.is_constant() || fault.is_fatal() || !all[index].controls;
            ensure!(has_resigned, "{} still takes itself for the coordinator", node(*index));
        }
        Ok(())
    }

    /// No node counts as sick until `end`, and no partition changes its server more than there and back.
    async fn check_nobody_is_blamed(&self, end: Time) -> anyhow::Result<()> {
        let before = self.sessions();
        while self.world.now() < end {
            sleep(end.since(self.world.now()).min(SECOND / 2)).await;
            for (index, measured) in self.cluster.measurements().all() {
                let sick = sick_nodes(&measured);
                ensure!(sick.is_empty(), "{} blames {sick:?}", node(index));
            }
        }
        for partition in self.partitions() {
            let sessions = Vec::from_iter(self.history.joined(partition));
            let moves = sessions.windows(2).filter(|pair| pair[0].server != pair[1].server);
            let moves = moves.filter(|pair| !before.contains(&pair[1])).count();
            ensure!(moves <= 2, "{partition} has moved {moves} times");
        }
        Ok(())
    }

    /// No partition keeps its client waiting for more than a fifth of the time.
    fn check_pace(&self, from: Time, to: Time) -> anyhow::Result<()> {
        self.check_waits(from, to)?;
        let work = self.work.lock();
        let length = to.since(from);
        for partition in self.partitions() {
            let rounds = work.rounds.iter().filter(|((at, _), _)| *at == partition);
            let waited: Duration = rounds.map(|(_, round)| round.within(from, to)).sum();
            ensure!(waited <= length / 5, "calls to {partition} took {waited:?} of {length:?}");
        }
        Ok(())
    }

    fn check_waits(&self, from: Time, to: Time) -> anyhow::Result<()> {
        let work = self.work.lock();
        for ((partition, _), round) in &work.rounds {
            ensure!(round.within(from, to) <= LONGEST_WAIT, "{partition} stalls: {round:?}");
        }
        for (name, timer) in &work.timers {
            ensure!(timer.within(from, to) <= LONGEST_WAIT, "{name} is late: {timer:?}");
        }
        Ok(())
    }

    /// Waits until all nodes are ready and in good health, and none serves more than its share.
    async fn await_balance(&self) -> anyhow::Result<()> {
        let is_well = |it: &Measurements| {
            it.missing().is_empty() && it.health.nodes.is_empty() && it.partitions.len() <= 1
        };
        let mut unwell = Vec::new();
        for _ in 0..90 {
            sleep(SECOND).await;
            let all = self.cluster.measurements().all();
            let served: usize = all.values().map(|measured| measured.partitions.len()).sum();
            let others = all.into_iter().filter(|(_, measured)| !is_well(measured));
            let describe = |it: Measurements| (it.partitions.len(), it.missing(), it.health.nodes);
            unwell = others.map(|(index, measured)| (node(index), describe(measured))).collect();
            if unwell.is_empty() && served == self.shape.partitions as usize {
                return Ok(());
            }
        }
        bail!("without faults, the nodes do not get their shares: {unwell:?}")
    }

    fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.shape.partitions).map(PartitionId)
    }

    /// The sessions of all partitions that some replica has joined.
    fn sessions(&self) -> BTreeSet<SessionId> {
        self.partitions().flat_map(|partition| self.history.joined(partition)).collect()
    }

    fn sessions_of(&self, index: u32) -> usize {
        self.sessions().iter().filter(|session| session.server == node(index)).count()
    }
}

fn node(index: u32) -> NodeId {
    NodeId(index + 1)
}

fn sick_nodes(measured: &Measurements) -> Vec<NodeId> {
    let sick = measured.health.nodes.iter().filter(|health| health.sickness.is_some());
    sick.map(|health| health.node).collect()
}
