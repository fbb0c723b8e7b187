//! Chooses a round's next task, loads its entities and runs its decisions.

use std::collections::{BTreeMap, BTreeSet};

use waltz_protocol::id::Mark;

use super::names::repeat_of;
use super::{Basis, EntityMachine};
use crate::io::{Answer, Effect, Entity, Failure, Loaded, Outcome, Proposal, RoundId, Task};
use crate::planted::EntityBug;
use crate::round::{ByName, Next, Round, Step, Verdict, View};

/// More than a read lock takes in a record.
const LOCK_BYTES: usize = 40;
/// The most request names of a round. Together with its entities, they fit the default limit of a record's locks.
const ROUND_NAMES: usize = 512;

impl<E: Failure> EntityMachine<E> {
    pub(super) fn on_outcome(&mut self, id: RoundId, outcome: Outcome<E>) {
        let mut round = self.rounds.remove(&id).expect("a task belongs to a round");
        let next = match (std::mem::replace(&mut round.step, Step::Starting), outcome) {
            (Step::FindingClaims, outcome) => self.on_found_claims(&round, outcome),
            (Step::Unclaiming, _) => Next::End,
            (step, outcome) => self.take_outcome(&mut round, step, outcome),
        };
        self.continue_with(round, next);
    }

    fn take_outcome(
        &mut self,
        round: &mut Round<E>,
        step: Step<E>,
        outcome: Outcome<E>,
    ) -> Next<E> {
        match (step, outcome) {
            (Step::Appending, outcome) => return self.on_appended(round, outcome),
            (Step::Staging, outcome) => self.on_staged(round, outcome),
            (Step::Preparing, outcome) => self.on_prepared(round, outcome),
            (Step::Claiming, Outcome::Claimed(id)) => round.reload(id.mark()),
            // A claim only saves time, and the next append reports whatever is wrong.
            (Step::Claiming, _) | (Step::Waiting, Outcome::Done) => round.reload(Mark::NONE),
            (Step::FindingEnd, Outcome::End(end)) => round.end = Some(end),
            (Step::Loading(entities), Outcome::Loaded(loaded)) => {
                self.on_loaded(round, entities, loaded)
            }
            (Step::Deciding, Outcome::Proposed(proposal)) => {
                return self.on_proposed(round, proposal);
            }
            (Step::Applying(proposal), Outcome::Done) => self.accept(round, proposal),
            (Step::Deciding, Outcome::Rejected(error)) => self.on_rejected(round, None, error),
            (Step::Applying(proposal), Outcome::Rejected(error)) => {
                self.on_rejected(round, Some(proposal), error)
            }
            (Step::Deciding | Step::Applying(_), Outcome::Reload) => round.reload(Mark::NONE),
            (_, Outcome::Failed(error)) => {
                round.calls.retain(|id| !self.fail_read(*id, &error));
                round.reload(Mark::NONE);
            }
            _ => panic!("an outcome has to fit its task"),
        }
        Next::Again
    }

    pub(super) fn advance(&mut self, round: Box<Round<E>>) {
        self.continue_with(round, Next::Again);
    }

    fn continue_with(&mut self, mut round: Box<Round<E>>, mut next: Next<E>) {
        round.step = loop {
            next = match next {
                Next::Again => self.choose_next(&mut round),
                Next::End => return self.end_round(&round),
                Next::Search(step) => break step,
                Next::Perform(step, task) => {
                    self.effects.push(Effect::Perform(round.id, task));
                    break step;
                }
            }
        };
        self.rounds.insert(round.id, round);
    }

