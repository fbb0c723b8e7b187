//! The controller, which creates partitions and assigns them to servers. It runs in the agent of the node that hosts
//! the coordinator or, with an external coordinator, of an elected node.
//!
//! It plans from the cached metadata alone, in phases: the cluster's partition count and replication factor, then the
//! partitions, then the assignments. It writes by compare-and-set and has no essential state, so it can restart at any
//! time.
//!
//! A partition whose server's lease has expired, or whose server is sick, is reassigned immediately. Partitions move
//! between healthy servers only after the set of servers has been stable for a while, so that a flapping node does not
//! move them twice.
//!
//! The controller also replaces replicas on missing disks (`placement/healing.rs`), adds replicas to partitions that
//! were created with too few (`placement/growth.rs`), and balances the shards of a process (`placement/leveling.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use waltz_io::Context;
use waltz_protocol::cluster::{
    Cluster, Logs, MAX_PARTITIONS, MAX_REPLICAS, PartitionMeta, PlacementStorage,
};
use waltz_protocol::id::{
    CreationId, Generation, LogId, NodeId, PartitionId, ReplicaSet, SetVersion,
};
use waltz_protocol::planted::Planted;
use waltz_protocol::report::Level;
use waltz_protocol::text::lists::listed;
use waltz_protocol::time::Time;
use waltz_protocol::version::Version;

use crate::coordinator::LEASE_GRACE;
use crate::metadata::edit_queue::Write;
use crate::metadata::mirror::Mirror;
use crate::metadata::{Assignment, Directory, MetadataEntry, Name, Processes};
use crate::placement::growth::Step;
use crate::placement::healing::Healing;
use crate::placement::leveling::Shift;
use crate::placement::servers::{assignable, target};
use crate::placement::{PlacementRequest, growth, healing, leveling, place};
use crate::planted::ClusterBug;

/// How long the servers must have been the same before partitions move between live ones.
const SETTLE: Duration = Duration::from_secs(1);

/// How many replicas partitions are to have where nobody says it: the fewest with which one node may be lost.
pub const USUAL_REPLICAS: u32 = 3;

/// How long a node that founds a cluster waits for others that know its disk's number from before: longer
/// than they wait until they dial a node again.
const HOLD_OFF: Duration = Duration::from_millis(250);

/// The wait before a log's name is reused is counted in steps, so that a clock jump shortens it by one step at most.
const NAME_STEP: Duration = Duration::from_millis(200);

/// When a node's agent runs the controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Control {
    /// It does while its node coordinates.
    Hosting {
        /// The cluster to bootstrap, if this node may.
        bootstrap: Option<ControllerConfig>,
    },
    /// One of those that may does: whoever holds the controller's key. The others stand by.
    Elected {
        /// The cluster to bootstrap, if this node may.
        bootstrap: Option<ControllerConfig>,
    },
}

/// The cluster to bootstrap, if there is none yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerConfig {
    cluster: Cluster,
    /// How many processes with disks are waited for.
    storages: usize,
    /// How many disks more, as this process has further shards.
    further: usize,
    /// The oldest protocol version that the new cluster accepts.
    protocol: Version,
}

/// The partition count or replication factor is out of range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ControllerConfigError {
    /// Too many partitions, or none.
    #[error("a cluster can have 1 to {MAX_PARTITIONS} partitions, not {0}")]
    Partitions(u32),
    /// Too many replicas, or none.
    #[error("a partition can have 1 to {MAX_REPLICAS} replicas, not {0}")]
    Replicas(u32),
}

impl ControllerConfig {
    /// A cluster of so many partitions with so many replicas each, bootstrapped once `storages`
    /// storage nodes have registered, or as many as there are replicas if that is more.
    ///
    /// # Errors
    /// When there can't be so many partitions or replicas.
    pub fn new(
        partitions: u32,
        replicas: u32,
        storages: u32,
    ) -> Result<Self, ControllerConfigError> {
        if !(1..=MAX_PARTITIONS).contains(&partitions) {
            return Err(ControllerConfigError::Partitions(partitions));
        }
        if !(1..=MAX_REPLICAS).contains(&replicas) {
            return Err(ControllerConfigError::Replicas(replicas));
        }
        let storages = storages.max(replicas) as usize;
        Ok(Self {
            cluster: Cluster { partitions, replicas },
            storages,
            further: 0,
            protocol: Version::NEWEST,
        })
    }

