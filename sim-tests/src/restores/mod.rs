//! Promise 11: every restore point restores (`--set restores`).
//!
//! An operator changes the logs of a cluster that archives, while applications append, and nodes and the store fail.
//! Then the cluster is lost. Its archive is compared with the simulator's own history (`ledger.rs`), also with an
//! object lost or damaged, and a new cluster replaces it by a restore or a takeover. If that one has an archive too,
//! all of this happens once more.
//!
//! The clocks of all hosts agree, because a point-in-time restore relies on that.

mod audit;
mod bucket;
mod cases;
mod conflicts;
mod faults;
mod followers;
mod image;
mod jobs;
mod ledger;
mod one_log;
mod operator;
mod product;
mod site;
mod standby;
mod upkeep;
mod vault;
mod workers;
mod writer;

use std::cell::Cell;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
pub use cases::Case;
use futures_util::future::join;
use madsim::task::spawn_local;
use madsim::time::{Instant, sleep};
use operator::{Operator, Step};
use site::Site;
use standby::Standby;
use waltz_core::io::Address;
use waltz_core::planted::Planted;
use waltz_core::time::WallTime;
use waltz_runtime::{Runtime, Timer};
use waltz_runtime_sim::{Event, SimRuntime, SimWorld};

use crate::plan::Plan;
use crate::run::Summary;

/// The host of the operator and the applications.
const HOST: &str = "operator";
/// The `--timeout` of commands.
const TIMEOUT: Duration = Duration::from_secs(20);
/// After this time the store has carried out and listed all late writes.
const STORE_SETTLES: Duration = Duration::from_secs(3);
const STEPS: [Step; 11] = [
    Step::RestoreLog,
    Step::Undelete,
    Step::Create,
    Step::Create,
    Step::Rename,
    Step::Configure,
    Step::AddPartition,
    Step::ToggleArchiving,
    Step::Trim,
    Step::Delete,
    Step::Delete,
];

/// What the operator concentrates on. Races in moves and takeovers are too rare in a mix of all steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Focus {
    /// All steps, at random.
    Mixed,
    /// Moves of the archive, while the store does not list some recent manifests yet.
    Moves,
    /// Takeovers from a running cluster, which race with the standby's followers.
    Takeovers,
    /// A whole application instead of plain writers (`product/`).
    Product,
    /// Vaults of two logs instead of an operator (`vault/`).
    Vault,
    /// One situation instead of random steps (`cases.rs`).
    Case(Case),
}

/// The world, as the operator and the applications share it.
#[derive(Clone)]
struct Scene {
    world: SimWorld,
    runtime: SimRuntime,
    planted: Planted,
    focus: Focus,
    /// How many transactions each append has.
    group_length: u64,
    serial: Rc<Cell<u64>>,
    committed: Rc<Cell<u64>>,
    boots: Rc<Cell<u64>>,
}

impl Scene {
    fn now(&self) -> WallTime {
        self.runtime.timer().wall_time().expect("simulated hosts know the date")
    }

    fn serial(&self) -> u64 {
        self.serial.replace(self.serial.get() + 1)
    }

    fn unique(&self, prefix: &str) -> String {
        format!("{prefix}{}", self.serial())
    }

    fn below(&self, bound: usize) -> usize {
        (self.runtime.random() % bound.max(1) as u64) as usize
    }

    fn one_in(&self, cases: usize) -> bool {
        self.below(cases) == 0
    }

    fn pick<T: Clone>(&self, items: &[T]) -> Option<T> {
        items.get(self.below(items.len())).cloned()
    }

    async fn pause_up_to(&self, millis: usize) {
        sleep(Duration::from_millis(self.below(millis) as u64)).await;
    }

    fn note(&self, text: fmt::Arguments<'_>) {
        self.world.trace().record(self.world.now(), Event::on(&Address(HOST.to_owned()), text));
    }
}

/// Repeats an attempt until it succeeds. Returns its last error once every fault is long over.
async fn retry<T>(mut attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let end = Instant::now() + 3 * TIMEOUT;
    let mut pause = Duration::from_millis(50);
    loop {
        match attempt().await {
            Err(_) if Instant::now() < end => sleep(pause).await,
            result => return result,
        }
        pause += pause / 2;
    }
}

