//! The simulated cluster: boots, crashes and restarts its nodes.

mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use waltz_core::cluster::PartitionMeta;
use waltz_core::id::{ClusterKey, Member, NodeId, PartitionId, SHARD_NUMBERS};
use waltz_core::io::{Address, Report};
use waltz_core::journal::{Place, segment_name};
use waltz_core::limits::Limits;
use waltz_core::node::{Node, Recovered};
use waltz_core::text::lists::LogNames;
use waltz_core::wire::Version;
use waltz_runtime::journal::{JournalConfig, JournalError};
use waltz_runtime::node::{World, run_recorded_node};
use waltz_runtime::{ArchivePort, CoordinatorPort, JournalPort, ProtocolPort};
use waltz_runtime_sim::{Crash, DiskCopy, Event, SimHost, SimWorld};

use crate::archive::Archive;
use crate::archiving;
use crate::auditor::{Auditor, NewestMeasurements};
use crate::coordinator::Outside;
use crate::copies::Copies;
use crate::disk_log::DiskLog;
use crate::history::{DiskHistory, JournalHistory, Opened, Watched};
use crate::opening::Opening;
use crate::plan::{FaultKind, Plan};
use crate::record::RecordHistory;
use crate::remains::Remains;
use crate::scribe::Scribe;
use crate::shards::of_process;

const CLUSTER: ClusterKey = ClusterKey(0x0057_414c_545a);

/// Small, so that small segments hold any entry.
pub(crate) const LIMITS: Limits =
    Limits { frame_head: 8 << 10, frame_payload: 32 << 10, record: 8 << 10, locks: 64 };

/// Why a life of a node ended, if nobody ended it.
#[derive(Debug)]
pub(crate) enum Failure {
    /// Its disk failed: it must stop then.
    Disk(String),
    /// Nothing may lead to this.
    Broken(String),
}

#[derive(Debug, Default)]
struct State {
    boots: u64,
    /// Nodes that stopped themselves and were not booted since.
    stopped: BTreeSet<u32>,
    /// How many operations of each node's disk had failed when it was booted.
    failures: BTreeMap<u32, u64>,
    /// Nodes that speak only the protocol version of the previous release, from their next boot on.
    old: BTreeSet<u32>,
    /// The protocol version that each disk has recorded.
    protocols: BTreeMap<Member, Version>,
    /// The node that is rolled next.
    next: u32,
    /// The disk that each node has.
    disks: BTreeMap<u32, Member>,
    /// Disks whose nodes can't tell any more what they had promised.
    suspects: BTreeSet<Member>,
    /// Nodes that may find that they belong to no cluster of the others, and stop.
    may_stop: BTreeSet<u32>,
    /// Whether the founder was told to join the others instead, from its next boot on.
    founder_joins: bool,
    /// Nodes that never come back.
    dead: BTreeSet<u32>,
    /// Nodes whose disk was replaced, so that they may know no address but the configured ones.
    emptied: BTreeSet<u32>,
    violations: Vec<String>,
    /// The node that coordinated last, as far as was looked.
    coordinates: Arc<AtomicU32>,
    record: RecordHistory,
    measurements: NewestMeasurements,
}

/// A node's disk as it was at some time, and what is known of it.
pub(crate) struct NodeCopy {
    pub(crate) disk: Member,
    files: DiskCopy,
    history: DiskHistory,
}

/// The record of one disk's protocol version.
#[derive(Debug)]
struct ProtocolRecord {
    disk: Member,
    state: Arc<Mutex<State>>,
}

impl ProtocolPort for ProtocolRecord {
    fn record(&mut self, version: Version) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.protocols.insert(self.disk, version);
    }
}

/// All nodes of a run; clones share it.
#[derive(Clone)]
pub(crate) struct Cluster {
    world: SimWorld,
    plan: Plan,
    history: JournalHistory,
    state: Arc<Mutex<State>>,
    /// The coordinator, if it is outside.
    outside: Option<Outside>,
    /// The archive, if there is one.
    archive: Option<Archive>,
    remains: Remains,
}

impl Cluster {
    pub(crate) fn new(
        world: SimWorld,
        plan: Plan,
        history: JournalHistory,
        remains: Remains,
    ) -> Self {
        let outside = plan.outside.then(|| Outside::start(world.clone()));
        let nodes = if plan.begins_as_previous_release() { plan.shape.nodes } else { 0 };
        let state = State { old: (0..nodes).collect(), ..State::default() };
        let archive = plan.archive.then(|| Archive::new(world.store().clone()));
        let state = Arc::new(Mutex::new(state));
        Self { world, plan, history, state, outside, archive, remains }
    }

