//! Collects the metrics of a partition's server.

use std::time::Duration;

use waltz_protocol::id::{Mark, NodeId};
use waltz_protocol::locks::HotLock;
use waltz_protocol::time::{Time, WallTime};
use waltz_protocol::wire::ConsumerLag;

use super::server::{PartitionServer, State};
use crate::measure::{MountMeasurements, PartitionCounts, PartitionMeasurements, ServingState};
use crate::sequencer::Sequencer;

impl PartitionServer {
    /// Returns the partition's metrics, including the lag of each consumer, given the consumers' applied marks and the
    /// wall-clock time.
    pub fn measure<'a>(
        &self,
        consumers: impl Iterator<Item = (&'a str, Mark)>,
        time: Option<WallTime>,
    ) -> PartitionMeasurements {
        let sequencer = self.sequencer();
        let committed = sequencer.map_or(Mark::NONE, Sequencer::committed);
        let (lock_changes, mounts) = match &self.state {
            State::Serving(serving) => (serving.locks.changes() as u64, serving.mounts.measure()),
            _ => (0, MountMeasurements::default()),
        };
        PartitionMeasurements {
            partition: self.partition,
            state: self.serving_state(),
            has_quorum: sequencer.is_some_and(Sequencer::has_quorum),
            counts: self.counts().cloned().unwrap_or_default(),
            committed,
            sequenced: sequencer.map_or(Mark::NONE, Sequencer::sequenced),
            start: sequencer.map_or(Mark::NONE, Sequencer::start),
            in_flight_bytes: sequencer.map_or(0, Sequencer::in_flight_bytes) as u64,
            lock_changes,
            mounts,
            replicas: sequencer.map(Sequencer::progress_of_replicas).unwrap_or_default(),
            consumers: consumers
                .map(|(name, mark)| (name.to_owned(), self.lag(mark, time)))
                .collect(),
        }
    }

    /// The lag of a consumer that has applied the log up to `applied`, at the wall-clock time `time`.
    pub fn lag(&self, applied: Mark, time: Option<WallTime>) -> ConsumerLag {
        let committed = self.sequencer().map_or(Mark::NONE, Sequencer::committed);
        let transactions = committed.count().saturating_sub(applied.count());
        let age = match &self.state {
            State::Serving(_) if transactions == 0 => Some(Duration::ZERO),
            State::Serving(serving) => {
                let since = serving.waiting.since(applied, serving.sequencer.start());
                time.zip(since).map(|(time, since)| time.since(since))
            }
            _ => None,
        };
        ConsumerLag { transactions, age }
    }

    /// For each replica, how long it has lacked a committed record in this session.
    pub fn replica_lags(&self, now: Time) -> impl Iterator<Item = (NodeId, Duration)> {
        self.sequencer().into_iter().flat_map(move |sequencer| sequencer.replica_lags(now))
    }

    /// The locks that caused the most conflicts.
    pub fn hot_locks(&self) -> impl Iterator<Item = &HotLock> {
        self.counts().into_iter().flat_map(|counts| counts.hot_locks.iter())
    }

    /// The partition's counters, or `None` if nothing was counted yet.
    pub fn counts(&self) -> Option<&PartitionCounts> {
        match &self.state {
            State::Serving(serving) => Some(&serving.counts),
            _ => self.counts.as_deref(),
        }
    }

    fn serving_state(&self) -> ServingState {
        match &self.state {
            State::Resting { .. } => ServingState::Resting,
            State::Seeking => ServingState::Seeking,
            State::Opening(_) => ServingState::Opening,
            State::Rebuilding { .. } => ServingState::Rebuilding,
            State::Serving(_) => ServingState::Open,
        }
    }

    /// The partition's counters, which move into `Serving` while clients are served.
    pub(super) fn counted(&mut self) -> &mut PartitionCounts {
        match &mut self.state {
            State::Serving(serving) => &mut serving.counts,
            _ => self.counts.get_or_insert_default(),
        }
    }
}
