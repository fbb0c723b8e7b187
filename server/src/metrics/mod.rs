//! Exports a node's metrics for Prometheus.
//!
//! This module counts nothing: each scrape collects current values from the node, the journal thread and the operating
//! system. Labels identify partitions, replicas, consumers and reasons, so cardinality is bounded by what operators
//! have set up, and by the limit on stall reports. Series of additional shards have the label `shard`.

mod archive;
#[cfg(test)]
mod document;
mod health;
pub(crate) mod kafka;
mod metric;
mod node;
mod partition;
mod process;
mod services;
mod storage;

use std::path::Path;

use metric::{Collected, Metric};
use prometheus_client::encoding::text;
use prometheus_client::registry::Registry;
pub use services::TimerDelays;
use waltz_archive::ArchiveStatistics;
use waltz_core::diagnostics::measure::Measurements;
use waltz_runtime_tokio::JournalStatistics;
use waltz_runtime_tokio::tls::Validity;

/// The media type of what [`encode`] writes.
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The data of one shard for a scrape.
#[derive(Debug, Clone, Copy)]
pub struct Snapshot<'a> {
    /// Which one, counted from 0.
    pub shard: u32,
    /// The node's number.
    pub node: u32,
    /// Its cluster's name.
    pub cluster: &'a str,
    /// Where it keeps its data.
    pub data: &'a Path,
    /// What it says of itself, if it answered.
    pub measurements: Option<&'a Measurements>,
    /// What its journal counts.
    pub journal: &'a JournalStatistics,
    /// What its reads of the archive come to, if it has one.
    pub archive: Option<&'a ArchiveStatistics>,
}

impl Snapshot<'_> {
    fn metrics(&self, timers: Option<&TimerDelays>) -> Vec<Metric> {
        let mut metrics = node::metrics(self);
        metrics.extend(health::metrics(self.measurements));
        metrics.extend(services::metrics(self.measurements, timers));
        metrics.extend(partition::metrics(self.measurements));
        metrics.extend(storage::metrics(self));
        metrics.extend(archive::metrics(self));
        metrics
    }
}

/// Whether partitions have series of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Partitions {
    /// Each has.
    Each,
    /// They are told together: their sums, or the worst one where a sum says nothing.
    Sum,
}

/// All metrics of the process: those of its first shard, and to these the samples of the further ones.
fn metrics(
    shards: &[Snapshot<'_>],
    partitions: Partitions,
    certificate: Option<Validity>,
    timers: Option<&TimerDelays>,
) -> Vec<Metric> {
    let mut metrics: Vec<Metric> = Vec::new();
    for shard in shards {
        let mut of_shard = shard.metrics(timers);
        if partitions == Partitions::Sum {
            of_shard = of_shard.into_iter().map(Metric::of_all_partitions).collect();
        }
        match shard.shard {
            0 => metrics = of_shard,
            number => metrics.iter_mut().zip(of_shard).for_each(|(all, one)| all.join(one, number)),
        }
    }
    metrics.extend(kafka::metrics());
    metrics.extend(process::metrics(certificate));
    metrics
}

/// Writes the snapshots of all shards, the first one first, and the time of the process' certificate, in
/// OpenMetrics' text format.
pub fn encode(
    shards: &[Snapshot<'_>],
    partitions: Partitions,
    certificate: Option<Validity>,
) -> String {
    encode_with_timers(shards, partitions, certificate, None)
}

/// Like [`encode`], with the result of the process's last check for overdue timers.
pub(crate) fn encode_with_timers(
    shards: &[Snapshot<'_>],
    partitions: Partitions,
    certificate: Option<Validity>,
    timers: Option<&TimerDelays>,
) -> String {
    let metrics = metrics(shards, partitions, certificate, timers);
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Collected(metrics)));
    let mut text = String::new();
    text::encode(&mut text, &registry).expect("a string takes everything");
    text
}
