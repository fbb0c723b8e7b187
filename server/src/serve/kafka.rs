//! Validates the settings of the Kafka listener, binds its socket, and runs it on a thread of its own.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use tokio::task::JoinSet;
use waltz_client::operator::{Limits, NodeId};
use waltz_client::{Address, Client, ClientConfig, NoDatabase};
use waltz_kafka::{Broker, BrokerConfig};
use waltz_runtime_tokio::{Tls, TokioRuntime};

use super::{Conflict, security};
use crate::config::{Listen, Period, Settings, TlsClients};
use crate::endpoint::{Endpoint, Listeners};
use crate::listener::HttpListener;
use crate::own_client;

/// Idle connections are closed after this time, as by Kafka's `connections.max.idle.ms`.
const IDLE: Duration = Duration::from_secs(600);
/// The size of the steps in which a feed hands its records over. A few of them wait beyond the feed's credit.
const FEED_BATCH_BYTES: u32 = 256 << 10;
const SHORTEST_RETENTION: Duration = Duration::from_secs(1);

/// Binds the listener's socket, if the listener is on.
pub(super) fn listen(settings: &Settings) -> anyhow::Result<Option<Endpoint>> {
    settings
        .kafka
        .listen
        .map(|Listen(address)| Endpoint::bind(address, "Kafka clients"))
        .transpose()
}

/// Checks that the listener is not open by accident, and that its clients don't get the node's own roles.
pub(super) fn check(settings: &Settings) -> Result<(), Conflict> {
    let Some(Listen(address)) = settings.kafka.listen else { return Ok(()) };
    security::check(settings, address)?;
    if settings.tls.certificate.is_some() && settings.tls.clients == TlsClients::Required {
        return Err(Conflict::new(
            "Kafka clients use tokens, not certificates: set --tls-clients optional (tls.clients) \
             on all nodes, or leave --kafka (kafka.listen) out",
        ));
    }
    if i32::try_from(settings.node.id).is_err() {
        return Err(Conflict::new(
            "with --kafka (kafka.listen), --node (node.id) must be below 2147483648",
        ));
    }
    let Some(Period(retention)) = settings.kafka.offsets_retention else { return Ok(()) };
    if retention < SHORTEST_RETENTION {
        return Err(Conflict::new(
            "--kafka-offsets-retention (kafka.offsets_retention) must be 1s at least",
        ));
    }
    if security::has_rules(&settings.access) && settings.access.nodes.0.is_empty() {
        return Err(Conflict::new(
            "--kafka-offsets-retention (kafka.offsets_retention) requires nodes to authenticate, because there \
             are access rules: turn TLS on, and name their certificates in access.nodes",
        ));
    }
    Ok(())
}

/// Serves clients from now on, up to `connections` at a time for one token. `node` is where this node listens.
pub(super) fn start(
    (endpoint, advertised): (Endpoint, Address),
    settings: &Settings,
    node: SocketAddr,
    connections: u32,
    tls: Option<Tls>,
    listeners: &Listeners,
) -> anyhow::Result<()> {
    let client = own_client::config(settings, node).limits(Limits::WIDEST);
    // Only the expiry of offsets presents the node's certificate.
    let own =
        security::tls_files(&settings.tls)?.into_iter().fold(client.clone(), ClientConfig::tls);
    let retention = settings.kafka.offsets_retention;
    // Feeds come from this node's own address, as do its archiver and its HTTP interface.
    let feeds_of_token = connections.min(settings.limits.connections_per_address.get().div_ceil(2));
    let limit = connections * 3 / 2;
    let config = BrokerConfig {
        node: NodeId(settings.node.id),
        advertised,
        client: ClientConfig { batch_bytes: FEED_BATCH_BYTES, ..client },
        key_label: settings.kafka.key_label.clone(),
        read_memory: settings.kafka.read_memory.0,
        feeds: feeds_of_token as usize * 4 / 3,
    };
    let (shutdown, open) = listeners.add();
    endpoint.serve("kafka", move |listener| async move {
        // Consumers fetch from a partition's server, so most records come from this very process.
        let connect = |config| {
            Client::connect_on(TokioRuntime::current().in_process(), config, NoDatabase::newest())
        };
        let broker = Broker::new(config, TokioRuntime::current(), connect);
        let broker = Arc::new(broker.with_connection_limit(limit as usize));
        crate::metrics::kafka::export(&broker);
        if let Some(Period(retention)) = retention {
            let broker = broker.clone();
            tokio::spawn(async move { broker.expire_offsets(own, retention).await });
        }
        let mut listener = HttpListener::open(listener, limit, IDLE, tls)?;
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                (stream, from) = listener.accept() => {
                    let stream = stream.reading_until(shutdown.clone());
                    let broker = broker.clone();
                    connections.spawn(async move { broker.serve(stream, from.ip()).await });
                }
                Some(_) = connections.join_next() => {}
                () = shutdown.clone().begun() => break,
            }
        }
        drop(listener);
        while connections.join_next().await.is_some() {}
        drop(open);
        // The broker's clients run on this thread until the process ends.
        std::future::pending().await
    })
}
