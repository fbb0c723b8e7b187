//! The simulated operator: moves replicas, trims logs, and replaces lost replicas.
//!
//! Invariant: every replica set that may be in effect keeps a majority, in whatever order the requested changes happen.

mod archiving;
mod consumers;
mod nodes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use madsim::time::sleep;
use waltz_client::operator::{OperateError, OperatorRefusal, OperatorRequest};
use waltz_client::{Client, ClientConfig, Mark, NoDatabase, Partitions};
use waltz_core::id::{Member, NodeId, PartitionId, ReplicaSet, TransactionId};
use waltz_core::io::Address;
use waltz_core::journal::Place;
use waltz_core::planted::Planted;
use waltz_core::time::Random;
use waltz_runtime_sim::{Event, SimWorld};

use crate::cluster::{Cluster, address};
use crate::copies::Copies;
use crate::history::JournalHistory;
use crate::plan::Plan;
use crate::planted::HarnessBug;
use crate::replicas::Replicas;
use crate::workloads::followers::Followers;

/// How often the operator looks after what is lost.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Every so many looks suspects are replaced: until then they are in the way.
const LOOKS_AT_SUSPECTS: u32 = 4;

/// How often the operator looks, when all is calm, before it gives up.
const LOOKS: u32 = 90;

/// What was asked for.
#[derive(Default)]
struct State {
    client: Option<Client>,
    /// For each partition all that is or may be wanted, what was asked for last at the end.
    wanted: BTreeMap<PartitionId, Vec<Wanted>>,
    /// How many partitions were added, or may have been.
    added: u32,
}

/// Replicas that were asked for: the nodes, and the disks that they had then.
#[derive(Clone)]
struct Wanted {
    nodes: Vec<u32>,
    members: ReplicaSet,
}

/// The operator; clones are the same one.
#[derive(Clone)]
pub(crate) struct Operator {
    pub(crate) world: SimWorld,
    pub(crate) cluster: Cluster,
    pub(crate) plan: Plan,
    pub(crate) history: JournalHistory,
    followers: Followers,
    state: Arc<Mutex<State>>,
}

impl Operator {
    pub(crate) fn new(
        world: SimWorld,
        (cluster, plan): (Cluster, Plan),
        history: JournalHistory,
        followers: Followers,
    ) -> Self {
        Self { world, cluster, plan, history, followers, state: Arc::default() }
    }

    /// Comes to work, on a host of its own. Without a client there is nothing that it can do.
    pub(crate) fn start(&self, config: ClientConfig) {
        let state = self.state.clone();
        let config = config.partitions(Partitions::none());
        let work = self.world.start(&Address("operator".to_owned()), move |host| async move {
            let client = Client::connect_on(host.runtime(), config, NoDatabase::newest()).await;
            lock(&state).client = Some(client.expect("nobody gives up"));
            std::future::pending::<()>().await;
        });
        drop(work);
    }

    /// Whether every replica set that may count keeps a majority, and every record a valid copy,
    /// without a node's disk.
    pub(crate) fn can_do_without(&self, index: u32) -> bool {
        let Some(disk) = self.cluster.disk(index) else { return false };
        self.cluster.is_intact(disk)
            && self.record_outlives(&[disk])
            && self.partitions().all(|partition| self.keeps_majority(partition, Some(disk), None))
            && self.copies(|copies| copies.can_do_without(disk))
    }

    /// Whether every current or pending voter set keeps a majority without these disks. Until the cluster metadata
    /// exists, the founding node is needed.
    pub(crate) fn record_outlives(&self, gone: &[Member]) -> bool {
        if self.plan.outside {
            return true;
        }
        let logs = self.history.logs_of(PartitionId::RECORD);
        let Some(newest) = Replicas::new(&logs).set().map(|set| set.version) else {
            return gone.iter().all(|disk| disk.node != NodeId(1));
        };
        let on_disks = logs.values().flat_map(|log| log.sets().iter().cloned());
        let sets = on_disks.chain(self.history.pending_sets(PartitionId::RECORD));
        let is_lost = |one: &&Member| gone.contains(*one) || !self.cluster.is_intact(**one);
        let mut sets = sets.filter(|set| set.version >= newest).map(|set| set.replicas);
        sets.all(|set| 2 * set.0.iter().filter(is_lost).count() < set.0.len())
    }

    /// Whether the cluster metadata is, or comes to be, on two disks of which this is one. It is while it
    /// moves from one disk to three.
    fn is_one_of_two(&self, disk: Member) -> bool {
        let logs = self.history.logs_of(PartitionId::RECORD);
        let newest = Replicas::new(&logs).set().cloned();
        let sets = newest.into_iter().chain(self.history.pending_sets(PartitionId::RECORD));
        is_one_of_two_voters(disk, sets.map(|set| set.replicas), self.plan.planted)
    }

