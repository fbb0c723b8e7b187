//! Limits the time that a busy partition spends on clients that are not waiting for an append of their own.
//!
//! A commit is sent at once to the clients whose appends it decides. All other clients are *deferred*, and served at
//! the end of the event loop iteration. After serving many deferred clients the server pauses, so that the next write
//! to them carries several commits. The first commit after an idle period has no such delay. A client with an append in
//! flight is usually served when that append commits.
//!
//! While appends are being committed, feeds that catch up from storage share a byte budget. The budget grows with time
//! and with the appended bytes, so these feeds always advance faster than the log grows.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::ClientId;
use waltz_protocol::time::Time;

use super::{Mounts, MountsOutputs};
use crate::planted::LeaderBug;

/// Serving this many clients causes no pause.
pub(super) const FEW: usize = 2;
/// The pause for each client beyond `FEW` that is sent records, and the limit on the total pause.
const PAUSE_PER_FEED: Duration = Duration::from_micros(100);
const LONGEST_FEED_PAUSE: Duration = Duration::from_millis(4);
/// The longest that records wait for the commit of a client's own append.
const LONGEST_WAIT: Duration = Duration::from_millis(10);
/// The pause for each client beyond `FEW` that is sent only a mark, and how many such clients are served at a time.
const PAUSE_PER_MARK: Duration = Duration::from_millis(1);
const MARKS_AT_ONCE: usize = 16;
/// Catching up is limited for this long after a commit.
const BUSY_FOR: Duration = Duration::from_millis(20);
/// The catch-up budget grows by one byte per this many nanoseconds: 250 MB a second.
const NANOS_PER_BYTE: u64 = 4;
const LARGEST_BUDGET: i64 = 8 << 20;

/// A FIFO queue of deferred clients of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Queue {
    clients: VecDeque<ClientId>,
    paused_until: Time,
}

/// The queues and the budget of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Pacing {
    /// Whether pacing is enabled. If not, nothing is deferred or limited.
    pub(super) is_on: bool,
    feeds: Queue,
    marks: Queue,
    /// Clients moved here from `feeds` because they had an append in flight when they were due to be served.
    authors: Queue,
    /// Deferred clients that have begun to wait for the feed.
    urgent: Vec<ClientId>,
    /// `deferred_bytes` counts the bytes committed since `feeds` and `authors` were last both empty, and `new_bytes`
    /// the bytes committed since the last call of `pace`.
    deferred_bytes: usize,
    new_bytes: usize,
    budget: i64,
    refilled_at: Time,
    busy_until: Time,
}

impl Pacing {
    pub(super) fn committed(&mut self, bytes: usize) {
        self.deferred_bytes += bytes;
        self.new_bytes += bytes;
    }

    pub(super) fn allows_catching_up(&self) -> bool {
        self.budget >= 0
    }

    /// Takes bytes from the budget, or returns them if `bytes` is negative.
    pub(super) fn charge(&mut self, bytes: i64) {
        if self.refilled_at < self.busy_until {
            self.budget = LARGEST_BUDGET.min(self.budget - bytes);
        }
    }

    fn refill(&mut self, now: Time, lagging: usize) {
        let earned = now.since(self.refilled_at).min(BUSY_FOR).as_nanos() as u64 / NANOS_PER_BYTE;
        self.refilled_at = now;
        self.budget = self.budget.max((self.budget + earned as i64).min(0));
        match std::mem::take(&mut self.new_bytes) {
            0 if now >= self.busy_until => self.budget = 0,
            0 => {}
            bytes => {
                self.busy_until = now + BUSY_FOR;
                self.charge(-2 * (bytes * lagging) as i64);
            }
        }
    }
}

impl Mounts {
    /// Turns pacing on. The owner must call [`Self::pace`] at the end of each event loop iteration and at
    /// [`Self::deadline`].
    #[must_use]
    pub fn with_pacing(mut self) -> Self {
        self.pacing.is_on = true;
        self
    }

