//! Serializes the contexts of one client that need the same lock, to avoid predictable conflicts.
//!
//! Of two transactions in flight, the later one conflicts if the earlier one changes a lock that it checks. Between
//! clients only the server can detect this. Within a client, the later context is held here instead, and is executed
//! again when its turn comes. Locks are only known after an execution, so the first execution is never held.
//!
//! ```text
//!   executed ── is it free to go? ── yes ─▶ in flight, until it is applied or has ended
//!                      └─ no ─▶ held ── its turn has come ──▲   (executed again, and sent)
//! ```
//!
//! This is only an optimization: the server still checks every lock.
//!
//! There is no deadlock, because a context takes all its locks at once and never waits here while in flight. To prevent
//! starvation, one held context, the oldest when it was chosen, is *guarded*: no context that would change a lock that
//! it checks may overtake it. A context that executes for too long loses its turn.
//!
//! Invariant: once [`Turns::next`] has returned `None`, every held context is blocked.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use waltz_protocol::codec::by_number::ByNumber;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::locks::{LockId, LockKind};

use super::Attempt;
use crate::call::{CallId, Draft};

/// What a context checks and changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Needs(Vec<(LockKind, LockId)>);

impl Needs {
    pub(super) fn of(draft: &Draft) -> Self {
        Self(draft.members().flat_map(|member| &member.locks).copied().collect())
    }

    fn checked(&self) -> impl Iterator<Item = LockId> + '_ {
        self.0.iter().filter(|(kind, _)| kind.checks()).map(|(_, lock)| *lock)
    }

    fn changed(&self) -> impl Iterator<Item = LockId> + '_ {
        self.0.iter().filter(|(kind, _)| kind.changes()).map(|(_, lock)| *lock)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Turns {
    /// Contexts that are to be executed again, are sent, or are not applied yet.
    under_way: ByNumber<CallId, Needs>,
    /// How many of them change a lock.
    changing: ByNumber<LockId, u32>,
    /// Those of them that are committed.
    committed: VecDeque<(TransactionId, CallId)>,
    held: BTreeMap<CallId, (Attempt, Needs)>,
    /// Who of those held checks a lock.
    checkers: BTreeSet<(LockId, CallId)>,
    /// Who of those held changes a lock.
    changers: BTreeSet<(LockId, CallId)>,
    /// Nobody gets into the way of this one until it is sent: it is held, or executed again.
    guarded: Option<CallId>,
    /// Locks that nobody in flight changes any more: their checkers may be free to go.
    unchanged: BTreeSet<LockId>,
    /// Locks that are not guarded any more: their changers may be free to go.
    unguarded: BTreeSet<LockId>,
}

impl Turns {
    /// A context was executed and needs this: whether it may be sent. If not, it is held. One that may
    /// not be executed again always goes.
    pub(super) fn set_out(&mut self, attempt: Attempt, needs: Needs) -> bool {
        let call = attempt.call;
        self.release(call);
        let goes = attempt.retries == Some(0) || self.is_free(call, &needs);
        if goes {
            self.guard_another_than(call);
            self.enter(call, needs);
        } else {
            self.checkers.extend(needs.checked().map(|lock| (lock, call)));
            self.changers.extend(needs.changed().map(|lock| (lock, call)));
            self.held.insert(call, (attempt, needs));
            self.guarded.get_or_insert(call);
        }
        goes
    }

    /// The transaction of a context is in the log: what it changed is to be applied.
    pub(super) fn committed(&mut self, id: TransactionId, call: CallId) {
        if self.under_way.contains_key(&call) {
            self.committed.push_back((id, call));
        }
    }

    /// The application has applied this much.
    pub(super) fn applied(&mut self, mark: Mark) {
        while let Some((_, call)) = self.committed.pop_front_if(|(id, _)| mark.includes(*id)) {
            self.leave(call);
        }
    }

    /// A context has ended, or takes too long. The attempt, if it was held.
    pub(super) fn leave(&mut self, call: CallId) -> Option<Attempt> {
        let held = self.take_held(call);
        if let Some((_, needs)) = &held
            && self.guarded == Some(call)
        {
            self.unguarded.extend(needs.checked());
        }
        self.release(call);
        self.guard_another_than(call);
        held.map(|(attempt, _)| attempt)
    }

