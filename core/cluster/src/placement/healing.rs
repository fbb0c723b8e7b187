//! Automatic replacement of replicas whose disks are missing.
//!
//! A disk is missing while no live node has it, it hangs, or it is suspect (it has lost data). If its node returns with
//! a new disk, the replicas are rebuilt there; if the node stays down, on other nodes. The wait is much shorter for a
//! shard that its restarted process no longer runs. Replacement can't lose data:
//!
//! - It is an ordinary replica set change, made by the partition's server. The new replica has the whole log before the
//!   old replica leaves the set, and a majority commits each step.
//! - It starts only if every set that includes the missing disk has a majority without it. Otherwise the disk may have
//!   to be put back, so none of its replicas is replaced.
//!
//! One replica is replaced at a time, to limit disk and network load. If the disk returns before the new replica is a
//! member, the replacement is cancelled, because the old replica has less to catch up on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_protocol::cluster::{PartitionMeta, Target};
use waltz_protocol::id::{Member, PartitionId, ReplicaSet};
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;

use crate::metadata::{Directory, MetadataEntry, Processes};
use crate::placement::replicas::stand_in;

/// How long a disk may be missing until other nodes get its replicas, unless configured.
pub const HEAL_AFTER: Duration = Duration::from_secs(30 * 60);

/// How long a shard may be missing while its process is up. The shards of a process start together.
const SHARD_AFTER: Duration = Duration::from_secs(10);

/// Follows missing disks, and decides when their replicas are replaced.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Healing {
    /// Disks that are to keep replicas and are missing, and since when.
    missing: BTreeMap<Member, Time>,
    /// Those of them whose shard is down while its process is up, and since when that is so.
    left_out: BTreeMap<Member, Time>,
    /// When the next one will have been missing for long enough.
    due_at: Option<Time>,
    /// What was begun last.
    begun: Option<Replacement>,
}

/// One replica takes the place of another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Replacement {
    partition: PartitionId,
    old: Member,
    new: Member,
    /// The replicas that were wanted before.
    before: ReplicaSet,
}

impl Replacement {
    fn after(&self) -> ReplicaSet {
        self.before.without(self.old).with(self.new)
    }
}

impl Healing {
    /// When [`Self::plan`] may have something new to say although nothing has changed.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due_at
    }

    /// Looks which disks are missing. Other nodes may take the place of one that has been for so long.
    pub(crate) fn watch(&mut self, now: Time, directory: &Directory, after: Duration) {
        let wanted = directory.partitions().filter_map(|(one, meta)| wanted(directory, one, meta));
        let missing = wanted.flat_map(|set| &set.0).filter(|disk| !directory.is_there(**disk));
        let missing: BTreeSet<_> = missing.copied().collect();
        let processes = directory.processes();
        let is_up = |node| directory.node(node).is_some();
        let is_left_out = |disk: &&Member| !is_up(disk.node) && is_up(processes.of(disk.node));
        let left_out = missing.iter().filter(is_left_out).copied().collect();
        for (known, disks) in [(&mut self.missing, missing), (&mut self.left_out, left_out)] {
            known.retain(|disk, _| disks.contains(disk));
            for disk in disks {
                known.entry(disk).or_insert(now);
            }
        }
        let due = self.missing.keys().filter_map(|disk| self.due(*disk, after));
        self.due_at = due.filter(|time| *time > now).min();
    }

    /// When other nodes may take the place of a disk, if it is missing.
    fn due(&self, disk: Member, after: Duration) -> Option<Time> {
        let missing = self.missing.get(&disk).map(|since| *since + after);
        missing.into_iter().chain(self.left_out.get(&disk).map(|since| *since + SHARD_AFTER)).min()
    }

    /// The next target to be recorded, if there is one.
    pub(crate) fn plan(
        &mut self,
        cx: &mut Context<'_>,
        directory: &Directory,
        processes: &Processes,
        after: Duration,
    ) -> Option<MetadataEntry> {
        if let Some(Replacement { partition, old, before, .. }) = self.take_back(directory) {
            let text = format!(
                "the disk of {} is back: cancelling the replacement of its replica",
                old.node
            );
            cx.report(Level::Info, Some(partition), text);
            return Some(target(partition, before));
        }
        if is_replacing(directory) {
            return None;
        }
        let has_waited = |disk| self.due(disk, after).is_some_and(|due| due <= cx.now);
        let next = next(directory, processes, has_waited)?;
        let Replacement { partition, old, new, .. } = next;
        let text = match old.node == new.node {
            true => format!("{} has a new disk: rebuilding its replica there", old.node),
            false if self.left_out.contains_key(&old) => format!(
                "{} is a shard that its process no longer runs: rebuilding its replica on {}",
                old.node, new.node
            ),
            false => {
                let is_unusable =
                    directory.is_suspect(old.storage) || directory.has_sick_disk(old.node);
                let what = if is_unusable { "unusable" } else { "missing" };
                format!(
                    "the disk of {} has been {what} for {after:?}: rebuilding its replica on {}",
                    old.node, new.node
                )
            }
        };
        cx.report(Level::Warning, Some(partition), text);
        let wanted = next.after();
        assert!(wanted.is_sound() && wanted.0.len() == next.before.0.len(), "one for one");
        self.begun = Some(next);
        Some(target(partition, wanted))
    }

    /// The replacement that is in flight and no longer needed. One that an operator has overruled, or that counts
    /// already, is none.
    fn take_back(&mut self, directory: &Directory) -> Option<Replacement> {
        let begun = self.begun.take()?;
        let meta = directory.partition(begun.partition)?;
        let is_wanted = wanted(directory, begun.partition, meta) == Some(&begun.after());
        if !is_wanted || meta.replicas.contains(begun.new) {
            return None;
        }
        if directory.is_there(begun.old) {
            return Some(begun);
        }
        self.begun = Some(begun);
        None
    }
}

