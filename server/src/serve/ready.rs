//! Prints the `ready` line with the node's addresses at startup.

use std::net::SocketAddr;

use waltz_admin::command::output::Output;
use waltz_admin::node::Ready;

use crate::config::Settings;

/// Where the node listens.
#[derive(Debug, Clone, Copy)]
pub(super) struct Addresses {
    /// To nodes and clients.
    pub(super) listen: SocketAddr,
    /// To health checks.
    pub(super) health: Option<SocketAddr>,
    /// To HTTP requests.
    pub(super) http: Option<SocketAddr>,
    /// To Kafka clients.
    pub(super) kafka: Option<SocketAddr>,
}

/// Prints it, beside the command's output.
pub(super) fn announce(
    settings: &Settings,
    Addresses { listen, health, http, kafka }: Addresses,
    json: bool,
) -> anyhow::Result<()> {
    let ready = Ready {
        ready: true,
        listen: listen.to_string(),
        node: settings.node.id,
        cluster: settings.cluster.name.clone(),
        data: settings.node.data.clone(),
        health: health.map(|address| address.to_string()),
        http: http.map(|address| address.to_string()),
        kafka: kafka.map(|address| address.to_string()),
    };
    let mut output = Output::aside();
    if json {
        output.json(&ready)?;
    } else {
        let beside = |what: &str, address: Option<String>| {
            address.map(|address| format!(", {what} on {address}")).unwrap_or_default()
        };
        output.line(format_args!(
            "ready: node {} of cluster {:?} listens on {listen}, data in {}{}{}{}{}",
            ready.node,
            ready.cluster,
            ready.data.display(),
            match settings.node.shards.get() {
                1 => String::new(),
                shards => format!(", {shards} shards"),
            },
            beside("HTTP", ready.http),
            beside("Kafka", ready.kafka),
            beside("health", ready.health)
        ))?;
    }
    Ok(output.flush()?)
}
