//! Resolves appends in flight as committed, lost, refused or conflicting, based on the feed and the server's replies.
//! Contexts are executed again if that can help. Plain appends fail, unless they were lost and have retries left,
//! or their conflict is inexact and they [search](super::searches).

use std::ops::Range;
use std::time::Duration;

use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::wire::AppendRefusal;

use super::{Attempt, Kind, Outstanding, Waiting, Window};
use crate::base::Base;
use crate::call::{CallId, Conflict, Failure, Resolution};
use crate::io::ClientEffect;
use crate::planted::ClientMachineBug;
use crate::trial::TrialVerdict;

/// How long a context waits after the server was busy, or after it read stale state.
const BUSY_PAUSE: Duration = Duration::from_millis(10);

impl Window {
    /// Handles a committed ReqId with this client's id. If it is outstanding, the mount's earlier outstanding attempts
    /// are lost. Returns the committed call, unless it was abandoned before.
    pub(in crate::partition) fn committed(
        &mut self,
        base: &mut Base,
        sequence: u64,
        id: TransactionId,
    ) -> Option<CallId> {
        let index = match self.outstanding.front() {
            Some(first) if first.sequence == sequence => Ok(0),
            _ => self.outstanding.binary_search_by_key(&sequence, |one| one.sequence),
        };
        let Ok(index) = index else {
            // Another client with the same id sent the record, or its call has ended in doubt and is no longer tracked.
            self.doubts.passed(base, sequence, id);
            return None;
        };
        self.note_verdict(sequence, TrialVerdict::Committed(id));
        let lost = if index > 0 { self.decide_all(base, 0..index) } else { Vec::new() };
        let found = self.outstanding.pop_front();
        found.iter().for_each(|one| self.searches.overtake(&one.attempt));
        let found = found.and_then(|one| self.decide(base, one, Resolution::Committed(id)));
        if let Some(attempt) = &found {
            self.forget_deadline(attempt);
            // The check avoids hashing the key when the map is empty.
            if !self.sent.is_empty() {
                self.sent.remove(&attempt.call);
            }
            self.searches.forget(attempt);
            self.turns.committed(id, attempt.call);
            if attempt.kind == Kind::Context {
                self.pace.record(base.now.since(attempt.since));
            }
        }
        self.doubts.passed(base, sequence, id);
        self.progress = base.now;
        if !lost.is_empty() {
            self.overtaken(base, lost);
        }
        found.map(|attempt| attempt.call)
    }

    /// Handles a new mount becoming ready, which proves that the attempts that are still outstanding are lost.
    pub(in crate::partition) fn settle(&mut self, base: &mut Base) {
        let lost = self.decide_all(base, 0..self.outstanding.len());
        self.doubts.settled(base);
        self.searches.restart();
        self.retry_all(base, lost);
        let blocked = std::mem::take(&mut self.blocked);
        self.wait_again(base, blocked.into_values());
        if !base.config.planted.has(ClientMachineBug::DuplicateRequest) {
            self.draw_sequences(base);
        }
    }

    pub(in crate::partition) fn conflict(
        &mut self,
        base: &mut Base,
        sequence: u64,
        conflict: Conflict,
        applied: Mark,
    ) {
        let Some(last) = self.index_of(sequence) else { return };
        self.progress = base.now;
        self.note_verdict(sequence, TrialVerdict::Conflict(conflict));
        let Outstanding { earlier_in_trial, is_shared, attempt, .. } = self.outstanding[last];
        let attempts =
            self.decide_all(base, last.saturating_sub(earlier_in_trial.into())..last + 1);
        if is_shared || attempt.kind == Kind::Context && base.trial_lock == Some(conflict.lock) {
            return self.decide_again(base, attempts, conflict, applied);
        }
        for attempt in attempts {
            self.own_conflict(base, attempt, conflict, applied);
        }
    }

    fn own_conflict(
        &mut self,
        base: &mut Base,
        attempt: Attempt,
        conflict: Conflict,
        applied: Mark,
    ) {
        if attempt.searches && !conflict.exact {
            return self.search_below(base, attempt, conflict.id.mark());
        }
        if attempt.kind == Kind::Append {
            self.fail(base, &attempt, Failure::Conflict(conflict));
            return;
        }
        base.push(ClientEffect::LockFailed { call: attempt.call, conflict });
        let Some(attempt) = self.one_more(base, attempt, || Failure::Conflict(conflict)) else {
            return;
        };
        if !applied.includes(conflict.id) {
            self.blocked.insert((conflict.id, attempt.call), attempt);
        } else if attempt.is_behind {
            // The context read stale state, and no event signals when that state catches up, so it retries after a
            // pause.
            self.pause(base, attempt);
        } else {
            self.wait_again(base, [attempt]);
        }
    }

    pub(in crate::partition) fn refused(
        &mut self,
        base: &mut Base,
        first: u64,
        last: u64,
        reason: &AppendRefusal,
    ) {
        let mut lost = Vec::new();
        let start = self.outstanding.partition_point(|one| one.sequence < first);
        let end = self.outstanding.partition_point(|one| one.sequence <= last).max(start);
        let is_shared = self.outstanding.range(start..end).all(|one| one.is_shared);
        let refused = self.decide_all(base, start..end);
        self.progress = base.now;
        let is_permanent = matches!(
            reason,
            AppendRefusal::Other(_) | AppendRefusal::OverLimit(_) | AppendRefusal::ReadOnly(_)
        );
        if is_shared && is_permanent {
            self.note_verdict(last, TrialVerdict::Refused);
            return self.wait_again(base, refused);
        }
        for attempt in refused {
            match (reason, attempt.kind) {
                (AppendRefusal::Stale, _) => lost.push(attempt),
                (AppendRefusal::Busy, Kind::Context) => {
                    let busy = || Failure::Refused(AppendRefusal::Busy);
                    if let Some(attempt) = self.one_more(base, attempt, busy) {
                        self.pause(base, attempt);
                    }
                }
                (
                    AppendRefusal::Busy
                    | AppendRefusal::Other(_)
                    | AppendRefusal::OverLimit(_)
                    | AppendRefusal::ReadOnly(_)
                    | AppendRefusal::Ahead { .. }
                    | AppendRefusal::Access(_)
                    | AppendRefusal::Full,
                    _,
                ) => {
                    let failure = base.config.failure_of(reason);
                    self.fail(base, &attempt, failure);
                }
            }
        }
        self.retry_all(base, lost);
    }