/// Replicas whose disks are missing, in numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MissingReplicas {
    /// All of them.
    pub missing: u64,
    /// Those whose place another one is taking.
    pub replaced: u64,
    /// Those whose place no node can take: there is none to spare, or the missing disk is needed.
    pub stranded: u64,
}

impl MissingReplicas {
    /// Counts them, as far as a directory tells.
    pub fn of(directory: &Directory) -> Self {
        let mut count = Self::default();
        let storages = directory.placement();
        let load = BTreeMap::new();
        let processes = directory.processes();
        let mut needed = BTreeMap::new();
        for (partition, meta) in directory.partitions() {
            let wanted = wanted(directory, partition, meta);
            let missing = meta.replicas.0.iter().copied().filter(|disk| !directory.is_there(*disk));
            for disk in missing {
                count.missing += 1;
                if wanted.is_some_and(|wanted| !wanted.contains(disk)) {
                    count.replaced += 1;
                    continue;
                }
                let can_go = !*needed.entry(disk).or_insert_with(|| is_needed(directory, disk));
                let has_successor = successor(directory, disk).is_some()
                    || stand_in(&storages, &processes, &load, &meta.replicas, disk).is_some();
                count.stranded += u64::from(!can_go || !has_successor);
            }
        }
        count
    }
}

pub(crate) fn target(partition: PartitionId, members: ReplicaSet) -> MetadataEntry {
    MetadataEntry::Target(partition, Target { members, force_above: None })
}

/// The replicas that a partition is to have: as an operator wants, or those that it has. None while an
/// operator recovers it by force.
pub(crate) fn wanted<'a>(
    directory: &'a Directory,
    partition: PartitionId,
    meta: &'a PartitionMeta,
) -> Option<&'a ReplicaSet> {
    match directory.target(partition) {
        None => Some(&meta.replicas),
        Some(Target { members, force_above: None }) => Some(members),
        Some(Target { force_above, .. }) => {
            (Some(meta.version) > *force_above).then_some(&meta.replicas)
        }
    }
}

/// Whether some replica is being replaced that is missing, by whomever. One that can't go on, since a new
/// disk is missing as well or too few of the old ones are there, holds up no other.
fn is_replacing(directory: &Directory) -> bool {
    directory.partitions().any(|(partition, meta)| {
        let Some(wanted) = wanted(directory, partition, meta) else { return false };
        let is_there = |disk: &&Member| directory.is_there(**disk);
        let has_quorum = meta.replicas.0.iter().filter(is_there).count() >= meta.replicas.quorum();
        let mut old = meta.replicas.0.iter().filter(|disk| !wanted.contains(**disk));
        let is_old_missing = old.any(|disk| !directory.is_there(*disk));
        is_old_missing && has_quorum && wanted.0.iter().all(|disk| directory.is_there(*disk))
    })
}

/// The first missing replica whose place another one can take. `has_waited` says of which disks that may
/// be one on another node.
fn next(
    directory: &Directory,
    processes: &Processes,
    has_waited: impl Fn(Member) -> bool,
) -> Option<Replacement> {
    let mut needed = BTreeMap::new();
    let mut places = None;
    for (partition, meta) in directory.partitions() {
        let Some(wanted) = wanted(directory, partition, meta) else { continue };
        for old in wanted.0.iter().copied().filter(|disk| !directory.is_there(*disk)) {
            let new = successor(directory, old).or_else(|| {
                let (storages, load) = places
                    .get_or_insert_with(|| (directory.placement(), directory.replicas_on_nodes()));
                has_waited(old).then(|| stand_in(storages, processes, load, wanted, old))?
            });
            // An operator may have named the new disk beside the old one.
            let new = new.filter(|new| !wanted.contains(*new));
            if let Some(new) = new
                && !*needed.entry(old).or_insert_with(|| is_needed(directory, old))
            {
                return Some(Replacement { partition, old, new, before: wanted.clone() });
            }
        }
    }
    None
}

/// The disk that a missing one's node has now, if it takes replicas.
fn successor(directory: &Directory, missing: Member) -> Option<Member> {
    let node = missing.node;
    let storage = directory.node(node)?.storage?;
    let is_drained = directory.operations(node).is_some_and(|of| of.storage_drained);
    let now = Member { node, storage };
    (now != missing && !is_drained && directory.is_there(now)).then_some(now)
}

/// Whether some partition can't go on without a disk: too few of its others are there.
fn is_needed(directory: &Directory, disk: Member) -> bool {
    let mut sets = directory.partitions().map(|(_, meta)| &meta.replicas);
    sets.any(|set| {
        let others = set.0.iter().filter(|other| **other != disk && directory.is_there(**other));
        set.contains(disk) && others.count() < set.quorum()
    })
}