/// Runs the scenario. Returns its summary and the first broken promise.
pub(crate) async fn perform(world: &SimWorld, plan: &Plan, focus: Focus) -> (Summary, Vec<String>) {
    let planted = plan.planted;
    let group_length = if plan.groups { 3 } else { 1 };
    world.clocks().synchronize();
    let shared = world.clone();
    let has_jobs = plan.jobs;
    let ended = world.start(&Address(HOST.to_owned()), move |host| async move {
        spawn_local(async move {
            let (serial, committed, boots) = Default::default();
            let scene = Scene {
                world: shared,
                runtime: host.runtime(),
                planted,
                focus,
                group_length,
                serial,
                committed,
                boots,
            };
            let (promise, result) = match focus {
                Focus::Product => (12, Box::pin(product::perform(&scene)).await),
                Focus::Vault => (12, Box::pin(vault::perform(&scene)).await),
                Focus::Case(case) => Box::pin(case.perform(&scene)).await,
                _ if has_jobs => (11, Box::pin(jobs::perform(&scene)).await),
                _ => (11, Box::pin(all_clusters(&scene)).await),
            };
            let violation = result.err().map(|error| format!("promise {promise}: {error:#}"));
            let summary = Summary {
                committed: scene.committed.get(),
                ..Summary::of(&scene.world, scene.boots.get())
            };
            (summary, violation.into_iter().collect())
        })
        .await
    });
    ended.await.flatten().expect("nobody kills the operator")
}

async fn all_clusters(scene: &Scene) -> anyhow::Result<()> {
    let mut operator = Operator::of_new_cluster(scene, 3).await?;
    let mut next_archives = scene.one_in(3);
    while operator.site.folder.is_some() {
        let name = operator.site.name.clone();
        operator =
            run_until_replaced(operator, std::mem::take(&mut next_archives)).await.context(name)?;
    }
    Ok(())
}

/// Operates a cluster, loses it, and returns the operator of the cluster that replaces it.
async fn run_until_replaced(
    mut operator: Operator,
    next_archives: bool,
) -> anyhow::Result<Operator> {
    let scene = operator.scene.clone();
    let new_site =
        async || Site::start(&scene, if scene.one_in(3) { 3 } else { 1 }, next_archives).await;
    // Earlier restore points are those of the empty cluster that was restored into.
    operator.folder().forget_before(operator.wait_for_restore_point().await?);
    let mut standby = None;
    let has_standby = match scene.focus {
        Focus::Mixed | Focus::Product | Focus::Vault | Focus::Case(_) => scene.one_in(2),
        Focus::Moves => false,
        Focus::Takeovers => true,
    };
    if has_standby {
        standby = Some(Standby::start(&scene, new_site().await?, &operator.folder().open()));
    }
    operator.start_writers().await?;
    for _ in 0..2 + scene.below(5) {
        take_steps(&mut operator, standby.as_ref()).await?;
        standby.iter().for_each(|standby| standby.set_hanging(scene.one_in(2)));
        scene.pause_up_to(1_000).await;
    }
    if let Some(standby) = standby.take_if(|_| scene.focus == Focus::Takeovers || scene.one_in(5)) {
        return standby.take_over_running(&mut operator).await.context("the planned takeover");
    }
    if scene.one_in(2) {
        operator.stop_writers().await;
        operator.wait_for_restore_point().await?;
    }
    operator.lose_site();
    sleep(STORE_SETTLES).await;
    operator.folder().forget_withdrawn_points().await?;
    if let Some(standby) = standby {
        let next = standby.take_over(&operator).await.context("the takeover")?;
        // Idle nodes would take most of the time that the audit costs.
        next.site.crash();
        operator.audit().await?;
        next.site.boot_all();
        return Ok(next);
    }
    operator.audit().await?;
    operator.restore_into(new_site().await?).await.context("the restore")
}

/// Takes one step without a fault, or two beside one.
async fn take_steps(operator: &mut Operator, standby: Option<&Standby>) -> anyhow::Result<()> {
    let scene = operator.scene.clone();
    match scene.below(12) {
        0..8 if scene.focus == Focus::Moves => operator.move_archive().await.context("the move"),
        0 | 1 if let Some(standby) = standby => standby.overtake_follower(operator).await,
        // A follower that has copied what a fork gives up has to begin again with empty nodes.
        0 | 1 if operator.site.hosts.len() > 1 => {
            operator.fork().await.context("the unsafe recovery")
        }
        2 => operator.back_up().await.context("the backup"),
        3 => operator.prune().await,
        // Followers would have to keep up with an expiry, and be restarted after a move.
        4 if standby.is_none() => operator.expire().await.context("the expiry"),
        5 if standby.is_none() => operator.move_archive().await.context("the move"),
        _ => {
            let struck =
                standby.filter(|_| scene.one_in(4)).map_or(&operator.site, |it| &it.site).clone();
            let steps = async {
                for _ in 0..2 {
                    let step = STEPS[scene.below(STEPS.len())];
                    operator.take(step).await.with_context(|| format!("{step:?}"))?;
                    scene.pause_up_to(700).await;
                }
                Ok(())
            };
            join(steps, faults::strike(&scene, &struck)).await.0
        }
    }
}
