//! [`Directory`]: queries over a node's cached copy of the cluster metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use waltz_protocol::cluster::kafka::NO_LOG;
use waltz_protocol::cluster::{
    ALL_LOGS, ALL_LOGS_OF_COPY, Cluster, ClusterView, DEFAULT_LOG, Locality, Log, LogRefusal, Logs,
    NodeView, Operations, PartitionMeta, PartitionView, PlacementStorage, RetentionHolds, Scope,
    Target, Voters, lags_by_design,
};
use waltz_protocol::coordinator::LeaseId;
use waltz_protocol::id::{
    ArchiveId, CreationId, Generation, LogId, Mark, Member, NodeId, PartitionId, StorageId,
};
use waltz_protocol::log::lineage::{Descent, Lineage};
use waltz_protocol::net::Address;
use waltz_protocol::version::Version;

use crate::metadata::schema::{Loads, MetadataEntries};
use crate::metadata::{Assignment, Consumers, NodeRecord, Processes, StorageRecord};

/// Where the metadata says nothing of logs.
static NO_LOGS: LazyLock<Logs> = LazyLock::new(Logs::default);
static NO_HOLDS: LazyLock<RetentionHolds> = LazyLock::new(RetentionHolds::default);

/// A node's cache of the cluster metadata. It stays in use, possibly stale, while the coordinator is unavailable.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Directory {
    pub(crate) entries: MetadataEntries,
    /// Where each node was last known to listen; outlives its lease.
    pub(crate) addresses: BTreeMap<NodeId, Address>,
    /// The highest generation seen of each partition; outlives what the coordinator knows.
    pub(crate) generations: BTreeMap<PartitionId, Generation>,
    /// What this node serves in the place of lost servers, until the metadata says as much.
    pub(crate) claims: BTreeMap<PartitionId, Claim>,
    /// The nodes that this one has seen go.
    pub(crate) lost: BTreeMap<NodeId, Lost>,
}

impl Directory {
    /// The cluster's figures, once it is bootstrapped.
    pub fn cluster(&self) -> Option<Cluster> {
        self.entries.cluster.get(&()).copied()
    }

    /// The named logs.
    pub fn logs(&self) -> &Logs {
        self.entries.logs.get(&()).unwrap_or(&NO_LOGS)
    }

    /// The retention holds.
    pub fn terms(&self) -> &RetentionHolds {
        self.entries.terms.get(&()).unwrap_or(&NO_HOLDS)
    }

    /// How many partitions a log is to have.
    fn partitions_of(&self, log: LogId) -> Option<u32> {
        match log {
            LogId::DEFAULT => self.cluster().map(|cluster| cluster.partitions),
            log => self.logs().get(log).map(|log| log.partitions),
        }
    }

    /// The partitions that a client sees who names this log. `id` is what it was told before: another log
    /// may have its name by now.
    ///
    /// # Errors
    /// When there is no such log.
    pub fn scope(&self, name: &str, id: Option<LogId>) -> Result<Scope, LogRefusal> {
        match (name, id) {
            (DEFAULT_LOG, _) => return Ok(Scope::default()),
            (NO_LOG, _) => return Ok(Scope::Nothing),
            (ALL_LOGS | ALL_LOGS_OF_COPY, _) => return Ok(Scope::All),
            (_, Some(id)) if self.logs().is_deleted(id) => return Err(LogRefusal::Deleted),
            (_, Some(id)) if self.logs().get(id).is_some() => return Ok(Scope::Log(id)),
            (_, Some(_)) => return Err(LogRefusal::Unknown),
            _ => {}
        }
        let found = self.logs().find(name).ok_or(LogRefusal::Unknown)?;
        Ok(Scope::Log(found.0))
    }

    /// The name of the log whose partitions these are; [`ALL_LOGS`] if they are all there are.
    pub fn log_name(&self, scope: Scope) -> Option<&str> {
        match scope {
            Scope::Log(LogId::DEFAULT) => Some(DEFAULT_LOG),
            Scope::Log(log) => self.logs().get(log).map(|log| log.name.as_str()),
            Scope::All => Some(ALL_LOGS),
            Scope::Nothing => None,
        }
    }

