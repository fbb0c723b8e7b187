//! Runs one seed from beginning to end.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use madsim::time::{sleep, timeout};
use waltz_core::id::PartitionId;
use waltz_core::planted::Planted;
use waltz_core::time::Time;
use waltz_runtime_sim::{SimWorld, simulate};
use waltz_trace_viewer::Timeline;

use crate::archive::{Archive, ArchiveUse};
use crate::calm::Calm;
use crate::chaos::storm;
use crate::checks::{self, Evidence, longest_logs};
use crate::cluster::Cluster;
use crate::disasters::Pace;
use crate::entities::EntityCoverage;
use crate::history::JournalHistory;
use crate::operations::{Doubts, Operations};
use crate::peaks::Peaks;
use crate::plan::{FaultKind, Overrides, Plan, Size};
use crate::remains::Remains;
use crate::witness::Witness;
use crate::workloads::followers::Followers;
use crate::workloads::{self, Stage};
use crate::{archiving, copying, disasters, restores, shards, sick};

/// No run takes this long of virtual time beside the hours that it is to last; a live-lock ends here.
const LIMIT: Duration = Duration::from_secs(900);

/// How long, after everything that clients do, a storm may take to end.
const STORM_TIMEOUT: Duration = Duration::from_secs(120);

/// How many sessions a partition may have in a run whose links lose packets: now and then silence is taken for a
/// loss, and never again and again.
const MOST_SESSIONS: usize = 5;

/// How long, after everything else, the last damaged record may wait for its repair.
const REPAIR_SECONDS: u32 = 60;

/// The seeds whose trace hashes are pinned in `tests/pinned.txt`.
const PINNED: std::ops::Range<u64> = 0..12;

/// What to run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Decides everything that is not overridden.
    pub seed: u64,
    /// How much it does.
    pub size: Size,
    /// The rule broken on purpose.
    pub planted: Planted,
    /// What differs from the seed's plan.
    pub overrides: Overrides,
    /// Whether somebody is to read what happened.
    pub is_told: bool,
    /// Whether nodes are recorded, for `waltz replay`.
    pub is_recorded: bool,
}

impl Request {
    /// A short run of a seed, as it is.
    pub fn new(seed: u64) -> Self {
        let size = Size::Short;
        let planted = Planted::NONE;
        let overrides = Overrides::default();
        Self { seed, size, planted, overrides, is_told: false, is_recorded: false }
    }

    /// The command that replays it, but for a rule broken on purpose.
    pub fn replay(&self) -> String {
        let seed = self.seed;
        let mut command = format!("cargo run -p waltz-sim-tests --profile seeds -- --seed {seed}");
        if self.size == Size::Long {
            command.push_str(" --long");
        }
        if self.overrides != Overrides::default() {
            command.push_str(&format!(" --set {}", self.overrides));
        }
        command
    }

    /// The plan that is run.
    pub fn plan(&self) -> Plan {
        Plan::draw(self.seed, self.size, self.planted).with(&self.overrides)
    }
}

/// What a run did.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Summary {
    /// Transactions in all logs.
    pub committed: u64,
    /// Operations that clients began.
    pub operations: u64,
    /// What came of asking about operations that had ended in doubt.
    pub doubts: Doubts,
    /// What the archive was used for, if there was one.
    pub archive: ArchiveUse,
    /// The rare events of a run on entities.
    pub entities: Option<EntityCoverage>,
    /// Transactions that were trimmed.
    pub trimmed: u64,
    /// Times a process of the cluster began to run.
    pub boots: u64,
    /// Virtual time, in milliseconds.
    pub virtual_ms: u64,
    /// Events of the trace, and its hash.
    pub events: u64,
    /// The trace's hash: equal for equal seeds.
    pub trace: u64,
}

impl Summary {
    /// How long a run took, and what its nodes did.
    pub(crate) fn of(world: &SimWorld, boots: u64) -> Self {
        let trace = world.trace();
        Self {
            boots,
            virtual_ms: world.now().0 / 1_000_000,
            events: trace.events(),
            trace: trace.hash(),
            ..Self::default()
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { committed, operations, trimmed, boots, virtual_ms, events, trace, .. } = self;
        let Self { doubts, archive, .. } = self;
        write!(
            f,
            "committed {committed}, operations {operations}, {doubts}, {archive}, trimmed {trimmed}, boots {boots}, \
             virtual {virtual_ms} ms, events {events}, trace {trace:016x}"
        )?;
        self.entities.iter().try_for_each(|coverage| write!(f, ", {coverage}"))
    }
}

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// What it did; nothing when it panicked.
    pub summary: Summary,
    /// Every broken promise, in words. A panic of the system is one.
    pub violations: Vec<String>,
    /// How often each fault struck, those that were left out included.
    pub struck: BTreeMap<FaultKind, u32>,
    /// What happened, if somebody is to read it.
    pub timeline: Option<Timeline>,
    /// The recordings of nodes by the names of their files, if they were asked for.
    pub recordings: BTreeMap<String, Vec<u8>>,
}

