//! The metrics about applications: their stalls and their overdue timers. Errors are left out, because they may contain
//! users' data and a scrape needs no credentials.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_core::diagnostics::measure::Measurements;
use waltz_core::id::PartitionId;

use super::metric::{Metric, Together, labels_of};

/// How long the oldest due timer of each partition and worker has waited. `None` if the worker could not be read.
pub type TimerDelays = BTreeMap<(PartitionId, String), Option<Duration>>;

pub(super) fn metrics(node: Option<&Measurements>, timers: Option<&TimerDelays>) -> Vec<Metric> {
    let mut stalls = BTreeMap::<_, Duration>::new();
    let mut delays = Vec::new();
    if let Some(node) = node {
        for report in node.stalled_clients.iter().map(|client| &client.report) {
            for stall in &report.stalls {
                let mut labels = labels_of(stall.partition, &node.names);
                let transaction =
                    stall.transaction.map_or("unknown".to_owned(), |id| id.to_string());
                labels.extend([report.service.clone(), transaction, stall.cause.word().to_owned()]);
                let longest = stalls.entry(labels).or_default();
                *longest = stall.duration.max(*longest);
            }
        }
        for ((partition, worker), delay) in timers.into_iter().flatten() {
            if node.partitions.binary_search_by_key(partition, |served| served.partition).is_ok() {
                delays.push((
                    [labels_of(*partition, &node.names), vec![worker.clone()]].concat(),
                    *delay,
                ));
            }
        }
    }
    let overdue = delays.iter().filter_map(|(labels, delay)| {
        Some((labels.clone(), delay.filter(|delay| !delay.is_zero())?.as_secs_f64()))
    });
    let unreadable = delays.iter().filter(|(_, delay)| delay.is_none());
    vec![
        Metric::gauge(
            "waltz_service_stalled_seconds",
            "How long a service has been stalled, as its clients report to this node.",
        )
        // Prometheus on Kubernetes often has a target label `service`, which would replace one of that name.
        .by(&["partition", "name", "application", "transaction", "cause"])
        .together(Together::Greatest)
        .samples(stalls.into_iter().map(|(labels, time)| (labels, time.as_secs_f64()))),
        Metric::gauge(
            "waltz_worker_overdue_seconds",
            "How long a worker's oldest overdue timer had waited at the node's last check.",
        )
        .by(&["partition", "name", "worker"])
        .together(Together::Greatest)
        .samples(overdue),
        Metric::gauge(
            "waltz_worker_unreadable",
            "1 for each worker whose timers the node could not check.",
        )
        .by(&["partition", "name", "worker"])
        .samples(unreadable.map(|(labels, _)| (labels.clone(), true))),
    ]
}
