//! Turns for callers that decide outside of the client, and append on condition of the versions that they have read.
//!
//! Each attempt of such a caller is a call of its own, so no round counts its conflicts. [`Retries`] counts them across
//! calls, and makes and respects claims by the rules of `claims.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_protocol::id::{ClientId, Mark};
use waltz_protocol::locks::LockId;
use waltz_protocol::time::Time;

use crate::claims::{Claims, Contention, LONGEST_LEASE, Leases};

/// How many sets of entities have their losses counted at a time.
const MOST_STREAKS: usize = 1024;

/// Consecutive losses on one set of entities.
#[derive(Debug)]
struct Streak {
    contention: Contention,
    lost_at: Time,
    seen: Mark,
}

/// The losses of one client's callers in one partition, and the leases that they wait for.
#[derive(Debug, Default)]
pub struct Retries {
    leases: Leases,
    streaks: BTreeMap<Vec<LockId>, Streak>,
}

impl Retries {
    /// Returns the end of a lease that the client has to wait for, among the claims of some entities.
    pub fn awaited<'a>(
        &mut self,
        client: ClientId,
        claims: impl Iterator<Item = &'a Claims>,
        now: Time,
    ) -> Option<Time> {
        let ahead = claims.flat_map(|claims| claims.ahead_of(client));
        ahead.map(|claim| self.leases.end_of(claim.id, claim.lease, now)).find(|end| *end > now)
    }

    /// Takes an attempt that has lost to another client, and the newest mark that it had seen. Returns the lease of a claim
    /// if one is due. An attempt that has seen nothing new is no retry, and would not use a turn.
    pub fn on_loss(&mut self, entities: &[LockId], seen: Mark, now: Time) -> Option<Duration> {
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
    pub fn on_commit(&mut self, entities: &[LockId]) {
        self.streaks.remove(entities);
    }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::TransactionId;

    use super::*;
    use crate::claims::Claim;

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

    #[test]
    fn only_earlier_claims_of_other_clients_are_awaited_and_each_only_once() {
        let mut claims = Claims::default();
        for number in 1..=3 {
            let lease = Duration::from_millis(100);
            claims.on_claim(Claim { id: TransactionId(number), client: ClientId(number), lease });
        }
        let mut retries = Retries::default();
        let mut awaited =
            |client, time| retries.awaited(ClientId(client), [&claims].into_iter(), at(time));
        assert_eq!(awaited(1, 0), None);
        assert_eq!([awaited(2, 0), awaited(2, 99)], [Some(at(100)); 2]);
        assert_eq!(awaited(2, 100), None);
    }
}