/// Runs one seed.
pub fn run(request: Request) -> Outcome {
    // The plan is drawn from the seed alone; what happens in it, with the luck asked for.
    let luck = u64::from(request.overrides.luck.unwrap_or(0)) << 40;
    let remains = Remains::new(request.is_recorded);
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        let remains = remains.clone();
        let pace = request.plan().disasters;
        let lasts = pace.map_or(Time::ZERO, Pace::end).since(Time::ZERO);
        let limit = lasts + LIMIT * pace.map_or(1, Pace::slowness);
        simulate(request.seed ^ luck, limit, move |world| scenario(world, request, remains))
    }));
    let (summary, violations) = outcome.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        let text = format!("a panic: {}", text.unwrap_or_else(|| "without words".to_owned()));
        (Summary::default(), vec![text])
    });
    let timeline = remains.timeline(&violations);
    let struck = remains.struck();
    let recordings = remains.recordings.take();
    Outcome { summary, violations, struck, timeline, recordings }
}

/// Like [`run`], but runs each request only once in a process. Many tests need the same run without a planted bug.
pub fn run_cached(request: Request) -> Outcome {
    type Cached = Arc<OnceLock<Outcome>>;
    static OUTCOMES: Mutex<Vec<(Request, Cached)>> = Mutex::new(Vec::new());
    let cached = {
        let mut outcomes = OUTCOMES.lock().expect("nothing panics with the lock held");
        let index = outcomes.iter().position(|(known, _)| *known == request).unwrap_or_else(|| {
            outcomes.push((request.clone(), Cached::default()));
            outcomes.len() - 1
        });
        outcomes[index].1.clone()
    };
    cached.get_or_init(|| run(request)).clone()
}

/// Runs the pinned seeds, and returns the text for `tests/pinned.txt`: each seed, its trace hash and its number of events.
pub fn pinned_traces() -> String {
    let line = |seed| {
        let Summary { trace, events, .. } = run_cached(Request::new(seed)).summary;
        format!("{seed} {trace:016x} {events}\n")
    };
    PINNED.map(line).collect()
}

/// Waits until no replica keeps damaged records, and says which still do when that takes too long.
async fn repaired(cluster: &Cluster) -> Vec<String> {
    for _ in 0..REPAIR_SECONDS {
        if cluster.damaged().is_empty() {
            return Vec::new();
        }
        sleep(Duration::from_secs(1)).await;
    }
    cluster.damaged()
}

