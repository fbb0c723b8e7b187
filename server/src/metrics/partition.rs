//! The metrics of the partitions that a node is assigned to serve.

use std::ops::Deref;

use waltz_core::diagnostics::measure::{Measurements, PartitionMeasurements, ServingState};
use waltz_core::wire::ConsumerLag;

use super::metric::{MICROSECOND, Metric, PARTITION, Together, Value, labels_of};

/// A partition that is served, with its labels.
struct Served<'a> {
    labels: Vec<String>,
    measured: &'a PartitionMeasurements,
}

impl Deref for Served<'_> {
    type Target = PartitionMeasurements;

    fn deref(&self) -> &PartitionMeasurements {
        self.measured
    }
}

impl Served<'_> {
    /// Its labels, and one more.
    fn and(&self, label: impl Into<String>) -> Vec<String> {
        self.labels.iter().cloned().chain([label.into()]).collect()
    }
}

pub(super) fn metrics(node: Option<&Measurements>) -> Vec<Metric> {
    let served = node.into_iter().flat_map(|node| {
        node.partitions
            .iter()
            .map(|measured| Served { labels: labels_of(measured.partition, &node.names), measured })
    });
    let served = &served.collect::<Vec<_>>()[..];
    let mut metrics = session(served);
    metrics.extend(appends(served));
    metrics.extend(distributions(served));
    metrics.extend(feeds(served));
    metrics.extend(replicas(served));
    metrics
}