    /// A context whose turn has come. It is in flight, and to be executed again.
    pub(super) fn next(&mut self) -> Option<Attempt> {
        if self.held.is_empty() {
            self.unchanged.clear();
            self.unguarded.clear();
            return None;
        }
        let (mut attempt, needs) = self.free_one().and_then(|call| self.take_held(call))?;
        self.enter(attempt.call, needs);
        attempt.retries = attempt.retries.map(|retries| retries - 1);
        Some(attempt)
    }

    pub(super) fn held(&self) -> impl Iterator<Item = &Attempt> {
        self.held.values().map(|(attempt, _)| attempt)
    }

    pub(super) fn is_anyone_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Forgets everybody; those who were held.
    pub(super) fn end_all(&mut self) -> Vec<Attempt> {
        std::mem::take(self).held.into_values().map(|(attempt, _)| attempt).collect()
    }

    /// Whether nobody in flight changes what this one checks, and it changes nothing guarded.
    fn is_free(&self, call: CallId, needs: &Needs) -> bool {
        if needs.checked().any(|lock| self.changing.contains_key(&lock)) {
            return false;
        }
        let Some(guarded) = self.guarded.filter(|guarded| *guarded != call) else { return true };
        let held = self.held.get(&guarded).map(|(_, needs)| needs);
        let Some(first) = held.or_else(|| self.under_way.get(&guarded)) else { return true };
        !needs.changed().any(|changed| first.checked().any(|checked| checked == changed))
    }

    /// One of those held that is free to go.
    fn free_one(&mut self) -> Option<CallId> {
        while let Some(lock) = self.unchanged.first().copied() {
            let is_changed = self.changing.contains_key(&lock);
            let free = (!is_changed).then(|| self.free_among(&self.checkers, lock)).flatten();
            if free.is_some() {
                return free;
            }
            self.unchanged.remove(&lock);
        }
        while let Some(lock) = self.unguarded.first().copied() {
            let free = self.free_among(&self.changers, lock);
            if free.is_some() {
                return free;
            }
            self.unguarded.remove(&lock);
        }
        #[cfg(test)]
        assert!(
            self.held.iter().all(|(call, (_, needs))| !self.is_free(*call, needs)),
            "whoever is held is not free to go"
        );
        None
    }

    /// The oldest one that is free to go, of those who wait for a lock.
    fn free_among(&self, waiting: &BTreeSet<(LockId, CallId)>, lock: LockId) -> Option<CallId> {
        let mut calls = waiting.range((lock, CallId(0))..=(lock, CallId(u64::MAX)));
        calls.find(|(_, call)| self.is_free(*call, &self.held[call].1)).map(|(_, call)| *call)
    }

    fn take_held(&mut self, call: CallId) -> Option<(Attempt, Needs)> {
        let held = self.held.remove(&call)?;
        for (_, lock) in &held.1.0 {
            self.checkers.remove(&(*lock, call));
            self.changers.remove(&(*lock, call));
        }
        Some(held)
    }

    fn enter(&mut self, call: CallId, needs: Needs) {
        if needs.0.is_empty() {
            return;
        }
        for lock in needs.changed() {
            *self.changing.entry(lock).or_default() += 1;
        }
        self.under_way.insert(call, needs);
    }

    /// What a context needed is free again.
    fn release(&mut self, call: CallId) {
        let Some(needs) = self.under_way.remove(&call) else { return };
        for lock in needs.changed() {
            let changing = self.changing.get_mut(&lock).expect("contexts in flight are counted");
            *changing -= 1;
            if *changing == 0 {
                self.changing.remove(&lock);
                if !self.held.is_empty() {
                    self.unchanged.insert(lock);
                }
            }
        }
        if self.guarded == Some(call) {
            self.unguarded.extend(needs.checked());
        }
    }

    /// This one needs no guard any more: the oldest one that is held gets it.
    fn guard_another_than(&mut self, call: CallId) {
        if self.guarded == Some(call) {
            self.guarded = self.held.keys().next().copied();
        }
    }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::time::{Random, Time};

    use super::*;
    use crate::partition::window::Kind;

    fn attempt(call: u64) -> Attempt {
        let (call, kind, since) = (CallId(call), Kind::Context, Time::ZERO);
        Attempt { call, kind, deadline: None, retries: None, since, is_behind: false }
    }

    fn needs(locks: &[(u64, LockKind)]) -> Needs {
        Needs(locks.iter().map(|(lock, kind)| (*kind, LockId(*lock))).collect())
    }

    fn next(turns: &mut Turns) -> Option<u64> {
        turns.next().map(|attempt| attempt.call.0)
    }

    use LockKind::{Append, Read, Write};