/// Sums up what a run did, and says which promises it broke.
async fn scenario(world: SimWorld, request: Request, remains: Remains) -> (Summary, Vec<String>) {
    let plan = request.plan();
    if request.is_told {
        world.trace().keep_notes();
    }
    remains.trace.get_or_init(|| world.trace().clone());
    if let Some(focus) = request.overrides.focus() {
        return Box::pin(restores::perform(&world, &plan, focus)).await;
    }
    if plan.sick.is_some() || plan.request_names || plan.rollouts {
        // Timers and the expiry of names are punctual only if the nodes agree on the date.
        world.clocks().synchronize();
    }
    let history = JournalHistory::default();
    let cluster = Cluster::new(world.clone(), plan.clone(), history.clone(), remains.clone());
    for index in 0..plan.shape.nodes {
        cluster.boot(index);
    }
    if let Some(pace) = plan.disasters {
        let aftermath =
            Box::pin(disasters::happen(&world, (&cluster, &plan, pace), &history)).await;
        let mut violations = cluster.violations();
        violations.extend(history.violations());
        violations.extend(aftermath.violations);
        let committed = aftermath.acknowledged;
        let operations = aftermath.acknowledged;
        let archive = cluster.archive().map(Archive::used).unwrap_or_default();
        let summary =
            Summary { committed, operations, archive, ..Summary::of(&world, cluster.boots()) };
        remains.recordings.gather().await;
        return (summary, violations);
    }
    if let Some(scenario) = plan.sick {
        let (committed, mut violations) =
            Box::pin(sick::perform(&world, (&cluster, plan.shape, scenario), &history)).await;
        violations.extend(cluster.violations());
        violations.extend(history.violations());
        remains.recordings.gather().await;
        return (Summary { committed, ..Summary::of(&world, cluster.boots()) }, violations);
    }
    let witness = Witness::new(world.clone(), history.clone(), &plan);
    let operations = Operations::new(world.clone());
    let peaks = Peaks::watch(world.clone(), history.clone());
    let stage = Stage {
        world: world.clone(),
        cluster: cluster.clone(),
        plan: plan.clone(),
        witness: witness.clone(),
        operations: operations.clone(),
        followers: Followers::default(),
        seed: request.seed,
        recovery: workloads::Recovery::default(),
    };
    let operator = stage.operator(history.clone());
    let hosts = workloads::hosts(&plan);
    let trimming = madsim::task::spawn({
        let operator = operator.clone();
        async move { operator.keep_quotas().await }
    });
    let newcomers = (plan.archive && !plan.kafka_readers && !plan.imports).then(|| {
        let stage = stage.clone();
        let random = world.random();
        madsim::task::spawn(async move { workloads::newcomers::come(&stage, random).await })
    });
    let keeper = plan.logs.then(|| {
        let stage = stage.clone();
        let random = world.random();
        madsim::task::spawn(async move { workloads::logs::keep(&stage, random).await })
    });
    let clerk = operator.clone();
    let chaos = madsim::task::spawn({
        let cluster = cluster.clone();
        let plan = plan.clone();
        let recovery = stage.recovery.clone();
        async move {
            let mut unsettled = storm(&operator, &hosts).await;
            unsettled.extend(repaired(&cluster).await);
            if plan.shards {
                unsettled.extend(shards::shared(&cluster, &plan).await);
            }
            recovery.announce(unsettled.is_empty().then_some(operator));
            unsettled
        }
    });
    if plan.copying
        || plan.databases
        || plan.entities
        || plan.kafka
        || plan.jobs
        || plan.imports
        || plan.request_names
        || plan.reused_names
    {
        let mut entities = None;
        let (committed, mut violations) = match plan.copying {
            true => Box::pin(copying::perform(&stage)).await,
            false if plan.jobs => Box::pin(crate::jobs::perform(&stage)).await,
            false if plan.imports => Box::pin(crate::imports::perform(&stage)).await,
            false if plan.request_names => Box::pin(crate::request_names::perform(&stage)).await,
            false if plan.reused_names => Box::pin(crate::reused_names::perform(&stage)).await,
            false if plan.kafka => Box::pin(crate::kafka::perform(&stage)).await,
            false if plan.entities => {
                let (committed, coverage, violations) =
                    Box::pin(crate::entities::perform(&stage, &history)).await;
                entities = Some(coverage);
                (committed, violations)
            }
            false => Box::pin(crate::databases::perform(&stage)).await,
        };
        violations.extend(chaos.await.expect("the storm ends"));
        violations.extend(cluster.violations());
        violations.extend(history.violations());
        remains.recordings.gather().await;
        let summary = Summary { committed, entities, ..Summary::of(&world, cluster.boots()) };
        return (summary, violations);
    }
    let retains = plan.forgets() && !plan.trims() && !plan.archiving;
    if retains {
        clerk.hold_logs().await;
    }
    // A task more would change the luck of all other seeds.
    let reporting =
        retains.then(|| madsim::task::spawn(async move { clerk.report_consumers().await }));
    let mut finished = workloads::perform(&stage).await;
    trimming.abort();
    reporting.iter().for_each(|reporting| reporting.abort());
    match timeout(STORM_TIMEOUT, chaos).await {
        Ok(Ok(unsettled)) => finished.unfinished.extend(unsettled),
        Ok(Err(error)) => finished.unfinished.push(format!("the storm itself failed: {error}")),
        Err(_) => finished.unfinished.push("the storm did not end".to_owned()),
    }
    let archived = match cluster.archive().filter(|_| plan.archiving) {
        Some(archive) => archiving::comes_to_order(archive, &history, &witness).await,
        None => Vec::new(),
    };
    if let Some(newcomers) = newcomers {
        finished.unfinished.extend(newcomers.await.expect("nobody ends them"));
    }
    if let Some(keeper) = keeper {
        finished.unfinished.extend(keeper.await.expect("nobody ends it"));
        finished.unfinished.extend(workloads::logs::are_gone(&history).await);
    }
    let peaks = peaks.lock().unwrap_or_else(PoisonError::into_inner).clone();
    if plan.calm.is_some() {
        for partition in (0..plan.shape.partitions).map(PartitionId) {
            let sessions = history.joined(partition);
            let most = if plan.calm == Some(Calm::Lossy) { MOST_SESSIONS } else { 1 };
            if !(1..=most).contains(&sessions.len()) {
                let text =
                    format!("calm: {partition} had sessions {sessions:?}, and nothing failed");
                history.accuse(text);
            }
        }
    }
    let trimmed = history.trimmed().len() as u64;
    let evidence = Evidence {
        plan,
        longest: longest_logs(&history),
        logs: history.logs_left(),
        shown: witness.shown(),
        late: witness.shown_on(&workloads::late_host()),
        archive: cluster.archive().map(Archive::used),
        clients: operations.history(),
        bank: finished.bank,
        peaks,
        unfinished: finished.unfinished,
    };
    let mut violations = cluster.violations();
    violations.extend(history.violations());
    violations.extend(witness.violations());
    violations.extend(archived);
    violations.extend(checks::all(&evidence));
    let summary = Summary {
        committed: evidence.longest_logs().values().map(|log| log.len() as u64).sum(),
        operations: evidence.clients.operations.len() as u64,
        doubts: evidence.clients.doubts,
        archive: evidence.archive.unwrap_or_default(),
        trimmed,
        ..Summary::of(&world, cluster.boots())
    };
    remains.recordings.gather().await;
    (summary, violations)
}