    /// The nodes whose leases are alive, ascending.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &NodeRecord)> {
        self.entries.nodes.iter().map(|(node, record)| (*node, record))
    }

    /// A node whose lease is alive.
    pub fn node(&self, node: NodeId) -> Option<&NodeRecord> {
        self.entries.nodes.get(&node)
    }

    /// Whether a node's lease is alive.
    pub fn is_live(&self, node: NodeId) -> bool {
        self.entries.nodes.contains_key(&node)
    }

    /// Whether a node is there, as far as is known here: its lease is alive, and it was not seen to go.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.is_live(node) && !self.lost.contains_key(&node)
    }

    /// Returns the address of a node, or its last one.
    pub fn address(&self, node: NodeId) -> Option<&Address> {
        self.addresses.get(&node)
    }

    /// The disk a node last registered.
    pub fn storage(&self, node: NodeId) -> Option<&StorageRecord> {
        self.entries.storages.get(&node)
    }

    /// All partitions, ascending.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &PartitionMeta)> {
        self.entries.partitions.iter().map(|(partition, meta)| (*partition, meta))
    }

    /// A partition's creation and newest known replica set.
    pub fn partition(&self, partition: PartitionId) -> Option<&PartitionMeta> {
        self.entries.partitions.get(&partition)
    }

    /// A partition's server and the assignment's version: a takeover before what it takes over.
    pub fn assignment(&self, partition: PartitionId) -> Option<(NodeId, Generation)> {
        let claim = self.claims.get(&partition).map(|claim| &claim.assignment);
        let assignment = claim.or_else(|| self.entries.assignments.get(&partition))?;
        Some((assignment.server, assignment.generation))
    }

    /// The replicas that an operator wants a partition to have, if one has said so.
    pub fn target(&self, partition: PartitionId) -> Option<&Target> {
        self.entries.targets.get(&partition)
    }

    /// A partition's registered consumers, if it ever had one.
    pub fn consumers(&self, partition: PartitionId) -> Option<&Consumers> {
        self.entries.consumers.get(&partition)
    }

    /// The names that a partition's log has had.
    pub fn lineage(&self, partition: PartitionId) -> Option<Lineage> {
        let PartitionMeta { creation, version, .. } = self.partition(partition)?;
        let own = match self.terms().forks(partition) {
            Some(forks) => forks.lineage(*creation, version.fork()),
            None => Lineage::unforked(creation.forked(version.fork())),
        };
        Some(match self.descent(partition) {
            Some(descent) => descent.lineage(*creation, own),
            None => own,
        })
    }

    /// Which log a partition is a copy of, if it is one.
    pub fn descent(&self, partition: PartitionId) -> Option<&Descent> {
        self.entries.descents.get(&partition)
    }

    /// The archive that the cluster is being copied from.
    pub fn source(&self) -> Option<ArchiveId> {
        self.entries.source.get(&()).copied()
    }

    /// Whether a restore is filling this log alone.
    pub fn is_staging(&self, log: LogId) -> bool {
        self.logs().get(log).is_some_and(Log::is_staging)
    }

    /// The protocol version to which the cluster's upgrade is finished, if a cluster exists.
    pub fn protocol(&self) -> Option<Version> {
        let recorded = self.entries.protocol.get(&()).copied();
        self.cluster().map(|_| recorded.unwrap_or(Version::RELEASE_0_1))
    }

    /// Whether an operator has stopped all appends.
    pub fn is_sealed(&self) -> bool {
        self.entries.sealed.get(&()) == Some(&true)
    }

    /// The log that a registered consumer's mark is of, if it is another one than the partition's.
    pub fn other_log(&self, partition: PartitionId, consumer: &str) -> Option<CreationId> {
        let meta = self.partition(partition)?;
        let log = self.consumer_log(meta, partition, consumer);
        (log != meta.creation.forked(meta.version.fork())).then_some(log)
    }

    /// Returns the log that a consumer's mark refers to. None is recorded if 0.1.0 wrote the mark, or if
    /// there were no logs to tell apart at the time.
    fn consumer_log(
        &self,
        meta: &PartitionMeta,
        partition: PartitionId,
        consumer: &str,
    ) -> CreationId {
        let log = self.entries.consumer_logs.get(&partition).and_then(|logs| logs.get(consumer));
        log.copied().unwrap_or(meta.creation)
    }

    /// Returns what each registered consumer has applied of a partition's log, ascending by name. Who
    /// follows what the log was before a fork has applied as much as both have in common, and who follows
    /// yet another log, nothing.
    pub fn consumed(&self, partition: PartitionId) -> impl Iterator<Item = (&str, Mark)> {
        let consumers = self.consumers(partition).into_iter().flat_map(Consumers::iter);
        let log = self.partition(partition).zip(self.lineage(partition));
        consumers.map(move |(name, mark)| match &log {
            Some((meta, lineage)) => {
                (name, lineage.translated(self.consumer_log(meta, partition, name), mark))
            }
            None => (name, mark),
        })
    }

    /// Returns the marks that automatic trimming must not pass: those of the registered consumers, and the empty mark
    /// if a retention hold covers the whole log or the `awaited` consumer is not registered yet. The holds of entities
    /// and of request names are left out, because the node applies them by their own rules.
    pub fn kept_for(&self, partition: PartitionId, awaited: Option<&str>) -> BTreeSet<Mark> {
        let consumers = self.consumers(partition);
        let is_registered = |name: &str| consumers.is_some_and(|all| all.applied(name).is_some());
        let keep_all = self.terms().blocks_trimming(partition.log(), is_registered)
            || awaited.is_some_and(|name| !is_registered(name));
        let consumed = self.consumed(partition).filter(|(name, _)| !lags_by_design(name));
        consumed.map(|(_, mark)| mark).chain(keep_all.then_some(Mark::NONE)).collect()
    }

    /// Returns what operators want of a node, if they ever said.
    pub fn operations(&self, node: NodeId) -> Option<&Operations> {
        self.entries.operations.get(&node)
    }

    /// Where a node stands, if it ever said.
    pub fn locality(&self, node: NodeId) -> Option<&Locality> {
        self.entries.localities.get(&node)
    }

    /// The region that a partition is to be served in: its own, or that of its log.
    pub(crate) fn region(&self, partition: PartitionId) -> Option<&str> {
        let own = self.entries.regions.get(&partition);
        let region = own.or_else(|| self.logs().get(partition.log())?.settings.region.as_ref());
        region.map(String::as_str)
    }

    /// The partitions that are to be served in a region of their own, ascending.
    pub fn regions(&self) -> impl Iterator<Item = (PartitionId, &str)> {
        self.entries.regions.iter().map(|(partition, region)| (*partition, region.as_str()))
    }

    /// How busy partitions are, as measured last; empty where nobody measured.
    pub fn loads(&self) -> &Loads {
        self.entries.loads.get(&()).unwrap_or(const { &Loads::new() })
    }

    /// The node that controls, where that is elected.
    pub fn controller(&self) -> Option<NodeId> {
        self.entries.controller.get(&()).copied()
    }

    /// Returns the voters, unless the coordinator is external.
    pub fn council(&self) -> Option<&Voters> {
        self.entries.council.get(&())
    }

    /// The highest generation of each partition that was seen, ascending.
    pub fn generations(&self) -> impl Iterator<Item = (PartitionId, Generation)> {
        self.generations.iter().map(|(partition, generation)| (*partition, *generation))
    }

    /// The registered disks, as replicas may be placed on them. Suspect ones are to be left as drained ones are.
    pub fn placement(&self) -> Vec<PlacementStorage> {
        let storage = |(&node, record): (&NodeId, &StorageRecord)| {
            let member = Member { node, storage: record.storage };
            let drained = self.operations(node).is_some_and(|of| of.storage_drained);
            let drained = drained || self.is_suspect(record.storage);
            let locality = self.locality(node).cloned().unwrap_or_default();
            let works = self.is_live(node) && !self.has_sick_disk(node);
            PlacementStorage::registered(member, locality, works, drained)
        };
        self.entries.storages.iter().map(storage).collect()
    }

    /// Which nodes are shards of one process.
    pub fn processes(&self) -> Processes {
        Processes::at(self.addresses.iter().map(|(node, address)| (*node, address)))
    }

    /// Every node that is recorded in some way, or that was live.
    pub fn known_nodes(&self) -> BTreeSet<NodeId> {
        let live = self.entries.nodes.keys().chain(self.addresses.keys());
        let recorded = self.entries.storages.keys().chain(self.entries.operations.keys());
        live.chain(recorded).chain(self.entries.localities.keys()).copied().collect()
    }

    /// How many replicas the recorded sets have on each node.
    pub(crate) fn replicas_on_nodes(&self) -> BTreeMap<NodeId, u64> {
        let mut count = BTreeMap::new();
        for node in self.partitions().flat_map(|(_, meta)| meta.replicas.nodes()) {
            *count.entry(node).or_default() += 1;
        }
        count
    }

    /// Whether a disk is there: its node is live, as far as is known here, and has it, with all that it had.
    /// A disk that hangs is not there.
    pub fn is_there(&self, disk: Member) -> bool {
        let has_it = |record: &NodeRecord| record.storage == Some(disk.storage);
        self.node(disk.node).is_some_and(has_it)
            && !self.lost.contains_key(&disk.node)
            && !self.is_suspect(disk.storage)
            && !self.has_sick_disk(disk.node)
    }

    /// Whether a disk has forgotten something, so that its replicas count for nothing.
    pub fn is_suspect(&self, disk: StorageId) -> bool {
        self.entries.disks.get(&disk).is_some_and(|record| record.is_suspect)
    }

    /// Whether a replica's node has come back with another disk: this replica is gone.
    pub fn is_replaced(&self, member: Member) -> bool {
        self.entries
            .storages
            .get(&member.node)
            .is_some_and(|record| record.storage != member.storage)
    }

    /// What clients are told who see these partitions: them and their servers, and every node that ever
    /// listened. A client spreads its keys over the number of partitions, so it hears of none before its
    /// log's first ones all exist, and of none that are added before all of them do. Nothing is
    /// assigned before that either: partitions with a server can be told meanwhile.
    pub fn view(&self, scope: Scope) -> ClusterView {
        let mut counts: BTreeMap<LogId, u32> = BTreeMap::new();
        for partition in self.entries.partitions.keys() {
            *counts.entry(partition.log()).or_default() += 1;
        }
        let is_told = |partition: &PartitionId| {
            let wanted = self.partitions_of(partition.log());
            scope.has(*partition)
                && wanted.is_some_and(|wanted| {
                    counts[&partition.log()] >= wanted
                        || self.entries.assignments.contains_key(partition)
                })
        };
        let told = self.entries.partitions.iter().filter(|(partition, _)| is_told(partition));
        let partitions = told.map(|(&partition, meta)| {
            // A takeover is told once it has a session: a quorum knows of it then.
            let claim = self.claims.get(&partition).filter(|claim| claim.is_open);
            let claim = claim.map(|claim| &claim.assignment);
            let assignment = claim.or_else(|| self.entries.assignments.get(&partition));
            PartitionView {
                partition,
                generation: assignment.map_or(Generation(0), |assignment| assignment.generation),
                owner: assignment.map(|assignment| assignment.server),
                version: meta.version,
                replicas: meta.replicas.clone(),
            }
        });
        let nodes = self.addresses.iter().map(|(&node, address)| NodeView {
            node,
            address: address.clone(),
            live: self.is_up(node),
            storage: self.entries.storages.get(&node).map(|record| record.storage),
        });
        ClusterView { partitions: partitions.collect(), nodes: nodes.collect() }
    }
}

/// A takeover that the metadata does not have yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// The assignment to write to the metadata.
    pub(crate) assignment: Assignment,
    /// Whether a session was opened under it.
    pub(crate) is_open: bool,
    /// The failed server and its lease, for as long as that registration exists.
    pub(crate) former: Option<(NodeId, LeaseId)>,
}

/// A node that was seen to go, while the metadata says that it is live.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lost {
    /// The lease that it was live with; none once its key is gone.
    pub(crate) lease: Option<LeaseId>,
}
