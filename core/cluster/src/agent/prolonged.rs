//! Tracks a node's lease renewals, to compute until when the lease is guaranteed to be valid.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::time::Time;

/// What a node asked to prolong its lease, and what it may rely on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Prolonged {
    /// When the requests left that are not answered; answers come in their order.
    asked: VecDeque<Time>,
    until: Time,
}

impl Prolonged {
    /// A request leaves.
    pub(super) fn ask(&mut self, now: Time) {
        self.asked.push_back(now);
    }

    /// One was granted: the lease lives from the moment that it was asked for at least.
    pub(super) fn granted(&mut self, ttl: Duration) {
        if let Some(asked) = self.asked.pop_front() {
            self.until = self.until.max(asked + ttl);
        }
    }

    /// One was refused.
    pub(super) fn refused(&mut self) {
        self.asked.pop_front();
    }

    /// Nothing of what was asked is answered any more.
    pub(super) fn forget(&mut self) {
        self.asked.clear();
    }

    /// Whether the lease is alive, whatever the coordinator's clock shows.
    pub(super) fn is_certain(&self, now: Time) -> bool {
        now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_counts_from_when_it_was_asked_for() {
        let at = |seconds| Time::ZERO + Duration::from_secs(seconds);
        let ttl = Duration::from_secs(3);
        let mut lease = Prolonged::default();
        assert!(!lease.is_certain(at(0)));
        lease.ask(at(1));
        lease.ask(at(2));
        // The answer may have been on its way for long, as to a process that was halted.
        lease.granted(ttl);
        assert!(lease.is_certain(at(3)) && !lease.is_certain(at(4)));
        lease.refused();
        lease.ask(at(6));
        lease.forget();
        lease.granted(ttl);
        assert!(!lease.is_certain(at(6)));
    }
}
