//! Gives a plain append an exact answer although its mark is older than the server's lock window. The driver searches the
//! log from that mark to its end. If nothing conflicts, the append is sent with the end as its mark.
//!
//! The append stays in `waiting` meanwhile, so later calls do not pass it. It is searched before it is sent if its mark
//! is far behind the feed, or below a floor that the server has reported. Otherwise it is searched after an inexact
//! conflict. Later appends may be in flight by then, so it is resent only once they are decided, and only if none of
//! them has committed.

use std::collections::BTreeMap;

use waltz_protocol::id::Mark;

use super::{Attempt, Kind, Waiting, Window};
use crate::base::Base;
use crate::call::{CallId, Failure, Searched};
use crate::io::ClientEffect;
use crate::planted::ClientMachineBug;

/// An append is searched before it is sent if its mark is this far behind the feed. That is three quarters of the
/// default lock window, which leaves room for the transactions that the feed has not delivered yet.
const FAR_BEHIND: u64 = 24_576;
/// Only so many calls at the front of `waiting` start their searches.
const AT_ONCE: usize = 32;
/// How often an append is searched, if the log grows faster than that.
const MOST_ROUNDS: u8 = 8;

const OVERTAKEN: &str = "its mark is older than the server's lock window, and a later append of this client was committed \
    before the log could be searched; append it again";
const TOO_FAST: &str = "its mark is older than the server's lock window, and the log grows faster than it can be searched; \
    append it again, or raise `lock_transactions` and `lock_changes` of the nodes";

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Searches {
    /// The server's lock window is known not to reach below this mark.
    floor: Mark,
    calls: BTreeMap<CallId, Search>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Search {
    state: State,
    /// The append has no conflict between its own mark and this one.
    clear: Mark,
    /// How many searches have found no conflict.
    rounds: u8,
    /// Whether the server has refused it, so that later appends may have been sent.
    was_sent: bool,
    /// Whether a later append has committed, or may have.
    is_overtaken: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum State {
    #[default]
    Idle,
    Running,
    /// The search began under an earlier mount, so its result is discarded.
    Outdated,
}

impl Searches {
    /// Returns the mark to send for an append that was computed at `at`.
    #[inline]
    pub(super) fn raise(&self, attempt: &Attempt, at: Mark) -> Mark {
        self.calls.get(&attempt.call).map_or(at, |search| at.max(search.clear))
    }

    /// Notes that an attempt has committed, or may have. Earlier appends can then no longer be sent.
    #[inline]
    pub(super) fn overtake(&mut self, attempt: &Attempt) {
        if attempt.kind == Kind::Append && !self.calls.is_empty() {
            for (_, search) in self.calls.range_mut(..attempt.call) {
                search.is_overtaken |= search.was_sent;
            }
        }
    }

    #[inline]
    pub(super) fn forget(&mut self, attempt: &Attempt) {
        if attempt.searches {
            self.calls.remove(&attempt.call);
        }
    }

    /// Discards all that was learned under earlier mounts, because the log may have forked since.
    pub(super) fn restart(&mut self) {
        self.floor = Mark::NONE;
        for search in self.calls.values_mut() {
            let state = if search.state == State::Idle { State::Idle } else { State::Outdated };
            *search = Search { state, clear: Mark::NONE, rounds: 0, ..*search };
        }
    }

    pub(super) fn calls(&self) -> impl Iterator<Item = CallId> {
        self.calls.keys().copied()
    }
}

impl Window {
    /// Whether the server's lock window may not reach back to the mark that the append would be sent with.
    #[inline]
    pub(super) fn needs_search(&self, attempt: &Attempt, at: Option<Mark>) -> bool {
        attempt.searches && {
            let mark = self.searches.raise(attempt, at.unwrap_or(self.start));
            mark < self.searches.floor
                || self.seen.count().saturating_sub(mark.count()) > FAR_BEHIND
        }
    }

    /// Returns whether the first waiting append can be sent now, or why it never can.
    #[inline]
    pub(super) fn readiness(
        &self,
        base: &Base,
        attempt: &Attempt,
        at: Option<Mark>,
    ) -> Result<bool, Failure> {
        let needs_search = self.needs_search(attempt, at);
        let Some(search) = self.searches.calls.get(&attempt.call) else { return Ok(!needs_search) };
        let keeps_order = !base.config.planted.has(ClientMachineBug::ResendSearchedOutOfOrder);
        let is_later = |other: &Attempt| other.kind == Kind::Append && other.call > attempt.call;
        match search {
            Search { state: State::Running | State::Outdated, .. } => Ok(false),
            // Even an overtaken append is searched once, because it may have a real conflict to report.
            Search { is_overtaken: true, rounds: 1.., .. } if keeps_order => {
                Err(Failure::Outrun(OVERTAKEN))
            }
            Search { rounds: MOST_ROUNDS.., .. } if needs_search => Err(Failure::Outrun(TOO_FAST)),
            _ if needs_search => Ok(false),
            Search { is_overtaken: true, .. } if keeps_order => Err(Failure::Outrun(OVERTAKEN)),
            Search { was_sent: true, .. } if keeps_order => {
                Ok(!self.outstanding.iter().any(|one| is_later(&one.attempt)))
            }
            _ => Ok(true),
        }
    }

    /// Starts the searches that the first waiting appends need. They run concurrently.
    pub(super) fn start_searches(&mut self, base: &mut Base) {
        for waiting in self.waiting.iter().take(AT_ONCE) {
            let Waiting::Send(attempt, draft, at) = waiting else { continue };
            if !self.needs_search(attempt, *at) {
                continue;
            }
            let call = attempt.call;
            let after = self.searches.raise(attempt, at.unwrap_or(self.start));
            let search = self.searches.calls.entry(call).or_default();
            if search.state == State::Idle && search.rounds < MOST_ROUNDS {
                search.state = State::Running;
                let locks = draft.checked_locks().collect();
                let partition = self.partition;
                base.push(ClientEffect::SearchConflicts { call, partition, after, locks });
            }
        }
    }

    /// Puts an append back into `waiting`, because the server has reported that its lock window begins after `floor`.
    pub(super) fn search_below(&mut self, base: &Base, attempt: Attempt, floor: Mark) {
        let (draft, at) = self.sent.remove(&attempt.call).expect("an append that searches is kept");
        self.searches.floor = self.searches.floor.max(floor);
        self.searches.calls.entry(attempt.call).or_default().was_sent = true;
        self.requeue(base, [Waiting::Send(attempt, draft, Some(at))]);
    }

    /// Handles the result of a search, and ignores it if the call has already ended.
    pub(in crate::partition) fn searched(
        &mut self,
        base: &mut Base,
        call: CallId,
        result: Searched,
    ) {
        let Some(search) = self.searches.calls.get_mut(&call) else { return };
        if std::mem::take(&mut search.state) != State::Running {
            return;
        }
        match result {
            Searched::Clear(mark) => {
                search.clear = search.clear.max(mark);
                search.rounds += 1;
            }
            Searched::Conflict(conflict) => {
                _ = self.give_up(base, call, Failure::Conflict(conflict))
            }
            Searched::Failed => _ = self.give_up(base, call, Failure::Search),
        }
    }
}
