//! Detects a disk that was rolled back, for example to a snapshot. Such a disk has lost promises and acknowledgements
//! that other nodes rely on, so its replicas must not vote.
//!
//! A disk stores numbered disk generations, and the cluster metadata names the newest. A node makes a generation
//! durable before it writes it to the metadata, and deletes older generations only after that write. So the disk was
//! rolled back if the metadata names a generation that is newer than the disk's newest, or that differs from the disk's
//! generation of the same number.
//!
//! - A node creates a generation at each start, and its replicas promise and acknowledge nothing until the metadata has
//!   it. So a rollback to before the last start is always detected.
//! - While its replicas write, the node creates a generation every minute. So a longer rollback is detected, too.
//! - There are no false positives: metadata that was itself rolled back, or is read from a deposed coordinator, names
//!   only older generations.
//!
//! The metadata marks a disk that has lost data as suspect, however the loss was detected. Its replicas then count as
//! missing, like those of a dead node, and new replicas go elsewhere. If the correct disk is put back, its generations
//! identify it.
//!
//! The replicas of the metadata log vote without this check, because the newest generation can't be read before they
//! vote. A rollback goes undetected if every disk that knew the generation is lost or rolled back as well.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;

use super::{Agent, AgentEvent};
use crate::metadata::{DiskGeneration, DiskRecord, MetadataEntry};
use crate::planted::ClusterBug;

/// How often a new disk generation is created while the replicas write.
const RENEW: Duration = Duration::from_secs(60);

/// What is known of this node's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum DiskStatus {
    /// The metadata has no disk generation from this run of the node.
    Unknown,
    /// It has forgotten nothing.
    Valid,
    /// It has.
    Suspect,
}

/// The generations of a node's disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DiskGenerations {
    /// The generations on the disk, ascending: the last one seen in the metadata, and all later ones.
    kept: Vec<DiskGeneration>,
    /// Whether the newest generation is durable. `None`: it is from before the last restart.
    is_durable: Option<bool>,
    status: DiskStatus,
    taken_at: Time,
    renews_at: Option<Time>,
}

impl DiskGenerations {
    /// The disk generations that a disk has when its node starts, and whether its journal has lost entries.
    pub(super) fn new(kept: Vec<DiskGeneration>, is_suspect: bool) -> Self {
        let status = if is_suspect { DiskStatus::Suspect } else { DiskStatus::Unknown };
        Self { kept, is_durable: None, status, taken_at: Time::ZERO, renews_at: None }
    }

    /// Whether this generation in the metadata is consistent with a disk that was not rolled back.
    fn may_be_named(&self, recorded: DiskGeneration) -> bool {
        let oldest = self.kept.first();
        oldest.is_some_and(|oldest| recorded.number < oldest.number)
            || self.kept.contains(&recorded)
    }

    fn is_due(&self, now: Time) -> bool {
        self.is_durable.is_none() || self.renews_at.is_some_and(|time| time <= now)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.renews_at
    }
}

impl Agent {
    /// Whether the replicas on this node's disk may promise and acknowledge, as far as disk generations tell.
    pub fn is_disk_known(&self) -> bool {
        self.generations
            .as_ref()
            .is_none_or(|generations| generations.status != DiskStatus::Unknown)
    }

    /// Notes that the disk generations are durable.
    pub fn on_stamped(&mut self) {
        if let Some(generations) = &mut self.generations {
            generations.is_durable = Some(true);
            self.is_stirred = true;
        }
    }

    /// The replicas on this node's disk have kept something.
    pub fn on_kept(&mut self) {
        if let Some(generations) = &mut self.generations
            && generations.status == DiskStatus::Valid
        {
            generations.renews_at.get_or_insert(generations.taken_at + RENEW);
        }
    }

    /// Creates a disk generation if one is due. Returns the disk's metadata entry if that needs an update.
    pub(super) fn wanted_disk(
        &mut self,
        cx: &mut Context<'_>,
        events: &mut Vec<AgentEvent>,
    ) -> Option<MetadataEntry> {
        let generations = self.generations.as_mut()?;
        let disk = self.config.storage?;
        let recorded = self.mirror.directory.entries.disks.get(&disk).copied().unwrap_or_default();
        let is_foreign = recorded.newest.is_some_and(|newest| !generations.may_be_named(newest));
        if is_foreign
            && generations.status != DiskStatus::Suspect
            && !self.planted.has(ClusterBug::TrustSetBack)
        {
            generations.status = DiskStatus::Suspect;
            generations.renews_at = None;
            let text = "this node's disk was rolled back to an older state, for example from a snapshot, \
             and has lost writes that it acknowledged. Its replicas can be read but do not \
             count towards a quorum; once the other replicas are complete, start this node \
             with an empty data directory";
            cx.report(Level::Error, None, text.to_owned());
            events.push(AgentEvent::DiskSetBack);
        }
        if generations.status == DiskStatus::Suspect {
            let suspect = DiskRecord { is_suspect: true, ..recorded };
            return (recorded != suspect).then_some(MetadataEntry::Disk(disk, suspect));
        }
        if generations.is_due(cx.now) {
            let newest = generations.kept.last().copied().max(recorded.newest);
            let number = newest.map_or(1, |newest| newest.number + 1);
            generations.kept.push(DiskGeneration { number, nonce: cx.random.bits() });
            generations.is_durable = Some(false);
            generations.taken_at = cx.now;
            generations.renews_at = None;
            events.push(AgentEvent::Stamp { kept: generations.kept.clone() });
            return None;
        }
        let newest = *generations.kept.last().filter(|_| generations.is_durable == Some(true))?;
        let valid = DiskRecord { newest: Some(newest), is_suspect: false };
        if recorded != valid {
            return Some(MetadataEntry::Disk(disk, valid));
        }
        generations.kept = vec![newest];
        if generations.status == DiskStatus::Unknown {
            generations.status = DiskStatus::Valid;
            events.push(AgentEvent::DiskKnown);
        }
        None
    }
}
