//! Claims, with which a slow or distant instance gets its turn on a busy entity.
//!
//! A claim is a transaction that asks other instances to hold back their changes of an entity. It is only a lease, and
//! correctness never rests on it. An entity's claims form a queue in the log's order. An instance waits for each claim
//! before its own, until the claimant has changed the entity or the lease has passed. Each instance measures the leases
//! from the moment at which it first waits for them, so no clocks are compared.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_protocol::id::{ClientId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::time::Time;

use crate::planted::EntityBug;

/// The cap of a lease, and so the longest time for which a dead instance holds others up.
pub const LONGEST_LEASE: Duration = Duration::from_secs(2);
/// The claimant for all callers that decide outside of a client. Their next attempt may come through any node.
pub const ANY_REMOTE_CALLER: ClientId = ClientId(u64::MAX);
/// A call that has lost conflicts for this long fails.
pub const GIVE_UP_AFTER: Duration = Duration::from_secs(10);
/// How long a busy server is left alone.
pub const BACKOFF: Duration = Duration::from_millis(20);
const SHORTEST_LEASE: Duration = Duration::from_millis(50);
/// How long a job keeps its entities after its first run.
const FIRST_JOB_LEASE: Duration = Duration::from_millis(100);
/// A round claims its entities after so many conflicts or waits for other claims.
const LOSSES: u32 = 3;
/// A lease covers so many attempts, because later claims interrupt the claimant.
const ATTEMPTS_PER_LEASE: u32 = 4;
/// How many leases a machine remembers. It waits again for a claim that it has forgotten.
const REMEMBERED_LEASES: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim {
    pub id: TransactionId,
    pub client: ClientId,
    pub lease: Duration,
}

/// The open claims of one entity, oldest first. It is a fold over the transactions that change the entity's lock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claims(Vec<Claim>);

impl Claims {
    /// A claim replaces its client's earlier one. A lease of zero only withdraws that.
    pub fn on_claim(&mut self, claim: Claim) {
        self.0.retain(|other| other.client != claim.client);
        if !claim.lease.is_zero() {
            self.0.push(Claim { lease: claim.lease.min(LONGEST_LEASE), ..claim });
        }
    }

    /// Takes any other transaction. A claimant has had its turn, and has outwaited the claims before its own. Any other
    /// client that changes the entity has used the turn of [`ANY_REMOTE_CALLER`], or has outwaited or ignored all claims.
    pub fn on_transaction(&mut self, client: ClientId, has_changes: bool) {
        match self.0.iter().position(|claim| claim.client == client) {
            Some(index) => drop(self.0.drain(..=index)),
            None if has_changes => match self.0.first() {
                Some(Claim { client: ANY_REMOTE_CALLER, .. }) => drop(self.0.remove(0)),
                _ => self.0.clear(),
            },
            None => {}
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a client has an open claim.
    pub fn includes(&self, client: ClientId) -> bool {
        self.0.iter().any(|claim| claim.client == client)
    }

    fn ahead_of(&self, client: ClientId) -> impl Iterator<Item = Claim> {
        self.0.iter().copied().take_while(move |claim| claim.client != client)
    }
}

/// When the leases of other instances end, by this instance's clock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Leases {
    /// By the first claim of a queue, and a claim in that queue.
    ends: BTreeMap<(TransactionId, TransactionId), Time>,
}

impl Leases {
    /// Returns the first claim before a client's own whose lease has not passed, and the end of that lease.
    ///
    /// Each lease follows the previous one. But while the queue does not move, all of them together last little longer than
    /// the longest lease, so that several dead claimants cost no more than one.
    pub(crate) fn awaited(
        &mut self,
        claims: &Claims,
        client: ClientId,
        now: Time,
        planted: Planted,
    ) -> Option<(TransactionId, Time)> {
        let first = claims.0.first()?.id;
        let (mut begins, mut latest, mut awaited) = (now, now + LONGEST_LEASE, None);
        for Claim { id, lease, .. } in claims.ahead_of(client) {
            let lease = if planted.has(EntityBug::EntityClaimIsShort) { BACKOFF } else { lease };
            let mut end = self.end_of((first, id), latest.min(begins + lease));
            if planted.has(EntityBug::EntityClaimNeverEnds) {
                end = now + lease;
            }
            awaited = awaited.or((end > now).then_some((id, end)));
            (begins, latest) = (begins.max(end), latest + SHORTEST_LEASE);
        }
        awaited
    }

