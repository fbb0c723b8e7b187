//! Derives a run's plan from its seed: cluster shape, workload and fault rates.

mod fault;
mod listing;
mod overrides;
mod retention;
mod scenario;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use fault::{FaultKind, Strength};
pub use listing::listing;
pub use overrides::Overrides;
use scenario::Scenario;
use waltz_core::locks::LockWindow;
use waltz_core::partition::retention::RetentionConfig;
use waltz_core::planted::Planted;
use waltz_core::time::Random;

use crate::calm::{self, Calm};
use crate::cluster::LIMITS;
use crate::disasters::{Disaster, Pace, Past};
use crate::workloads::WorkloadKind;

/// Sets what is drawn for faults that came later apart from all else.
const LATER: u64 = 0x6f70_6572_6174_6f72;

/// How much a run does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Size {
    /// A few seconds of virtual time: what continuous integration runs many of.
    Short,
    /// Half a minute and more.
    Long,
}

/// The nodes of a run. The first hosts the coordinator, unless that is outside; the first `storages` of them store, the
/// last `servers` serve, and each does one of the two at least.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shape {
    /// All nodes.
    pub nodes: u32,
    /// Nodes that keep replicas.
    pub storages: u32,
    /// Nodes that serve partitions.
    pub servers: u32,
    /// Replicas of each partition.
    pub replicas: u32,
    /// Partitions.
    pub partitions: u32,
}

impl Shape {
    fn draw(random: &mut Random, workload: WorkloadKind) -> Self {
        let nodes = match below(random, 100) {
            0..8 => 1,
            8..70 => 3,
            70..90 => 5,
            _ => 7,
        };
        let odd = [1, 3, 5, 7].map(|replicas| replicas.min(nodes));
        // Three replicas are usual; a single one of many nodes is a cluster, too.
        let replicas = match below(random, 100) {
            0..5 => odd[0],
            5..75 => odd[1],
            75..92 => odd[2],
            _ => odd[3],
        };
        let mut shape = Self { nodes, storages: nodes, servers: nodes, replicas, partitions: 1 };
        if below(random, 100) < 25 {
            shape.storages = between(random, replicas, nodes);
            shape.servers = between(random, (nodes - shape.storages).max(1), nodes);
        }
        let (fewest, most) = workload.partitions();
        shape.partitions = between(random, fewest, most);
        shape
    }

    /// Makes a shape possible again after one of its numbers was changed.
    fn repaired(self) -> Self {
        let nodes = self.nodes.max(1);
        let replicas = self.replicas.clamp(1, nodes);
        let storages = self.storages.clamp(replicas, nodes);
        let servers = self.servers.clamp((nodes - storages).max(1), nodes);
        Self { nodes, storages, servers, replicas, partitions: self.partitions.max(1) }
    }
}

/// Sets what is drawn for the archive apart from all else.
const ARCHIVE: u64 = 0x6172_6368_6976_6500;

/// In so many of a hundred seeds whose logs are trimmed there is an archive.
const ARCHIVES: u64 = 80;

/// Sets what is drawn for healing apart from all else.
const HEALING: u64 = 0x6865_616c_696e_6700;

/// The percentage of corruption-free seeds in which the cluster replaces missing disks automatically.
const HEALS: u64 = 60;