    /// A cluster of so many partitions, made as soon as `storages` storage nodes have registered. Each partition
    /// is to have three replicas, and gets them when there are nodes for them.
    ///
    /// # Errors
    /// When there can't be so many partitions.
    pub fn growing(partitions: u32, storages: u32) -> Result<Self, ControllerConfigError> {
        let config = Self::new(partitions, USUAL_REPLICAS, storages)?;
        Ok(Self { storages: storages as usize, ..config })
    }

    /// Whether it is made before there are nodes for all replicas.
    fn grows(&self) -> bool {
        self.storages < self.cluster.replicas as usize
    }

    /// The same, where the node is the first of so many shards of its process: all of them are to get
    /// partitions.
    #[must_use]
    pub fn with_shards(self, shards: u32) -> Self {
        Self { further: shards.saturating_sub(1) as usize, ..self }
    }

    /// The same, for a new cluster whose protocol version is at most this one.
    #[must_use]
    pub fn with_protocol(self, protocol: Version) -> Self {
        Self { protocol: self.protocol.min(protocol), ..self }
    }
}

/// Decides where partitions are served and kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Controller {
    bootstrap: Option<ControllerConfig>,
    /// The servers that could be assigned partitions in the last plan.
    servers: BTreeSet<NodeId>,
    /// The nodes that do not answer the controller's node. No partition leaves a healthy server for one of them.
    silent: BTreeSet<NodeId>,
    /// Until when partitions stay with live servers.
    settles_at: Option<Time>,
    /// Whether it was reported that the cluster is another than the configured one.
    reported: bool,
    /// When its node began to coordinate, until the first plan.
    begins_at: Option<Time>,
    /// Until when no cluster is made, nor disks chosen for new partitions of one.
    holds_off_until: Option<Time>,
    /// For each name that a log gave up: when the current step of its wait ends, and how much is left after that.
    freed_at: BTreeMap<String, (Time, Duration)>,
    healing: Healing,
}

impl Controller {
    /// A controller that bootstraps this cluster, or none.
    pub(super) fn new(bootstrap: Option<ControllerConfig>) -> Self {
        Self {
            bootstrap,
            servers: BTreeSet::new(),
            silent: BTreeSet::new(),
            settles_at: None,
            reported: false,
            begins_at: None,
            holds_off_until: None,
            freed_at: BTreeMap::new(),
            healing: Healing::default(),
        }
    }

    /// A controller whose node coordinates from now on.
    pub(super) fn hosted(bootstrap: Option<ControllerConfig>, now: Time) -> Self {
        Self { begins_at: Some(now), ..Self::new(bootstrap) }
    }

    /// Whether it is too early to choose disks. Those that others know are not taken for new ones before
    /// these others had the time to say so. And where there is a cluster already, the leases of dead
    /// nodes live on for a while: their disks are not trusted with new partitions.
    fn holds_off(&mut self, now: Time, is_formed: bool) -> bool {
        if let Some(begun) = self.begins_at.take() {
            self.holds_off_until = Some(begun + if is_formed { LEASE_GRACE } else { HOLD_OFF });
        }
        self.holds_off_until.take_if(|until| *until <= now);
        self.holds_off_until.is_some()
    }

    /// Sets the nodes that do not answer. Returns whether a move that was held back may now be possible.
    pub(super) fn set_silent(&mut self, silent: BTreeSet<NodeId>) -> bool {
        !std::mem::replace(&mut self.silent, silent).is_subset(&self.silent)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let healing = self.healing.deadline();
        let freed_at = self.freed_at.values().map(|(at, _)| *at).min();
        [self.settles_at, self.holds_off_until, freed_at, healing].into_iter().flatten().min()
    }

