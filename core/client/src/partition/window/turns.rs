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
//! it checks may overtake it. A context keeps its turn through conflicts with other clients, as long as it needs the same
//! locks. It loses its turn if it executes for too long.
//!
//! Invariant: once [`Turns::next`] has returned `None`, every held context is blocked.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use waltz_protocol::codec::by_number::ByNumber;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::locks::{LockId, LockKind};

use super::Attempt;
use crate::call::{CallId, Draft};

/// The locks that a context checks and changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Needs(Vec<(LockKind, LockId)>);

impl Needs {
    pub(super) fn of(draft: &Draft) -> Self {
        Self(draft.stored_locks().collect())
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
    /// Contexts in flight, which have their turn: they are being executed again, are sent, or are not applied yet.
    in_flight: ByNumber<CallId, Needs>,
    /// For each lock, how many contexts in flight change it.
    changing: ByNumber<LockId, u32>,
    /// The contexts in flight that are committed but not yet applied.
    committed: VecDeque<(TransactionId, CallId)>,
    held: BTreeMap<CallId, (Attempt, Needs)>,
    /// The held contexts, indexed by the locks that they check.
    checkers: BTreeSet<(LockId, CallId)>,
    /// The held contexts, indexed by the locks that they change.
    changers: BTreeSet<(LockId, CallId)>,
    /// The context that is protected from starvation. Until it is sent, other contexts that would change a lock that it
    /// checks are held. It is itself either held or being executed again.
    guarded: Option<CallId>,
    /// Locks that no context in flight changes any more. Held contexts that check them may now be unblocked.
    unchanged: BTreeSet<LockId>,
    /// Locks that are no longer guarded. Held contexts that change them may now be unblocked.
    unguarded: BTreeSet<LockId>,
}

impl Turns {
    /// Returns whether an executed context that needs these locks may be sent, and holds it if not. A context without
    /// retries left is never held, because it can't be executed again.
    pub(super) fn set_out(&mut self, attempt: Attempt, needs: Needs) -> bool {
        let call = attempt.call;
        let has_turn = self.in_flight.get(&call) == Some(&needs);
        self.release(call);
        let goes = attempt.retries == Some(0)
            || self.is_free(call, &needs)
            || (has_turn && !self.would_conflict(&needs));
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

    /// Notes that a context is committed. It keeps its turn until its transaction is applied.
    pub(super) fn committed(&mut self, id: TransactionId, call: CallId) {
        if self.in_flight.contains_key(&call) {
            self.committed.push_back((id, call));
        }
    }

    /// Releases the locks of the committed contexts up to `mark`, which the application has applied.
    pub(super) fn applied(&mut self, mark: Mark) {
        while let Some((_, call)) = self.committed.pop_front_if(|(id, _)| mark.includes(*id)) {
            self.leave(call);
        }
    }

    /// Removes a context that has ended or has been executing for too long. Returns its attempt if it was held.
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

    /// Returns a held context whose turn has come. It now counts as in flight, and must be executed again.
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

    pub(super) fn has_turn(&self, call: CallId) -> bool {
        self.in_flight.contains_key(&call)
    }

    pub(super) fn held(&self) -> impl ExactSizeIterator<Item = &Attempt> {
        self.held.values().map(|(attempt, _)| attempt)
    }

    pub(super) fn is_anyone_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Clears all state, and returns the attempts that were held.
    pub(super) fn end_all(&mut self) -> Vec<Attempt> {
        std::mem::take(self).held.into_values().map(|(attempt, _)| attempt).collect()
    }

    /// Whether a context may proceed: no context in flight changes a lock that it checks, and it changes no lock that
    /// the guarded context checks.
    fn is_free(&self, call: CallId, needs: &Needs) -> bool {
        if self.would_conflict(needs) {
            return false;
        }
        let Some(guarded) = self.guarded.filter(|guarded| *guarded != call) else { return true };
        let held = self.held.get(&guarded).map(|(_, needs)| needs);
        let Some(first) = held.or_else(|| self.in_flight.get(&guarded)) else { return true };
        !needs.changed().any(|changed| first.checked().any(|checked| checked == changed))
    }

    fn would_conflict(&self, needs: &Needs) -> bool {
        needs.checked().any(|lock| self.changing.contains_key(&lock))
    }

    /// Finds a held context that is no longer blocked.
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

    /// Returns the oldest unblocked context among those that wait for `lock`.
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
        self.in_flight.insert(call, needs);
    }

    /// Releases the locks of a context in flight.
    fn release(&mut self, call: CallId) {
        let Some(needs) = self.in_flight.remove(&call) else { return };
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

    /// If `call` is the guarded context, passes the guard on to the oldest held context.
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
        let call = CallId(call);
        let kind = Kind::Context;
        let since = Time::ZERO;
        Attempt {
            call,
            kind,
            submitted: since,
            deadline: None,
            retries: None,
            since,
            searches: false,
            is_behind: false,
            log_end: None,
        }
    }

    fn needs(locks: &[(u64, LockKind)]) -> Needs {
        Needs(locks.iter().map(|(lock, kind)| (*kind, LockId(*lock))).collect())
    }

    fn next(turns: &mut Turns) -> Option<u64> {
        turns.next().map(|attempt| attempt.call.0)
    }

    use LockKind::{Append, Read, Write};

    #[test]
    fn contexts_that_write_one_lock_take_turns_in_call_order() {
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
    fn a_context_is_held_only_while_another_changes_a_lock_that_it_checks() {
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
    fn the_guarded_context_is_not_overtaken_by_later_contexts() {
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
    fn a_context_keeps_its_turn_after_a_conflict_unless_its_locks_change() {
        let mut turns = Turns::default();
        assert!(turns.set_out(attempt(1), needs(&[(7, Write)])));
        assert!(!turns.set_out(attempt(2), needs(&[(7, Write)])));
        assert!(turns.set_out(attempt(1), needs(&[(7, Write)])), "its execution is not wasted");
        assert_eq!(next(&mut turns), None);
        assert!(!turns.set_out(attempt(1), needs(&[(7, Write), (8, Write)])));
        assert_eq!(next(&mut turns), Some(2));
    }

    #[test]
    fn a_context_without_retries_left_is_never_held() {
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

    /// Contexts need random locks, which change with each execution, and end or get lost in random order.
    #[test]
    fn every_context_eventually_gets_its_turn() {
        for seed in 0..200 {
            let mut random = Random::new(seed);
            let mut below = |bound: u64| random.bits() % bound;
            let mut turns = Turns::default();
            let mut executing = (0..30).map(attempt).collect::<Vec<_>>();
            let mut sent = Vec::new();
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
                        // The attempt was lost, and the context keeps its turn.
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
