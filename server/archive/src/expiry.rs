//! Retention of the archive itself: removes old restore points, and the old transactions of chosen logs.
//!
//! An expiry writes a manifest for its horizon, which says where each partition begins from now on, and makes that the
//! archive's first manifest. Only then does it remove objects. So an interrupted expiry leaves surplus objects and no
//! gap, and an object that is lost later is still noticed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use waltz_core::cluster::ALL_LOGS;
use waltz_core::id::{LogId, Mark};
use waltz_core::time::WallTime;
use waltz_runtime::Clock;

use crate::{
    Archive, DeletedLog, LogName, Manifest, ManifestLog, ManifestPartition, RestoreTime, State,
    StateLog, StatePartition,
};

/// An expiry that is planned, and has changed nothing yet.
#[derive(Debug)]
pub struct Expiry {
    /// The archive's new first manifest. No earlier time can be restored.
    pub first: Manifest,
    /// The logs that lose their oldest transactions.
    pub shortened: Vec<Shortened>,
    /// The logs that were deleted before the horizon, which are removed entirely.
    pub deleted: Vec<DeletedLog>,
    /// For each folder, the mark up to which objects are removed.
    ends: BTreeMap<LogName, Option<Mark>>,
}

/// What an expiry removes of a log.
#[derive(Debug)]
pub struct Shortened {
    /// The log's number.
    pub id: LogId,
    /// Its name in the newest restore point.
    pub name: String,
    /// How many objects.
    pub objects: usize,
    /// Their bytes.
    pub bytes: u64,
}

impl Archive {
    /// Plans to remove the restore points before a time. The logs named in `shorten`, or all with `*`, also lose their
    /// transactions from before it. Returns `None` if the archive has nothing that old.
    ///
    /// # Errors
    /// When a name is unknown, the archive has moved, the store fails, or that time has a gap and `accept_gap` is not set.
    pub async fn plan_expiry(
        &self,
        before: WallTime,
        shorten: &[String],
        accept_gap: bool,
    ) -> anyhow::Result<Option<Expiry>> {
        self.successor().await?;
        let newest = self.newest_catalog().await?.with_context(|| {
            format!(
                "{} has no restore point; only archives that nodes write can expire",
                self.url()
            )
        })?;
        if let Some(name) = shorten
            .iter()
            .find(|name| *name != ALL_LOGS && newest.logs.iter().all(|log| log.name != **name))
        {
            bail!("the newest restore point of {} has no log {name}", self.url());
        }
        // Nodes may rewrite the manifests of their own times, so the horizon takes another time.
        let listed = self.catalogs().await?;
        let mut times = (0..=before.min(newest.time).0).rev().map(WallTime);
        let is_free = |time: &WallTime| {
            listed.horizon == Some(*time) || *time < newest.time && !listed.times.contains(time)
        };
        let horizon = times.find(is_free).unwrap_or(WallTime(0));
        let Some(previous) = listed.times.range(..=horizon).next_back() else { return Ok(None) };
        let previous = self.catalog(*previous).await?;
        let state = self.state_at_horizon(horizon, accept_gap).await?;
        let mut expiry = Expiry {
            first: first_manifest(&state, horizon, previous),
            shortened: Vec::new(),
            deleted: self.deleted_logs(horizon, Duration::ZERO).await?,
            ends: BTreeMap::new(),
        };
        expiry.deleted.retain(|log| log.deleted <= horizon);
        let mut owned = BTreeSet::new();
        for log in &state.logs {
            // A restored log also names the folders of its original, which has a lower number.
            let own: BTreeSet<_> = log
                .partitions
                .iter()
                .flat_map(folders)
                .filter(|folder| owned.insert(*folder))
                .collect();
            if let Some(now) = newest
                .log(log.id)
                .filter(|now| shorten.iter().any(|name| name == ALL_LOGS || *name == now.name))
            {
                self.shorten(&mut expiry, (log, now), &own).await?;
            }
        }
        Ok(Some(expiry))
    }

