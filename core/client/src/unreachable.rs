//! Tells the nodes that this client reaches about a live node that it can't reach. Nodes can't detect that fault
//! themselves. They show these reports to operators, and never move a partition because of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use waltz_protocol::id::NodeId;
use waltz_protocol::time::Time;
use waltz_protocol::wire::ClientRequest;

use super::base::Base;
use super::cluster::Cluster;
use super::links::Links;

/// How long a live node must be unreachable before failed dials are reported. The cluster detects a dead node sooner.
const GRACE: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Unreachable {
    /// The nodes that this client has reached or needed. A firewall may hide the other nodes on purpose.
    expected: BTreeSet<NodeId>,
    outages: BTreeMap<NodeId, Outage>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Outage {
    since: Time,
    /// The number of failed connections at the last check.
    failures: u32,
}

impl Unreachable {
    /// Notes that this client should be able to reach these nodes.
    pub(super) fn expect(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        self.expected.extend(nodes);
    }

    /// Reports new failures, and returns the nodes to keep dialling until they answer. It needs no timer of its own: the
    /// pings of an open connection wake the client.
    pub(super) fn check(
        &mut self,
        base: &mut Base,
        cluster: &Cluster,
        links: &Links,
    ) -> Vec<NodeId> {
        let before = std::mem::take(&mut self.outages);
        let mut probed = Vec::new();
        for &node in &self.expected {
            let failures = cluster.address(node).map_or(0, |address| links.failures(address));
            let is_outage = failures > 0
                && cluster.is_live(node)
                && links.to(node).is_none()
                && links.denial(node).is_none()
                // A client that reaches no node has a fault of its own.
                && links.open().next().is_some();
            if !is_outage {
                continue;
            }
            let outage = before.get(&node).copied().unwrap_or(Outage { since: base.now, failures });
            self.outages.insert(node, Outage { failures, ..outage });
            if base.now.since(outage.since) > GRACE {
                probed.push(node);
                if failures > outage.failures {
                    let reports = links.broadcast(ClientRequest::ReportUnreachable(node));
                    base.effects.extend(reports);
                }
            }
        }
        probed
    }
}