    fn choose_next(&mut self, round: &mut Round<E>) -> Next<E> {
        if round.run.is_spoiled {
            // Under overload, another call would time out during each long run.
            self.defer_from(round, round.calls.len().div_ceil(2));
            round.restart();
        }
        if !round.run.has_begun {
            round.calls.retain(|id| self.calls.get_mut(id).map(|it| it.verdict = None).is_some());
            if round.calls.is_empty() {
                return self.leave(round);
            }
            if round.view.is_none() {
                return self.load(round);
            }
            if let Some(next) = self.take_turn(round) {
                return next;
            }
        }
        while let Some(call) = round.calls.get(round.run.next).copied() {
            if self.calls.contains_key(&call) {
                let is_first = !std::mem::replace(&mut round.run.has_begun, true);
                return Next::Perform(Step::Deciding, Task::Decide { call, is_first });
            }
            round.run.next += 1;
        }
        self.settle(round)
    }

    fn load(&mut self, round: &mut Round<E>) -> Next<E> {
        if round.job.is_some() {
            // A job gets its answer before any commit, and a stale state would make it run its whole handler again.
            let Some(end) = round.end else {
                return Next::Perform(Step::FindingEnd, Task::FindEnd);
            };
            round.needed = round.needed.max(end);
        }
        let entities = self.entities_of(round);
        round.attempted_at = self.now;
        Next::Perform(
            Step::Loading(entities.clone()),
            Task::Load { entities, needed: round.needed },
        )
    }

    /// The entities of the round's unanswered calls, in ascending order.
    pub(super) fn entities_of(&self, round: &Round<E>) -> Vec<Entity> {
        let calls = round.calls.iter().filter_map(|id| self.calls.get(id));
        let entities = BTreeSet::from_iter(calls.flat_map(|pending| &pending.call.entities));
        entities.into_iter().cloned().collect()
    }

    fn on_loaded(&mut self, round: &mut Round<E>, entities: Vec<Entity>, loaded: Loaded<E>) {
        assert_eq!(entities.len(), loaded.entities.len(), "a load reports each entity");
        let mut claims = BTreeMap::new();
        let mut errors = BTreeMap::new();
        for (entity, result) in entities.iter().zip(loaded.entities) {
            match result {
                Ok(open) if open.is_empty() => {}
                Ok(open) => _ = claims.insert(entity.clone(), open),
                Err(error) => _ = errors.insert(entity, error),
            }
        }
        let mut is_complete = true;
        for id in round.calls.iter().filter(|_| !errors.is_empty()) {
            let own = self.calls.get(id).into_iter().flat_map(|pending| &pending.call.entities);
            if let Some(error) = own.filter_map(|entity| errors.get(entity)).next().cloned() {
                is_complete &= self.fail_read(*id, &error);
            }
        }
        round.end = round.end.or(loaded.end);
        let known = round.calls.len();
        if std::mem::take(&mut round.may_gather) {
            self.gather(round);
        }
        let is_loaded = |entity: &Entity| {
            entities.binary_search(entity).is_ok() && !errors.contains_key(entity)
        };
        let mut added = round.calls[known..].iter().flat_map(|id| &self.calls[id].call.entities);
        if is_complete && added.all(is_loaded) {
            assert!(
                loaded.at >= round.needed || errors.len() == entities.len(),
                "a load reaches its mark"
            );
            let mut view = View { at: loaded.at, claims, absent_names: ByName::new() };
            if self.has_bug(EntityBug::EntityTrustsOldSearch) {
                let names =
                    round.calls.iter().filter_map(|id| self.calls.get(id)).flat_map(|it| &it.names);
                names.for_each(|name| view.absent_names.insert(name.lock, ()));
            }
            round.view = Some(view);
        }
    }

