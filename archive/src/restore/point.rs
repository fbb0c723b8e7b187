//! The state of a cluster at a moment, as its archive has it: which logs there were, and where each partition ended.
//!
//! A partition ends with the last record that its server had numbered by then. What that record was computed from
//! was committed earlier, in whichever partition. So a state has the cause of everything in it, as far as the clocks
//! of servers agree.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use thiserror::Error;
use waltz_core::id::{LogId, Mark, PartitionId, TransactionId};
use waltz_core::lineage::Lineage;
use waltz_core::membership::LogSettings;
use waltz_core::planted::PlantedBug;
use waltz_core::time::WallTime;

use crate::BACKUP_CONSUMER;
use crate::error::ArchiveError;
use crate::manifest::{Catalog, CatalogLog, CatalogPartition};
use crate::read::chain::Chain;
use crate::store::Archive;

/// So many partitions are looked up at a time.
pub(crate) const AT_ONCE: usize = 8;

/// Which state is wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// The last one of which the archive has every transaction.
    Newest,
    /// An earlier one.
    At(WallTime),
    /// Each partition as far as the archive has it. That is no state which the cluster ever had.
    Everything,
}

/// Why an archive can't tell a state.
#[derive(Debug, Error)]
pub enum MomentError {
    /// It can't be read.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// Nobody has written a catalog of which it has every transaction.
    #[error(
        "it has no complete catalog of a cluster: nodes with archive.keep write one within archive.lag, \
         and `waltz backup create` does at its end"
    )]
    NoCatalog,
    /// The moment is after the newest one.
    #[error("that moment is not in the archive yet")]
    TooLate {
        /// The newest one.
        newest: WallTime,
    },
    /// The time is before the first restore point, and the archive has no transaction that old.
    #[error("that time is before the archive began")]
    TooEarly {
        /// The first restore point.
        first: WallTime,
    },
    /// The archive's cluster was itself restored after that time. Only its original's archive knows the logs of then.
    #[error("that time is before the archive's cluster was restored")]
    BeforeRestore {
        /// The first restore point of the restored cluster.
        first: WallTime,
    },
}

/// A cluster at a moment.
#[derive(Debug)]
pub struct State {
    /// The moment, if it is one.
    pub time: Option<WallTime>,
    /// Its logs, ascending.
    pub logs: Vec<StateLog>,
    /// The names of those that were deleted later, and removed from the archive.
    pub pruned: Vec<String>,
    /// The first restore point, if the time is before it. The state then has only logs that still existed at that point.
    pub before_first: Option<WallTime>,
    /// When the consumer marks were recorded, if they may have moved between then and the state's time.
    pub marks_time: Option<WallTime>,
}

/// A log at a moment.
#[derive(Debug)]
pub struct StateLog {
    /// Its number.
    pub id: LogId,
    /// Its name.
    pub name: String,
    /// Its settings.
    pub settings: LogSettings,
    /// Whether the nodes left it out of the archive.
    pub is_exempt: bool,
    /// Its partitions, from 0 on.
    pub partitions: Vec<StatePartition>,
}

/// A partition at a moment.
#[derive(Debug)]
pub struct StatePartition {
    /// The partition.
    pub id: PartitionId,
    /// Its pieces.
    pub chain: Chain,
    /// The archive has every record after this mark, up to the end.
    pub start: Mark,
    /// Its last record.
    pub end: Mark,
    /// A record that the archive should have, and lacks. Then the start or the end is not what it was.
    pub lacks: Option<TransactionId>,
    /// Whether nothing shows that `end` is the last transaction of that time. That can happen between the last
    /// restore point of a log and its deletion, fork or exclusion from archiving.
    pub is_end_unproven: bool,
    /// What its consumers had applied by then, for certain.
    pub consumers: BTreeMap<String, Mark>,
}

/// The catalogs that tell of a moment.
struct Around<'a> {
    archive: &'a Archive,
    time: WallTime,
    /// The last one up to the moment.
    then: Option<Catalog>,
    /// The first one after it.
    next: Option<Catalog>,
    /// The archive has every transaction of this one, which is not before the moment.
    complete: Option<Catalog>,
    /// The times of the catalogs beside the newest one. They are not listed for the newest state.
    times: BTreeSet<WallTime>,
    copied: &'a BTreeMap<PartitionId, Mark>,
}

