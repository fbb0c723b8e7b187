//! Cases in which a follower hangs in the middle of a round, and then continues with outdated knowledge.

use std::pin::pin;
use std::time::Duration;

use anyhow::ensure;
use madsim::time::{Instant, timeout};
use waltz_archive::{Archive, Restore};
use waltz_core::cluster::ALL_LOGS_OF_COPY;

use super::bucket::{Lag, SLOW_READ};
use super::cases::busy_cluster;
use super::operator::{Operator, Step};
use super::site::Site;
use super::standby::restore;
use super::{Scene, TIMEOUT};

/// A round reads the newest restore point to see whether it is new, and then a second time to copy it.
const READ_TO_COPY: u32 = 2;
/// Before it renames a log, it checks that the new name is still current.
const READ_BEFORE_RENAME: u32 = 3;

/// An idle cluster, and a copy of it.
struct Pair {
    original: Operator,
    copy: Site,
}

impl Pair {
    async fn start(scene: &Scene) -> anyhow::Result<Self> {
        let original = busy_cluster(scene).await?;
        let mut pair = Self { original, copy: Site::start(scene, 1, false).await? };
        pair.catch_up().await?;
        Ok(pair)
    }

    fn archive(&self) -> Archive {
        self.original.folder().open()
    }

    async fn follower(&self) -> anyhow::Result<Restore<'static>> {
        let mut follower = restore(self.copy.connect(ALL_LOGS_OF_COPY).await?, false);
        follower.begin_following(&self.archive()).await?;
        Ok(follower)
    }

    /// Stops the writers, and lets a new follower copy all that the original has.
    async fn catch_up(&mut self) -> anyhow::Result<()> {
        self.original.stop_writers().await;
        self.original.wait_for_restore_point().await?;
        self.follower().await?.follow(&self.archive()).await.map(drop)
    }

    /// Opens the copy, compares it with the original's history, and returns its operator.
    async fn take_over(&mut self) -> anyhow::Result<Operator> {
        self.original.lose_site();
        let now = self.original.scene.now();
        let restore = restore(self.copy.connect(ALL_LOGS_OF_COPY).await?, false);
        restore.take_over(&self.archive()).await?;
        self.original.hand_over(self.copy.clone(), now..=now).await
    }

    /// Runs `meanwhile` while a follower hangs in its `read`th read of the newest restore point. Also returns how long
    /// the rest of that follower's round takes.
    async fn while_follower_hangs<T>(
        &mut self,
        read: u32,
        meanwhile: impl AsyncFnOnce(&mut Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<(T, Duration)> {
        let archive = self.original.folder().open_with_lag(&self.original.scene, Lag::Reads);
        let mut follower = self.follower().await?;
        let mut round = pin!(follower.follow(&archive));
        let ended = timeout(read * SLOW_READ - SLOW_READ / 2, &mut round).await;
        ensure!(ended.is_err(), "the round has ended before read {read}: {ended:?}");
        let result = meanwhile(self).await?;
        let resumed = Instant::now();
        // An outdated round may fail.
        drop(round.await);
        Ok((result, resumed.elapsed()))
    }
}

pub(super) async fn race_to_rename(scene: &Scene) -> anyhow::Result<()> {
    let mut pair = Pair::start(scene).await?;
    pair.original.take(Step::Rename).await?;
    pair.original.wait_for_restore_point().await?;
    let ((), rest) = pair.while_follower_hangs(READ_BEFORE_RENAME, Pair::catch_up).await?;
    ensure!(rest < TIMEOUT, "a follower waits {rest:?} for a log that another one has renamed");
    pair.take_over().await.map(drop)
}

pub(super) async fn race_to_create(scene: &Scene) -> anyhow::Result<()> {
    let mut pair = Pair::start(scene).await?;
    let create = async |pair: &mut Pair| {
        pair.original.take(Step::Create).await?;
        pair.catch_up().await
    };
    pair.while_follower_hangs(READ_TO_COPY, create).await?;
    pair.take_over().await.map(drop)
}

pub(super) async fn race_with_takeover(scene: &Scene) -> anyhow::Result<()> {
    let mut pair = Pair::start(scene).await?;
    let take_over = async |pair: &mut Pair| {
        let mut operator = pair.take_over().await?;
        operator.take(Step::Create).await?;
        operator.stop_writers().await;
        Ok(operator)
    };
    let (operator, _) = pair.while_follower_hangs(READ_TO_COPY, take_over).await?;
    operator.check_cluster().await
}
