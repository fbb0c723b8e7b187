//! The metrics of the Kafka listener. The lag of its groups is among the metrics of consumers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use waltz_kafka::{Broker, Statistics};

use super::metric::Metric;

/// A process has at most one listener.
static LISTENER: OnceLock<Counters> = OnceLock::new();

struct Counters {
    statistics: Arc<Statistics>,
    refused_commits: Arc<AtomicU64>,
}

pub(crate) fn export(broker: &Broker) {
    let statistics = broker.statistics.clone();
    let refused_commits = broker.groups.refused_commits();
    LISTENER.get_or_init(|| Counters { statistics, refused_commits });
}

pub(super) fn metrics() -> Vec<Metric> {
    let read = |counter: fn(&Statistics) -> &AtomicU64| {
        LISTENER.get().map(|all| counter(&all.statistics).load(Ordering::Relaxed))
    };
    let refused_commits = LISTENER.get().map(|all| all.refused_commits.load(Ordering::Relaxed));
    vec![
        Metric::gauge("waltz_kafka_connections", "Open connections of Kafka clients.").value(read(|all| &all.connections)),
        Metric::counter("waltz_kafka_requests", "Requests of Kafka clients that were answered.").value(read(|all| &all.requests)),
        Metric::counter("waltz_kafka_sent_bytes", "Bytes sent to Kafka clients.").value(read(|all| &all.sent_bytes)),
        Metric::counter("waltz_kafka_disconnects", "Connections of Kafka clients that the node closed with a logged reason, such as a malformed request or a refused token.").value(read(|all| &all.disconnects)),
        Metric::counter("waltz_kafka_refused_commits", "Commits of Kafka consumer groups that the cluster metadata had no room for.").value(refused_commits),
    ]
}
