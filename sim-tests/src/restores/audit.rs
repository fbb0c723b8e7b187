//! Checks an archive without starting a cluster: its restore points, the times between them, and damage to its objects.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;

use anyhow::{Context, ensure};
use waltz_archive::backup::Backup;
use waltz_archive::census::Census;
use waltz_archive::{Archive, Inventory, RestoreTime, RestoreTimeError, State};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::id::Mark;
use waltz_core::time::WallTime;
use waltz_runtime_sim::Latency;

use super::bucket::Folder;
use super::image::Image;
use super::ledger::Expected;
use super::operator::{Operator, Step};
use super::{TIMEOUT, retry};

/// How many objects are lost or damaged in a run, one after the other.
const DAMAGES: usize = 2;

async fn image_at(archive: &Archive, restore_time: RestoreTime) -> anyhow::Result<Image> {
    Image::of_state(State::of(archive, restore_time, &BTreeMap::new()).await?).await
}

/// Does what `waltz archive verify` does.
async fn verify(archive: &Archive, accept_gaps: bool) -> anyhow::Result<()> {
    for finding in Inventory::take(archive).await?.audit(archive, || {}).await? {
        ensure!(!finding.is_failure(accept_gaps), "verification fails: {finding}");
    }
    Ok(())
}

impl Operator {
    pub(super) fn folder(&self) -> &Folder {
        self.site.folder.as_ref().expect("only sites with an archive are restored")
    }

    /// Waits until the newest restore point has all that the idle cluster has. Returns its time.
    pub(super) async fn wait_for_restore_point(&self) -> anyhow::Result<WallTime> {
        let now = self.scene.now();
        let is_current = async || {
            let state =
                State::of(&self.folder().open(), RestoreTime::Newest, &BTreeMap::new()).await?;
            let time = state.time.expect("it is a restore point");
            let image = Image::of_state(state).await?;
            self.ledger.borrow().check(&image, &Expected::within(now..=now)).map(|()| time)
        };
        retry(is_current).await.context("the newest restore point stays behind")
    }

    /// Makes a backup to a slow store while the writers go on, and checks it.
    pub(super) async fn back_up(&mut self) -> anyhow::Result<()> {
        // Retention can only overtake the backup of a log that is not archived.
        self.take(Step::ToggleArchiving).await?;
        self.scene.pause_up_to(3_000).await;
        self.scene.note(format_args!("backs up"));
        self.site.wait_until_served().await?;
        let client = &self.connect().await?;
        let folder = Folder::new(&self.scene, &self.scene.unique("backup"));
        self.scene
            .world
            .store()
            .change_quality(|store| store.latency = Latency::micros(30_000, 200_000));
        let backup = Backup {
            client,
            to: &folder.open(),
            without_archive: self.scene.one_in(2),
            timeout: TIMEOUT,
            progress: &|_, _| {},
        };
        // The backup reads the log `default` first. From then on, nothing may be trimmed that it lacks.
        let starts = RefCell::new(Vec::new());
        let connect = async |name: &str| {
            if name == DEFAULT_LOG {
                let census =
                    retry(async || Census::take(client).await?.context("it is a copy")).await?;
                starts.replace(census.catalog.partitions().map(|(_, one)| one.start).collect());
            }
            self.site.connect(name).await
        };
        backup.create(connect, pending()).await?;
        self.scene.world.calm();
        verify(&folder.open(), false).await?;
        let time = *folder.published().last().context("it has no restore point")?;
        let mut image =
            Image { is_backup: true, ..image_at(&folder.open(), RestoreTime::Newest).await? };
        let mut starts = starts.take().into_iter();
        for (id, log) in &mut image.logs {
            let is_whole = !backup.without_archive && !self.ledger.borrow().logs[id].may_have_gaps;
            for (one, start) in log.partitions.iter_mut().zip(&mut starts) {
                one.left_out = if is_whole { Mark::NONE } else { start };
            }
        }
        self.ledger.borrow().check(&image, &Expected::within(time..=time))
    }

    /// Checks the archive of a lost cluster.
    pub(super) async fn audit(&self) -> anyhow::Result<()> {
        let archive = &self.folder().open();
        let accept_gaps = self.ledger.borrow().may_have_gaps();
        verify(archive, accept_gaps).await?;
        let too_early = State::of(archive, RestoreTime::At(WallTime(1)), &BTreeMap::new()).await;
        let is_refused = matches!(
            too_early,
            Err(RestoreTimeError::TooEarly { .. } | RestoreTimeError::BeforeRestore { .. })
        );
        ensure!(is_refused, "a time before the archive began is not refused");
        let samples = self.samples();
        for expected in &samples {
            let context = || format!("a restore to {expected:?}");
            let image = image_at(archive, RestoreTime::At(*expected.transactions.end()))
                .await
                .with_context(context)?;
            self.ledger.borrow().check(&image, expected).with_context(context)?;
        }
        for _ in 0..DAMAGES {
            self.damage_any_object(&samples).await?;
        }
        Ok(())
    }

