//! Node-level metrics: identity, readiness, coordinator state, missing replicas and connections.

use waltz_core::cluster::MissingReplicas;
use waltz_core::diagnostics::measure::Measurements;
use waltz_core::wire::Version;

use super::Snapshot;
use super::metric::Metric;

pub(super) fn metrics(snapshot: &Snapshot<'_>) -> Vec<Metric> {
    let node = snapshot.measurements;
    let about = |figure: fn(&Measurements) -> bool| node.map(figure);
    let build = vec![env!("CARGO_PKG_VERSION").to_owned(), Version::NEWEST.to_string()];
    let who = vec![snapshot.node.to_string(), snapshot.cluster.to_owned()];
    vec![
        Metric::gauge(
            "waltz_build_info",
            "Always 1; the labels give the release and the newest \
            supported protocol version.",
        )
        .by(&["version", "protocol"])
        .samples([(build, true)]),
        Metric::gauge(
            "waltz_node_info",
            "Always 1; the labels give the node id and the cluster name.",
        )
        .by(&["node", "cluster"])
        .samples([(who, true)]),
        Metric::gauge(
            "waltz_loop_answered",
            "1 if the node's event loop answered this scrape in time. If 0, the metrics that come \
             from the loop are omitted.",
        )
        .value(Some(node.is_some())),
        Metric::gauge("waltz_ready", "1 if the node is ready, as /readyz says.")
            .value(about(|node| node.missing().is_empty())),
        Metric::gauge(
            "waltz_coordinator_registered",
            "1 if the coordinator has registered the node since it started.",
        )
        .value(about(|node| node.is_registered)),
        Metric::gauge(
            "waltz_coordinator_synced",
            "1 if the node is connected to the coordinator and has loaded the cluster metadata.",
        )
        .value(about(|node| node.is_synced)),
        Metric::gauge("waltz_controls", "1 if this node assigns the cluster's partitions.")
            .value(about(|node| node.controls)),
        Metric::gauge(
            "waltz_cluster_partitions",
            "Partitions of the cluster, as far as this node knows.",
        )
        .value(node.map(|node| node.cluster_partitions)),
        Metric::gauge(
            "waltz_cluster_replicas_missing",
            "Replicas in the cluster whose disks are missing, as seen by this node: being replaced \
             (replaced), without a node to move to (stranded), or to be replaced later (waiting).",
        )
        .by(&["state"])
        .samples(node.into_iter().flat_map(missing_replicas)),
        Metric::gauge(
            "waltz_recent_bytes",
            "Bytes of recently committed records cached in memory, for all partitions that this \
             node serves.",
        )
        .value(node.map(|node| node.recent_bytes)),
        Metric::gauge(
            "waltz_connections",
            "Open connections: from clients (client), from other nodes (node), to other nodes \
             (peer), or not yet identified (stranger).",
        )
        .by(&["kind"])
        .samples(node.into_iter().flat_map(connections)),
    ]
}

fn missing_replicas(node: &Measurements) -> Vec<(Vec<String>, u64)> {
    let MissingReplicas { missing, replaced, stranded } = node.missing_replicas;
    let waiting = missing - replaced - stranded;
    let states = [("replaced", replaced), ("stranded", stranded), ("waiting", waiting)];
    states.map(|(state, count)| (vec![state.to_owned()], count)).to_vec()
}

fn connections(node: &Measurements) -> Vec<(Vec<String>, u64)> {
    let connections = node.connections;
    let kinds = [
        ("client", connections.clients),
        ("node", connections.nodes),
        ("peer", connections.peers),
        ("stranger", connections.strangers),
    ];
    kinds.map(|(kind, count)| (vec![kind.to_owned()], count)).to_vec()
}