/// Everything a seed decides before the run begins.
///
/// Swarm testing (Groce et al. 2012): each seed turns some kinds of fault off altogether, so that
/// rare combinations of the others get room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The nodes.
    pub shape: Shape,
    /// What clients do.
    pub workload: WorkloadKind,
    /// Application instances.
    pub services: u32,
    /// Operations in flight in each.
    pub workers: usize,
    /// Operations in all.
    pub operations: u64,
    /// How long faults last.
    pub storm: Duration,
    /// The faults.
    pub faults: BTreeMap<FaultKind, Strength>,
    /// Of each fault, the times that are left out, counted from 0.
    pub skipped: BTreeSet<(FaultKind, u32)>,
    /// Bytes of a journal's segment: small ones rotate.
    pub segment_bytes: u32,
    /// The nodes' limit for a record, in bytes.
    pub record_bytes: u32,
    /// How long a server lives without a word to the coordinator.
    pub lease: Duration,
    /// What lock tables know.
    pub locks: LockWindow,
    /// Whether two replicas are lost for good, twice.
    pub story: bool,
    /// Whether windows, caches and credit are small, so that their bounds are met.
    pub tight: bool,
    /// Whether the coordinator is outside of the cluster, so that the nodes elect who controls.
    pub outside: bool,
    /// Whether what is trimmed is in an archive, from which everyone can be fed.
    pub archive: bool,
    /// Whether the workloads of histories, databases and restores append atomic groups.
    pub groups: bool,
    /// Whether the servers write it by themselves.
    pub archiving: bool,
    /// Whether logs are copied into the cluster, in place of the workload.
    pub copying: bool,
    /// Instances that share a SQL database take the place of the workload.
    pub databases: bool,
    /// What those instances do.
    pub(crate) database_scenario: crate::databases::Scenario,
    /// Instances that decide on entities take the place of the workload.
    pub entities: bool,
    /// Kafka listeners and a consumer group take the place of the workload.
    pub kafka: bool,
    /// Whether those consumers have tokens, and read records through Kafka's wire protocol.
    pub kafka_readers: bool,
    /// Processes that share a worker take the place of the workload.
    pub jobs: bool,
    /// Whether the handlers of those jobs hang, crash and conflict, and deployments change the worker.
    pub awkward_handlers: bool,
    /// Whether the processes of those jobs are replaced in rolling deployments, and one of them fails every job.
    pub(crate) rollouts: bool,
    /// Rival importers take the place of the workload.
    pub imports: bool,
    /// Named requests in a log with a window for names take the place of the workload.
    pub request_names: bool,
    /// What servers keep of the logs, where no operator trims them. All who follow the logs are
    /// registered then.
    pub retention: RetentionConfig,
    /// Whether named logs are made and deleted meanwhile.
    pub logs: bool,
    /// Whether a log's name is reused while a node is cut off, in place of the workload.
    pub reused_names: bool,
    /// Whether an operator recovers, restores, deletes and renames, how soon one after the other, and nothing
    /// else happens.
    pub(crate) disasters: Option<Pace>,
    /// Restricts the disaster scenario to one kind of disaster.
    pub(crate) only_disaster: Option<Disaster>,
    /// The cluster's initial state in the disaster scenario.
    pub(crate) past: Past,
    /// Lasting faults take the place of the workload and the storm.
    pub(crate) sick: Option<crate::sick::Scenario>,
    /// Whether processes have two shards.
    pub shards: bool,
    /// Whether nothing fails, and what clients do meanwhile.
    pub calm: Option<Calm>,
    /// How long disks may be missing until the cluster replaces them; without it, the operator does.
    pub heal_after: Option<Duration>,
    /// The rule broken on purpose.
    pub planted: Planted,
}

impl Plan {
    /// What a seed means.
    pub fn draw(seed: u64, size: Size, planted: Planted) -> Self {
        let random = &mut Random::new(seed);
        let workload =
            WorkloadKind::DRAWN[below(random, WorkloadKind::DRAWN.len() as u64) as usize];
        let shape = Shape::draw(random, workload);
        let (operations, storm) = match size {
            Size::Short => (between(random, 40, 120), between(random, 5, 12)),
            Size::Long => (between(random, 300, 800), between(random, 20, 60)),
        };
        let small_window = LockWindow { records: 16, locks: 24 };
        let later = &mut Random::new(seed ^ LATER);
        let draw = |kind: &FaultKind| match kind.came_later() {
            true => draw_fault(later, *kind),
            false => draw_fault(random, *kind),
        };
        let mut faults: BTreeMap<_, _> = FaultKind::ALL.iter().filter_map(draw).collect();
        let archive = faults.contains_key(&FaultKind::Trim)
            && below(&mut Random::new(seed ^ ARCHIVE), 100) < ARCHIVES;
        faults.retain(|fault, _| archive || *fault != FaultKind::ArchiveOutage);
        let is_trimmed = faults.contains_key(&FaultKind::Trim);
        let mut plan = Self {
            shape,
            workload,
            services: between(random, 1, 3),
            workers: between(random, 1, 8) as usize,
            operations: u64::from(operations),
            storm: Duration::from_secs(storm.into()),
            faults,
            skipped: BTreeSet::new(),
            segment_bytes: if below(random, 100) < 50 { 256 << 10 } else { 1 << 20 },
            record_bytes: LIMITS.record,
            lease: Duration::from_millis(between(random, 600, 3_000).into()),
            locks: if below(random, 100) < 30 { small_window } else { LockWindow::default() },
            story: false,
            tight: below(random, 100) < 50,
            outside: below(random, 100) < 30,
            archive,
            archiving: false,
            copying: false,
            groups: false,
            databases: false,
            database_scenario: Default::default(),
            entities: false,
            kafka: false,
            kafka_readers: false,
            jobs: false,
            awkward_handlers: false,
            rollouts: false,
            imports: false,
            request_names: false,
            retention: retention::draw(seed, is_trimmed),
            logs: false,
            reused_names: false,
            disasters: None,
            only_disaster: None,
            past: Past::of(seed),
            sick: None,
            shards: false,
            calm: None,
            heal_after: None,
            planted,
        };
        plan.heal_after = plan.draw_healing(seed);
        calm::prepare(&mut plan, Calm::draw(seed));
        plan
    }

    /// Whether and how soon the cluster replaces missing disks. Disabled in runs with corruption, because the cluster
    /// does not know which copy is the last valid one.
    fn draw_healing(&self, seed: u64) -> Option<Duration> {
        let random = &mut Random::new(seed ^ HEALING);
        let heals = below(random, 100) < HEALS && !self.corrupts_disks();
        heals.then(|| Duration::from_millis(between(random, 1_000, 6_000).into()))
    }

