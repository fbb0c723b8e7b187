//! Tells health checks, and the trials of other partitions, about trials that take long.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use waltz_protocol::id::PartitionId;

/// The delays of a client's running trials.
#[derive(Debug, Default)]
pub(crate) struct TrialDelays(Mutex<BTreeMap<PartitionId, Delay>>);

#[derive(Debug)]
pub(crate) struct Delay {
    /// The shortest timeout of the partition's calls, if the trial has not got its locks yet. It may be waiting for the
    /// turn of another partition.
    pub(crate) waiting_timeout: Option<Duration>,
    /// Why the partition counts as stalled, if it does.
    pub(crate) stall: Option<String>,
}

impl TrialDelays {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Delay>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set(&self, partition: PartitionId, delay: Delay) {
        self.lock().insert(partition, delay);
    }

    pub(crate) fn trial_ended(&self, partition: PartitionId) {
        self.lock().remove(&partition);
    }

    pub(crate) fn shortest_waiting_timeout(&self) -> Option<Duration> {
        self.lock().values().filter_map(|delay| delay.waiting_timeout).min()
    }

    pub(crate) fn stall(&self, partition: PartitionId) -> Option<String> {
        self.lock().get(&partition)?.stall.clone()
    }
}
