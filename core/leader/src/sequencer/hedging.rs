//! Hedged reads: if a replica does not answer a read in time, another replica is asked too, and the first answer counts.
//!
//! No request is cancelled, so a read takes no longer when all replicas are slow. A replica that was overtaken, or
//! whose node is sick, is asked last for a while.

use std::time::Duration;

use waltz_protocol::id::NodeId;
use waltz_protocol::time::Time;

use super::{Sequencer, SequencerOutputs};
use crate::planted::LeaderBug;

const READ_TIMEOUT: Duration = Duration::from_millis(250);
/// A healthy replica may queue a search behind others, or build an index first.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
/// For how long a slow replica is asked last.
const AVOIDANCE: Duration = Duration::from_secs(10);

impl Sequencer {
    /// Starts the timeouts of new reads.
    pub(super) fn time_reads(&mut self, now: Time) {
        if self.config.planted.has(LeaderBug::ReadOnlyLocally) {
            return;
        }
        for progress in self.replicas.values_mut() {
            progress.avoided_until.take_if(|until| *until <= now);
        }
        for read in self.reads.assigned_mut() {
            let timeout = if read.search.is_some() { SEARCH_TIMEOUT } else { READ_TIMEOUT };
            read.hedges_at.get_or_insert(now + timeout);
        }
    }

    /// Sends each overdue read to a further replica, if there is one.
    pub(super) fn hedge_reads(&mut self, now: Time, outputs: &mut SequencerOutputs) {
        for request in self.reads.overdue(now) {
            self.reads.find(request).expect("the read is in flight").hedges_at = None;
            self.assign_read(request, outputs);
        }
    }

    /// Makes the replica that has answered first the only source of a read.
    pub(super) fn keep_source(&mut self, now: Time, request: u64, node: NodeId) {
        let Some(read) = self.reads.find(request) else { return };
        let overtaken = Vec::from_iter(read.sources.iter().copied().take_while(|it| *it != node));
        read.sources.retain(|source| *source == node);
        read.hedges_at = None;
        overtaken.into_iter().for_each(|slow| self.avoid_reading_from(now, slow));
    }

    /// Makes reads prefer other replicas for a while.
    pub(crate) fn avoid_reading_from(&mut self, now: Time, node: NodeId) {
        if let Some(progress) = self.replicas.get_mut(&node) {
            progress.avoided_until = Some(now + AVOIDANCE);
        }
    }
}
