//! The client's routing table of nodes and partitions, merged from the views that nodes send. For each partition the
//! newer generation wins, so a lagging node can't revert an assignment. An assignment expires once no connected node reports
//! it, because a server may announce its failover and crash before the cluster metadata has recorded it.
//!
//! Nodes are dialled at the addresses that they advertise, with one exception. While the whole cluster is one process,
//! the client keeps the host and port at which it has reached that process, such as a container's mapped port. The
//! advertised address is then no fallback either: on the client's machine it may lead to another cluster, and the
//! handshake can't tell clusters with the same name apart. With several processes, the address that was reached may be
//! a load balancer, so it does not identify a node.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_protocol::id::{Generation, NodeId, PartitionId, SetVersion};
use waltz_protocol::net::{Address, ConnectionId};
use waltz_protocol::time::Time;
use waltz_protocol::wire::{ClusterView, NodeView, PartitionView};

use super::config::Partitions;

/// How long an assignment is kept while all connected nodes report other ones. They may only lag behind.
const UNCONFIRMED: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Cluster {
    known: bool,
    partitions: BTreeMap<PartitionId, PartitionView>,
    /// The latest view that was received on each open connection.
    reported: BTreeMap<ConnectionId, BTreeMap<PartitionId, PartitionView>>,
    /// Whether `reported` has changed since it was compared with `partitions`.
    has_new_reports: bool,
    /// The partitions for which all connected nodes report another assignment, and since when.
    unconfirmed: BTreeMap<PartitionId, Time>,
    nodes: BTreeMap<NodeId, NodeView>,
    /// The node of the latest handshake, and the address that was dialled for it.
    reached: Option<(NodeId, Address)>,
    /// The address to dial for each node.
    routes: BTreeMap<NodeId, Address>,
}

impl Cluster {
    /// Whether any node has sent its view of the cluster.
    pub(super) fn is_known(&self) -> bool {
        self.known
    }