    fn on_proposed(&mut self, round: &mut Round<E>, proposal: Proposal<E>) -> Next<E> {
        let index = round.run.next;
        let call = round.calls[index];
        if round.run.is_spoiled || !self.calls.contains_key(&call) {
            return Next::Again;
        }
        // An earlier attempt takes the place of any result, because that result may follow from the attempt's own changes.
        if let Some(repeat) = repeat_of(&proposal.names, &round.earlier) {
            let pending = self.calls.get_mut(&call).expect("it is unanswered");
            pending.names.clear();
            pending.verdict = Some(Verdict::Refused(repeat));
            round.run.next += 1;
            return Next::Again;
        }
        if let Some(claim) = proposal.lost_after.and_then(|seen| self.claim_for_retry(round, seen))
        {
            return claim;
        }
        let writes = proposal.bytes > 0;
        let claim = writes.then(|| self.claim_before(round, call)).flatten();
        if index > 0 && (claim.is_some() || !self.fits(round, &proposal)) {
            self.defer_from(round, index);
            return Next::Again;
        }
        if let Some((claim, until)) = claim {
            return Self::wait_for_claim(round, claim, until);
        }
        if writes || proposal.is_conditional {
            let is_careful = round.is_careful;
            return Next::Perform(Step::Applying(proposal), Task::Apply { call, is_careful });
        }
        self.accept(round, proposal);
        Next::Again
    }

    /// Whether a decision can follow the earlier ones of its run without changing any call's outcome.
    fn fits(&self, round: &Round<E>, proposal: &Proposal<E>) -> bool {
        let run = &round.run;
        let names = run.names + proposal.names.len();
        let bytes = run.bytes + proposal.bytes;
        let repeats = proposal.names.iter().any(|name| run.used_names.contains(&name.lock.id()));
        (!proposal.is_conditional || self.has_bug(EntityBug::EntitySharesCondition))
            && (!repeats || self.has_bug(EntityBug::EntityRepeatsNameInRound))
            && names <= ROUND_NAMES
            && (bytes == 0
                || bytes + (round.entities.len() + names) * LOCK_BYTES <= round.max_bytes)
    }

    /// Records the result of the current decision, whose changes are applied.
    fn accept(&mut self, round: &mut Round<E>, proposal: Proposal<E>) {
        let Proposal { bytes, names, is_conditional, changed_locks, refusal, .. } = proposal;
        let id = round.calls[round.run.next];
        round.run.next += 1;
        let Some(pending) = self.calls.get_mut(&id) else {
            round.run.is_spoiled |= bytes > 0;
            return;
        };
        assert!(refusal.is_none() || bytes == 0, "a refused decision has no transaction");
        round.run.bytes += bytes;
        round.run.names += names.len();
        round.run.used_names.extend(names.iter().filter(|_| bytes > 0).map(|name| name.lock.id()));
        pending.names = names;
        pending.verdict = Some(match refusal {
            Some(error) => Verdict::Refused(Answer::Failed(error)),
            None if bytes > 0 => Verdict::Writes,
            None => Verdict::Reads,
        });
        if bytes == 0 && round.has_writers() && self.has_bug(EntityBug::EntityAnswersEarly) {
            self.conclude(id, Basis::Commit);
        }
        // Later decisions would share its conflicts, or miss what an attached transaction does to their entities.
        if is_conditional && !self.has_bug(EntityBug::EntitySharesCondition)
            || changed_locks.iter().any(|lock| round.has_lock(*lock))
                && !self.has_bug(EntityBug::EntityIgnoresAttachedChange)
        {
            self.defer_from(round, round.run.next);
        }
    }

    /// A rejection is the decision's result, and becomes final like any other. But unless the round is careful, it has
    /// cost the changes of the earlier decisions, which may also be its cause. The round then starts over, once.
    fn on_rejected(&mut self, round: &mut Round<E>, proposal: Option<Proposal<E>>, error: E) {
        if round.has_writers() && !round.is_careful {
            if self.has_bug(EntityBug::EntityRestartsForEachRefusal) {
                self.defer_from(round, round.run.next);
            } else {
                round.is_careful = true;
            }
            return round.restart();
        }
        if !round.has_writers() && self.has_bug(EntityBug::EntityRefusesStale) {
            return self.answer(round.calls[round.run.next], Answer::Failed(error), Basis::NoState);
        }
        let names = proposal.map(|proposal| proposal.names).unwrap_or_default();
        let refusal = Some(error);
        self.accept(
            round,
            Proposal {
                bytes: 0,
                names,
                is_conditional: false,
                changed_locks: Vec::new(),
                refusal,
                lost_after: None,
            },
        );
    }
}