impl State {
    /// Looks a state up. Of partitions that are `copied` up to some mark, only what follows is looked at.
    ///
    /// # Errors
    /// When the archive can't be read, or does not have that moment.
    pub async fn of(
        archive: &Archive,
        moment: Moment,
        copied: &BTreeMap<PartitionId, Mark>,
    ) -> Result<Self, MomentError> {
        let (around, pruned) = Around::read(archive, moment, copied).await?;
        let time = (moment != Moment::Everything).then_some(around.time);
        let checks_time = !archive.planted.has(PlantedBug::RestoreBeforeArchive);
        if checks_time {
            around.check_not_before_restore().await?;
        }
        let (before_first, marks_time) = match (&around.then, &around.next) {
            (None, next) => (next.as_ref().map(|next| next.time), None),
            (Some(then), Some(next)) if then.time < around.time => {
                (None, next.has_moved_consumers(then).then_some(then.time))
            }
            (Some(_), _) => (None, None),
        };
        let mut state =
            Self { time, logs: Vec::new(), pruned: Vec::new(), before_first, marks_time };
        let catalogs = around.next.iter().chain(&around.then);
        let logs: BTreeMap<_, _> = catalogs.flat_map(|it| &it.logs).map(|it| (it.id, it)).collect();
        for log in logs.into_values() {
            let found = around.log(log).await?;
            match pruned.contains(&log.id) && around.is_pruned(log, found.as_ref()).await? {
                true => state.pruned.push(log.name.clone()),
                false => state.logs.extend(found),
            }
        }
        if let Some(first) = before_first.filter(|_| checks_time)
            && state.partitions().all(|one| one.end == Mark::NONE)
        {
            return Err(MomentError::TooEarly { first });
        }
        state.excuse_old_trims(archive).await?;
        for one in state.logs.iter_mut().flat_map(|log| &mut log.partitions) {
            one.end_before_lost_tail(copied.get(&one.id).copied().unwrap_or(Mark::NONE));
        }
        Ok(state)
    }

    /// All partitions, ascending.
    pub fn partitions(&self) -> impl Iterator<Item = &StatePartition> {
        self.logs.iter().flat_map(|log| &log.partitions)
    }

    /// What was trimmed before the first catalog is not missed. Nor is what a restored partition began without,
    /// although earlier catalogs tell of the empty cluster that it was restored into.
    async fn excuse_old_trims(&mut self, archive: &Archive) -> Result<(), ArchiveError> {
        let partitions = self.logs.iter_mut().flat_map(|log| &mut log.partitions);
        // Each with the name that its log had while it was empty.
        let mut open: Vec<_> =
            partitions.filter(|one| one.lacks.is_some()).map(|one| (one, None)).collect();
        if open.is_empty() {
            return Ok(());
        }
        for (index, time) in archive.catalogs().await?.times.into_iter().enumerate() {
            let catalog = archive.catalog(time).await?;
            open.retain_mut(|(one, name)| {
                let listed = catalog.partition(one.id);
                let Some(first) = listed.filter(|listed| listed.after > Mark::NONE) else {
                    *name = listed.map(|empty| empty.lineage.log());
                    return has_past(one.chain.lineage());
                };
                // A restore gives a log former names. A fork gives it a new one, too.
                let is_renamed = name.is_some_and(|name| name != first.lineage.log());
                if index == 0 || has_past(&first.lineage) && !is_renamed {
                    one.lacks.take_if(|id| first.start.includes(*id) && one.end.includes(*id));
                }
                false
            });
            if open.is_empty() {
                break;
            }
        }
        Ok(())
    }
}

