//! Takes over the partitions of a failed node, and logs the failure with the duration of the failover.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use waltz_io::Context;
use waltz_protocol::id::{Epoch, NodeId, PartitionId, SessionId};
use waltz_protocol::report::Level;
use waltz_protocol::text::lists::LogNames;
use waltz_protocol::time::Time;

use super::Body;
use super::links::Loss;

/// The nodes that were lost, until what this one took over from them is served again.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Takeovers(BTreeMap<NodeId, Takeover>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Takeover {
    how: Loss,
    /// When the node was heard last, or its connection broke.
    since: Time,
    /// Whether it served anything.
    has_served: bool,
    /// What this node takes over and does not serve yet.
    waiting: BTreeSet<PartitionId>,
    served: BTreeSet<PartitionId>,
}

impl Takeover {
    /// Says what happened to the node, and what became of what it served: one line.
    fn tell(&self, cx: &mut Context<'_>, node: NodeId, here: NodeId, names: &LogNames) {
        let (level, what) = match self.how {
            Loss::Ended => (
                Level::Warning,
                format!("{node} has crashed: its connection broke, and nobody listens at its port"),
            ),
            Loss::Stopped => (Level::Info, format!("{node} was stopped")),
            Loss::Silent => (
                Level::Warning,
                format!("{node} hangs or is cut off: neither this node nor others hear it"),
            ),
        };
        let rest = match (self.served.is_empty(), self.has_served) {
            (false, _) => {
                let served = names.partitions(&self.served);
                let pause = cx.now.since(self.since);
                format!("{here} serves {served} after {} ms", pause.as_millis())
            }
            (true, true) => "other nodes take over what it served".to_owned(),
            (true, false) => "it served no partition".to_owned(),
        };
        cx.report(level, None, format!("{what}; {rest}"));
    }
}

impl Body {
    /// A node is gone.
    pub(super) fn on_lost(&mut self, node: NodeId, how: Loss, since: Time) {
        if let Some(has_served) = self.agent.on_lost(node) {
            let waiting = BTreeSet::new();
            let served = BTreeSet::new();
            let takeover = Takeover { how, since, has_served, waiting, served };
            self.takeovers.0.insert(node, takeover);
            self.is_directory_stale = true;
        }
    }

    /// Takes over the partitions for which this node is the failover candidate, and logs failures that leave it none.
    pub(super) fn take_over(&mut self, cx: &mut Context<'_>) {
        for (partition, former) in self.agent.inherit() {
            if let Some(takeover) = self.takeovers.0.get_mut(&former) {
                takeover.waiting.insert(partition);
            }
        }
        let here = self.config.node;
        let directory = self.agent.directory();
        let is_ours = |partition: &PartitionId| {
            directory.assignment(*partition).is_some_and(|(server, _)| server == here)
        };
        for (node, takeover) in self.takeovers.0.extract_if(.., |_, takeover| {
            takeover.waiting.retain(is_ours);
            takeover.waiting.is_empty()
        }) {
            takeover.tell(cx, node, here, &self.names);
        }
    }

    /// A partition that is served here needs an epoch.
    pub(super) fn on_need_of_epoch(
        &mut self,
        cx: &Context<'_>,
        partition: PartitionId,
        above: Option<Epoch>,
    ) {
        let promise = self.storage.replica(partition).and_then(|replica| replica.promise());
        self.agent.need_epoch(cx.now, partition, above, promise);
    }

    /// A partition can be mounted here.
    pub(super) fn on_serving(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        self.is_directory_stale |= self.agent.on_serving(partition);
        let mut takeovers = self.takeovers.0.iter_mut();
        let Some((&node, takeover)) = takeovers.find(|(_, one)| one.waiting.contains(&partition))
        else {
            return;
        };
        takeover.waiting.remove(&partition);
        takeover.served.insert(partition);
        if takeover.waiting.is_empty()
            && let Some(takeover) = self.takeovers.0.remove(&node)
        {
            takeover.tell(cx, node, self.config.node, &self.names);
        }
    }

    /// A session of this node was ended by another server's.
    pub(super) fn on_overtaken(&mut self, cx: &Context<'_>, partition: PartitionId, by: SessionId) {
        self.is_directory_stale |= self.agent.on_overtaken(cx.now, partition, by);
    }
}
