//! Lets the appends of many clients share a run, in the manner of Nagle's algorithm.
//!
//! One client batches its appends itself. Those of many clients arrive a few at a time, and each run costs messages to
//! all replicas and readers. So while the previous run awaits its commit, the next one stays open. It would mostly have
//! waited for the replicas' syncs anyway. On a slow network, a time limit keeps several runs in flight.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{ClientId, Mark};
use waltz_protocol::time::Time;

/// Runs are held back only in a partition with at least this many mounted clients.
pub(super) const MANY_CLIENTS: usize = 8;
/// The longest that a run is held back, measured from when the previous run was sent.
const LONGEST_HOLD: Duration = Duration::from_millis(1);

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Batching {
    /// `sent` is the end of the last run that was sent. The next run may be held back until `until`.
    sent: Mark,
    until: Time,
    /// `author` is the client of the last append. `is_shared` is set if an append in the open run directly follows an
    /// append of another client.
    author: Option<ClientId>,
    is_shared: bool,
}

impl Batching {
    pub(super) fn appended(&mut self, client: ClientId) {
        self.is_shared |= self.author.replace(client).is_some_and(|before| before != client);
    }

    /// Whether to send the records up to `sequenced` at the end of this event loop iteration.
    pub(super) fn releases(&mut self, now: Time, sequenced: Mark, committed: Mark) -> bool {
        if self.is_shared && committed < self.sent && now < self.until {
            return false;
        }
        if sequenced > self.sent {
            self.sent = sequenced;
            self.until = now + LONGEST_HOLD;
        }
        self.is_shared = false;
        true
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.is_shared.then_some(self.until)
    }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::TransactionId;

    use super::*;

    #[test]
    fn only_appends_of_several_clients_wait_for_the_previous_commit() {
        let mut batching = Batching::default();
        let mark = |count| Mark::before(TransactionId(count));
        let mut append = |client, now, sequenced, committed| {
            batching.appended(ClientId(client));
            batching.releases(now, mark(sequenced), mark(committed))
        };
        assert!(append(1, Time::ZERO, 1, 0) && append(1, Time::ZERO, 2, 0));
        assert!(!append(2, Time::ZERO, 3, 1));
        assert!(append(3, Time::ZERO, 4, 2), "the previous run is committed");
        assert!(!append(1, Time::ZERO, 5, 2));
        assert!(append(2, Time::ZERO + LONGEST_HOLD, 6, 2), "the time is over");
    }
}
