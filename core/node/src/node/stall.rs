//! Logs which partitions are stalled because no majority of their replicas is reachable, in one line for all of them.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_protocol::id::{NodeId, PartitionId};
use waltz_protocol::report::Level;
use waltz_protocol::text::lists::listed;

use super::Body;
use super::timers::Alarm;

/// A connection that breaks and comes up again takes less.
const LONG: Duration = Duration::from_secs(2);

/// What was said last.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct StallReport {
    partitions: BTreeSet<PartitionId>,
    /// The nodes that they need.
    missing: BTreeSet<NodeId>,
}

impl Body {
    /// Nodes were lost or found, or other partitions are served: it is looked in a while what that means.
    pub(super) fn watch_majorities(&mut self, cx: &Context<'_>) {
        self.timers.set_unless_set(Alarm::Majorities, cx.now + LONG);
    }

    /// Says which partitions stand still, if others do than before.
    pub(super) fn report_stall(&mut self, cx: &mut Context<'_>) {
        let now = self.stall_report();
        if now == self.stall {
            return;
        }
        let former = std::mem::replace(&mut self.stall, now);
        let names = &self.names;
        let StallReport { partitions: still, missing } = &self.stall;
        let (level, text) = match still.is_empty() {
            false => (
                Level::Error,
                format!(
                    "no majority of replicas: {} can't take appends without {}; this ends when enough of \
                     these nodes are back",
                    names.partitions(still),
                    listed(missing)
                ),
            ),
            true => {
                let again = names.partitions(&former.partitions);
                (Level::Info, format!("a majority of replicas is reached again for {again}"))
            }
        };
        cx.report(level, None, text);
    }

    fn stall_report(&self) -> StallReport {
        let mut stall = StallReport::default();
        let served = self.partitions.keys();
        for (partition, meta) in
            served.filter_map(|one| Some((*one, self.agent.directory().partition(*one)?)))
        {
            let nodes = meta.replicas.nodes();
            let missing: Vec<_> = nodes.filter(|node| !self.is_reachable(*node)).collect();
            if meta.replicas.0.len() - missing.len() < meta.replicas.quorum() {
                stall.partitions.insert(partition);
                stall.missing.extend(missing);
            }
        }
        stall
    }
}
