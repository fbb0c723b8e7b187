//! The client's routing table of nodes and partitions, merged from the views that nodes send. For each partition the
//! newer generation wins, so a lagging node can't revert an assignment.
//!
//! Nodes are dialled at the addresses that they advertise, with one exception. While the whole cluster is one process,
//! the client keeps the host and port at which it has reached that process, such as a container's mapped port. The
//! advertised address is then no fallback either: on the client's machine it may lead to another cluster, and the
//! handshake can't tell clusters with the same name apart. With several processes, the address that was reached may be
//! a load balancer, so it does not identify a node.

use std::collections::BTreeMap;

use waltz_protocol::id::{Generation, NodeId, PartitionId};
use waltz_protocol::net::Address;
use waltz_protocol::wire::{ClusterView, NodeView, PartitionView};

use super::config::Partitions;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Cluster {
    known: bool,
    partitions: BTreeMap<PartitionId, PartitionView>,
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

    pub(super) fn merge(&mut self, view: ClusterView) {
        self.known = true;
        for node in view.nodes {
            self.nodes.insert(node.node, node);
        }
        self.update_routes();
        for new in view.partitions {
            match self.partitions.get(&new.partition) {
                Some(old) if (old.generation, old.version) > (new.generation, new.version) => {}
                _ => {
                    self.partitions.insert(new.partition, new);
                }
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

#[cfg(test)]
mod tests {
    use waltz_protocol::id::{ReplicaSet, SetVersion};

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
        cluster.merge(view(2, 7));
        cluster.merge(view(1, 8));
        assert_eq!(cluster.owner(PartitionId(0)), Some((NodeId(7), Generation(2))));
        cluster.merge(view(3, 9));
        assert_eq!(cluster.owner(PartitionId(0)), Some((NodeId(9), Generation(3))));
        assert_eq!(cluster.view(), view(3, 9));
    }
}
