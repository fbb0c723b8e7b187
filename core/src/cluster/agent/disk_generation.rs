//! Detection of disks that were set back to an older state, as from a snapshot. Such a disk has
//! forgotten promises and acknowledgements that others build on; its replicas must not vote.
//!
//! A disk has stamps, numbered, of which the cluster's record names the newest. A node writes a
//! stamp down on its disk before it tells the record, and gives up older ones only when the record
//! has the new one. So the record names no stamp that is newer than the disk's newest, nor another
//! one of those numbers that the disk keeps. If it does, the disk has forgotten that stamp, and all
//! that was done since.
//!
//! - After each start a node takes a new stamp, and its replicas promise and acknowledge nothing
//!   before the record has it. So a disk that was set back to before its last start is always
//!   noticed.
//! - While its replicas have something to keep, the node takes a new stamp every minute. So a disk
//!   that was set back by more than that is noticed, too.
//! - No sound disk is taken for one that was set back: a record that was itself set back, or is
//!   read from a node that coordinates no more, only names older stamps.
//!
//! The record says of a disk that it has forgotten something, however that was noticed. Its
//! replicas are then missing like those of a dead node, and new ones go elsewhere. Should the right
//! disk be put back, it is known by its stamps.
//!
//! The record is kept by disks as well. Its own replicas vote without a stamp, since nobody could
//! say which is the newest before they do. When all disks that knew a stamp are lost or set back
//! themselves, nobody is left to tell.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Agent, AgentEvent};
use crate::cluster::{DiskGeneration, DiskRecord, MetadataEntry};
use crate::io::{Context, Level};
use crate::planted::PlantedBug;
use crate::time::Time;

/// How long a stamp serves while the disk's replicas have something to keep.
const RENEW: Duration = Duration::from_secs(60);

/// What is known of this node's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum DiskStatus {
    /// The record does not have a stamp of this life.
    Unknown,
    /// It has forgotten nothing.
    Sound,
    /// It has.
    Suspect,
}

/// The stamps of a node's disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DiskGenerations {
    /// Those that are on it, ascending: the last one that the record was seen to name, and all since.
    kept: Vec<DiskGeneration>,
    /// Whether the newest of them is durable there. None: it is of a former life.
    is_durable: Option<bool>,
    standing: DiskStatus,
    taken_at: Time,
    renews_at: Option<Time>,
}

impl DiskGenerations {
    /// The stamps that a disk has when its node starts, and whether its journal has lost entries.
    pub(super) fn new(kept: Vec<DiskGeneration>, is_suspect: bool) -> Self {
        let standing = if is_suspect { DiskStatus::Suspect } else { DiskStatus::Unknown };
        Self { kept, is_durable: None, standing, taken_at: Time::ZERO, renews_at: None }
    }

    /// Whether the record may name a stamp if the disk has forgotten nothing.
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
    /// Whether the replicas on this node's disk may promise and acknowledge, as far as stamps tell.
    pub fn is_disk_known(&self) -> bool {
        self.stamps.as_ref().is_none_or(|stamps| stamps.standing != DiskStatus::Unknown)
    }

    /// The stamps that were to be written down are durable.
    pub fn on_stamped(&mut self) {
        if let Some(stamps) = &mut self.stamps {
            stamps.is_durable = Some(true);
            self.is_stirred = true;
        }
    }

    /// The replicas on this node's disk have kept something.
    pub fn on_kept(&mut self) {
        if let Some(stamps) = &mut self.stamps
            && stamps.standing == DiskStatus::Sound
        {
            stamps.renews_at.get_or_insert(stamps.taken_at + RENEW);
        }
    }

    /// Takes a stamp when that is due. What the record is to say of the disk, if it does not.
    pub(super) fn wanted_disk(
        &mut self,
        cx: &mut Context<'_>,
        events: &mut Vec<AgentEvent>,
    ) -> Option<MetadataEntry> {
        let (stamps, disk) = (self.stamps.as_mut()?, self.config.storage?);
        let recorded = self.mirror.directory.facts.disks.get(&disk).copied().unwrap_or_default();
        let is_foreign = recorded.newest.is_some_and(|newest| !stamps.may_be_named(newest));
        if is_foreign
            && stamps.standing != DiskStatus::Suspect
            && !self.planted.has(PlantedBug::TrustSetBack)
        {
            (stamps.standing, stamps.renews_at) = (DiskStatus::Suspect, None);
            let text = "this node's disk was set back to an older state, as from a snapshot: it has forgotten \
                        what it promised and acknowledged since. Its replicas give records and count for \
                        nothing; when the others are whole, start this node with an empty data directory";
            cx.report(Level::Error, None, text.to_owned());
            events.push(AgentEvent::DiskSetBack);
        }
        if stamps.standing == DiskStatus::Suspect {
            let suspect = DiskRecord { is_suspect: true, ..recorded };
            return (recorded != suspect).then_some(MetadataEntry::Disk(disk, suspect));
        }
        if stamps.is_due(cx.now) {
            let newest = stamps.kept.last().copied().max(recorded.newest);
            let number = newest.map_or(1, |newest| newest.number + 1);
            stamps.kept.push(DiskGeneration { number, nonce: cx.random.bits() });
            (stamps.is_durable, stamps.taken_at, stamps.renews_at) = (Some(false), cx.now, None);
            events.push(AgentEvent::Stamp { kept: stamps.kept.clone() });
            return None;
        }
        let newest = *stamps.kept.last().filter(|_| stamps.is_durable == Some(true))?;
        let sound = DiskRecord { newest: Some(newest), is_suspect: false };
        if recorded != sound {
            return Some(MetadataEntry::Disk(disk, sound));
        }
        stamps.kept = vec![newest];
        if stamps.standing == DiskStatus::Unknown {
            stamps.standing = DiskStatus::Sound;
            events.push(AgentEvent::DiskKnown);
        }
        None
    }
}