    /// The last restore point, a random one, and the times around some changes of logs.
    fn samples(&self) -> Vec<Expected> {
        let points = self.folder().published();
        let before = |time| points.range(..=time).next_back().copied();
        let after = |time| points.range(time..).next().copied();
        let mut times: BTreeSet<_> = points.last().copied().into_iter().collect();
        times.extend(self.scene.pick(&Vec::from_iter(points.iter().copied())));
        let ledger = self.ledger.borrow();
        for (span, shape) in ledger.logs.values().flat_map(|log| &log.changes) {
            let just_before = WallTime(span.start().0.saturating_sub(1));
            let near =
                [before(just_before), Some(just_before), after(*span.end())].into_iter().flatten();
            times.extend(near.filter(|_| shape.is_none() || self.scene.one_in(3)));
        }
        let answered: Vec<_> = ledger.appends.values().map(|append| *append.span.end()).collect();
        times.extend(self.scene.pick(&answered));
        let expected = |time| {
            Some(Expected {
                metadata: before(time)?..=after(time)?,
                ..Expected::within(time..=time)
            })
        };
        times.into_iter().filter_map(expected).collect()
    }

    /// A restore to a published point must know where each partition ended, even if its log was deleted later.
    pub(super) async fn check_ends_are_recorded(&self) -> anyhow::Result<()> {
        for time in self.folder().published() {
            for (id, log) in image_at(&self.folder().open(), RestoreTime::At(time)).await?.logs {
                let is_recorded = log.partitions.iter().all(|one| !one.reports_unproven_end);
                ensure!(is_recorded, "nothing records where log {} ended at {time:?}", id.0);
            }
        }
        Ok(())
    }

    /// Checks the archive of a lost cluster with each of its manifests lost or damaged.
    pub(super) async fn damage_each_manifest(&self) -> anyhow::Result<()> {
        let samples = self.samples();
        for name in self.objects_in("cluster/").await? {
            self.damage(&name, &samples).await?;
        }
        Ok(())
    }

    pub(super) async fn objects_in(&self, folder: &str) -> anyhow::Result<Vec<String>> {
        Ok(self
            .scene
            .world
            .store()
            .list(&format!("{}/{folder}", self.folder().open().url()))
            .await?)
    }

    async fn damage_any_object(&self, samples: &[Expected]) -> anyhow::Result<()> {
        let folder = ["cluster/", "batches/", "partition-", "partition-"][self.scene.below(4)];
        let Some(name) = self.scene.pick(&self.objects_in(folder).await?) else { return Ok(()) };
        self.damage(&name, samples).await
    }

    /// Removes an object or flips a bit in it, checks the archive, and puts the object back.
    async fn damage(&self, name: &str, samples: &[Expected]) -> anyhow::Result<()> {
        let store = self.scene.world.store();
        let intact = store.get(name).await?;
        if self.scene.one_in(3) {
            let mut damaged = intact.to_vec();
            damaged[self.scene.below(intact.len())] ^= 1;
            store.put(name, damaged.into()).await?;
        } else {
            store.remove(name).await?;
        }
        self.check_damaged(samples)
            .await
            .with_context(|| format!("with {name} lost or damaged"))?;
        Ok(store.put(name, intact).await?)
    }

    /// Each restore must be right, or say what is wrong. If one to a restore point fails, so must verification.
    async fn check_damaged(&self, samples: &[Expected]) -> anyhow::Result<()> {
        let archive = &self.folder().open();
        let is_damaged = verify(archive, false).await.is_err();
        for sample in samples {
            let expected =
                Expected { is_damaged: is_damaged || sample.is_between_points(), ..sample.clone() };
            let checked =
                match image_at(archive, RestoreTime::At(*expected.transactions.end())).await {
                    Ok(image) => self.ledger.borrow().check(&image, &expected),
                    Err(_) if is_damaged => Ok(()),
                    Err(error) => Err(error.context("verification passes")),
                };
            checked.with_context(|| format!("a restore to {expected:?}"))?;
        }
        Ok(())
    }
}