    /// Plans what to write now, given that nothing it proposed before is in flight. Replicas are replaced on other
    /// nodes when their disk has been missing for `heal_after`; without that, none is replaced.
    pub(super) fn plan(
        &mut self,
        cx: &mut Context<'_>,
        mirror: &Mirror,
        heal_after: Option<Duration>,
        planted: Planted,
    ) -> Vec<Write> {
        let set = |entries: Vec<MetadataEntry>| entries.into_iter().map(Write::Set).collect();
        self.watch_servers(cx.now, &mirror.directory);
        if let Some(after) = heal_after {
            self.healing.watch(cx.now, &mirror.directory, after);
        }
        let is_formed = mirror.revision(Name::Cluster).is_some();
        let holds_off = self.holds_off(cx.now, is_formed);
        let processes = match planted.has(ClusterBug::ShareProcess) {
            true => Processes::default(),
            false => mirror.directory.processes(),
        };
        if mirror.directory.cluster().is_none() {
            // Names are kept back anew if the cluster is restored.
            self.freed_at.clear();
        }
        if !is_formed {
            let entries = match holds_off {
                true => Vec::new(),
                false => self.bootstrap(cx, &mirror.directory, &processes),
            };
            return set(entries);
        }
        let Some(cluster) = mirror.directory.cluster() else { return Vec::new() };
        self.compare_figures(cx, cluster);
        if let Some(logs) = self.free_names(cx.now, mirror.directory.logs(), planted) {
            return set(vec![MetadataEntry::Logs(logs)]);
        }
        let remains: Vec<_> = mirror.remains().map(Write::Delete).collect();
        if !remains.is_empty() {
            return remains;
        }
        if !holds_off {
            let created = create_partitions(cx, mirror, &processes, cluster);
            if !created.is_empty() {
                return set(created);
            }
        }
        let healed = heal_after.filter(|_| !holds_off);
        let healed =
            healed.and_then(|after| self.healing.plan(cx, &mirror.directory, &processes, after));
        let planned: Vec<_> =
            healed.into_iter().chain(self.assignments(&mirror.directory)).collect();
        // Replicas go where partitions are served, so that is settled first.
        if holds_off || self.settles_at.is_some() || !planned.is_empty() {
            return set(planned);
        }
        let grown = grow(cx, &mirror.directory, &processes);
        let shifted = || level(cx, &mirror.directory, &processes).map(Write::Set);
        grown.or_else(shifted).into_iter().collect()
    }

    /// Releases former names for reuse, once a node that has not heard of their change can no longer have a lease.
    fn free_names(&mut self, now: Time, logs: &Logs, planted: Planted) -> Option<Logs> {
        let kept_back = match planted.has(ClusterBug::ReuseLogName) {
            true => Duration::ZERO,
            false => LEASE_GRACE,
        };
        let names = logs.former_names();
        self.freed_at.retain(|name, _| names.contains(name));
        for name in names {
            self.freed_at.entry(name.clone()).or_insert((now, kept_back));
        }
        let mut free = BTreeSet::new();
        for (name, (at, left)) in self.freed_at.iter_mut().filter(|(_, (at, _))| *at <= now) {
            if !left.is_zero() {
                *at = now + NAME_STEP;
                *left = left.saturating_sub(NAME_STEP);
                continue;
            }
            free.insert(name.clone());
            // Should this change come to nothing, it is made again then.
            *at = now + SETTLE;
        }
        (!free.is_empty()).then(|| {
            let mut logs = logs.clone();
            logs.free_names(&free);
            logs
        })
    }

    fn watch_servers(&mut self, now: Time, directory: &Directory) {
        let servers = assignable(directory);
        if servers != self.servers {
            self.servers = servers;
            self.settles_at = Some(now + SETTLE);
        } else if self.settles_at.is_some_and(|settles_at| settles_at <= now) {
            self.settles_at = None;
        }
    }

