//! The metrics of a worker in one partition. `docs/metrics.md` lists them.

use metrics::{
    Counter, Gauge, Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram,
    gauge, histogram,
};
use waltz_protocol::id::PartitionId;
use waltz_workers::queue::Queue;

const GAUGES: [(&str, &str); 4] = [
    (
        "waltz_client_worker_backlog",
        "Unfinished jobs in memory and undelivered messages; by `worker` and `partition`",
    ),
    ("waltz_client_worker_parked", "Parked jobs; by `worker` and `partition`"),
    ("waltz_client_worker_timers", "Timers that have not fired; by `worker` and `partition`"),
    (
        "waltz_client_worker_stuck",
        "Handlers of this process that still run after their timeout; by `worker` and `partition`",
    ),
];

pub(super) struct Gauges([Gauge; 4]);

impl Gauges {
    pub(super) fn register(worker: &str, partition: PartitionId) -> Self {
        Self(GAUGES.map(|(name, meaning)| {
            describe_gauge!(name, Unit::Count, meaning);
            gauge!(name, "worker" => worker.to_owned(), "partition" => partition.0.to_string())
        }))
    }

    pub(super) fn update(&self, queue: &Queue, partitions: u32, stuck: usize) {
        let parked = queue.backlog.parked().count() + queue.misaddressed(partitions).count();
        let values = [queue.unfinished(), parked, queue.pending_timers(), stuck];
        self.0.iter().zip(values).for_each(|(gauge, value)| gauge.set(value as f64));
    }
}

const FAILURES: (&str, &str) =
    ("waltz_client_job_failures_total", "Failed attempts at jobs in this process; by `worker`");
const DURATIONS: (&str, &str) =
    ("waltz_client_job_duration_seconds", "Time that a job's handler ran; by `worker`");

/// The instruments for a worker's attempts.
pub(super) struct AttemptMetrics {
    pub(super) failures: Counter,
    pub(super) durations: Histogram,
}

impl AttemptMetrics {
    pub(super) fn register(worker: &str) -> Self {
        describe_counter!(FAILURES.0, Unit::Count, FAILURES.1);
        describe_histogram!(DURATIONS.0, Unit::Seconds, DURATIONS.1);
        Self {
            failures: counter!(FAILURES.0, "worker" => worker.to_owned()),
            durations: histogram!(DURATIONS.0, "worker" => worker.to_owned()),
        }
    }
}