    /// A run on some disk all of whose records have a valid copy elsewhere.
    pub(crate) fn spare_run(&self, random: &mut Random) -> Option<(Member, Place)> {
        self.copies(|copies| copies.pick(random))
    }

    /// Asks the copies, where only copies count that nobody wants to go.
    fn copies<T>(&self, ask: impl FnOnce(Copies<'_>) -> T) -> T {
        let stays = |partition, disk: Member| {
            let state = self.lock();
            let mut wanted = state.wanted.get(&partition).into_iter().flatten();
            wanted.all(|wanted| wanted.members.contains(disk))
        };
        self.cluster.copies(stays, ask)
    }

    /// Whether a node is left to serve, and a third of the nodes at most are gone, without one.
    pub(crate) fn can_serve_without(&self, index: u32) -> bool {
        let shape = self.plan.shape;
        let is_left = |other: &u32| *other != index && !self.cluster.is_dead(*other);
        let mut servers = shape.nodes - shape.servers..shape.nodes;
        let left = (0..shape.nodes).filter(is_left).count();
        servers.any(|server| is_left(&server)) && 3 * left >= 2 * shape.nodes as usize
    }

    /// Asks for other replicas of some partition.
    pub(crate) async fn move_replicas(&self, random: &mut Random) {
        let mut below = |bound: usize| (random.bits() % bound as u64) as usize;
        let partition = PartitionId(below(self.plan.shape.partitions as usize) as u32);
        let storages = self.plan.shape.storages;
        let usual = self.plan.shape.replicas as usize;
        let mut nodes: Vec<_> =
            (0..storages).filter(|index| !self.cluster.is_dead(*index)).collect();
        let count = match below(6) {
            0 => usual + 1,
            1 => usual - 1,
            _ => usual,
        };
        let count = count.clamp(1, nodes.len().min(7));
        let nodes: Vec<_> = (0..count).map(|_| nodes.remove(below(nodes.len()))).collect();
        // New replicas copy what is valid before others go.
        let now = self.committed(partition);
        let wanted = self.members(&nodes);
        let adds = now.is_some_and(|now| wanted.0.iter().any(|member| !now.contains(*member)));
        let is_safe = adds || self.copies(|copies| copies.is_safe_on(partition, &wanted));
        if is_safe && self.keeps_majority(partition, None, Some(wanted)) {
            self.want(partition, &nodes).await;
        }
    }

    /// Trims some partition, of what everyone has applied or, where there is an archive, anyone.
    pub(crate) async fn trim(&self, random: &mut Random) {
        let partition = (random.bits() % u64::from(self.plan.shape.partitions)) as u32;
        let partition = PartitionId(partition);
        let Some(most) = self.may_trim(partition) else { return };
        let start = Mark::before(TransactionId(random.bits() % (most.count() + 1)));
        self.trim_to(partition, start).await;
    }

    /// Trims whatever may be trimmed, again and again, where partitions have a quota.
    pub(crate) async fn keep_quotas(&self) {
        if self.plan.quota_bytes().is_none() {
            return;
        }
        loop {
            sleep(LOOK_EVERY).await;
            for partition in self.partitions() {
                if let Some(most) = self.may_trim(partition) {
                    self.trim_to(partition, most).await;
                }
            }
        }
    }

    /// What nobody misses when it is trimmed.
    fn may_trim(&self, partition: PartitionId) -> Option<Mark> {
        match self.plan.archive {
            true => self.followers.furthest(partition),
            false => self.followers.slowest(partition),
        }
    }

    async fn trim_to(&self, partition: PartitionId, start: Mark) {
        if let Some(archive) = self.cluster.archive()
            && !self.archive(archive, partition, start).await
        {
            return;
        }
        self.note(partition, format_args!("trim up to {start}"));
        self.ask(OperatorRequest::Trim { partition, start }).await;
    }

    /// Looks after lost and suspect replicas for as long as the run lasts.
    pub(crate) async fn look_after(&self) {
        for look in 1..=u32::MAX {
            sleep(LOOK_EVERY).await;
            if look % LOOKS_AT_SUSPECTS == 0 {
                self.replace_suspects();
            }
            for partition in self.partitions().filter(|_| self.plan.heal_after.is_none()) {
                let set = self.committed(partition);
                let lost = |set: &ReplicaSet| set.0.iter().any(|one| !self.cluster.is_intact(*one));
                if set.as_ref().is_some_and(lost) {
                    self.want_again(partition).await;
                }
            }
        }
    }

    /// Waits until every partition has the replicas that were wanted last, all of them on disks
    /// that are there, and says which have not when that takes too long.
    pub(crate) async fn settle(&self) -> Vec<String> {
        let mut unsettled = Vec::new();
        for _ in 0..LOOKS {
            self.replace_suspects();
            self.add_again().await;
            unsettled = self.partitions().filter(|one| !self.is_settled(*one)).collect();
            if unsettled.is_empty() {
                break;
            }
            match self.plan.heal_after {
                Some(_) => self.undrain_storages().await,
                None => {
                    for partition in &unsettled {
                        self.want_again(*partition).await;
                    }
                }
            }
            sleep(LOOK_EVERY).await;
        }
        let text = |partition: PartitionId| {
            let is = self.committed(partition).map_or("no disk".to_owned(), |set| disks(&set));
            let wanted = disks(&self.members(&self.nodes(partition)));
            let pending = self.history.pending_sets(partition);
            let pending: Vec<_> = pending.iter().map(|change| disks(&change.replicas)).collect();
            let pending =
                if pending.is_empty() { "nothing".to_owned() } else { pending.join("; ") };
            format!("{partition} is on {is}, and wanted on {wanted}; pending: {pending}")
        };
        unsettled.into_iter().map(text).collect()
    }

    /// Asks for a partition's replicas to be on these nodes.
    pub(crate) async fn want(&self, partition: PartitionId, nodes: &[u32]) {
        if self.lock().client.is_none() {
            return;
        }
        // Whatever is answered, it may be recorded.
        let wanted = Wanted { nodes: nodes.to_vec(), members: self.members(nodes) };
        self.lock().wanted.entry(partition).or_default().push(wanted);
        self.note(partition, format_args!("replicas on {:?}", names(nodes)));
        let nodes = nodes.iter().map(|index| NodeId(index + 1)).collect();
        self.ask(OperatorRequest::SetReplicas { partition, nodes }).await;
    }

    /// Whether a partition is on disks that are there, as far as there are any, and nothing else can be on its
    /// way. Where nobody heals but the operator, these are the disks that the nodes wanted last have now.
    pub(crate) fn is_settled(&self, partition: PartitionId) -> bool {
        if self.plan.heal_after.is_some() {
            return self.is_healed(partition);
        }
        let wanted = self.members(&self.nodes(partition));
        let sorted = |set: &ReplicaSet| set.0.iter().copied().collect::<BTreeSet<_>>();
        let settled = self.committed(partition).is_some_and(|set| sorted(&set) == sorted(&wanted));
        if settled && self.history.pending_sets(partition).is_empty() {
            let wanted = Wanted { nodes: self.nodes(partition), members: wanted };
            self.lock().wanted.insert(partition, vec![wanted]);
        }
        settled
    }

    fn is_healed(&self, partition: PartitionId) -> bool {
        let Some(set) = self.committed(partition) else { return false };
        let alive = (0..self.plan.shape.storages).filter(|index| !self.cluster.is_dead(*index));
        let has_spare =
            alive.map(|index| NodeId(index + 1)).any(|node| !set.nodes().any(|one| one == node));
        let is_left = |disk: &Member| self.cluster.is_dead(disk.node.0 - 1) && !has_spare;
        let healed = set.0.iter().all(|disk| self.cluster.is_intact(*disk) || is_left(disk));
        healed && self.history.pending_sets(partition).is_empty()
    }

    async fn want_again(&self, partition: PartitionId) {
        let nodes = self.nodes(partition);
        // An added partition has no replicas to ask for before it is there.
        if !nodes.is_empty() {
            self.want(partition, &nodes).await;
        }
    }

    /// Gives nodes new disks for those that are lost. One of two disks that keep the cluster metadata stays
    /// until a third one has it.
    fn replace_suspects(&self) {
        let is_suspect = |index: &u32| {
            let disk = self.cluster.disk(*index);
            disk.is_some_and(|disk| !self.cluster.is_intact(disk) && !self.is_one_of_two(disk))
        };
        for index in (0..self.plan.shape.nodes).filter(is_suspect).collect::<Vec<_>>() {
            self.cluster.replace_disk(index);
        }
    }

    /// Whether each set that counts, or may come to, keeps a majority without this disk as well, or
    /// when this set is wanted; and so the one that the coordinator knows, whose members are asked
    /// for the newest. As long as no set is on any disk nobody can tell.
    fn keeps_majority(
        &self,
        partition: PartitionId,
        without: Option<Member>,
        wanted: Option<ReplicaSet>,
    ) -> bool {
        let logs = self.history.logs_of(partition);
        let newest = Replicas::new(&logs).set().map(|set| set.version);
        let (Some(newest), Some(recorded)) = (newest, self.cluster.recorded(partition)) else {
            return false;
        };
        let oldest = newest.min(recorded.version);
        let on_disks = logs.values().flat_map(|log| log.sets().iter().cloned());
        let sets = on_disks.chain(self.history.pending_sets(partition));
        let sets = sets.filter(|set| set.version >= oldest);
        let mut sets: Vec<_> = sets.map(|set| set.replicas).chain(wanted).collect();
        sets.push(recorded.replicas);
        let state = self.lock();
        let asked = state.wanted.get(&partition).into_iter().flatten();
        sets.extend(asked.map(|wanted| wanted.members.clone()));
        drop(state);
        let members = sets.iter().flat_map(|set| set.0.iter().copied());
        // Any disk may be about to take the place of another, without being asked for.
        let successors = (0..self.plan.shape.storages).filter(|_| self.plan.heal_after.is_some());
        let successors = successors.filter_map(|index| self.cluster.disk(index));
        let members: BTreeSet<_> = members.chain(successors).collect();
        let smallest = sets.iter().map(|set| set.0.len()).min().unwrap_or(0);
        let is_lost = |one: &&Member| without == Some(**one) || !self.cluster.is_intact(**one);
        let lost = members.iter().filter(is_lost).count();
        lost == 0 || 2 * lost < smallest
    }

    /// The nodes that a partition was wanted on last, or is on.
    fn nodes(&self, partition: PartitionId) -> Vec<u32> {
        let wanted = self.lock().wanted.get(&partition).and_then(|all| all.last().cloned());
        let committed = || self.committed(partition).unwrap_or_else(|| ReplicaSet(Vec::new()));
        let nodes: BTreeSet<_> = match wanted {
            Some(wanted) => wanted.nodes.into_iter().collect(),
            None => committed().nodes().map(|node| node.0 - 1).collect(),
        };
        // Others take the place of the dead, as long as there are any.
        let others = (0..self.plan.shape.storages).filter(|index| !nodes.contains(index));
        let candidates = nodes.iter().copied().chain(others);
        let alive = candidates.filter(|index| !self.cluster.is_dead(*index));
        alive.take(nodes.len()).collect()
    }

    /// The disks that these nodes have now.
    fn members(&self, nodes: &[u32]) -> ReplicaSet {
        ReplicaSet(nodes.iter().filter_map(|index| self.cluster.disk(*index)).collect())
    }

    /// The disks that keep a partition, once there are any.
    pub(crate) fn committed(&self, partition: PartitionId) -> Option<ReplicaSet> {
        let logs = self.history.logs_of(partition);
        Replicas::new(&logs).set().map(|set| set.replicas.clone())
    }

    fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        (0..self.plan.shape.partitions + self.lock().added).map(PartitionId)
    }

