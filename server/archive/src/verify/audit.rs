//! Decides what an archive must contain, and compares that with a listing of its objects. No I/O.
//!
//! - Between the first and the last object of a partition, no transaction may be missing.
//! - A partition begins with transaction 0, unless it was trimmed before the first manifest, or was restored without
//!   its oldest transactions.
//! - A partition reaches at least as far as its last restore point says. Other manifests are written before their
//!   transactions are archived, so they don't prove that an object ever existed.
//! - The predecessor that a manifest names exists.
//!
//! Commands write no manifests, so only the first rule applies to their archives.

use std::collections::{BTreeMap, BTreeSet};

use waltz_core::id::{LogId, Mark, PartitionId};
use waltz_core::log::lineage::Lineage;
use waltz_core::time::WallTime;

use crate::format::object::LogName;
use crate::manifest::{Manifest, ManifestLog, ManifestPartition};
use crate::read::resolver::Resolver;
use crate::store::objects::Objects;
use crate::store::tombstones::Tombstones;
use crate::verify::finding::{Finding, Gap, GapCause};

/// The first and the last time that can be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestoreWindow {
    /// The earliest time.
    pub from: WallTime,
    /// The latest time.
    pub until: WallTime,
}

/// A summary of an archive's manifests.
#[derive(Debug, Default)]
pub(crate) struct Manifests {
    timelines: BTreeMap<LogName, Timeline>,
    first: Option<Manifest>,
    last: Option<Manifest>,
    /// The time of `newest.catalog`.
    restore_point: Option<WallTime>,
    /// Whether no manifest before `newest.catalog` has the same logs and settings.
    lacks_predecessor: bool,
    /// The times of the timestamped manifests.
    stored: BTreeSet<WallTime>,
    /// The times that manifests name as their predecessors.
    named: BTreeSet<WallTime>,
    /// The manifests before this time have expired.
    horizon: Option<WallTime>,
}

/// What the manifests say about one partition between two forks. Its objects are in one folder.
#[derive(Debug)]
struct Timeline {
    log: LogId,
    name: String,
    lineage: Lineage,
    /// The transactions up to this mark were never meant to be archived. `None`: not known yet.
    start: Option<Mark>,
    /// The transactions up to this mark were archived, according to a restore point.
    archived: Mark,
    /// The transactions up to this mark were committed at a time that can be restored.
    committed: Mark,
    is_excluded: bool,
    /// Where the log started when archiving was last turned on again.
    resumed: Mark,
    /// The time of the first manifest that has it.
    appeared: WallTime,
    /// The time of the manifest after the last one that has it.
    ended: Option<WallTime>,
}

/// Builds [`Manifests`] from the timestamped manifests, which are added in the order of their times.
#[derive(Debug)]
pub(crate) struct ManifestsBuilder {
    manifests: Manifests,
    /// `newest.catalog`, until its place in that order is reached.
    newest: Option<Manifest>,
}

impl ManifestsBuilder {
    pub(crate) fn new(newest: Option<Manifest>) -> Self {
        let restore_point = newest.as_ref().map(|newest| newest.time);
        let lacks_predecessor = newest.is_some();
        Self { manifests: Manifests { restore_point, lacks_predecessor, ..<_>::default() }, newest }
    }

    pub(crate) fn set_horizon(&mut self, horizon: Option<WallTime>) {
        self.manifests.horizon = horizon;
        self.manifests.lacks_predecessor &=
            self.newest.as_ref().is_some_and(|newest| newest.previous >= horizon);
    }

    pub(crate) fn add(&mut self, manifest: Manifest) {
        if let Some(newest) = self.newest.take_if(|newest| newest.time < manifest.time) {
            self.manifests.add(newest, true);
        }
        if self.newest.as_ref().is_some_and(|newest| newest.is_like(&manifest)) {
            self.manifests.lacks_predecessor = false;
        }
        self.manifests.stored.insert(manifest.time);
        self.manifests.add(manifest, false);
    }

    pub(crate) fn finish(mut self) -> Manifests {
        if let Some(newest) = self.newest {
            self.manifests.add(newest, true);
        }
        self.manifests
    }
}

