//! If the run is traced, adds a node's measurements and any violations to the trace after each event loop iteration.

use std::fmt;

use waltz_core::id::NodeId;
use waltz_core::node::Node;
use waltz_core::time::Time;
use waltz_runtime_sim::SimWorld;

use crate::history::JournalHistory;

/// Writes for one life of a node.
pub(crate) struct Scribe {
    world: SimWorld,
    history: JournalHistory,
    node: NodeId,
}

impl Scribe {
    pub(crate) fn new(world: SimWorld, history: JournalHistory, node: NodeId) -> Self {
        Self { world, history, node }
    }

    /// The node has taken a turn at this time of its own clock.
    pub(crate) fn turned(&self, now: Time, node: &Node) {
        let at = self.world.now();
        self.world.trace().note(|notes| {
            let lane = notes.lane(&self.node.short());
            notes.measure(at, lane, &node.measure(now));
            // What disks contradict each other in comes out with the entries of some turn.
            self.history.violations().iter().for_each(|violation| notes.accuse(at, violation));
        });
    }
}

impl fmt::Debug for Scribe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scribe").field("node", &self.node).finish_non_exhaustive()
    }
}