    /// Whether there is anything for an operator to do.
    pub(crate) fn is_operated(&self) -> bool {
        use FaultKind::{Death, Grow, Move, Operate, SetBack, Smear, Trim, Wipe};
        let kinds = [Wipe, Smear, SetBack, Death, Move, Trim, Operate, Grow];
        self.story || self.forgets() || kinds.iter().any(|kind| self.faults.contains_key(kind))
    }

    /// Whether logs lose their beginnings, by whatever hand.
    pub(crate) fn forgets(&self) -> bool {
        self.trims() || self.retention != RetentionConfig::default()
    }

    /// Whether an operator trims logs.
    pub(crate) fn trims(&self) -> bool {
        self.faults.contains_key(&FaultKind::Trim)
    }

    /// How many bytes of a partition a node may keep: a few records where that is tight, and the
    /// operator trims what everyone has applied.
    pub(crate) fn quota_bytes(&self) -> Option<u64> {
        (self.tight && self.trims()).then_some(4 << 10)
    }

    /// Whether nodes of the previous release create the cluster. Only then does it accept their protocol version.
    pub(crate) fn begins_as_previous_release(&self) -> bool {
        self.faults.contains_key(&FaultKind::Roll)
            || self.disasters.is_some() && self.past == Past::Previous
    }

    /// Whether anything is damaged at rest.
    pub(crate) fn corrupts_disks(&self) -> bool {
        [FaultKind::Rot, FaultKind::Misdirect, FaultKind::Smear]
            .iter()
            .any(|kind| self.faults.contains_key(kind))
    }

    /// The same with some things changed.
    #[must_use]
    pub fn with(mut self, overrides: &Overrides) -> Self {
        overrides.apply(&mut self);
        self.shape = self.shape.repaired();
        self
    }
}

fn draw_fault(random: &mut Random, kind: FaultKind) -> Option<(FaultKind, Strength)> {
    let (percent, (low, high)) = kind.odds();
    // Both are drawn in any case: one kind's luck is not another's.
    let luck = below(random, 100);
    let strength = low + below(random, high - low + 1);
    (luck < percent).then_some((kind, Strength(strength)))
}

fn below(random: &mut Random, bound: u64) -> u64 {
    random.bits() % bound
}

fn between(random: &mut Random, low: u32, high: u32) -> u32 {
    low + (random.bits() % u64::from(high - low + 1)) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plans() -> impl Iterator<Item = Plan> {
        (0..500).map(|seed| Plan::draw(seed, Size::Short, Planted::NONE))
    }

    #[test]
    fn every_plan_can_be_run_and_stays_as_it_is_without_overrides() {
        for plan in plans() {
            assert_eq!(plan.shape, plan.shape.repaired());
            assert!(plan.shape.storages + plan.shape.servers >= plan.shape.nodes);
            assert_eq!(plan.clone().with(&Overrides::default()), plan);
        }
    }

    #[test]
    fn seeds_reach_every_workload_and_size_and_turn_every_fault_on_and_off() {
        for workload in WorkloadKind::ALL {
            assert!(plans().any(|plan| plan.workload == *workload), "{workload:?}");
        }
        for nodes in [1, 3, 5, 7] {
            assert!(plans().any(|plan| plan.shape.nodes == nodes), "{nodes} nodes");
            assert!(plans().any(|plan| plan.shape.replicas == nodes), "{nodes} replicas");
        }
        assert!(plans().any(|plan| plan.shape.nodes > plan.shape.replicas));
        for fault in FaultKind::ALL {
            let comes = fault.odds().0 > 0;
            assert_eq!(plans().any(|plan| plan.faults.contains_key(fault)), comes, "{fault:?}");
            assert!(plans().any(|plan| !plan.faults.contains_key(fault)), "{fault:?}");
        }
        for fault in [FaultKind::Wipe, FaultKind::Death, FaultKind::Move, FaultKind::Power] {
            let heals = |plan: &Plan| plan.heal_after.is_some() && plan.faults.contains_key(&fault);
            assert!(plans().any(|plan| heals(&plan)), "the cluster heals after {fault:?}");
        }
        assert!(plans().any(|plan| plan.archive && plan.tight), "archives and quotas");
        assert!(plans().any(|plan| plan.archive && !plan.tight), "archives alone");
        assert!(plans().all(|plan| plan.trims() || !plan.archive), "archives of nothing");
        for calm in [Calm::Quiet, Calm::Busy, Calm::Lossy] {
            assert!(plans().any(|plan| plan.calm == Some(calm)), "{calm:?}");
        }
        let retained =
            || plans().map(|plan| plan.retention).filter(|it| *it != RetentionConfig::default());
        assert!(retained().any(|it| it.consumed && it.age.is_some()), "consumers and age");
        assert!(retained().any(|it| it.consumed && it.bytes.is_some()), "consumers and size");
        assert!(retained().any(|it| !it.consumed), "age or size alone");
    }
}