    /// A cluster is made only of disks that were in none: others belong to one that this coordinator
    /// has forgotten, and new partitions in the place of its own would start with empty logs.
    fn bootstrap(
        &mut self,
        cx: &mut Context<'_>,
        directory: &Directory,
        processes: &Processes,
    ) -> Vec<MetadataEntry> {
        let Some(config) = self.bootstrap else { return Vec::new() };
        let disks = directory.entries.storages.len();
        let count = processes.count(directory.entries.storages.keys().copied());
        if count < config.storages || disks < config.storages + config.further {
            return Vec::new();
        }
        if let Some((node, _)) = directory.entries.storages.iter().find(|(_, record)| record.used) {
            if !std::mem::replace(&mut self.reported, true) {
                let text = format!(
                    "the disk of {node} belongs to a cluster that this coordinator does not \
                     know: the cluster metadata was lost. No new cluster is created; put this \
                     node's journal back, or restore the cluster"
                );
                cx.report(Level::Error, None, text);
            }
            return Vec::new();
        }
        // This comes first, so that a new cluster never looks like one whose upgrade is unfinished.
        if !directory.entries.protocol.contains_key(&()) {
            return vec![MetadataEntry::Protocol(config.protocol)];
        }
        let cluster = config.cluster;
        let Cluster { partitions, replicas } = cluster;
        let text = match config.grows() && count < replicas as usize {
            true => format!(
                "bootstrapping {partitions} partitions: they get {replicas} replicas when there are \
                 {replicas} nodes for them"
            ),
            false => format!("bootstrapping {partitions} partitions of {replicas} replicas"),
        };
        cx.report(Level::Info, None, text);
        vec![MetadataEntry::Cluster(cluster)]
    }

    fn compare_figures(&mut self, cx: &mut Context<'_>, cluster: Cluster) {
        let Some(config) = self.bootstrap else { return };
        let configured = config.cluster;
        let has_others = cluster.replicas != configured.replicas && !config.grows();
        let is_other = has_others || cluster.partitions < configured.partitions;
        if is_other && !std::mem::replace(&mut self.reported, true) {
            let text = format!(
                "ignoring the configured {} partitions of {} replicas: the cluster was \
                 bootstrapped with {} of {}",
                configured.partitions, configured.replicas, cluster.partitions, cluster.replicas,
            );
            cx.report(Level::Warning, None, text);
        }
    }

    fn assignments(&self, directory: &Directory) -> Vec<MetadataEntry> {
        let target = target(directory, &self.servers);
        let settled = self.settles_at.is_none();
        let stays = |partition: &PartitionId, server: &NodeId| {
            let current = directory.assignment(*partition).map(|(current, _)| current);
            let waits = !settled || self.silent.contains(server);
            current == Some(*server)
                || waits && current.is_some_and(|current| self.servers.contains(&current))
        };
        target
            .into_iter()
            .filter(|(partition, server)| !stays(partition, server))
            // What its own node has taken over is recorded first.
            .filter(|(partition, _)| !directory.claims.contains_key(partition))
            .filter_map(|(partition, server)| {
                let former = directory.entries.assignments.get(&partition);
                let generation =
                    former.map_or(Some(1), |former| former.generation.0.checked_add(1));
                let generation = Generation(generation?);
                Some(MetadataEntry::Assignment(partition, Assignment { server, generation }))
            })
            .collect()
    }
}

/// The next partition that gets replicas which it has lacked since it was made.
fn grow(cx: &mut Context<'_>, directory: &Directory, processes: &Processes) -> Option<Write> {
    match growth::next(directory, processes)? {
        Step::End(partition) => Some(Write::Delete(Name::Growth(partition))),
        Step::Grow(partition, wanted) => {
            let nodes = listed(wanted.nodes());
            let text = format!(
                "enough nodes are available for more replicas: placing the partition on {nodes}"
            );
            cx.report(Level::Info, Some(partition), text);
            Some(Write::Set(healing::target(partition, wanted)))
        }
    }
}

/// The next replica that moves between the shards of a process.
fn level(
    cx: &mut Context<'_>,
    directory: &Directory,
    processes: &Processes,
) -> Option<MetadataEntry> {
    let Shift { partition, from, to, wanted } = leveling::next(directory, processes)?;
    let from = from.node;
    let to = to.node;
    let text = format!("a replica moves from {from} to {to}, another shard of the same process");
    cx.report(Level::Info, Some(partition), text);
    Some(healing::target(partition, wanted))
}