    /// The earliest end of a pause that delays a client.
    pub fn deadline(&self) -> Option<Time> {
        let Pacing { feeds, marks, authors, urgent, budget, refilled_at, .. } = &self.pacing;
        let queues = [feeds, marks, authors].into_iter().filter(|queue| !queue.clients.is_empty());
        let repaid = *refilled_at + Duration::from_nanos(budget.unsigned_abs() * NANOS_PER_BYTE);
        queues
            .map(|queue| queue.paused_until)
            .chain((*budget < 0).then_some(repaid))
            .chain(urgent.first().map(|_| *refilled_at))
            .min()
    }

    /// Serves the deferred clients whose pause has ended, and starts the reads that the budget allows.
    pub fn pace(&mut self, now: Time, out: &mut MountsOutputs) {
        for client in std::mem::take(&mut self.pacing.urgent) {
            self.feed(client, out);
        }
        // The records must still be in memory when they are sent.
        let is_overdue = self.pacing.deferred_bytes >= self.config.tail_bytes / 4;
        if self.pacing.authors.clients.is_empty() {
            self.pacing.authors.paused_until = now + LONGEST_WAIT;
        }
        if is_overdue || now >= self.pacing.feeds.paused_until {
            let Pacing { feeds, authors, .. } = &mut self.pacing;
            feeds.clients.retain(|client| {
                let is_author =
                    self.mounts.get(client).is_some_and(|mount| mount.numbered > self.committed);
                authors.clients.extend(is_author.then_some(*client));
                !is_author
            });
            let served = self.serve(|pacing| &mut pacing.feeds, usize::MAX, out);
            self.pacing.feeds.paused_until = now + LONGEST_FEED_PAUSE.min(PAUSE_PER_FEED * served);
        }
        if is_overdue || now >= self.pacing.authors.paused_until {
            self.serve(|pacing| &mut pacing.authors, usize::MAX, out);
        }
        if self.pacing.feeds.clients.is_empty() && self.pacing.authors.clients.is_empty() {
            self.pacing.deferred_bytes = 0;
        }
        if now >= self.pacing.marks.paused_until {
            let served = self.serve(|pacing| &mut pacing.marks, MARKS_AT_ONCE, out);
            self.pacing.marks.paused_until = now + PAUSE_PER_MARK * served;
        }
        self.pacing.refill(now, self.reads.catching_up());
        self.begin_reads(out);
    }

    /// Feeds up to `most` clients of a queue. Returns by how many they exceed [`FEW`].
    fn serve(
        &mut self,
        queue: fn(&mut Pacing) -> &mut Queue,
        most: usize,
        out: &mut MountsOutputs,
    ) -> u32 {
        let mut served = 0;
        while served < most
            && let Some(client) = queue(&mut self.pacing).clients.pop_front()
        {
            let Some(mount) = self.mounts.get_mut(&client) else { continue };
            mount.is_queued = false;
            if mount.is_deferred && !mount.awaits_receipt(self.committed) {
                served += 1;
                self.feed(client, out);
            }
        }
        served.saturating_sub(FEW) as u32
    }

    /// Defers a client that was caught up, so that [`Self::pace`] serves it later.
    pub(super) fn defer(&mut self, client: ClientId) {
        let Some(mount) = self.mounts.get_mut(&client) else { return };
        mount.is_deferred = true;
        if !mount.is_queued
            && !mount.awaits_receipt(self.committed)
            && !self.planted.has(LeaderBug::ForgetDeferred)
        {
            mount.is_queued = true;
            let queue =
                if mount.gets_receipts { &mut self.pacing.marks } else { &mut self.pacing.feeds };
            queue.clients.push_back(client);
        }
    }

    /// Serves a deferred client in this event loop iteration, because it is waiting for its feed to advance.
    pub(super) fn expedite(&mut self, client: ClientId) {
        if self.mounts.get(&client).is_some_and(|mount| mount.is_deferred) {
            self.pacing.urgent.push(client);
        }
    }
}
