//! Handles replicas whose disks are full: they are sent no records until they have room again. The
//! others go on, as long as they are a quorum. Afterwards a full one gets the missing records like
//! any laggard. It hears of trims even if it can't join, as they give it that room.
//!
//! A replica at its quota still gets every record, so that a quota never makes it fall behind.
//! Instead, no new records are numbered while too few others may have more.

use super::progress::Progress;
use super::{Sequencer, SequencerOutputs, Stage};
use crate::id::NodeId;
use crate::time::Time;

impl Sequencer {
    /// Whether too few replicas have room for what might be appended now, or may have it. It would
    /// be committed once they have.
    pub fn is_full(&self) -> bool {
        let is_full = |progress: &Progress| progress.is_full || progress.is_over_quota;
        let is_any_full = self.replicas.values().any(|progress| is_full(progress));
        let has_room = |node: &NodeId| !is_full(&self.replicas[node]) && self.counts(*node);
        is_any_full && self.joined().iter().filter(|node| has_room(node)).count() < self.quorum()
    }

    /// A replica has no room for records, or has again.
    pub(super) fn on_space(
        &mut self,
        now: Time,
        node: NodeId,
        is_full: bool,
        outputs: &mut SequencerOutputs,
    ) {
        let progress = self.progress(node);
        progress.is_full = is_full;
        if is_full {
            return;
        }
        match progress.stage {
            Stage::Answered => self.decide(now, outputs),
            Stage::Copying => self.copy_or_join(node, outputs),
            Stage::Joined => self.supply(node, outputs),
            _ => {}
        }
        self.repair(node, outputs);
    }
}
