//! The metrics of a worker in one partition. `docs/guide-workers.md` lists them.

use metrics::{Gauge, Unit, describe_gauge, gauge};
use waltz_protocol::id::PartitionId;

use super::queue::Queue;

const GAUGES: [(&str, &str); 3] = [
    (
        "waltz_client_worker_backlog",
        "Unfinished jobs in memory and undelivered messages; by `worker` and `partition`",
    ),
    ("waltz_client_worker_parked", "Parked jobs; by `worker` and `partition`"),
    ("waltz_client_worker_timers", "Timers that have not fired; by `worker` and `partition`"),
];

pub(super) struct Gauges([Gauge; 3]);

impl Gauges {
    pub(super) fn register(worker: &str, partition: PartitionId) -> Self {
        Self(GAUGES.map(|(name, meaning)| {
            describe_gauge!(name, Unit::Count, meaning);
            gauge!(name, "worker" => worker.to_owned(), "partition" => partition.0.to_string())
        }))
    }

    pub(super) fn update(&self, queue: &Queue) {
        let values = [queue.unfinished(), queue.backlog.parked().count(), queue.pending_timers()];
        self.0.iter().zip(values).for_each(|(gauge, value)| gauge.set(value as f64));
    }
}