    /// Sends a request, and returns whether it was granted. Callers repeat a refused request if they still want it.
    async fn ask(&self, request: OperatorRequest) -> bool {
        let Some(client) = self.lock().client.clone() else { return false };
        let result = client.operate(request.clone()).await;
        // The operator only uses marks that some client has applied.
        if let Err(OperateError::Refused(
            refusal @ (OperatorRefusal::BeyondLog { .. }
            | OperatorRefusal::ConsumerBeyondLog { .. }),
        )) = &result
        {
            self.history.accuse(format!("refusals: {request:?} was told \"{refusal}\""));
        }
        result.is_ok()
    }

    fn note(&self, partition: PartitionId, text: fmt::Arguments<'_>) {
        let host = Address("operator".to_owned());
        let now = self.world.now();
        let trace = self.world.trace();
        trace.record(now, Event::on(&host, format_args!("wants {text}")).of(partition));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// A short description of a set's disks. A node may have replaced its disk.
fn disks(set: &ReplicaSet) -> String {
    let disk = |one: &Member| format!("{} (disk {:04x})", one.node.short(), one.storage.0 >> 48);
    set.0.iter().map(disk).collect::<Vec<_>>().join(", ")
}

fn names(nodes: &[u32]) -> Vec<String> {
    nodes.iter().map(|index| address(*index).0).collect()
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether a disk is in a voter set of two. Such a set needs both disks for a majority, so the simulated operator must
/// not replace either.
pub fn is_one_of_two_voters(
    disk: Member,
    mut voter_sets: impl Iterator<Item = ReplicaSet>,
    planted: Planted,
) -> bool {
    voter_sets.any(|set| set.0.len() == 2 && set.contains(disk))
        && !planted.has(HarnessBug::WipeOneOfTwoVoters)
}