    fn pause(&mut self, base: &mut Base, attempt: Attempt) {
        let until = base.now + base.random.between(BUSY_PAUSE / 2, BUSY_PAUSE);
        self.paused.push_back((until, attempt));
        base.wake_by(until);
    }

    /// Releases the contexts that were waiting for a transaction up to `applied` to be applied.
    pub(in crate::partition) fn applied(&mut self, base: &mut Base, applied: Mark) {
        self.turns.applied(applied);
        let mut released = Vec::new();
        while let Some(first) = self.blocked.first_entry() {
            if !applied.includes(first.key().0) {
                break;
            }
            released.push(first.remove());
        }
        self.wait_again(base, released);
    }

    /// Handles attempts that a later attempt has passed in the log. The server has refused them, and its replies were
    /// lost. Plain appends fail, because resending them would commit them out of order.
    fn overtaken(&mut self, base: &mut Base, mut lost: Vec<Attempt>) {
        if !base.config.planted.has(ClientMachineBug::ResendOvertaken) {
            let appends = lost.iter_mut().filter(|attempt| attempt.kind == Kind::Append);
            appends.for_each(|attempt| attempt.retries = Some(0));
        }
        self.retry_all(base, lost);
    }

    /// Retries lost attempts in their original order: appends are resent unchanged, and contexts are executed again.
    fn retry_all(&mut self, base: &mut Base, lost: Vec<Attempt>) {
        let mut again = Vec::with_capacity(lost.len());
        for mut attempt in lost {
            let sent = self.sent.remove(&attempt.call);
            if attempt.kind == Kind::Append {
                attempt.retries.get_or_insert(0);
            }
            let Some(attempt) = self.one_more(base, attempt, || Failure::Lost) else { continue };
            base.push(ClientEffect::Lost { call: attempt.call });
            again.push(match sent {
                Some((draft, at)) => Waiting::Send(attempt, draft, Some(at)),
                None => Waiting::Execute(attempt),
            });
        }
        self.requeue(base, again);
    }

    /// Uses up one retry and returns the attempt. If no retry is left, fails the call and returns `None`.
    fn one_more(
        &mut self,
        base: &mut Base,
        mut attempt: Attempt,
        failure: impl FnOnce() -> Failure,
    ) -> Option<Attempt> {
        match &mut attempt.retries {
            Some(0) => {
                self.fail(base, &attempt, failure());
                return None;
            }
            Some(retries) => *retries -= 1,
            None => {}
        }
        Some(attempt)
    }

    /// Executes a context again as soon as the application, which is now at `applied`, has applied up to `mark`.
    pub(super) fn execute_after(
        &mut self,
        base: &Base,
        attempt: Attempt,
        mark: Mark,
        applied: Mark,
    ) {
        match mark.id().filter(|_| mark > applied) {
            Some(id) => _ = self.blocked.insert((id, attempt.call), attempt),
            None => self.wait_again(base, [attempt]),
        }
    }

    /// Queues contexts to be executed again.
    pub(super) fn wait_again(
        &mut self,
        base: &Base,
        attempts: impl IntoIterator<Item = Attempt, IntoIter: DoubleEndedIterator>,
    ) {
        self.requeue(base, attempts.into_iter().map(Waiting::Execute));
    }

    /// Puts calls back into `waiting`, each ahead of all later calls. Attempts are decided in any order and often one
    /// at a time, so only their call ids tell where they belong.
    pub(super) fn requeue(
        &mut self,
        base: &Base,
        again: impl IntoIterator<Item = Waiting, IntoIter: DoubleEndedIterator>,
    ) {
        for mut waiting in again.into_iter().rev() {
            let (Waiting::Execute(attempt) | Waiting::Send(attempt, ..)) = &mut waiting;
            attempt.since = base.now;
            let call = attempt.call;
            let place = match base.config.planted.has(ClientMachineBug::ResendInReverse) {
                true => 0,
                false => self.waiting_before(call).count(),
            };
            self.waiting.insert(place, waiting);
        }
    }

    /// Returns a decided attempt if its call is still pending. If the call was abandoned, records the outcome in
    /// `doubts` instead.
    fn decide(
        &mut self,
        base: &mut Base,
        one: Outstanding,
        resolution: Resolution,
    ) -> Option<Attempt> {
        if one.given_up {
            self.doubts.decide(base, one.sequence, resolution);
            return None;
        }
        Some(one.attempt)
    }

    /// Decides a range of `outstanding` as never committed. Returns the attempts whose calls are still pending.
    fn decide_all(&mut self, base: &mut Base, range: Range<usize>) -> Vec<Attempt> {
        let decided: Vec<_> = self.outstanding.drain(range).collect();
        let attempts = decided.into_iter();
        attempts.filter_map(|one| self.decide(base, one, Resolution::NotCommitted)).collect()
    }

    pub(super) fn index_of(&self, sequence: u64) -> Option<usize> {
        self.outstanding.binary_search_by_key(&sequence, |one| one.sequence).ok()
    }
}
