//! The leader's handling of full disks and quotas. A replica with a full disk is sent no records, and the others
//! continue as long as they form a quorum. Once it has space, it catches up like any lagging replica. It receives trims
//! even if it can't join, because they free space.
//!
//! A replica at its quota still gets every record, so a quota never makes it fall behind. Instead, the leader accepts
//! no new records while too few replicas are below their quotas.

use waltz_protocol::id::NodeId;
use waltz_protocol::time::Time;

use super::progress::Progress;
use super::{Sequencer, SequencerOutputs, Stage};

impl Sequencer {
    /// Whether too few replicas have disk space and quota for new records. A record that is appended now would be
    /// committed once they do.
    pub fn is_full(&self) -> bool {
        let is_full = |progress: &Progress| progress.is_full || progress.is_over_quota;
        let is_any_full = self.replicas.values().any(|progress| is_full(progress));
        let has_room = |node: &NodeId| !is_full(&self.replicas[node]) && self.counts(*node);
        is_any_full && self.joined().iter().filter(|node| has_room(node)).count() < self.quorum()
    }

    /// Handles a replica's report that its disk is full, or has space again.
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