    /// A fault is about to strike. Whether it does: some are left out.
    pub(crate) fn strikes(&self, fault: FaultKind) -> bool {
        !self.plan.skipped.contains(&(fault, self.remains.strike(fault)))
    }

    /// The coordinator, if it is outside.
    pub(crate) fn outside(&self) -> Option<&Outside> {
        self.outside.as_ref()
    }

    /// The archive, if there is one.
    pub(crate) fn archive(&self) -> Option<&Archive> {
        self.archive.as_ref()
    }

    /// Where the nodes listen.
    pub(crate) fn addresses(&self) -> Vec<Address> {
        self.shards().map(address).collect()
    }

    /// The shards of all processes.
    pub(crate) fn shards(&self) -> impl Iterator<Item = u32> {
        (0..self.plan.shape.nodes).flat_map(|index| of_process(&self.plan, index))
    }

    /// The records of replicas that are damaged, in words.
    pub(crate) fn damaged(&self) -> Vec<String> {
        if !self.plan.corrupts_disks() {
            return Vec::new();
        }
        self.copies(|_, _| true, |copies| copies.damaged())
    }

    /// Asks the copies, where copies that `stays` denies do not count, nor what is lost or suspect.
    pub(crate) fn copies<T>(
        &self,
        stays: impl Fn(PartitionId, Member) -> bool,
        ask: impl FnOnce(Copies<'_>) -> T,
    ) -> T {
        let lasts = |partition, disk| self.is_intact(disk) && stays(partition, disk);
        ask(Copies::new(&self.history, &lasts, &|disk, place| self.on_disk(disk, place)))
    }

    fn on_disk(&self, disk: Member, place: Place) -> Option<Bytes> {
        let name = segment_name(place.segment);
        let length = place.length as usize;
        self.world.disks().peek(&host_of(disk.node), &name, place.offset.into(), length)
    }

    /// The disk that a node has, once it was booted with it.
    pub(crate) fn disk(&self, index: u32) -> Option<Member> {
        self.lock().disks.get(&index).copied()
    }

    /// The node that coordinates, or did last.
    pub(crate) fn coordinates(&self) -> u32 {
        self.lock().coordinates.load(Ordering::Relaxed)
    }

    /// What the nodes have measured last, in runs with sick nodes or request names.
    pub(crate) fn measurements(&self) -> NewestMeasurements {
        self.lock().measurements.clone()
    }

    fn auditor(&self, index: u32) -> Auditor {
        let state = self.lock();
        let scribe = Scribe::new(self.world.clone(), self.history.clone(), NodeId(index + 1));
        let is_watched = self.plan.sick.is_some() || self.plan.request_names;
        Auditor::new(&self.plan, index, state.coordinates.clone(), state.record.clone(), scribe)
            .publishing(is_watched.then(|| state.measurements.clone()))
    }

    /// Whether a node never comes back.
    pub(crate) fn is_dead(&self, index: u32) -> bool {
        self.lock().dead.contains(&index)
    }

    /// Whether a disk is its node's, and the node knows what is on it.
    pub(crate) fn is_intact(&self, disk: Member) -> bool {
        let state = self.lock();
        state.disks.values().any(|other| *other == disk) && !state.suspects.contains(&disk)
    }

    /// Where a node's disk has the oldest run of records that so many bytes of its segment come
    /// after, and then another segment: of a journal's very last batch and its seal nobody could
    /// tell that they were there.
    pub(crate) fn old_place(&self, index: u32, bytes: u64) -> Option<Place> {
        let disk = self.disk(index)?;
        let logs = self.history.logs();
        let places: BTreeSet<_> = logs.get(&disk)?.values().flat_map(DiskLog::places).collect();
        let latest = places.last()?.segment;
        let file_bytes = u64::from(self.plan.segment_bytes);
        let has_room =
            |place: &Place| place.segment < latest && u64::from(place.offset) + bytes < file_bytes;
        let is_there = |place: &Place| self.on_disk(disk, *place).is_some();
        places.into_iter().find(|place| has_room(place) && is_there(place))
    }

    /// Part of a disk is lost: from now on nothing on it counts.
    pub(crate) fn suspect(&self, disk: Member) {
        self.lock().suspects.insert(disk);
    }

    /// What the cluster metadata says of a partition, wherever it is kept.
    pub(crate) fn recorded(&self, partition: PartitionId) -> Option<PartitionMeta> {
        match &self.outside {
            Some(outside) => outside.recorded(partition),
            None => self.history.recorded(partition),
        }
    }

    /// A node's disk is as it was when this copy was made, and the node is booted with it.
    pub(crate) fn set_back(&self, index: u32, copy: NodeCopy) {
        self.suspect(copy.disk);
        self.crash(index, Crash::Power);
        self.world.disks().set_back(&address(index), copy.files);
        self.history.set_back(copy.disk, copy.history);
        self.boot(index);
    }

    /// A copy of a node's disk, made while the node is started anew.
    pub(crate) fn copy_disk(&self, index: u32) -> Option<NodeCopy> {
        let disk = self.disk(index)?;
        self.crash(index, Crash::Power);
        let files = self.world.disks().copy(&address(index));
        let copy = NodeCopy { disk, files, history: self.history.copy(disk) };
        self.boot(index);
        Some(copy)
    }

    /// A node gets an empty disk, and is booted with it.
    pub(crate) fn replace_disk(&self, index: u32) {
        self.lock().emptied.insert(index);
        self.lose_disk(index);
        of_process(&self.plan, index).for_each(|shard| self.world.disks().replace(&address(shard)));
        self.boot(index);
    }

    /// A node and its disk are gone for good.
    pub(crate) fn bury(&self, index: u32) {
        self.lock().dead.insert(index);
        self.lose_disk(index);
    }

    /// A node ends, and its disk is gone.
    pub(crate) fn lose_disk(&self, index: u32) {
        self.crash(index, Crash::Power);
        let shards = of_process(&self.plan, index);
        shards
            .filter_map(|shard| self.lock().disks.remove(&shard))
            .for_each(|disk| self.history.lose(disk));
    }

    /// Boots a node's process on what its disks hold; one that still runs is killed first.
    pub(crate) fn boot(&self, index: u32) {
        of_process(&self.plan, index).for_each(|shard| self.boot_shard(shard));
    }

    fn boot_shard(&self, index: u32) {
        {
            let mut state = self.lock();
            if state.dead.contains(&index) {
                return;
            }
            state.boots += 1;
            state.stopped.remove(&index);
            state.failures.insert(index, self.world.disks().failures(&address(index)));
        }
        let cluster = self.clone();
        drop(self.world.start(&address(index), move |host| async move {
            let Err(failure) = cluster.live(index, &host).await;
            cluster.stopped(index, failure);
        }));
    }

    /// The next node in turn, and the other version of the protocol: what it speaks when it is
    /// booted next.
    pub(crate) fn roll(&self) -> (u32, Version) {
        let mut state = self.lock();
        let index = state.next;
        state.next = (index + 1) % self.plan.shape.nodes;
        if state.old.remove(&index) {
            return (index, Version::NEWEST);
        }
        state.old.insert(index);
        (index, Version::PREVIOUS)
    }

    /// The nodes that stand in for the previous release.
    pub(crate) fn held_back(&self) -> Vec<u32> {
        self.lock().old.iter().copied().collect()
    }

    /// Boots a node with the newest version.
    pub(crate) fn upgrade(&self, index: u32) {
        self.lock().old.remove(&index);
        self.boot(index);
    }

    /// Boots a node if it stopped itself.
    pub(crate) fn revive(&self, index: u32) {
        let stopped = self.lock().stopped.contains(&index);
        if stopped {
            self.boot(index);
        }
    }

    /// A node gets into a situation in which it has to stop itself.
    pub(crate) fn may_stop(&self, index: u32) {
        self.lock().may_stop.insert(index);
    }

    /// The founder is lost: what comes in its place is told to join the others.
    pub(crate) fn replace_founder(&self) {
        self.lock().founder_joins = true;
    }

    /// Whether a node stopped itself, and was not booted since.
    pub(crate) fn has_stopped(&self, index: u32) -> bool {
        self.lock().stopped.contains(&index)
    }

    /// How often a node was booted.
    pub(crate) fn boots(&self) -> u64 {
        self.lock().boots
    }

    /// Ends a node's process without asking.
    pub(crate) fn crash(&self, index: u32, crash: Crash) {
        of_process(&self.plan, index).for_each(|shard| self.world.crash(&address(shard), crash));
    }

    /// What recovery and the nodes themselves found wrong.
    pub(crate) fn violations(&self) -> Vec<String> {
        self.lock().violations.clone()
    }

    fn stopped(&self, index: u32, failure: Failure) {
        let mut state = self.lock();
        state.stopped.insert(index);
        // Otherwise only a node whose disk failed in this life of it may stop.
        let failures = self.world.disks().failures(&address(index));
        let excused = state.may_stop.contains(&index)
            || state.failures.get(&index).is_some_and(|before| *before < failures);
        let text = match failure {
            Failure::Disk(text) if excused => {
                let text = format_args!("stops: {text}");
                return self
                    .world
                    .trace()
                    .record(self.world.now(), Event::on(&address(index), text));
            }
            Failure::Disk(text) | Failure::Broken(text) => text,
        };
        let text = format!("{}: {text}", address(index));
        self.world.trace().note(|notes| notes.accuse(self.world.now(), &text));
        state.violations.push(text);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a node's journal, and reads it back.
    pub(crate) fn open(
        &self,
        index: u32,
        host: &SimHost,
    ) -> Result<(impl JournalPort + use<>, Recovered, Member), Failure> {
        let config = self.config(index);
        let journal_config = JournalConfig {
            cluster: CLUSTER,
            node: config.node,
            segment_bytes: self.plan.segment_bytes,
            limits: config.limits,
            planted: config.planted,
        };
        let recovered = Recovered::new(config.limits, config.planted);
        let mut found = Opening::new(recovered);
        let opened = host.journal(journal_config, &mut found);
        let (journal, recovery) = opened.map_err(|error| match error {
            JournalError::Io { .. } => Failure::Disk(error.to_string()),
            other => Failure::Broken(other.to_string()),
        })?;
        if !self.plan.corrupts_disks() && !found.damaged.is_empty() {
            return Err(Failure::Broken(found.damaged.join(", ")));
        }
        let disk = Member { node: config.node, storage: recovery.storage };
        self.opened(index, disk, &found.opened).map_err(Failure::Broken)?;
        Ok((Watched::new(journal, disk, self.history.clone()), found.recovered, disk))
    }

    /// One life of a node.
    async fn live(&self, index: u32, host: &SimHost) -> Result<Infallible, Failure> {
        if self.plan.disasters.is_some() {
            self.world.clocks().jump(host.address(), self.plan.past.uptime());
        }
        let (journal, recovered, disk) = self.open(index, host)?;
        let mut config = self.config(index);
        config.oldest = self.lock().protocols.get(&disk).copied().unwrap_or(config.oldest);
        // The previous release refuses a disk that has recorded a newer version, so such a node can't be rolled back.
        config.newest = config.newest.max(config.oldest);
        let node = Node::new(config, recovered, disk.storage, host.random().bits());
        let name = disk.node.short();
        let booted_ms = self.world.now().0 / 1_000_000;
        let name = format!("{name}-from-{booted_ms}ms.recording");
        let recorder = self.remains.recordings.recorder(&node, name);
        let coordinator = self.outside.as_ref().map(|outside| {
            let port: Box<dyn CoordinatorPort> = Box::new(outside.port(index));
            port
        });
        let archive = self.archive.as_ref().map(|archive| {
            let port: Box<dyn ArchivePort> = Box::new(archive.port(self.config(index).planted));
            port
        });
        let world = World {
            net: host.listener(),
            journal,
            timer: host.timer(),
            coordinator,
            archive,
            access: None,
            protocol: Some(Box::new(ProtocolRecord { disk, state: Arc::clone(&self.state) })),
            observer: Some(Box::new(self.auditor(index))),
        };
        let report = reporter(&self.world, host);
        if let Some(store) = self.archive.clone().filter(|_| self.plan.archiving) {
            let config = archiving::config(self.plan.planted, disk.node);
            let report = report.clone();
            let archiver = archiving::work(config, host.runtime(), address(index), store, report);
            drop(madsim::task::spawn(archiver));
        }
        let report = Box::new(report);
        let stop = std::future::pending();
        Err(Failure::Disk(run_recorded_node(node, recorder, world, report, stop).await))
    }

    fn opened(&self, index: u32, disk: Member, opened: &Opened) -> Result<(), String> {
        self.lock().disks.insert(index, disk);
        self.history.recovered(disk, opened)
    }
}

/// Writes the reports of a host's node to the trace.
pub(crate) fn reporter(
    world: &SimWorld,
    host: &SimHost,
) -> impl Fn(Report, &LogNames) + Clone + Send + Sync + use<> {
    let trace = world.trace().clone();
    let sim = world.clone();
    let name = host.address().clone();
    move |Report { level, partition, text, .. }: Report, _: &LogNames| {
        let text = format_args!("{level:?}: {text}");
        let event = Event::on(&name, text);
        let event = partition.map_or(event, |partition| event.of(partition));
        trace.record(sim.now(), event);
    }
}

/// Where a node listens: at a host that has its name.
pub(crate) fn address(index: u32) -> Address {
    host_of(NodeId(index + 1))
}

/// The host that has a node's name. A further shard has that of its process, and its number.
pub(crate) fn host_of(node: NodeId) -> Address {
    let process = NodeId(node.0 % SHARD_NUMBERS);
    Address(process.to_string()).of_shard(node.0 / SHARD_NUMBERS)
}
