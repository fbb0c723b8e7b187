//! Counts the clients that say they can't reach another node. The counts are only shown to operators. They must not
//! affect placement or readiness, because the fault may be the client's own.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{ClientId, NodeId};
use waltz_protocol::time::Time;

/// How long a report counts. A client repeats it after each failed dial, which is sooner.
const LIFETIME: Duration = Duration::from_secs(10);
/// At most this many clients are counted for each node.
const MOST_CLIENTS: usize = 100;

/// When each client last reported each node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct ClientReports(BTreeMap<NodeId, BTreeMap<ClientId, Time>>);

impl ClientReports {
    /// Records a report. The caller checks that the node exists, which bounds the memory.
    pub(super) fn record(&mut self, now: Time, client: ClientId, node: NodeId) {
        let clients = self.0.entry(node).or_default();
        clients.retain(|other, reported| *other != client && now.since(*reported) < LIFETIME);
        if clients.len() < MOST_CLIENTS {
            clients.insert(client, now);
        }
    }

    /// The nodes that were reported recently, each with its number of clients.
    pub(super) fn counts(&self, now: Time) -> impl Iterator<Item = (NodeId, u64)> {
        self.0.iter().filter_map(move |(node, clients)| {
            let count =
                clients.values().filter(|reported| now.since(**reported) < LIFETIME).count();
            (count > 0).then_some((*node, count as u64))
        })
    }
}
