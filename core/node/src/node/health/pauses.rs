//! Detects pauses of the node's process by how late its timer fires.
//!
//! A long turn of the event loop also delays the timer. That is load, which would follow the partitions to another
//! node, so each turn gets a generous allowance for its inputs.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_io::Input;
use waltz_protocol::time::Time;

/// Shorter delays are ordinary scheduling.
const SHORTEST: Duration = Duration::from_millis(30);
const ALLOWANCE_PER_INPUT: Duration = Duration::from_micros(100);
const ALLOWANCE_NANOS_PER_BYTE: u64 = 200;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct PauseDetector {
    /// The start of the current turn. All inputs of a turn have the same time.
    turn: Time,
    allowance: Duration,
    paused: Duration,
}

impl PauseDetector {
    /// Notes an input. `due` is the time at which the node has asked to be woken.
    pub(super) fn note(&mut self, now: Time, due: Option<Time>, input: &Input) {
        if now > self.turn {
            let idle_at = self.turn + std::mem::take(&mut self.allowance);
            let delay = due.map(|due| now.since(due.max(idle_at)));
            self.paused += delay.filter(|delay| *delay >= SHORTEST).unwrap_or_default();
            self.turn = now;
        }
        self.allowance += ALLOWANCE_PER_INPUT;
        if let Input::Read { result: Ok(bodies), .. } = input {
            self.allow_for(bodies.iter().map(|body| body.len()).sum());
        }
    }

    /// Notes that this turn handles so many bytes of records.
    pub(super) fn allow_for(&mut self, bytes: usize) {
        self.allowance += Duration::from_nanos(ALLOWANCE_NANOS_PER_BYTE * bytes as u64);
    }

    /// Returns the paused time since the last call.
    pub(super) fn take(&mut self) -> Duration {
        std::mem::take(&mut self.paused)
    }
}
