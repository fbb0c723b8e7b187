//! Groups nodes by the process whose shards they are. Shards fail together, so a process stores at most one replica of
//! a partition.

use std::collections::{BTreeMap, BTreeSet};

use waltz_protocol::id::{NodeId, SHARD_NUMBERS};
use waltz_protocol::net::Address;

/// The processes that have several shards, each of which is a node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Processes {
    /// The first shard of each further one's process.
    firsts: BTreeMap<NodeId, NodeId>,
}

impl Processes {
    /// The processes of nodes that listen, or last did, at these addresses.
    ///
    /// ```
    /// use waltz_protocol::id::NodeId;
    /// use waltz_protocol::net::Address;
    /// use waltz_cluster::metadata::Processes;
    ///
    /// let addresses = [(3, "a:7400"), (1003, "a:7400/1"), (2003, "b:7400")];
    /// let addresses = addresses.map(|(node, text)| (NodeId(node), Address(text.to_owned())));
    /// let processes = Processes::at(addresses.iter().map(|(node, address)| (*node, address)));
    /// assert!(!processes.are_apart([3, 1003].map(NodeId)));
    /// assert!(processes.are_apart([1003, 2003].map(NodeId)), "2003 is a node by itself");
    /// ```
    pub fn at<'a>(addresses: impl IntoIterator<Item = (NodeId, &'a Address)>) -> Self {
        let first = |(node, address): (NodeId, &Address)| {
            let (_, shard) = address.process_and_shard();
            let first = node.0.checked_sub(shard * SHARD_NUMBERS).filter(|_| shard > 0)?;
            Some((node, NodeId(first)))
        };
        Self { firsts: addresses.into_iter().filter_map(first).collect() }
    }

    /// A node's process, named by its first shard.
    pub fn of(&self, node: NodeId) -> NodeId {
        self.firsts.get(&node).copied().unwrap_or(node)
    }

    /// The nodes that an operator names by this number: a first shard stands for its whole process.
    ///
    /// ```
    /// use waltz_protocol::id::NodeId;
    /// use waltz_protocol::net::Address;
    /// use waltz_cluster::metadata::Processes;
    ///
    /// let further = Address("a:7400/1".to_owned());
    /// let processes = Processes::at([(NodeId(1003), &further)]);
    /// assert!(processes.named(NodeId(3)).into_iter().eq([3, 1003].map(NodeId)));
    /// assert!(processes.named(NodeId(1003)).into_iter().eq([NodeId(1003)]));
    /// ```
    pub fn named(&self, node: NodeId) -> BTreeSet<NodeId> {
        let further = self.firsts.iter().filter(|(_, first)| **first == node);
        further.map(|(shard, _)| *shard).chain([node]).collect()
    }

    /// How many processes these nodes are.
    pub fn count(&self, nodes: impl Iterator<Item = NodeId>) -> usize {
        nodes.map(|node| self.of(node)).collect::<BTreeSet<_>>().len()
    }

    /// Whether none of the others is of a node's process.
    pub fn is_apart(&self, node: NodeId, others: impl IntoIterator<Item = NodeId>) -> bool {
        !others.into_iter().any(|other| self.of(other) == self.of(node))
    }

    /// Whether no two of these nodes are of one process.
    pub fn are_apart(&self, nodes: impl IntoIterator<Item = NodeId>) -> bool {
        self.together(nodes).is_none()
    }

    /// The first two of these nodes that are of one process.
    pub fn together(&self, nodes: impl IntoIterator<Item = NodeId>) -> Option<(NodeId, NodeId)> {
        let mut seen = BTreeMap::new();
        nodes.into_iter().find_map(|node| Some((seen.insert(self.of(node), node)?, node)))
    }
}
