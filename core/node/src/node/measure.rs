//! Collects a node's metrics and its trend of the last hour, and determines whether the cluster still needs the node.

use waltz_cluster::placement::MissingReplicas;
use waltz_protocol::cluster::{Scope, lags_by_design};
use waltz_protocol::id::ReplicaSet;
use waltz_protocol::time::{Time, WallTime};
use waltz_protocol::wire::NodeTrend;

use super::{Body, Node};
use crate::measure::Measurements;

impl Node {
    /// Everything that can be counted of the node. It changes nothing, and is meant to be asked for
    /// between turns, now and then: it goes over everything that the node serves and keeps.
    pub fn measure(&self, now: Time) -> Measurements {
        self.body.measure(now)
    }

    /// Whether the cluster can do without what this node keeps: the coordinator is at hand, and the metadata names the
    /// node for no replica, nor for anything to serve. It goes over all partitions.
    pub fn is_spare(&self) -> bool {
        let Body { agent, config, partitions, .. } = &self.body;
        let directory = agent.directory();
        let names = |set: &ReplicaSet| set.nodes().any(|node| node == config.node);
        let is_needed = directory.partitions().any(|(partition, meta)| {
            let target = directory.target(partition);
            names(&meta.replicas) || target.is_some_and(|target| names(&target.members))
        });
        let is_known = agent.is_synced() && agent.is_registered() && directory.cluster().is_some();
        is_known && partitions.is_empty() && !is_needed
    }
}

impl Body {
    /// Notes a step of the trend that is over. It takes no timer of its own: leases are renewed more often.
    pub(super) fn note_trend(&mut self, time: Option<WallTime>) {
        let Some(end) = time.and_then(|time| self.trend.due(time)) else { return };
        let directory = self.agent.directory();
        let lags = self.partitions.iter().flat_map(|(partition, server)| {
            let consumers =
                directory.consumed(*partition).filter(|(name, _)| !lags_by_design(name));
            let marks = consumers.map(|(_, mark)| mark).chain(directory.group_marks(*partition));
            marks.map(|mark| server.lag(mark, None).transactions)
        });
        let served = self.partitions.iter();
        let served = served.filter_map(|(partition, server)| Some((*partition, server.counts()?)));
        self.trend.note(end, served, lags.max().unwrap_or(0));
    }

    /// The trend is of all logs, so its steps are for who sees them all.
    pub(super) fn trend(&self, scope: Scope) -> NodeTrend {
        let steps = if scope == Scope::All { self.trend.steps() } else { Vec::new() };
        NodeTrend { steps, console: self.config.console.clone() }
    }

    fn measure(&self, now: Time) -> Measurements {
        let directory = self.agent.directory();
        let time = self.links.time(now);
        let served = self.partitions.iter();
        let served = served.map(|(partition, server)| {
            let listed = directory.listed_consumers(*partition, self.config.archives);
            // The lag of the holds of entities and request names would keep an alert firing.
            let listed = listed.iter().filter(|one| !lags_by_design(&one.name));
            server.measure(listed.map(|one| (&*one.name, one.consumed)), time)
        });
        Measurements {
            is_registered: self.agent.is_registered(),
            is_synced: self.agent.is_synced(),
            controls: self.agent.controls(),
            names: self.names.clone(),
            cluster_partitions: directory.partitions().count() as u64,
            missing_replicas: MissingReplicas::of(directory),
            is_suspect: self.storage.is_suspect(),
            is_stopped: self.stopped,
            connections: self.links.count(),
            partitions: served.collect(),
            recent_bytes: self.recent.bytes() as u64,
            replicas: self.storage.measure_replicas(),
            catching_up: self.catching_up(),
            storage: self.storage.measure(),
            health: self.measure_health(now),
            stalled_clients: self.stalls_in_scope(now, Scope::All, false),
        }
    }
}