    #[test]
    fn one_after_the_other_in_the_order_of_the_calls() {
        let mut turns = Turns::default();
        assert!(turns.set_out(attempt(1), needs(&[(7, Write)])));
        for later in [2, 3, 4] {
            assert!(!turns.set_out(attempt(later), needs(&[(7, Write)])));
        }
        assert!(turns.set_out(attempt(5), needs(&[(8, Write)])), "another lock");
        assert_eq!(next(&mut turns), None);
        turns.committed(TransactionId(0), CallId(1));
        assert_eq!(next(&mut turns), None, "it is not applied");
        turns.applied(Mark::at(TransactionId(0)));
        assert_eq!(next(&mut turns), Some(2));
        assert_eq!(next(&mut turns), None);
        assert!(turns.set_out(attempt(2), needs(&[(7, Write)])));
        assert_eq!(turns.leave(CallId(3)).map(|held| held.call), Some(CallId(3)));
        assert_eq!(turns.leave(CallId(2)), None);
        assert_eq!(next(&mut turns), Some(4));
    }

    #[test]
    fn only_changes_of_what_is_checked_stand_in_the_way() {
        let mut turns = Turns::default();
        assert!(turns.set_out(attempt(1), needs(&[(7, Read)])));
        assert!(turns.set_out(attempt(2), needs(&[(7, Read)])));
        assert!(turns.set_out(attempt(3), needs(&[(7, Append)])), "it checks nothing");
        assert!(turns.set_out(attempt(4), needs(&[(7, Append)])));
        assert!(!turns.set_out(attempt(5), needs(&[(7, Read)])));
        turns.leave(CallId(3));
        assert_eq!(next(&mut turns), None);
        turns.leave(CallId(4));
        assert_eq!(next(&mut turns), Some(5));
    }

    #[test]
    fn one_that_waits_is_not_overtaken_for_ever() {
        let mut turns = Turns::default();
        assert!(turns.set_out(attempt(1), needs(&[(7, Append)])));
        assert!(!turns.set_out(attempt(2), needs(&[(7, Write)])));
        assert!(!turns.set_out(attempt(3), needs(&[(7, Append)])), "it would change what 2 checks");
        turns.leave(CallId(1));
        assert_eq!(next(&mut turns), Some(2));
        assert_eq!(next(&mut turns), None, "2 is not sent yet");
        assert!(turns.set_out(attempt(2), needs(&[(7, Write)])));
        assert_eq!(next(&mut turns), Some(3));
    }

    #[test]
    fn one_that_can_not_be_executed_again_goes_at_once() {
        let mut turns = Turns::default();
        assert!(turns.set_out(attempt(1), needs(&[(7, Write)])));
        let last = Attempt { retries: Some(0), ..attempt(2) };
        assert!(turns.set_out(last, needs(&[(7, Write)])));
        assert!(!turns.set_out(Attempt { retries: Some(1), ..attempt(3) }, needs(&[(7, Write)])));
        turns.leave(CallId(1));
        assert_eq!(next(&mut turns), None);
        turns.leave(CallId(2));
        assert_eq!(turns.next().map(|attempt| attempt.retries), Some(Some(0)));
    }

    /// Contexts that need several locks, other ones each time, and end in any way.
    #[test]
    fn everybody_has_a_turn() {
        for seed in 0..200 {
            let mut random = Random::new(seed);
            let mut below = |bound: u64| random.bits() % bound;
            let mut turns = Turns::default();
            let (mut executing, mut sent) = ((0..30).map(attempt).collect::<Vec<_>>(), Vec::new());
            let mut steps = 0;
            while !executing.is_empty() || !sent.is_empty() {
                steps += 1;
                assert!(steps < 10_000, "seed {seed}: {turns:?}");
                if !executing.is_empty() && (sent.is_empty() || below(2) == 0) {
                    let one = executing.swap_remove(below(executing.len() as u64) as usize);
                    let kinds = [Write, Read, Append];
                    let locks: Vec<_> =
                        (0..below(4)).map(|_| (below(4), kinds[below(3) as usize])).collect();
                    if turns.set_out(one, needs(&locks)) {
                        sent.push(one);
                    }
                } else {
                    let one = sent.swap_remove(below(sent.len() as u64) as usize);
                    match below(8) {
                        // It got lost, and keeps its turn.
                        0 => executing.push(one),
                        _ => assert_eq!(turns.leave(one.call), None),
                    }
                }
                executing.extend(std::iter::from_fn(|| turns.next()));
            }
            assert_eq!(turns, Turns::default(), "seed {seed}: nothing is left");
        }
    }
}
