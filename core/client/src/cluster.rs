//! The client's routing table of nodes and partitions, merged from the views that nodes send. For each partition the
//! newer generation wins, so a lagging node can't revert an assignment.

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
        for new in view.partitions {
            match self.partitions.get(&new.partition) {
                Some(old) if (old.generation, old.version) > (new.generation, new.version) => {}
                _ => {
                    self.partitions.insert(new.partition, new);
                }
            }
        }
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

    pub(super) fn address(&self, node: NodeId) -> Option<&Address> {
        Some(&self.nodes.get(&node)?.address)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &Address> + '_ {
        self.nodes.values().map(|node| &node.address)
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
