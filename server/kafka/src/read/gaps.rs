//! Leads one connection's consumer past the records that neither a log nor its archive has.
//!
//! Kafka's logs lose only their oldest records, so its protocol has no answer for a gap. The consumer first gets
//! `OFFSET_OUT_OF_RANGE`, and its `auto.offset.reset` decides. If it resets to the earliest offset, it must not read the
//! records before the gap for ever. Clients do that in two ways:
//!
//! | the client | the listener |
//! |---|---|
//! | asks for the earliest offset on this connection, and goes there | answers with the end of the gap |
//! | asks on another connection, and fetches an earlier offset | serves the records after the gap when it gets there again |
//!
//! A consumer that does neither keeps getting the error. Other connections are never affected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use waltz_client::{CreationId, Mark};
use waltz_core::time::Time;

use crate::lock;

/// How long after the error a request counts as the consumer's reset.
const RESET_TIMEOUT: Duration = Duration::from_secs(10);
/// The most accepted gaps of a connection. A gap that was dropped is reported again.
const MAX_ACCEPTED: usize = 4096;

/// The missing records of a partition, as one fetch has found them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Gap {
    pub(super) log: CreationId,
    pub(super) after: Mark,
    pub(super) end: Mark,
}

#[derive(Debug, Default)]
struct State {
    /// For each log, the gap whose error the consumer has just got.
    reported: BTreeMap<CreationId, (Time, Gap)>,
    /// The gaps after whose error the consumer has reset to the earliest offset.
    accepted: BTreeSet<Gap>,
}

impl State {
    fn expire(&mut self, now: Time) {
        self.reported.retain(|_, (time, _)| now.since(*time) < RESET_TIMEOUT);
    }
}

/// The gaps that one connection has met.
#[derive(Debug, Clone, Default)]
pub(crate) struct Gaps(Arc<Mutex<State>>);

impl Gaps {
    /// Notes that a fetch has met a gap. Returns whether it continues after the gap, instead of getting the error.
    pub(super) fn meet(&self, now: Time, gap: Gap) -> bool {
        let mut state = lock(&self.0);
        let is_accepted = state.accepted.contains(&gap);
        if !is_accepted {
            state.expire(now);
            state.reported.insert(gap.log, (now, gap));
        }
        is_accepted
    }

    /// Returns the mark after which to look for this connection's earliest record.
    pub(super) fn earliest_after(&self, now: Time, log: CreationId) -> Mark {
        let mut state = lock(&self.0);
        state.expire(now);
        state.reported.get(&log).map_or(Mark::NONE, |(_, gap)| gap.after)
    }

    /// Notes that the consumer has chosen to read after `mark`.
    pub(super) fn seek(&self, now: Time, log: CreationId, mark: Mark) {
        let mut state = lock(&self.0);
        state.expire(now);
        if let Some((_, gap)) = state.reported.remove(&log).filter(|(_, gap)| mark < gap.after) {
            if state.accepted.len() >= MAX_ACCEPTED {
                state.accepted.pop_first();
            }
            state.accepted.insert(gap);
        }
    }
}

#[cfg(test)]
mod tests {
    use waltz_client::TransactionId;

    use super::*;

    const LOG: CreationId = CreationId(1);

    fn mark(count: u64) -> Mark {
        Mark::before(TransactionId(count))
    }

    #[test]
    fn a_gap_is_passed_only_after_its_error_and_a_reset_to_the_earliest_offset() {
        let gap = Gap { log: LOG, after: mark(10), end: mark(20) };
        let passes = |seconds, offset, again| {
            let gaps = Gaps::default();
            let later = Time::ZERO + Duration::from_secs(seconds);
            assert!(!gaps.meet(Time::ZERO, gap));
            gaps.seek(later, LOG, mark(offset));
            gaps.meet(later, again)
        };
        assert!(passes(1, 0, gap));
        assert!(!passes(1, 10, gap), "it only retries");
        assert!(!passes(1, 20, gap), "it has moved past the gap, and returns later");
        assert!(!passes(10, 0, gap), "it seeks long after the error");
        assert!(!passes(1, 0, Gap { end: mark(21), ..gap }), "more is missing now");
    }
}
