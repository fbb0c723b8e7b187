//! Turns for callers that decide outside of the client, and append on condition of the versions that they have read.
//!
//! Each attempt of such a caller is a call of its own, so no round counts its conflicts. [`Retries`] counts them across
//! calls, and tells the machine when a claim is due.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_protocol::id::Mark;
use waltz_protocol::locks::LockId;
use waltz_protocol::time::Time;

use crate::claims::{Contention, LONGEST_LEASE};

/// How many sets of entities have their losses counted at a time.
const MOST_STREAKS: usize = 1024;

/// Consecutive losses on one set of entities.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Streak {
    contention: Contention,
    lost_at: Time,
    seen: Mark,
}

/// The losses of one client's callers in one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Retries {
    streaks: BTreeMap<Vec<LockId>, Streak>,
}

impl Retries {
    /// Takes an attempt that has lost to another client, and the newest mark that it had seen. Returns the lease of a claim
    /// if one is due. An attempt that has seen nothing new is no retry, and would not use a turn.
    pub(crate) fn on_loss(
        &mut self,
        entities: &[LockId],
        seen: Mark,
        now: Time,
    ) -> Option<Duration> {
        self.streaks.retain(|_, streak| now.since(streak.lost_at) <= LONGEST_LEASE);
        if let Some(streak) = self.streaks.get_mut(entities) {
            if seen <= streak.seen {
                return None;
            }
            streak.contention.on_conflict(now.since(streak.lost_at));
            (streak.lost_at, streak.seen) = (now, seen);
            return streak.contention.take_claim();
        }
        if self.streaks.len() < MOST_STREAKS {
            let mut contention = Contention::default();
            contention.on_conflict(Duration::ZERO);
            self.streaks.insert(entities.to_vec(), Streak { contention, lost_at: now, seen });
        }
        None
    }

    /// Takes an attempt that was committed.
    pub(crate) fn on_commit(&mut self, entities: &[LockId]) {
        self.streaks.remove(entities);
    }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::TransactionId;

    use super::*;

    const ENTITIES: &[LockId] = &[LockId(7)];

    fn at(millis: u64) -> Time {
        Time::default() + Duration::from_millis(millis)
    }

    /// The lease in milliseconds after each loss, which is given by what it had seen and by its time.
    fn leases(losses: &[(u64, u64)]) -> Vec<Option<u128>> {
        let mut retries = Retries::default();
        let lose = |(seen, time): &(u64, u64)| {
            retries.on_loss(ENTITIES, TransactionId(*seen).mark(), at(*time))
        };
        losses.iter().map(lose).map(|lease| lease.map(|it| it.as_millis())).collect()
    }

    #[test]
    fn the_third_retry_claims_for_four_times_its_duration() {
        assert_eq!(leases(&[(1, 0), (2, 30), (3, 60)]), [None, None, Some(120)]);
    }

    #[test]
    fn attempts_that_have_not_read_again_or_come_late_claim_nothing() {
        assert_eq!(leases(&[(1, 0), (1, 30), (1, 60), (1, 90)]), [None; 4]);
        assert_eq!(leases(&[(1, 0), (2, 3000), (3, 6000), (4, 9000)]), [None; 4]);
    }
}
