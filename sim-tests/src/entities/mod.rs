//! Runs in which several instances of a service decide on entities of two types.
//!
//! ```text
//!  storm ─▶ the cluster heals ─▶ contest ─▶ audit by new instances ─▶ oracle
//! ```
//!
//! - **Storm.** Besides the cluster's faults, instances are killed, start with rival layouts, and have small caches or
//!   feeds without data. `apply` refuses overdrafts, the snapshot code has bugs, two keys have the same hash, records are
//!   small, and servers trim all that they may. Other programs block accounts, which the instances then repair.
//!   Half of the instances run an older release, which can't read notes and lacks a field of memos.
//! - **Contest.** A slow or distant instance and some jobs have to change an account that a fast rival keeps busy.
//! - **Audit.** New instances load every shared entity, from a snapshot where there is one, and change it. A dead instance
//!   has left a claim behind.
//!
//! | file | contents |
//! |---|---|
//! | `model.rs`, `request.rs` | the entity types; the requests and answers of calls |
//! | `instance.rs`, `workload.rs`, `jobs.rs` | what an instance does in each phase; its calls in the storm; its worker |
//! | `service.rs`, `remote.rs`, `feed.rs` | its use of the client, with and without the entities' code |
//! | `observations.rs`, `fold.rs` | the evidence: what callers were told, and what the log has |
//! | `oracle.rs`, `failures.rs`, `coverage.rs` | the checks of answers, of errors, and of a set of runs |

mod coverage;
mod failures;
mod feed;
mod fold;
mod instance;
mod jobs;
mod model;
mod observations;
mod oracle;
mod remote;
mod request;
mod service;
mod workload;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use coverage::EntityCoverage;
use fold::Fold;
use futures_util::future::join_all;
use instance::{Task, start};
use madsim::task::JoinHandle;
use madsim::time::{sleep, timeout};
use observations::Observations;
use request::Decision;
use tokio::sync::{Barrier, Notify, SetOnce};
use waltz_client::{ClientConfig, PartitionId};
use waltz_core::io::Address;
use waltz_core::partition::retention::RetentionConfig;
use waltz_core::time::Time;
use waltz_runtime_sim::SimWorld;
use workload::below;

use crate::checks::longest_logs;
use crate::cluster::LIMITS;
use crate::history::JournalHistory;
use crate::plan::{FaultKind, Plan};
use crate::workloads::{Stage, TIMEOUT};

const PARTITIONS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(200);
/// A snapshot is due after about so many bytes of history.
const SNAPSHOT_BYTES: i64 = 256 << 10;

/// Why the last instance loses every race against the first one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Handicap {
    /// Its feed is behind.
    Slow,
    /// Its links have a high latency.
    Distant,
}

/// What all instances of a run share.
struct Run {
    world: SimWorld,
    config: ClientConfig,
    nodes: Vec<Address>,
    observations: Observations,
    instances: u32,
    record_bytes: usize,
    has_jobs: bool,
    handicap: Handicap,
    /// How many callers the first instance has in the contest.
    rivals: usize,
    storm_end: Time,
    /// How many bytes of padding the history of the busy account still has to get.
    padding: AtomicI64,
    /// The latest decision that other instances are to follow up on, with the number of its instance.
    acknowledged: Mutex<(u32, Decision)>,
    /// Announces each change of `acknowledged`.
    news: Notify,
    healed: SetOnce<()>,
    /// The instances meet before and after the contest.
    barrier: Barrier,
    is_contest_over: AtomicBool,
}

impl Run {
    /// The number of the instance with the handicap.
    fn challenger(&self) -> u32 {
        self.instances - 1
    }
}

/// Makes a plan one of these runs.
pub(crate) fn prepare(plan: &mut Plan) {
    use FaultKind::{ArchiveOutage, Grow, Trim};
    plan.entities = true;
    plan.archive = false;
    plan.shape.partitions = PARTITIONS;
    plan.services = plan.services.clamp(2, 4);
    // These runs have no other use for the number of operations that the seed has drawn.
    plan.record_bytes >>= plan.operations % 2;
    plan.retention = RetentionConfig { bytes: Some(1), ..RetentionConfig::default() };
    plan.faults.retain(|fault, _| ![ArchiveOutage, Grow, Trim].contains(fault));
}

/// Runs all phases. Returns how many calls are in the log, the rare events, and the violations.
pub(crate) async fn perform(
    stage: &Stage,
    history: &JournalHistory,
) -> (u64, EntityCoverage, Vec<String>) {
    let Stage { world, plan, .. } = stage;
    let mut random = world.random();
    let observations = Observations::new(world.clone(), history.clone());
    // With the lower record limit, a history that is long enough for snapshots would take too many transactions.
    let padding = SNAPSHOT_BYTES / if plan.record_bytes < LIMITS.record { 8 } else { 1 };
    let run = &Arc::new(Run {
        world: world.clone(),
        config: stage.client_config(),
        nodes: stage.cluster.addresses(),
        observations: observations.clone(),
        instances: plan.services,
        record_bytes: plan.record_bytes as usize,
        has_jobs: below(&mut random, 2) == 0,
        handicap: [Handicap::Slow, Handicap::Distant][below(&mut random, 2)],
        rivals: [1, 4][below(&mut random, 2)],
        storm_end: world.now() + plan.storm,
        padding: AtomicI64::new(padding),
        acknowledged: Mutex::default(),
        news: Notify::new(),
        healed: SetOnce::new(),
        barrier: Barrier::new(plan.services as usize),
        is_contest_over: AtomicBool::new(false),
    });
    let start_all =
        |task| Vec::from_iter((0..plan.services).map(|number| start(run, number, task)));
    let mut instances = start_all(Task::Serve);
    loop {
        sleep(random.between(Duration::ZERO, 20 * PAUSE)).await;
        if world.now() >= run.storm_end {
            break;
        }
        let number = below(&mut random, instances.len());
        instances[number] = start(run, number as u32, Task::Serve);
    }
    // The caller reports a cluster that does not heal.
    let is_whole = stage.recovery.wait().await.is_some();
    observations.lock().healed = is_whole.then(|| world.now());
    _ = run.healed.set(());
    if !all_end(instances).await {
        observations.accuse("calls or jobs do not end although the cluster has healed".to_owned());
    } else if !all_end(start_all(Task::Audit)).await {
        observations.accuse("a new instance can't change every entity".to_owned());
    }

    let mut logs = longest_logs(history);
    let fold = |it| (it, Fold::of(&logs.remove(&it).unwrap_or_default()));
    let folds: BTreeMap<_, _> = (0..PARTITIONS).map(PartitionId).map(fold).collect();
    let observed = observations.lock();
    let coverage = EntityCoverage {
        snapshots: folds.values().map(|fold| fold.snapshots).sum(),
        splits: observed.splits,
        repairs: folds.values().map(|fold| fold.repairs).sum(),
    };
    let violations = [oracle::judge(plan, &observed, &folds), observed.violations.clone()].concat();
    let violations = violations.iter().map(|violation| format!("entities: {violation}"));
    (folds.values().map(|fold| fold.commits.len() as u64).sum(), coverage, violations.collect())
}

async fn all_end(instances: Vec<JoinHandle<()>>) -> bool {
    timeout(TIMEOUT, join_all(instances)).await.is_ok_and(|ended| ended.iter().all(Result::is_ok))
}