    /// Returns the end of a lease, which is `end` unless it is known.
    fn end_of(&mut self, id: (TransactionId, TransactionId), end: Time) -> Time {
        if self.ends.len() >= REMEMBERED_LEASES && !self.ends.contains_key(&id) {
            let oldest = self.ends.iter().min_by_key(|(_, end)| **end).map(|(id, _)| *id);
            self.ends.retain(|id, _| Some(*id) != oldest);
        }
        *self.ends.entry(id).or_insert(end)
    }
}

/// How the first call of a round has fared against other instances.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Contention {
    /// The conflicts and waits since the round's last claim.
    losses: u32,
    /// The lease of that claim.
    lease: Duration,
    /// How long the last attempt has taken, from its load to its conflict.
    attempt: Duration,
    awaited: Option<TransactionId>,
}

impl Contention {
    /// The attempts of a job are in different rounds, so its worker counts their conflicts.
    pub(crate) fn of_job(conflicts: u32) -> Self {
        let attempt = job_lease(conflicts) / ATTEMPTS_PER_LEASE;
        Self { losses: conflicts, attempt, ..Self::default() }
    }

    pub(crate) fn on_conflict(&mut self, attempt: Duration) {
        self.losses += 1;
        self.attempt = attempt;
    }

    pub(crate) fn on_wait(&mut self, claim: TransactionId) {
        self.losses += u32::from(self.awaited.replace(claim) != Some(claim));
    }

    /// Counts a claim that the losses of earlier calls have earned.
    pub(crate) fn on_claim(&mut self, lease: Duration) {
        self.lease = lease;
    }

    pub(crate) fn has_lost(&self) -> bool {
        self.losses > 0 || self.has_claimed()
    }

    pub(crate) fn has_claimed(&self) -> bool {
        !self.lease.is_zero()
    }

    /// Whether an attempt is too slow for any lease.
    pub(crate) fn exceeds_cap(&self) -> bool {
        self.attempt * ATTEMPTS_PER_LEASE > LONGEST_LEASE
    }

    /// Returns the lease of a claim if one is due, and counts it as made. Each lease is twice the one that did not suffice.
    pub(crate) fn take_claim(&mut self) -> Option<Duration> {
        (self.losses >= LOSSES).then(|| {
            let wanted = (self.attempt * ATTEMPTS_PER_LEASE).max(self.lease * 2);
            self.losses = 0;
            self.lease = wanted.clamp(SHORTEST_LEASE, LONGEST_LEASE);
            self.lease
        })
    }
}

/// How long a job may take from a decision to the commit of its result. It doubles with each conflict.
pub(crate) fn job_lease(conflicts: u32) -> Duration {
    FIRST_JOB_LEASE.saturating_mul(2_u32.saturating_pow(conflicts)).min(LONGEST_LEASE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Time {
        Time::ZERO + Duration::from_millis(millis)
    }

    /// The claims of the clients from 1 on, each with the id of its client.
    fn queue(count: u64) -> Claims {
        let claim =
            |it| Claim { id: TransactionId(it), client: ClientId(it), lease: LONGEST_LEASE };
        Claims((1..=count).map(claim).collect())
    }

    /// When a client stops waiting, if the queue does not move.
    fn turn(leases: &mut Leases, claims: &Claims, client: u64, mut now: Time) -> Time {
        while let Some((_, end)) = leases.awaited(claims, ClientId(client), now, Planted::NONE) {
            now = end;
        }
        now
    }

    #[test]
    fn eight_dead_claimants_cost_little_more_than_one() {
        let waits = [1, 2, 99].map(|client| turn(&mut Leases::default(), &queue(8), client, at(0)));
        assert_eq!(waits, [at(0), at(2000), at(2350)]);
    }

    #[test]
    fn the_leases_begin_again_when_a_claimant_has_had_its_turn() {
        let (mut leases, mut claims) = (Leases::default(), queue(2));
        assert!(leases.awaited(&claims, ClientId(99), at(0), Planted::NONE).is_some());
        claims.on_transaction(ClientId(1), true);
        assert_eq!(turn(&mut leases, &claims, 99, at(1900)), at(3900));
    }
}
