//! Decides which calls share a round, and starts the rounds that have waited for one.

use std::collections::VecDeque;

use super::{EntityMachine, ROUND_CALLS};
use crate::claims::Contention;
use crate::io::{CallId, Effect, Failure, RoundId};
use crate::planted::EntityBug;
use crate::queue::Owner;
use crate::round::{Pending, Round};

/// A round gathers no call that would give it more entities. Each further one makes a conflict more likely.
const ROUND_ENTITIES: usize = 256;

impl<E: Failure> EntityMachine<E> {
    pub(super) fn start_rounds(&mut self) {
        while let Some((lock, capacity)) = self.freed.pop() {
            let Some(id) = self.queue.first(lock) else { continue };
            let Pending { call, rank, is_isolated, .. } = &self.calls[&id];
            if !self.queue.is_next(*rank, call, call.job.map(|job| Owner::Job(job.id))) {
                continue;
            }
            let is_alone = *is_isolated || call.job.is_some() || self.has_remote_callers();
            let capacity = if is_alone { 1 } else { capacity };
            let job = call.job.filter(|_| !self.has_bug(EntityBug::EntityJobLosesPlace));
            let contention =
                job.map_or_else(Contention::default, |it| Contention::of_job(it.conflicts));
            self.started_rounds += 1;
            let mut round = Round::new(
                RoundId(self.started_rounds),
                call.job,
                contention,
                capacity,
                self.round_bytes,
            );
            self.admit(&mut round, id);
            self.gather(&mut round);
            self.advance(Box::new(round));
        }
    }

    fn admit(&mut self, round: &mut Round<E>, id: CallId) {
        let pending = self.calls.get_mut(&id).expect("a waiting call is unanswered");
        assert!(pending.round.replace(round.id).is_none(), "a call is in one round at a time");
        self.queue.take(pending.rank, &pending.call, round.id);
        for entity in &pending.call.entities {
            if !round.entities.contains(entity) {
                round.entities.insert(entity.clone());
            }
        }
        round.calls.push(id);
        // The call may have begun after that end was learned.
        round.end.take_if(|_| !self.has_bug(EntityBug::EntityKeepsOldEnd));
    }

    /// Adds the calls that can follow those of the round.
    pub(super) fn gather(&mut self, round: &mut Round<E>) {
        if round.kept.is_some() {
            return;
        }
        let mut unexamined = VecDeque::from_iter(round.entities.iter().map(|entity| entity.lock));
        while let Some(lock) = unexamined.pop_front().filter(|_| round.calls.len() < round.capacity)
        {
            if let Some(id) =
                self.queue.first(lock).filter(|id| self.may_join(round, &self.calls[id]))
            {
                self.admit(round, id);
                unexamined.extend(self.calls[&id].call.entities.iter().map(|entity| entity.lock));
            }
        }
    }

    fn may_join(
        &self,
        round: &Round<E>,
        Pending { call, rank, is_isolated, .. }: &Pending<E>,
    ) -> bool {
        let mut new = 0;
        for entity in call.entities.iter().filter(|entity| !round.entities.contains(entity)) {
            // The round may have this entity through another handle, whose state would lack the call's changes.
            if self.queue.owner(entity.lock).is_some() {
                return false;
            }
            new += 1;
        }
        !is_isolated
            && call.job.is_none()
            && (new == 0 || round.entities.len() + new <= ROUND_ENTITIES)
            && self.queue.is_next(*rank, call, Some(Owner::Round(round.id)))
    }

    /// Leaves the calls from `index` on to a later round.
    pub(super) fn defer_from(&mut self, round: &mut Round<E>, index: usize) {
        if index >= round.calls.len() {
            return;
        }
        round.kept = Some(index);
        for id in round.calls.split_off(index) {
            let Some(pending) = self.calls.get_mut(&id) else { continue };
            assert!(!pending.is_sent, "a call that may be committed never runs again");
            pending.round = None;
            pending.verdict = None;
            self.queue.enter(pending.rank, &pending.call);
        }
    }

    /// Frees the round's lines, except those that its job keeps.
    pub(super) fn end_round(&mut self, round: &Round<E>) {
        assert!(
            round.calls.iter().all(|id| !self.calls.contains_key(id)),
            "a round leaves no call behind"
        );
        // Gathering far more calls than a round can serve would take quadratic time.
        let capacity = round.kept.map_or(ROUND_CALLS.min(2 * round.capacity), |kept| 2 * kept + 2);
        let capacity = if round.capacity == 1 { ROUND_CALLS } else { capacity.min(ROUND_CALLS) };
        let hold = round.job.and_then(|job| Some((job.id, self.holds.get(&job.id)?)));
        for entity in &round.entities {
            let keeper = hold.filter(|(_, hold)| hold.locks.contains(&entity.lock));
            self.queue.pass_on(
                entity.lock,
                Owner::Round(round.id),
                keeper.map(|(job, _)| Owner::Job(job)),
            );
            self.freed.push((entity.lock, capacity));
        }
        self.effects.push(Effect::EndRound(round.id));
    }
}
