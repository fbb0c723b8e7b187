//! All nodes in the cluster metadata, with their regions, zones and disk capacities.

use std::collections::BTreeMap;

use anyhow::Context;
use waltz_client::Client;
use waltz_client::operator::{NodeId, NodeRegistration};
use waltz_core::cluster::Processes;

/// Every node that is registered, or was.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roster(BTreeMap<NodeId, NodeRegistration>);

impl Roster {
    /// Asks whichever node answers.
    ///
    /// # Errors
    /// When none does.
    pub async fn take(client: &Client) -> anyhow::Result<Self> {
        let inspection =
            client.inspect(None).await.context("could not list the cluster's nodes")?;
        Ok(Self::of(inspection.nodes))
    }

    /// A roster of these.
    pub fn of(nodes: Vec<NodeRegistration>) -> Self {
        Self(nodes.into_iter().map(|node| (node.node, node)).collect())
    }

    /// All nodes, ascending.
    pub fn iter(&self) -> impl Iterator<Item = &NodeRegistration> {
        self.0.values()
    }

    /// How many processes take new replicas: each keeps one of a partition.
    pub fn takers(&self) -> usize {
        let addresses = self.iter().filter_map(|node| Some((node.node, node.address.as_ref()?)));
        let takes = |node: &&NodeRegistration| node.placement().is_some_and(|one| one.takes);
        Processes::at(addresses).count(self.iter().filter(takes).map(|node| node.node))
    }

    /// A node, if it was ever registered.
    pub fn node(&self, node: NodeId) -> Option<&NodeRegistration> {
        self.0.get(&node)
    }
}