/// A sample a partition.
fn each<V: Into<Value>>(
    metric: Metric,
    served: &[Served<'_>],
    figure: fn(&Served<'_>) -> V,
) -> Metric {
    let sample = |served: &Served<'_>| (served.labels.clone(), figure(served));
    metric.by(&PARTITION).samples(served.iter().map(sample))
}

/// Several samples a partition.
fn several<const N: usize>(
    metric: Metric,
    served: &[Served<'_>],
    figures: fn(&Served<'_>) -> [(&'static str, u64); N],
) -> Metric {
    let sample = |served| figures(served).map(|(kind, count)| (Served::and(served, kind), count));
    metric.samples(served.iter().flat_map(sample))
}

fn session(served: &[Served<'_>]) -> Vec<Metric> {
    let open = Metric::gauge(
        "waltz_partition_open",
        "1 if the partition has an open session that accepts appends.",
    );
    let quorum = Metric::gauge(
        "waltz_partition_quorum",
        "1 if a session is open and a quorum of its replicas has joined.",
    );
    let opened = Metric::counter("waltz_sessions_opened", "Sessions opened.");
    let ended = Metric::counter(
        "waltz_sessions_ended",
        "Sessions that ended for a reason other than reassignment.",
    );
    let committed = Metric::gauge(
        "waltz_partition_committed_records",
        "Transactions that were ever committed, trimmed ones included.",
    );
    let sequenced = Metric::gauge(
        "waltz_partition_sequenced_records",
        "Transactions that were ever given an id.",
    );
    let trimmed =
        Metric::gauge("waltz_partition_trimmed_records", "Transactions that were trimmed.");
    let locks =
        Metric::gauge("waltz_partition_lock_changes", "Lock changes in the lock table's window.");
    vec![
        each(open, served, |served| served.state == ServingState::Open),
        each(quorum, served, |served| served.has_quorum),
        each(opened, served, |served| served.counts.sessions_opened),
        each(ended, served, |served| served.counts.sessions_ended),
        each(committed, served, |served| served.committed.count()),
        each(sequenced, served, |served| served.sequenced.count()),
        each(trimmed, served, |served| served.start.count()),
        each(locks, served, |served| served.lock_changes),
    ]
}

fn appends(served: &[Served<'_>]) -> Vec<Metric> {
    let accepted = Metric::counter("waltz_appends_accepted", "Records that were given an id.");
    let committed = Metric::counter("waltz_appends_committed", "Records that were committed.");
    let bytes = Metric::counter("waltz_appends_committed_bytes", "Bytes of the records committed.");
    let in_flight = Metric::gauge(
        "waltz_partition_in_flight_bytes",
        "Bytes of records that are on fewer than a quorum of replicas.",
    );
    let refused = Metric::counter(
        "waltz_appends_refused",
        "Records refused for reasons other than conflicts: no open session (closed), outdated \
         mount (stale), too large (limit), mark beyond the end of the log (ahead), too much in \
         flight (busy), out of disk space or quota (full).",
    );
    let conflicts = Metric::counter(
        "waltz_conflicts",
        "Records refused by a lock conflict: a lock had changed (exact), or the record's mark was \
         older than the lock table's window (cautious).",
    );
    vec![
        each(accepted, served, |served| served.counts.appended),
        each(committed, served, |served| served.counts.committed),
        each(bytes, served, |served| served.counts.committed_bytes),
        each(in_flight, served, |served| served.in_flight_bytes),
        several(refused.by(&["partition", "name", "reason"]), served, |served| {
            let refused = served.counts.refused;
            [
                ("closed", refused.closed),
                ("stale", refused.stale),
                ("limit", refused.limit),
                ("ahead", refused.ahead),
                ("busy", refused.busy),
                ("full", refused.full),
            ]
        }),
        several(conflicts.by(&["partition", "name", "certainty"]), served, |served| {
            let counts = &served.counts;
            [("exact", counts.conflicts), ("cautious", counts.cautious_conflicts)]
        }),
    ]
}

fn distributions(served: &[Served<'_>]) -> Vec<Metric> {
    let latency = Metric::histogram(
        "waltz_commit_latency_seconds",
        "Time from a record's admission to its commit, in seconds.",
    );
    let runs =
        Metric::histogram("waltz_run_records", "Records per committed replication batch (run).");
    vec![
        each(latency, served, |served| {
            Value::Distribution(served.counts.commit_latency.clone(), MICROSECOND)
        }),
        each(runs, served, |served| Value::Distribution(served.counts.run_records.clone(), 1.0)),
    ]
}

fn feeds(served: &[Served<'_>]) -> Vec<Metric> {
    const CONSUMER: &[&str] = &["partition", "name", "consumer"];
    let mounts = Metric::gauge("waltz_mounts", "Clients that are mounted.");
    let at_head = Metric::gauge(
        "waltz_mounts_at_head",
        "Mounted clients that have been sent all committed records.",
    );
    let lag = Metric::gauge(
        "waltz_feed_lag_records",
        "Committed records not yet sent to the slowest mounted client.",
    );
    let reads = Metric::counter(
        "waltz_feed_reads",
        "Feed reads in this session, served from memory (hit) or from storage (miss).",
    );
    let consumers = Metric::gauge(
        "waltz_consumer_lag_records",
        "Committed records that a registered consumer has not applied.",
    );
    let ages = Metric::gauge(
        "waltz_consumer_lag_seconds",
        "Age in seconds of the oldest committed record that a registered consumer has not applied; \
         0 if there is none, omitted if the record has no timestamp.",
    );
    let each_consumer = || {
        served.iter().flat_map(|served| {
            served.consumers.iter().map(move |(consumer, lag)| (served.and(consumer), lag))
        })
    };
    let lags = each_consumer().map(|(labels, lag)| (labels, lag.transactions));
    let age = |(labels, lag): (_, &ConsumerLag)| Some((labels, lag.age?.as_secs_f64()));
    vec![
        each(mounts, served, |served| served.mounts.mounted),
        each(at_head, served, |served| served.mounts.at_head),
        each(lag.together(Together::Greatest), served, |served| served.mounts.largest_lag),
        several(reads.by(&["partition", "name", "result"]), served, |served| {
            [("hit", served.mounts.tail_hits), ("miss", served.mounts.tail_misses)]
        }),
        consumers.by(CONSUMER).together(Together::Greatest).samples(lags),
        ages.by(CONSUMER).together(Together::Greatest).samples(each_consumer().filter_map(age)),
    ]
}

fn replicas(served: &[Served<'_>]) -> Vec<Metric> {
    const REPLICA: &[&str] = &["partition", "name", "replica"];
    let joined = Metric::gauge(
        "waltz_replica_joined",
        "1 if the replica has joined the partition's session. The replica label is its node id.",
    );
    let lag = Metric::gauge(
        "waltz_replica_lag_records",
        "Sequenced records that are not known to be durable on the replica. The replica label is its node id.",
    );
    let repairs = Metric::counter(
        "waltz_repairs_sent",
        "Repairs of damaged records that were sent to replicas.",
    );
    let all = || {
        served.iter().flat_map(|served| {
            served.replicas.iter().map(|replica| (served.and(replica.node.0.to_string()), replica))
        })
    };
    vec![
        joined
            .by(REPLICA)
            .together(Together::Least)
            .samples(all().map(|(labels, replica)| (labels, replica.has_joined))),
        lag.by(REPLICA)
            .together(Together::Greatest)
            .samples(all().map(|(labels, replica)| (labels, replica.lag))),
        each(repairs, served, |served| served.counts.repairs),
    ]
}