/// The partitions that are not there yet, with replicas placed as widely as the storages stand. Where too few
/// storages are registered, partitions begin with fewer replicas, and grow.
fn create_partitions(
    cx: &mut Context<'_>,
    mirror: &Mirror,
    processes: &Processes,
    cluster: Cluster,
) -> Vec<MetadataEntry> {
    let directory = &mirror.directory;
    let missing = |partition: &PartitionId| mirror.revision(Name::Partition(*partition)).is_none();
    let default = (LogId::DEFAULT, cluster.partitions, cluster.replicas);
    let named = directory.logs().iter().map(|(id, log)| (id, log.partitions, log.replicas));
    let partitions = [default].into_iter().chain(named).flat_map(|(log, partitions, replicas)| {
        let all = (0..partitions).map(move |number| PartitionId::of(log, number));
        let sets = all.clone().filter_map(|partition| directory.partition(partition));
        let replicas = growth::replicas_beside(replicas, sets.map(|meta| &meta.replicas));
        all.map(move |partition| (partition, replicas))
    });
    let missing: BTreeMap<_, _> = partitions.filter(|(partition, _)| missing(partition)).collect();
    let mut storages = directory.placement();
    let counts: BTreeSet<_> = missing.values().copied().collect();
    let at_first =
        |wanted| growth::at_first(wanted, growth::nodes_for(directory, processes, wanted));
    let at_first: BTreeMap<_, _> = counts.into_iter().map(|one| (one, at_first(one))).collect();
    let request = |(&partition, &replicas): (&PartitionId, &u32)| PlacementRequest {
        partition,
        replicas: at_first[&replicas],
        current: ReplicaSet(Vec::new()),
    };
    let requests: Vec<_> = missing.iter().map(request).collect();
    let Some(most) = requests.iter().map(|request| request.replicas as usize).max() else {
        return Vec::new();
    };
    fill_up(&mut storages, directory, processes, most);
    let placed = place(&storages, processes, &directory.replicas_on_nodes(), &requests);
    let placed = placed.into_iter().filter_map(|(partition, set)| Some((partition, set.ok()?.0)));
    let entries = placed.flat_map(|(partition, mut members)| {
        let wanted = missing[&partition];
        let grows = (members.len() as u32) < wanted;
        let is_known = directory.entries.growths.get(&partition) == Some(&wanted);
        let growth = (grows && !is_known).then_some(MetadataEntry::Growth(partition, wanted));
        // The first is asked first: by turns another one.
        let first = partition.0 as usize % members.len();
        members.rotate_left(first);
        let creation = CreationId(cx.random.bits());
        let version = SetVersion::FIRST;
        let replicas = ReplicaSet(members);
        let meta = PartitionMeta { creation, version, replicas };
        // It grows even if the controller ends between the two.
        growth.into_iter().chain([MetadataEntry::Partition(partition, meta)])
    });
    entries.collect()
}

/// Has further storages take new replicas while too few do for so many: drained and dead ones, and suspect ones
/// only if there still are too few, and never for a majority.
fn fill_up(
    storages: &mut [PlacementStorage],
    directory: &Directory,
    processes: &Processes,
    replicas: usize,
) {
    let takers = storages.iter().filter(|one| one.takes).map(|one| processes.of(one.node));
    let mut takers: BTreeSet<_> = takers.collect();
    let (suspect, others): (Vec<_>, Vec<_>) =
        storages.iter_mut().partition(|one| directory.is_suspect(one.storage));
    let lacking = replicas.saturating_sub(processes.count(others.iter().map(|one| one.node)));
    let suspect = suspect.into_iter().filter(|_| 2 * lacking < replicas);
    for one in others.into_iter().chain(suspect) {
        if takers.len() < replicas && takers.insert(processes.of(one.node)) {
            one.takes = true;
        }
    }
}
