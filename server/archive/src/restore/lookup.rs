//! Finds each partition's last transaction at the target time of a restore. The manifests before and after that time
//! bound the search, and the times of the archived records decide it.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use waltz_core::id::{LogId, Mark, PartitionId};
use waltz_core::log::lineage::Lineage;
use waltz_core::time::WallTime;

use super::point::{AT_ONCE, RestoreTime, RestoreTimeError, StateLog, StatePartition};
use crate::error::ArchiveError;
use crate::manifest::{Manifest, ManifestLog, ManifestPartition};
use crate::planted::ArchiveBug;
use crate::read::chain::{Chain, first_time};
use crate::store::Archive;
use crate::{ArchiveObject, BACKUP_CONSUMER, LogName, ObjectSource};

/// The manifests before and after the requested time.
pub(super) struct Around<'a> {
    archive: &'a Archive,
    pub(super) time: WallTime,
    /// The last manifest up to the requested time.
    pub(super) then: Option<Manifest>,
    /// The first one after it, unless `then` is of that very time.
    pub(super) next: Option<Manifest>,
    /// A restore point that is not before the requested time.
    complete: Option<Manifest>,
    /// The times of the manifests beside the newest one. They are not listed for the newest state.
    times: BTreeSet<WallTime>,
    /// The error of `newest.catalog`, if it is damaged.
    pub(super) damaged_newest: Option<String>,
    pub(super) copied: &'a BTreeMap<PartitionId, Mark>,
}

impl<'a> Around<'a> {
    /// Also tells which logs were pruned.
    pub(super) async fn read(
        archive: &'a Archive,
        restore_time: RestoreTime,
        copied: &'a BTreeMap<PartitionId, Mark>,
    ) -> Result<(Self, Vec<LogId>), RestoreTimeError> {
        let (newest, damaged_newest) = match archive.newest_catalog().await {
            Err(error @ ArchiveError::Damaged { .. }) if restore_time != RestoreTime::Newest => {
                (None, Some(error.to_string()))
            }
            read => (read?, None),
        };
        let time = match (restore_time, &newest) {
            (RestoreTime::Everything, _) => WallTime(u64::MAX),
            (RestoreTime::At(time), None) if damaged_newest.is_some() => time,
            (_, None) => return Err(RestoreTimeError::NoCatalog),
            (RestoreTime::Newest, Some(newest)) => newest.time,
            (RestoreTime::At(time), Some(newest)) if time <= newest.time => time,
            (RestoreTime::At(_), Some(newest)) => {
                return Err(RestoreTimeError::TooLate { newest: newest.time });
            }
        };
        let complete = newest.clone().filter(|newest| newest.time >= time);
        let times = BTreeSet::new();
        let mut around =
            Self { archive, time, then: None, next: None, complete, times, damaged_newest, copied };
        if restore_time == RestoreTime::Newest {
            return Ok((Self { then: newest, ..around }, Vec::new()));
        }
        let mut manifests = archive.catalogs().await?;
        if let Some(first) = manifests.horizon.filter(|first| time < *first) {
            return Err(RestoreTimeError::TooEarly { first });
        }
        around.times.clone_from(&manifests.times);
        manifests.times.extend(newest.as_ref().map(|newest| newest.time));
        let read = async |time: Option<&WallTime>| match (time, &newest) {
            (Some(time), Some(newest)) if *time == newest.time => Ok(Some(newest.clone())),
            (Some(time), _) => archive.catalog(*time).await.map(Some),
            (None, _) => Ok(None),
        };
        around.then = read(manifests.times.range(..=time).next_back()).await?;
        let then = around.then.as_ref().map(|then| then.time);
        let mut next =
            manifests.times.iter().copied().find(|other| *other > time && then != Some(time));
        // Each manifest names its predecessor. One that is not listed is read by its name, which fails if it is lost.
        while let Some(found) = read(next.as_ref()).await? {
            let is_unlisted =
                |previous: &WallTime| then < Some(*previous) && Some(*previous) < next;
            next = found
                .previous
                .filter(is_unlisted)
                .filter(|_| !archive.planted.has(ArchiveBug::SkipLostManifest));
            if found.time <= time {
                around.then = Some(found);
                break;
            }
            around.next = Some(found);
        }
        if around.then.is_none() && around.next.is_none() {
            return Err(RestoreTimeError::NoCatalog);
        }
        Ok((around, manifests.pruned.into_iter().collect()))
    }

    /// For all transactions that the archive has of a manifest's logs.
    pub(super) fn after(
        archive: &'a Archive,
        last: Manifest,
        copied: &'a BTreeMap<PartitionId, Mark>,
    ) -> Self {
        Self {
            archive,
            time: WallTime(u64::MAX),
            then: Some(last),
            next: None,
            complete: None,
            times: BTreeSet::new(),
            damaged_newest: None,
            copied,
        }
    }

