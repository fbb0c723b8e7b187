//! A node's probation: the time after a fault in which it gets no partitions. It doubles with each relapse.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::planted::Planted;
use waltz_protocol::time::Time;

use crate::planted::ClusterBug;

const SHORTEST: Duration = Duration::from_secs(4);
/// After this long without a fault, the next probation is the shortest again.
const MEMORY: Duration = Duration::from_secs(1024);

/// Why a node is on probation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// It has lost its registration while it was running. A relapse costs one failover.
    Outage,
    /// It is sick. A relapse takes seconds to detect.
    Sickness,
}

impl Cause {
    fn longest_probation(self) -> Duration {
        match self {
            Self::Outage => Duration::from_secs(32),
            Self::Sickness => Duration::from_secs(512),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Probation {
    last_fault: Time,
    /// Zero before the first fault.
    length: Duration,
    is_running: bool,
}

impl Probation {
    /// Begins a probation, or restarts the current one.
    pub(super) fn on_fault(&mut self, now: Time, cause: Cause, planted: Planted) {
        if !std::mem::replace(&mut self.is_running, true) {
            let is_relapse =
                now.since(self.last_fault) < MEMORY && !planted.has(ClusterBug::ForgetRelapses);
            let doubled = if is_relapse { 2 * self.length } else { Duration::ZERO };
            self.length = doubled.clamp(SHORTEST, cause.longest_probation().max(self.length));
        }
        self.last_fault = now;
    }

    /// Ends the probation if the node has been healthy for long enough. Returns whether it has just ended.
    pub(super) fn on_healthy(&mut self, now: Time) -> bool {
        now.since(self.last_fault) >= self.length && std::mem::take(&mut self.is_running)
    }

    /// The length of the current probation.
    pub(super) fn length(&self) -> Option<Duration> {
        self.is_running.then_some(self.length)
    }
}