impl<'a> Around<'a> {
    /// Also tells which logs were pruned.
    async fn read(
        archive: &'a Archive,
        moment: Moment,
        copied: &'a BTreeMap<PartitionId, Mark>,
    ) -> Result<(Self, Vec<LogId>), MomentError> {
        let (newest, is_damaged) = match archive.newest_catalog().await {
            Err(error @ ArchiveError::Damaged { .. }) if moment != Moment::Newest => {
                tracing::warn!(
                    "{error}; the other manifests are used. They don't say how far the archive is \
                     complete, so the latest transactions may be missing without notice"
                );
                (None, true)
            }
            read => (read?, false),
        };
        let time = match (moment, &newest) {
            (Moment::Everything, _) => WallTime(u64::MAX),
            (Moment::At(time), None) if is_damaged => time,
            (_, None) => return Err(MomentError::NoCatalog),
            (Moment::Newest, Some(newest)) => newest.time,
            (Moment::At(time), Some(newest)) if time <= newest.time => time,
            (Moment::At(_), Some(newest)) => {
                return Err(MomentError::TooLate { newest: newest.time });
            }
        };
        let complete = newest.clone().filter(|newest| newest.time >= time);
        let times = BTreeSet::new();
        let mut around = Self { archive, time, then: None, next: None, complete, times, copied };
        if moment == Moment::Newest {
            return Ok((Self { then: newest, ..around }, Vec::new()));
        }
        let mut catalogs = archive.catalogs().await?;
        around.times.clone_from(&catalogs.times);
        catalogs.times.extend(newest.as_ref().map(|newest| newest.time));
        let read = async |time: Option<&WallTime>| match (time, &newest) {
            (Some(time), Some(newest)) if *time == newest.time => Ok(Some(newest.clone())),
            (Some(time), _) => archive.catalog(*time).await.map(Some),
            (None, _) => Ok(None),
        };
        around.then = read(catalogs.times.range(..=time).next_back()).await?;
        around.next = read(catalogs.times.iter().find(|other| **other > time)).await?;
        if around.then.is_none() && around.next.is_none() {
            return Err(MomentError::NoCatalog);
        }
        Ok((around, catalogs.pruned.into_iter().collect()))
    }

    /// Nodes write catalogs of the empty cluster that a restore begins with, and none during the restore. These say
    /// nothing about the logs of their time, although the restored transactions are that old.
    async fn check_not_before_restore(&self) -> Result<(), MomentError> {
        let Some(empty) = self.then.as_ref().or(self.next.as_ref()).filter(|it| is_empty(it))
        else {
            return Ok(());
        };
        let own = &empty.logs[0].partitions[0].lineage;
        for time in self.times.iter().filter(|time| **time > empty.time) {
            let later = self.archive.catalog(*time).await?;
            if !is_empty(&later) {
                // A restore gives a log former names. A fork gives it a new one, too.
                let lineage = &later.logs[0].partitions[0].lineage;
                return match has_past(lineage) && lineage.log() == own.log() {
                    true => Err(MomentError::BeforeRestore { first: later.time }),
                    false => Ok(()),
                };
            }
        }
        Ok(())
    }

