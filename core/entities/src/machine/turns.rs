//! Gives a round's first call its turn against other instances. `claims.rs` describes claims.
//!
//! Only the first call counts conflicts and claims. A later call that meets a conflict or a claim is left to another
//! round, so each call either commits in company or becomes the first one.

use std::time::Duration;

use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::time::Time;

use super::{Basis, EntityMachine};
use crate::claims::{Claims, GIVE_UP_AFTER};
use crate::io::{Answer, CallId, Config, Entity, Failure, Outcome, Task};
use crate::planted::EntityBug;
use crate::round::{Next, Round, Step};

impl<E: Failure> EntityMachine<E> {
    pub(super) fn on_conflict(&mut self, round: &mut Round<E>, rival: TransactionId, lock: LockId) {
        round.reload(rival.mark());
        round.may_gather = true;
        round.calls.retain(|id| self.calls.contains_key(id));
        let has_lock = |id: &CallId| {
            let pending = &self.calls[id];
            pending.call.entities.iter().any(|entity| entity.lock == lock)
                || pending.names.iter().any(|name| name.lock.id() == lock)
        };
        let first_affected = round.calls.iter().position(has_lock).unwrap_or(0);
        // The calls before the first writer need no append.
        match self.first_writer(round) {
            _ if round.calls.is_empty() => {}
            0 if first_affected == 0 => self.on_loss(round, lock),
            0 => self.defer_from(round, first_affected),
            first_writer => self.defer_from(round, first_writer),
        }
    }

    /// The conflict concerns the first call.
    fn on_loss(&mut self, round: &mut Round<E>, lock: LockId) {
        let attempt = self.now.since(round.attempted_at);
        round.contention.on_conflict(attempt);
        let count = round.calls.len();
        let first = self.calls.get_mut(&round.calls[0]).expect("it is unanswered");
        let since = *first.losing_since.get_or_insert(self.now);
        if count > 1 && round.contention.exceeds_cap() {
            // Alone, the call may be fast enough.
            first.losing_since = None;
            self.defer_from(round, count / 2);
        } else if round.contention.has_claimed()
            && self.now.since(since) >= GIVE_UP_AFTER
            && !self.config.planted.has(EntityBug::EntityNeverGivesUp)
        {
            let entities = &first.call.entities;
            let key =
                entities.iter().find(|it| it.lock == lock).unwrap_or(&entities[0]).key.clone();
            self.answer(round.calls[0], Answer::Contended { key, attempt }, Basis::NoState);
            self.defer_from(round, 1);
        }
    }

    /// Claims the first call's entities or waits for another claim, before the run of a round that has already lost.
    pub(super) fn take_turn(&mut self, round: &mut Round<E>) -> Option<Next<E>> {
        if !round.contention.has_lost() {
            return None;
        }
        let first = round.calls[0];
        let entities = &self.calls[&first].call.entities;
        // Another claim would move this instance to the end of the queue.
        if !self.has_claimed(round, entities)
            && let Some(lease) = round.contention.take_claim()
        {
            round.claimed.extend(entities.iter().cloned());
            return Some(Next::Perform(
                Step::Claiming,
                Task::Claim { entities: entities.clone(), lease },
            ));
        }
        let (claim, until) = self.claim_before(round, first)?;
        Some(Self::wait_for_claim(round, claim, until))
    }

    /// Returns a claim that a call has to wait for, and the end of its lease.
    pub(super) fn claim_before(
        &mut self,
        round: &Round<E>,
        call: CallId,
    ) -> Option<(TransactionId, Time)> {
        let claims =
            self.calls[&call].call.entities.iter().filter_map(|it| round.view().claims.get(it));
        let Config { client, planted, .. } = self.config;
        // The leases of all entities begin now.
        let awaited = claims.map(|claims| self.leases.awaited(claims, client, self.now, planted));
        awaited.fold(None, Option::or)
    }

    /// Claims the entities of a remote caller that keeps losing. The round then waits for its turn before it answers, and
    /// leaves the claim to the caller's next attempt.
    pub(super) fn claim_for_retry(&mut self, round: &mut Round<E>, seen: Mark) -> Option<Next<E>> {
        let entities = self.entities_of(round);
        if round.contention.has_claimed() || self.has_claimed(round, &entities) {
            return None;
        }
        let lease = self.retries.on_loss(&locks_of(round), seen, self.now)?;
        round.contention.on_claim(lease);
        Some(Next::Perform(Step::Claiming, Task::Claim { entities, lease }))
    }

    fn has_claimed(&self, round: &Round<E>, entities: &[Entity]) -> bool {
        let claims = |entity| round.view().claims.get(entity);
        entities.iter().all(|it| claims(it).is_some_and(|all| all.includes(self.config.client)))
    }

    pub(super) fn wait_for_claim(
        round: &mut Round<E>,
        claim: TransactionId,
        until: Time,
    ) -> Next<E> {
        round.contention.on_wait(claim);
        round.may_gather = true;
        round.restart();
        Next::Perform(Step::Waiting, Task::Wait(until))
    }

    /// Ends a round without calls. If it has claimed entities, it first gives up the claims that its changes have not ended.
    pub(super) fn leave(&mut self, round: &Round<E>) -> Next<E> {
        if round.claimed.is_empty() || self.is_closed || self.has_bug(EntityBug::EntityKeepsClaim) {
            return Next::End;
        }
        let entities = round.claimed.iter().cloned().collect();
        Next::Perform(Step::FindingClaims, Task::Load { entities, needed: round.needed })
    }

    pub(super) fn on_found_claims(&self, round: &Round<E>, outcome: Outcome<E>) -> Next<E> {
        let Outcome::Loaded(loaded) = outcome else { return Next::End };
        let is_open = |claims: &Result<Claims, E>| {
            claims.as_ref().is_ok_and(|it| it.includes(self.config.client))
        };
        let open = round.claimed.iter().zip(&loaded.entities).filter(|(_, claims)| is_open(claims));
        let entities = Vec::from_iter(open.map(|(entity, _)| entity.clone()));
        match entities.is_empty() {
            true => Next::End,
            false => {
                Next::Perform(Step::Unclaiming, Task::Claim { entities, lease: Duration::ZERO })
            }
        }
    }
}

pub(super) fn locks_of<E>(round: &Round<E>) -> Vec<LockId> {
    round.entities.iter().map(|entity| entity.lock).collect()
}
