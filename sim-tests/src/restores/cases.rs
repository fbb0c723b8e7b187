//! Short runs that go straight to one situation (`--set case=NAME`), which the random steps of the other
//! scenarios reach only rarely. The seed still decides all timing.

use std::time::Duration;

use anyhow::ensure;
use clap::ValueEnum;
use madsim::time::sleep;

use super::operator::{Operator, Step};
use super::site::Site;
use super::standby::Standby;
use super::{STORE_SETTLES, Scene, conflicts, followers, product, workers};

/// Within this time the writers append, the nodes archive that, and an age limit trims it.
const WRITING: Duration = Duration::from_secs(2);

/// A situation that a run goes straight to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Case {
    /// A partition is recovered by force right after an append.
    Fork,
    /// A backup races with retention.
    Backup,
    /// A restored log is deleted and pruned while its original exists.
    Prune,
    /// A busy log and an idle one are deleted. Then each manifest is lost or damaged in turn.
    Deletions,
    /// The cluster is lost as soon as a compaction has removed a batch.
    Compaction,
    /// A log with an age limit is restored into a new cluster.
    Restore,
    /// A log that a standby follows is excluded from archiving.
    Exclusion,
    /// A standby takes over from a cluster whose applications still append, while its followers stay ahead.
    Takeover,
    /// A follower hangs while another one renames a log.
    RivalRename,
    /// A follower hangs while another one creates a log.
    RivalCreate,
    /// A follower hangs while its cluster takes over and gets a new log.
    LeftoverFollower,
    /// An append conflicts with a transaction that can't be read.
    UnreadableConflict,
    /// A job's result arrives after its process was evicted.
    LateResult,
    /// A process with a worker's earlier definition starts again.
    OldRelease,
    /// A worker first runs in a partition after its definition has changed in another one.
    LatePartition,
    /// A log of the application is deleted before the nodes have reached the store.
    LateStore,
    /// The application's archive is moved.
    MoveArchive,
    /// The application's log of erasures expires, and is deleted and restored.
    ForgetErasures,
    /// The application's cluster loses its metadata.
    LoseMetadata,
    /// The application's cluster loses two of its three nodes.
    LoseMajority,
    /// A log is deleted while it is written and a fault strikes.
    DeleteBusyLog,
}

impl Case {
    /// Its name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("no case is hidden").get_name().to_owned()
    }

    /// Returns the promise that the case checks, and the result.
    pub(super) async fn perform(self, scene: &Scene) -> (u32, anyhow::Result<()>) {
        let product = async |step| (12, Box::pin(product::perform_only(scene, step)).await);
        match self {
            Self::Fork => (11, fork(scene).await),
            Self::Backup => (11, back_up(scene).await),
            Self::Prune => (11, prune(scene).await),
            Self::Deletions => (11, delete_logs(scene).await),
            Self::Compaction => (11, interrupt_compaction(scene).await),
            Self::Restore => (11, restore(scene).await),
            Self::Exclusion => (11, exclude(scene).await),
            Self::Takeover => (11, take_over(scene).await),
            Self::RivalRename => (11, followers::race_to_rename(scene).await),
            Self::RivalCreate => (11, followers::race_to_create(scene).await),
            Self::LeftoverFollower => (11, followers::race_with_takeover(scene).await),
            Self::UnreadableConflict => (6, conflicts::perform(scene).await),
            Self::LateResult => (12, workers::delay_result(scene).await),
            Self::OldRelease => (12, workers::restart_old_release(scene).await),
            Self::LatePartition => (12, workers::open_partition_late(scene).await),
            Self::LateStore => (12, product::perform_late_start(scene).await),
            Self::MoveArchive => product(product::Step::MoveArchive).await,
            Self::ForgetErasures => product(product::Step::ForgetErasures).await,
            Self::LoseMetadata => product(product::Step::LoseMetadata).await,
            Self::LoseMajority => product(product::Step::LoseMajority).await,
            Self::DeleteBusyLog => product(product::Step::DeleteBusyLog).await,
        }
    }
}