    /// Whether any received view lists a node. A node that has the cluster metadata lists at least itself.
    pub(super) fn has_nodes(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// Explains, for error messages, why no partitions are known.
    pub(super) fn emptiness(&self) -> String {
        match self.has_nodes() {
            true => "the cluster has no partitions yet".to_owned(),
            false => "the node that was reached does not know the cluster yet: it can't reach a \
                 coordinator; are most of the other nodes up?"
                .to_owned(),
        }
    }

    pub(super) fn merge(&mut self, conn: ConnectionId, view: ClusterView) {
        self.known = true;
        for node in view.nodes {
            self.nodes.insert(node.node, node);
        }
        self.update_routes();
        let mut reported = BTreeMap::new();
        for new in view.partitions {
            if self.partitions.get(&new.partition).is_none_or(|old| rank(old) <= rank(&new)) {
                self.partitions.insert(new.partition, new.clone());
                self.unconfirmed.remove(&new.partition);
            }
            reported.insert(new.partition, new);
        }
        self.reported.insert(conn, reported);
        self.has_new_reports = true;
    }

    /// Replaces each assignment that has been unconfirmed for too long with the newest one that a connected node reports.
    /// It needs no timer of its own: the pings of an open connection wake the client.
    pub(super) fn expire(&mut self, now: Time, is_open: impl Fn(ConnectionId) -> bool) {
        let closed = self.reported.extract_if(.., |conn, _| !is_open(*conn)).count();
        if !std::mem::take(&mut self.has_new_reports) && closed == 0 && self.unconfirmed.is_empty()
        {
            return;
        }
        let before = std::mem::take(&mut self.unconfirmed);
        for (id, kept) in &mut self.partitions {
            let reported = self.reported.values().filter_map(|view| view.get(id));
            if reported
                .clone()
                .any(|one| (one.generation, one.owner) == (kept.generation, kept.owner))
            {
                continue;
            }
            let Some(newest) = reported.max_by_key(|one| rank(one)) else { continue };
            let since = before.get(id).copied().unwrap_or(now);
            if now.since(since) >= UNCONFIRMED {
                kept.clone_from(newest);
            } else {
                self.unconfirmed.insert(*id, since);
            }
        }
    }

    /// Records that `node` has answered a handshake at `address`.
    pub(super) fn on_reached(&mut self, node: NodeId, address: Address) {
        self.reached = Some((node, address));
        self.update_routes();
    }

    fn update_routes(&mut self) {
        let sole_process = self.sole_process();
        let route = |node: &NodeView| match sole_process {
            Some(reached) => reached.of_shard(node.address.process_and_shard().1),
            None => node.address.clone(),
        };
        self.routes = self.nodes.iter().map(|(id, node)| (*id, route(node))).collect();
    }

    /// Returns the address that was reached last, if all nodes are shards of the process that answered there.
    fn sole_process(&self) -> Option<&Address> {
        let (node, address) = self.reached.as_ref()?;
        let (process, _) = self.nodes.get(node)?.address.process_and_shard();
        let is_shard = |node: &NodeView| node.address.process_and_shard().0 == process;
        self.nodes.values().all(is_shard).then_some(address)
    }

    pub(super) fn view(&self) -> ClusterView {
        ClusterView {
            partitions: self.partitions.values().cloned().collect(),
            nodes: self.nodes.values().cloned().collect(),
        }
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> + '_ {
        self.partitions.keys().copied()
    }

    pub(super) fn count(&self) -> u32 {
        self.partitions.len() as u32
    }

    pub(super) fn has_partition(&self, partition: PartitionId) -> bool {
        self.partitions.contains_key(&partition)
    }

    /// Returns a chosen partition that the cluster does not have. Returns `None` while the cluster has no partitions
    /// yet.
    pub(super) fn unknown_among(&self, chosen: &Partitions) -> Option<PartitionId> {
        let Partitions::Only(chosen) = chosen else { return None };
        let formed = self.count() > 0;
        chosen.iter().copied().find(|partition| formed && !self.has_partition(*partition))
    }

    pub(super) fn has_node(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    pub(super) fn is_live(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|view| view.live)
    }

    pub(super) fn owner(&self, partition: PartitionId) -> Option<(NodeId, Generation)> {
        let view = self.partitions.get(&partition)?;
        Some((view.owner?, view.generation))
    }

    /// The nodes with a replica of a partition.
    pub(super) fn replicas(&self, partition: PartitionId) -> impl Iterator<Item = NodeId> + '_ {
        let view = self.partitions.get(&partition);
        view.into_iter().flat_map(|view| view.replicas.nodes())
    }

    /// The address to dial for a node.
    pub(super) fn address(&self, node: NodeId) -> Option<&Address> {
        self.routes.get(&node)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &Address> + '_ {
        self.routes.values()
    }
}

/// Orders the views of a partition from old to new.
fn rank(view: &PartitionView) -> (Generation, SetVersion) {
    (view.generation, view.version)
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::ReplicaSet;

    use super::*;

    #[test]
    fn a_view_with_an_older_generation_does_not_revert_an_assignment() {
        let view = |generation, owner| ClusterView {
            partitions: vec![PartitionView {
                partition: PartitionId(0),
                generation: Generation(generation),
                owner: Some(NodeId(owner)),
                version: SetVersion::FIRST,
                replicas: ReplicaSet(Vec::new()),
            }],
            nodes: Vec::new(),
        };
        let mut cluster = Cluster::default();
        assert!(!cluster.is_known());
        cluster.merge(ConnectionId::dialed(1), view(2, 7));
        cluster.merge(ConnectionId::dialed(2), view(1, 8));
        cluster.expire(Time::ZERO, |_| true);
        cluster.expire(Time::ZERO + UNCONFIRMED, |_| true);
        assert_eq!(cluster.owner(PartitionId(0)), Some((NodeId(7), Generation(2))));
        cluster.merge(ConnectionId::dialed(2), view(3, 9));
        assert_eq!(cluster.owner(PartitionId(0)), Some((NodeId(9), Generation(3))));
        assert_eq!(cluster.view(), view(3, 9));
    }
}