impl Manifests {
    fn add(&mut self, manifest: Manifest, is_newest: bool) {
        self.named.extend(manifest.previous.filter(|previous| Some(*previous) >= self.horizon));
        // Another cluster may have written to this folder before.
        let is_first = self.last.as_ref().is_none_or(|last| !is_same_cluster(last, &manifest));
        let is_restorable = Some(manifest.time) <= self.restore_point;
        for timeline in self.timelines.values_mut() {
            timeline.ended.get_or_insert(manifest.time);
        }
        for log in &manifest.logs {
            for (number, partition) in (0..).map(PartitionId).zip(&log.partitions) {
                let timeline = self.timeline(log, number, partition, manifest.time);
                if timeline.is_excluded && !log.is_exempt {
                    timeline.resumed = partition.start;
                }
                timeline.is_excluded = log.is_exempt;
                timeline.ended = None;
                timeline.name.clone_from(&log.name);
                timeline.lineage.clone_from(&partition.lineage);
                if partition.after > Mark::NONE || has_former_names(&partition.lineage) {
                    // A fork inherits its start, so earlier identities mean a restore here.
                    let began_trimmed = is_first || has_former_names(&partition.lineage);
                    let start = if began_trimmed { partition.start } else { Mark::NONE };
                    timeline.start.get_or_insert(start);
                }
                if is_restorable {
                    timeline.committed = timeline.committed.max(partition.before);
                }
                if is_newest || manifest.is_kept_point {
                    timeline.archived = timeline.archived.max(partition.after);
                }
            }
        }
        self.first.get_or_insert_with(|| manifest.clone());
        self.last = Some(manifest);
    }