    /// Whether the marker `pruned-N` of a log's number means this log. A cluster that goes on in the folder of another
    /// one gives the same numbers to other logs.
    async fn is_pruned(
        &self,
        log: &CatalogLog,
        found: Option<&StateLog>,
    ) -> Result<bool, ArchiveError> {
        let latest = self.complete.as_ref().or(self.then.as_ref());
        if latest.and_then(|it| it.log(log.id)).is_some_and(|latest| is_same_log(latest, log)) {
            return Ok(false);
        }
        let partitions = found.map_or(&[][..], |found| &found.partitions);
        if partitions.iter().all(|one| one.chain.objects.end() == Mark::NONE)
            || partitions.iter().any(|one| one.lacks.is_some())
        {
            return Ok(true);
        }
        // It has objects. An interrupted prune has left them, unless another log has had the number.
        for time in &self.times {
            let catalog = self.archive.catalog(*time).await?;
            if catalog.log(log.id).is_some_and(|other| !is_same_log(other, log)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// What was made between two catalogs is there if it has a record by then.
    async fn log(&self, log: &CatalogLog) -> Result<Option<StateLog>, ArchiveError> {
        let count =
            |catalog: &Option<Catalog>| Some(catalog.as_ref()?.log(log.id)?.partitions.len());
        let (then, next) = (count(&self.then), count(&self.next));
        let ids = (0..then.max(next).unwrap_or(0) as u32).map(|it| PartitionId::of(log.id, it));
        let looked_up = stream::iter(ids).map(|id| self.partition(id)).buffered(AT_ONCE);
        let mut partitions: Vec<_> = looked_up.try_collect().await?;
        let certain = then.or(next.filter(|_| log.id == LogId::DEFAULT)).unwrap_or(0);
        if partitions[certain..].iter().all(|one| one.end == Mark::NONE && one.lacks.is_none()) {
            partitions.truncate(certain);
        }
        let (id, name, settings) = (log.id, log.name.clone(), log.settings.clone());
        let is_exempt = log.is_exempt;
        Ok((!partitions.is_empty()).then_some(StateLog {
            id,
            name,
            settings,
            is_exempt,
            partitions,
        }))
    }

    /// Where the log has forked between two catalogs, the one with the later record was the log at the moment.
    async fn partition(&self, id: PartitionId) -> Result<StatePartition, ArchiveError> {
        let [then, next] = [&self.then, &self.next].map(|it| it.as_ref()?.partition(id));
        let newer = next.or(then).expect("one of the catalogs has it");
        let (state, time) = self.as_named(id, newer, then).await?;
        let Some(older) = then.filter(|then| then.lineage.log() != newer.lineage.log()) else {
            return Ok(state);
        };
        let (former, former_time) = self.as_named(id, older, then).await?;
        Ok(if former_time >= time && former.lacks.is_none() { former } else { state })
    }

    /// A partition under the names that one catalog has for it, and the time of its last record if that was read.
    async fn as_named(
        &self,
        id: PartitionId,
        named: &CatalogPartition,
        then: Option<&CatalogPartition>,
    ) -> Result<(StatePartition, Option<WallTime>), ArchiveError> {
        let lineage = &named.lineage;
        let known = |then: &CatalogPartition, mark| lineage.translated(then.lineage.log(), mark);
        let least = then.map_or(Mark::NONE, |then| known(then, then.before));
        // A log that was left out of the archive later has no end there.
        let is_exempt = |catalog: &Catalog| catalog.log(id.log()).is_some_and(|log| log.is_exempt);
        let was_exempt = self.then.iter().chain(&self.next).find(|it| it.log(id.log()).is_some());
        let was_exempt = was_exempt.is_some_and(is_exempt);
        let complete = self.complete.as_ref().filter(|it| was_exempt || !is_exempt(it));
        let complete = complete.and_then(|complete| complete.partition(id));
        let is_same =
            |it: &&CatalogPartition| it.lineage.log() == lineage.log() && it.after >= least;
        let most = complete.filter(is_same).map(|it| it.after);
        let copied = self.copied.get(&id).copied().unwrap_or(Mark::NONE);
        let mut chain = Chain::new(self.archive, id, lineage);
        let is_known = most == Some(least);
        if !is_known || least > copied {
            chain.list(copied.next()).await?;
        }
        let (found, time) = if is_known { (least, None) } else { chain.last_by(self.time).await? };
        let end = found.max(least).min(most.unwrap_or(found.max(least)));
        let start = if end <= copied { end } else { chain.objects.whole_after(end) };
        // Only the next record can tell that it is after the moment.
        let may_go_on = end < most.unwrap_or(chain.objects.end()) && !chain.objects.has(end.next());
        let lacks =
            if may_go_on { Some(end.next()) } else { start.id().filter(|_| start > copied) };
        let consumers = then.into_iter().flat_map(|then| {
            then.consumers
                .iter()
                .filter(|(name, _)| *name != BACKUP_CONSUMER)
                .map(move |(name, mark)| (name.clone(), known(then, *mark).min(end)))
        });
        Ok((
            StatePartition {
                id,
                chain,
                start,
                end,
                lacks,
                is_end_unproven: false,
                consumers: consumers.collect(),
            },
            time,
        ))
    }
}

/// Whether a log has forked, or was restored.
fn has_past(lineage: &Lineage) -> bool {
    lineage.names().count() > 1
}

/// Whether a cluster is as a restore needs it: new, and without logs or transactions.
fn is_empty(catalog: &Catalog) -> bool {
    catalog.logs.len() == 1
        && catalog.partitions().all(|(_, one)| one.after == Mark::NONE && !has_past(&one.lineage))
}

/// Whether two logs of one number are the same log, or one has forked or was restored from the other.
fn is_same_log(one: &CatalogLog, other: &CatalogLog) -> bool {
    let [one, other] = [one, other].map(|log| &log.partitions[0].lineage);
    one.names().any(|(name, _)| other.names().any(|(known, _)| known == name))
}