    async fn state_at_horizon(&self, horizon: WallTime, accept_gap: bool) -> anyhow::Result<State> {
        let state = State::of(self, RestoreTime::At(horizon), &BTreeMap::new()).await?;
        if let Some(gap) = state.gaps().next().filter(|_| !accept_gap) {
            bail!("{} {gap}: put the missing objects back, or pass --accept-gap", self.url());
        }
        // The new manifest would record an estimated end as certain.
        let is_certain = |one: &StatePartition| !one.is_end_unproven && one.lacks <= one.end.id();
        ensure!(
            state.unlisted.is_empty() && state.partitions().all(is_certain),
            "the archive does not show where every log ended at that time: choose a slightly different time"
        );
        Ok(state)
    }

    async fn shorten(
        &self,
        expiry: &mut Expiry,
        (log, now): (&StateLog, &ManifestLog),
        own: &BTreeSet<LogName>,
    ) -> anyhow::Result<()> {
        let mut shortened = Shortened { id: log.id, name: now.name.clone(), objects: 0, bytes: 0 };
        let first = expiry
            .first
            .logs
            .iter_mut()
            .find(|first| first.id == log.id)
            .expect("it has the state's logs");
        for ((then, now), first) in
            log.partitions.iter().zip(&now.partitions).zip(&mut first.partitions)
        {
            let limit = expirable(then, now);
            for folder in folders(then).filter(|folder| own.contains(folder)) {
                for (object, bytes) in self
                    .pieces(folder)
                    .await?
                    .into_iter()
                    .filter(|(object, _)| limit.includes(object.last))
                {
                    shortened.objects += 1;
                    shortened.bytes += bytes;
                    first.start = first.start.max(object.last.mark());
                    let end = expiry.ends.entry(folder).or_default();
                    *end = Some(object.last.mark()).max(*end);
                }
            }
        }
        expiry.shortened.push(shortened);
        Ok(())
    }

    /// Carries a plan out.
    ///
    /// # Errors
    /// When the store fails. The next expiry removes what is left.
    pub async fn expire(&self, expiry: &Expiry, clock: &Clock) -> anyhow::Result<()> {
        // Only the old manifests name the folders of these logs.
        for log in &expiry.deleted {
            self.prune(log, clock).await?;
        }
        self.begin_with(&expiry.first).await?;
        self.remove_up_to(&expiry.ends, clock).await?;
        self.finish_prunes(clock).await
    }
}

fn folders(one: &StatePartition) -> impl Iterator<Item = LogName> {
    one.chain
        .lineage()
        .names()
        .map(|(creation, _)| LogName { partition: one.id.within_log(), creation })
}

/// The mark up to which a partition may lose transactions. It keeps all that the nodes or a registered consumer
/// still need, and its last transaction, by which a follower recognizes the log.
fn expirable(then: &StatePartition, now: &ManifestPartition) -> Mark {
    let before_last = then.end.id().map_or(Mark::NONE, Mark::before);
    let shared = now.lineage.translated(then.chain.lineage().log(), before_last);
    then.consumers
        .iter()
        .chain(&now.consumers)
        .filter(|(name, _)| !name.starts_with(waltz_core::cluster::kafka::GROUP_PREFIX))
        .map(|(_, mark)| *mark)
        .fold(shared.min(now.start), Mark::min)
}

/// The manifest of a state. It keeps the pruned logs of the manifest before it, so that restores still name them.
fn first_manifest(state: &State, time: WallTime, previous: Manifest) -> Manifest {
    let partition = |one: &StatePartition| ManifestPartition {
        lineage: one.chain.lineage().clone(),
        start: one.start,
        before: one.end,
        after: one.end,
        consumers: one.consumers.clone(),
    };
    let log = |log: &StateLog| ManifestLog {
        id: log.id,
        name: log.name.clone(),
        settings: log.settings.clone(),
        is_exempt: log.is_exempt,
        partitions: log.partitions.iter().map(partition).collect(),
    };
    let logs: BTreeMap<_, _> = previous
        .logs
        .into_iter()
        .chain(state.logs.iter().map(log))
        .map(|log| (log.id, log))
        .collect();
    Manifest {
        time,
        logs: logs.into_values().collect(),
        previous: Some(previous.time).filter(|previous| *previous < time),
        is_kept_point: true,
    }
}