/// Starts one node with an archive and a named log with an age limit, and lets writers append to all logs.
pub(super) async fn busy_cluster(scene: &Scene) -> anyhow::Result<Operator> {
    let mut operator = Operator::of_new_cluster(scene, 1).await?;
    operator.wait_for_restore_point().await?;
    operator.take(Step::Create).await?;
    sleep(WRITING).await;
    Ok(operator)
}

/// Loses the cluster once its archive is complete, and checks the archive.
async fn lose_and_audit(operator: &mut Operator) -> anyhow::Result<()> {
    operator.stop_writers().await;
    operator.wait_for_restore_point().await?;
    operator.lose_site();
    operator.audit().await
}

async fn fork(scene: &Scene) -> anyhow::Result<()> {
    let mut operator = Operator::of_new_cluster(scene, 3).await?;
    operator.start_writers().await?;
    sleep(WRITING).await;
    // The survivor then has an archived transaction that it does not know to be committed.
    operator.stop_writers().await;
    operator.fork().await?;
    sleep(WRITING).await;
    lose_and_audit(&mut operator).await
}

async fn back_up(scene: &Scene) -> anyhow::Result<()> {
    busy_cluster(scene).await?.back_up().await
}

async fn prune(scene: &Scene) -> anyhow::Result<()> {
    let mut operator = busy_cluster(scene).await?;
    operator.restore_and_delete_log().await?;
    operator.prune().await?;
    lose_and_audit(&mut operator).await
}

async fn delete_logs(scene: &Scene) -> anyhow::Result<()> {
    let mut operator = busy_cluster(scene).await?;
    for step in [Step::Create, Step::Delete] {
        scene.pause_up_to(1_500).await;
        operator.take(step).await?;
    }
    // Only the last restore point of the other log records where that log ends.
    sleep(WRITING).await;
    operator.stop_writers().await;
    operator.wait_for_restore_point().await?;
    operator.take(Step::Delete).await?;
    lose_and_audit(&mut operator).await?;
    operator.check_ends_are_recorded().await?;
    operator.damage_each_manifest().await
}

async fn interrupt_compaction(scene: &Scene) -> anyhow::Result<()> {
    let mut operator = busy_cluster(scene).await?;
    let store = scene.world.store();
    let end = scene.world.now() + 60 * WRITING;
    // A compaction may just have removed all batches.
    if let Some(batch) = operator.objects_in("batches/").await?.pop() {
        while store.get(&batch).await.is_ok() {
            ensure!(scene.world.now() < end, "{batch} is never compacted");
        }
    }
    operator.lose_site();
    sleep(STORE_SETTLES).await;
    operator.audit().await
}

async fn restore(scene: &Scene) -> anyhow::Result<()> {
    let mut operator = busy_cluster(scene).await?;
    operator.stop_writers().await;
    operator.folder().forget_before(operator.wait_for_restore_point().await?);
    operator.lose_site();
    operator.restore_into(Site::start(scene, 1, false).await?).await.map(drop)
}

async fn followed_cluster(scene: &Scene) -> anyhow::Result<(Operator, Standby)> {
    let operator = busy_cluster(scene).await?;
    let site = Site::start(scene, 1, false).await?;
    let standby = Standby::start(scene, site, &operator.folder().open());
    sleep(WRITING).await;
    Ok((operator, standby))
}

async fn take_over(scene: &Scene) -> anyhow::Result<()> {
    let (mut operator, standby) = followed_cluster(scene).await?;
    standby.take_over_running(&mut operator).await.map(drop)
}

async fn exclude(scene: &Scene) -> anyhow::Result<()> {
    let (mut operator, standby) = followed_cluster(scene).await?;
    operator.take(Step::ToggleArchiving).await?;
    sleep(WRITING).await;
    lose_and_audit(&mut operator).await?;
    standby.take_over(&operator).await.map(drop)
}