    fn timeline(
        &mut self,
        log: &ManifestLog,
        number: PartitionId,
        partition: &ManifestPartition,
        time: WallTime,
    ) -> &mut Timeline {
        let folder = |creation| LogName { partition: number, creation };
        let mut former = partition.lineage.names().skip(1);
        let parent = former.find_map(|(creation, _)| self.timelines.get(&folder(creation)));
        // A log that was restored beside its original has a history of its own.
        let parent = parent.filter(|parent| parent.log == log.id);
        let start = parent.map(|parent| parent.start.unwrap_or(Mark::NONE));
        let is_excluded = parent.is_some_and(|parent| parent.is_excluded);
        let resumed = parent.map_or(Mark::NONE, |parent| parent.resumed);
        self.timelines.entry(folder(partition.lineage.log())).or_insert_with(|| Timeline {
            log: log.id,
            name: log.name.clone(),
            lineage: partition.lineage.clone(),
            start,
            archived: Mark::NONE,
            committed: Mark::NONE,
            is_excluded,
            resumed,
            appeared: time,
            ended: None,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.last.is_none()
    }

    /// The last name of the log whose objects are in this folder.
    pub(crate) fn log_name(&self, folder: LogName) -> Option<&str> {
        Some(&self.timelines.get(&folder)?.name)
    }

    /// The times to which the cluster can be restored.
    pub(crate) fn window(&self) -> Option<RestoreWindow> {
        Some(RestoreWindow { from: self.first.as_ref()?.time, until: self.restore_point? })
    }

    /// The times at which a restore has the partition whose objects are in this folder.
    pub(crate) fn window_of(&self, folder: LogName) -> Option<RestoreWindow> {
        let timeline = self.timelines.get(&folder)?;
        let newest = self.restore_point?;
        let last = timeline.ended.map(|WallTime(micros)| WallTime(micros.saturating_sub(1)));
        let from = timeline.appeared;
        let until = last.map_or(newest, |last| last.min(newest));
        (from <= until).then_some(RestoreWindow { from, until })
    }

    /// Which manifests are missing. `has_owner`: nodes write the archive.
    pub(crate) fn missing(&self, has_owner: bool, objects: &Objects) -> Option<Finding> {
        match (&self.first, self.restore_point) {
            (None, _) => has_owner.then_some(Finding::NoManifests),
            (Some(first), None) if has_owner && self.is_uploading(first, objects) => {
                Some(Finding::FirstUpload)
            }
            (Some(_), None) => Some(Finding::NoRestorePoint),
            (Some(_), Some(_)) => self.lacks_predecessor.then_some(Finding::ManifestMissing),
        }
    }

    /// The manifests that are named as predecessors and don't exist.
    pub(crate) fn lost(&self) -> impl Iterator<Item = Finding> {
        self.named.difference(&self.stored).copied().map(Finding::ManifestLost)
    }

    /// Whether a partition that is still archived ends before the first manifest says.
    fn is_uploading(&self, first: &Manifest, objects: &Objects) -> bool {
        first.partitions().any(|(id, partition)| {
            let folder = LogName { partition: id.within_log(), creation: partition.lineage.log() };
            let timeline = &self.timelines[&folder];
            let end = held(folder, &timeline.lineage, objects).end().max(partition.start);
            timeline.ended.is_none() && !timeline.is_excluded && end < partition.after
        })
    }

    /// The transactions that no object holds. `pruned`: the deleted logs whose objects were removed on purpose.
    pub(crate) fn gaps(
        &self,
        objects: &Objects,
        pruned: &BTreeSet<LogId>,
        tombstones: &Tombstones,
    ) -> Vec<Gap> {
        // A later log may have the number of a pruned one.
        let is_pruned = |one: &Timeline| pruned.contains(&one.log) && !self.still_exists(one);
        let folders: BTreeSet<_> = objects.keys().chain(self.timelines.keys()).collect();
        let gaps = |folder: &LogName| match self.timelines.get(folder) {
            Some(timeline) if !is_pruned(timeline) => {
                timeline.gaps(*folder, objects, self.horizon.is_some())
            }
            _ if tombstones.contains_key(folder) => Vec::new(),
            _ => holes(*folder, objects),
        };
        folders.into_iter().flat_map(gaps).collect()
    }

    /// Whether the last manifest has this timeline, or a fork of it.
    fn still_exists(&self, timeline: &Timeline) -> bool {
        let log = self.last.as_ref().and_then(|last| last.log(timeline.log));
        let mut partitions = log.into_iter().flat_map(|log| &log.partitions);
        partitions.any(|partition| descends_from(&partition.lineage, &timeline.lineage))
    }
}

impl Timeline {
    /// Objects from before the start must lead up to it, unless they are left over from an expiry.
    fn gaps(&self, folder: LogName, objects: &Objects, has_expired: bool) -> Vec<Gap> {
        let held = held(folder, &self.lineage, objects);
        let start = self.start.or((!has_former_names(&self.lineage)).then_some(Mark::NONE));
        let oldest =
            objects.get(&folder).and_then(|own| own.keys().next()).filter(|_| !has_expired);
        let Some(start) =
            start.into_iter().chain(oldest.map(|oldest| Mark::before(oldest.first))).min()
        else {
            return Vec::new();
        };
        let archived = held.end().max(self.archived).max(start);
        let (excluded, committed) = match self.is_excluded {
            true => (archived, archived),
            false => (self.resumed.clamp(start, archived), self.committed),
        };
        let sections = [
            (start, excluded, GapCause::Excluded),
            (excluded, archived, GapCause::Lost),
            (archived.max(self.resumed), committed, GapCause::Abandoned),
        ];
        let gaps = |(after, to, cause)| {
            let gap = move |ids| Gap { folder, log: Some(self.name.clone()), ids, cause };
            held.missing(after, to).into_iter().map(gap)
        };
        sections.into_iter().flat_map(gaps).collect()
    }
}

/// The gaps between the objects of a folder that no manifest describes.
fn holes(folder: LogName, objects: &Objects) -> Vec<Gap> {
    let held = held(folder, &Lineage::unforked(folder.creation), objects);
    let start = held.start().unwrap_or(Mark::NONE);
    let gap = |ids| Gap { folder, log: None, ids, cause: GapCause::Lost };
    held.missing(start, held.end()).into_iter().map(gap).collect()
}

fn has_former_names(lineage: &Lineage) -> bool {
    lineage.names().nth(1).is_some()
}

fn descends_from(later: &Lineage, earlier: &Lineage) -> bool {
    later.names().any(|(creation, _)| creation == earlier.log())
}

fn is_same_cluster(earlier: &Manifest, later: &Manifest) -> bool {
    let both = later.partition(PartitionId(0)).zip(earlier.partition(PartitionId(0)));
    both.is_some_and(|(later, earlier)| descends_from(&later.lineage, &earlier.lineage))
}

/// The objects of a partition, under all of its names.
fn held(folder: LogName, lineage: &Lineage, objects: &Objects) -> Resolver {
    let mut held = Resolver::default();
    for (creation, shared) in lineage.names() {
        let folder = LogName { creation, ..folder };
        held.add(
            folder,
            shared,
            objects.get(&folder).into_iter().flat_map(BTreeMap::keys).copied(),
        );
    }
    held
}
