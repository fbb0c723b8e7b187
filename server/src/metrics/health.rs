//! The metrics about sick nodes. Every node reports on the whole cluster, because a sick node may not be scrapable.

use waltz_core::diagnostics::measure::Measurements;
use waltz_core::id::NodeId;

use super::metric::{Metric, Together, labels_of};

pub(super) fn metrics(node: Option<&Measurements>) -> Vec<Metric> {
    let health = node.map(|node| &node.health);
    let nodes = || health.into_iter().flat_map(|health| &health.nodes);
    let id = |node: NodeId| node.0.to_string();
    let sick = nodes().filter_map(|one| Some(vec![id(one.node), one.sickness?.word().to_owned()]));
    let probations =
        nodes().filter_map(|one| Some((vec![id(one.node)], one.probation?.as_secs_f64())));
    let clients = health.into_iter().flat_map(|health| &health.client_reports);
    let lags = node.into_iter().flat_map(|node| {
        node.health.replica_lags.iter().map(move |&(partition, replica, lag)| {
            ([labels_of(partition, &node.names), vec![id(replica)]].concat(), lag.as_secs_f64())
        })
    });
    vec![
        Metric::gauge("waltz_node_sick", "1 for each sick node of the cluster.")
            .by(&["node", "reason"])
            .samples(sick.map(|labels| (labels, true))),
        Metric::gauge(
            "waltz_node_probation_seconds",
            "Whole length of the probation, for each node of the cluster that is on probation.",
        )
        .by(&["node"])
        .samples(probations),
        Metric::gauge(
            "waltz_node_blocked_clients",
            "Clients of this node that report that they can't reach another, healthy node; at most 100.",
        )
        .by(&["node"])
        .samples(clients.map(|&(node, count)| (vec![id(node)], count))),
        Metric::gauge(
            "waltz_disk_wait_seconds",
            "Age of this node's oldest unfinished disk operation; 0 if there is none.",
        )
        .value(health.map(|health| health.disk_wait.as_secs_f64())),
        Metric::gauge(
            "waltz_replica_lag_seconds",
            "Age of the oldest committed record that the replica lacks. The replica label is its node id.",
        )
        .by(&["partition", "name", "replica"])
        .together(Together::Greatest)
        .samples(lags),
    ]
}