    /// Nodes write manifests of the empty cluster that a restore begins with, and none during the restore. These say
    /// nothing about the logs of their time, although the restored transactions are that old.
    pub(super) async fn check_not_before_restore(&self) -> Result<(), RestoreTimeError> {
        let Some(empty) = self.then.as_ref().or(self.next.as_ref()).filter(|it| is_empty(it))
        else {
            return Ok(());
        };
        let own = &empty.logs[0].partitions[0].lineage;
        for time in self.times.iter().filter(|time| **time > empty.time) {
            let later = self.archive.catalog(*time).await?;
            if !is_empty(&later) {
                // A restore adds earlier identities to a log's lineage. A fork also gives the log a new identity.
                let lineage = &later.logs[0].partitions[0].lineage;
                return match has_past(lineage) && lineage.log() == own.log() {
                    true => Err(RestoreTimeError::BeforeRestore { first: later.time }),
                    false => Ok(()),
                };
            }
        }
        Ok(())
    }

    /// Whether the marker `pruned-N` of a log's number means this log. A cluster that goes on in the folder of another
    /// one gives the same numbers to other logs.
    pub(super) async fn is_pruned(
        &self,
        log: &ManifestLog,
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
            let manifest = self.archive.catalog(*time).await?;
            if manifest.log(log.id).is_some_and(|other| !is_same_log(other, log)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The folders that may have been in use at the time, and that neither manifest names.
    pub(super) async fn unlisted(&self) -> Result<Vec<LogName>, ArchiveError> {
        let Some(then) = self.then.as_ref().filter(|then| then.time < self.time) else {
            return Ok(Vec::new());
        };
        let mut folders = self.archive.logs().await?;
        let mut unlisted = Vec::new();
        for (id, one) in
            self.next.iter().chain(&self.complete).chain([then]).flat_map(Manifest::partitions)
        {
            for (creation, _) in one.lineage.names() {
                folders.remove(&LogName { partition: id.within_log(), creation });
            }
        }
        for (folder, objects) in folders {
            let (Some(first), Some(last)) = (objects.keys().next(), objects.keys().next_back())
            else {
                continue;
            };
            match self.was_in_use(then.time, folder, (*first, *last)).await {
                Err(error) if error.is_of_object() => {}
                was_in_use => unlisted.extend(was_in_use?.then_some(folder)),
            }
        }
        Ok(unlisted)
    }

    /// The folders of partitions that were added after `then`, and were gone again by the next manifest.
    pub(super) async fn unlisted_until_next(mut self) -> Result<Vec<LogName>, ArchiveError> {
        let then = self.then.as_ref().map(|then| then.time);
        if let Some(next) =
            self.archive.catalogs().await?.times.into_iter().find(|time| Some(*time) > then)
        {
            (self.time, self.next) = (next, Some(self.archive.catalog(next).await?));
        }
        self.unlisted().await
    }

    /// Whether a folder has a transaction up to the time, and one between the two manifests.
    async fn was_in_use(
        &self,
        then: WallTime,
        folder: LogName,
        (first, last): (ArchiveObject, ArchiveObject),
    ) -> Result<bool, ArchiveError> {
        let begun = first_time(self.archive, folder, first).await?;
        if begun >= Some(then) {
            return Ok(begun <= Some(self.time));
        }
        // A restored log begins with old transactions.
        let ended = self.archive.read(folder, last).await?.time(last.last);
        Ok(ended >= Some(then) && self.next.as_ref().is_none_or(|next| ended <= Some(next.time)))
    }

    /// A log that was created between two manifests is included if it had a record by the requested time.
    pub(super) async fn log(&self, log: &ManifestLog) -> Result<Option<StateLog>, ArchiveError> {
        let count =
            |manifest: &Option<Manifest>| Some(manifest.as_ref()?.log(log.id)?.partitions.len());
        let then = count(&self.then);
        let next = count(&self.next);
        let ids = (0..then.max(next).unwrap_or(0) as u32).map(|it| PartitionId::of(log.id, it));
        let looked_up = stream::iter(ids).map(|id| self.partition(id)).buffered(AT_ONCE);
        let mut partitions: Vec<_> = looked_up.try_collect().await?;
        let certain = then.or(next.filter(|_| log.id == LogId::DEFAULT)).unwrap_or(0);
        if partitions[certain..].iter().all(|one| one.end == Mark::NONE && one.lacks.is_none()) {
            partitions.truncate(certain);
        }
        if then.is_none() && self.is_restored_later(&mut partitions).await? {
            return Ok(None);
        }
        let id = log.id;
        let name = log.name.clone();
        let settings = log.settings.clone();
        let is_exempt = log.is_exempt;
        Ok((!partitions.is_empty()).then_some(StateLog {
            id,
            name,
            settings,
            is_exempt,
            partitions,
        }))
    }

    /// A log that was restored between two manifests has old transactions, which don't show that it existed yet.
    async fn is_restored_later(
        &self,
        partitions: &mut [StatePartition],
    ) -> Result<bool, ArchiveError> {
        let Some(then) = &self.then else { return Ok(false) };
        for one in partitions {
            let is_new = !has_past(one.chain.lineage());
            if is_new
                || one.lacks > one.end.id()
                || one.chain.last_by(self.time).await?.1 > Some(then.time)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// If the log forked between two manifests, the branch with the later record was current at the requested time.
    async fn partition(&self, id: PartitionId) -> Result<StatePartition, ArchiveError> {
        let [then, next] = [&self.then, &self.next].map(|it| it.as_ref()?.partition(id));
        let newer = next.or(then).expect("one of the manifests has it");
        let (mut state, time) = self.as_named(id, newer, then).await?;
        // The partition has forked before its first manifest, so the time may be on a branch that no manifest describes.
        state.is_end_unproven |=
            then.is_none() && newer.lineage.names().any(|(_, shared)| shared == Some(state.end));
        let Some(older) = then.filter(|then| then.lineage.log() != newer.lineage.log()) else {
            return Ok(state);
        };
        let (former, former_time) = self.as_named(id, older, then).await?;
        if former_time >= time && former.lacks.is_none() {
            return Ok(former);
        }
        // The time may be before the fork, when the log had transactions that were lost without being archived.
        Ok(StatePartition { is_end_unproven: true, ..state })
    }

    /// A partition under the names that one manifest has for it, and the time of its last record if that was read.
    async fn as_named(
        &self,
        id: PartitionId,
        named: &ManifestPartition,
        then: Option<&ManifestPartition>,
    ) -> Result<(StatePartition, Option<WallTime>), ArchiveError> {
        let lineage = &named.lineage;
        let known = |then: &ManifestPartition, mark| lineage.translated(then.lineage.log(), mark);
        let least = then.map_or(Mark::NONE, |then| known(then, then.before));
        // A log that was left out of the archive later has no end there.
        let is_exempt =
            |manifest: &Manifest| manifest.log(id.log()).is_some_and(|log| log.is_exempt);
        let was_exempt = self.then.iter().chain(&self.next).find(|it| it.log(id.log()).is_some());
        let was_exempt = was_exempt.is_some_and(is_exempt);
        let end_in = |manifest: &Manifest| {
            let listed = manifest.partition(id).filter(|_| was_exempt || !is_exempt(manifest))?;
            (listed.lineage.log() == lineage.log() && listed.after >= least).then_some(listed.after)
        };
        let most = self.complete.as_ref().and_then(end_in);
        // Any manifest from the time on bounds what was committed by then, also that of a log that was deleted later.
        let nearest = self.then.iter().chain(&self.next).find(|it| it.time >= self.time);
        // Manifests without a predecessor leave open for how long before them a new partition did not exist.
        let nearest = nearest.filter(|it| then.is_some() || it.previous.is_some());
        let bound = nearest.and_then(end_in).into_iter().chain(most).min();
        let copied = self.copied.get(&id).copied().unwrap_or(Mark::NONE);
        let mut chain = Chain::new(self.archive, id, lineage);
        let is_known = most == Some(least);
        // A follower would otherwise list each partition's folder for each restore point.
        let is_batched = is_known && copied > Mark::NONE && chain.find_in_batches(copied, least);
        if !is_known || least > copied && !is_batched {
            chain.list(copied.next()).await?;
        }
        let (found, time) = if is_known { (least, None) } else { chain.last_by(self.time).await? };
        let end = found.max(least).min(most.unwrap_or(found.max(least)));
        let start = if end <= copied { end } else { chain.objects.whole_after(end) };
        // Only the next record's timestamp can show that it is after the requested time.
        let has_next = chain.objects.has(end.next());
        let may_go_on = end < bound.unwrap_or(chain.objects.end()) && !has_next;
        let is_end_unproven = bound.is_none() && !has_next && !was_exempt && self.next.is_some();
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
                is_end_unproven,
                consumers: consumers.collect(),
            },
            time,
        ))
    }
}

/// Whether a log has forked, or was restored.
pub(super) fn has_past(lineage: &Lineage) -> bool {
    lineage.names().count() > 1
}

/// Whether a cluster is as a restore needs it: new, and without logs or transactions.
fn is_empty(manifest: &Manifest) -> bool {
    manifest.logs.len() == 1
        && manifest.partitions().all(|(_, one)| one.after == Mark::NONE && !has_past(&one.lineage))
}

/// Whether two logs of one number are the same log, or one has forked or was restored from the other.
fn is_same_log(one: &ManifestLog, other: &ManifestLog) -> bool {
    let [one, other] = [one, other].map(|log| &log.partitions[0].lineage);
    one.names().any(|(name, _)| other.names().any(|(known, _)| known == name))
}
