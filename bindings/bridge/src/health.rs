//! Converts a client's health report to a `Value` for Python and Java.

use waltz_client::Health;

use crate::value::{Value, list};

/// Whether it is healthy and connected, the problem, the state of each partition, and the problem of each worker that
/// has one.
impl From<Health> for Value {
    fn from(health: Health) -> Self {
        let problem = health.problem();
        let is_connected = health.is_connected();
        let partitions = health.partitions.into_iter().map(|(id, partition)| {
            let state = partition.state.to_string();
            let lag = partition.lag();
            list![id, state, partition.applied, partition.end, lag, partition.problem]
        });
        let workers: Self =
            health.workers.into_iter().map(|(name, problem)| list![name, problem]).collect();
        list![problem.is_none(), is_connected, problem, partitions.collect::<Self>(), workers]
    }
}
