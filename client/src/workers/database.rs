//! What a process knows of its application's database in one partition. A job starts only if the database has its
//! transaction, and its outcome is sent only if the database has not gone back meanwhile. It does no I/O.
//!
//! The client notices a database that has gone back when it applies the next transaction, which may be the job's own
//! result. So callbacks that can report their stored mark are also asked for it: a check.

use std::time::Duration;

use waltz_protocol::id::Mark;
use waltz_protocol::time::Time;

use crate::connection::mark_checks::Checked;
use crate::connection::watches::FeedPlace;

/// A job starts without a check if the database has just confirmed its mark, by an apply or by another check.
const FRESH: Duration = Duration::from_millis(2);
/// How long no job starts after a check has failed.
const RETRY: Duration = Duration::from_secs(1);

/// Counts checks from 1 on. An attempt that waits for one needs it, or a later one, to pass.
pub(super) type Check = u64;

#[derive(Debug, Default)]
pub(super) struct Database {
    applied: Option<Mark>,
    rewinds: Option<u64>,
    confirmed_at: Option<Time>,
    unavailable_until: Time,
    is_checkable: bool,
    wanted: Check,
    started: Check,
    ended: Check,
    passed: Check,
}

impl Database {
    pub(super) fn new(is_checkable: bool) -> Self {
        Self { is_checkable, ..Self::default() }
    }

    /// Takes the position of the application's feed. Returns whether the database has gone back since the last call.
    pub(super) fn observe(&mut self, place: FeedPlace, now: Time) -> bool {
        let applied = place.applied.filter(|_| !place.is_behind && now >= self.unavailable_until);
        if self.applied.is_some() && applied > self.applied {
            self.confirmed_at = Some(now);
        }
        self.applied = applied;
        self.rewinds.replace(place.rewinds).is_some_and(|known| known != place.rewinds)
    }

    /// The mark that the database has, unless it is unusable.
    pub(super) fn applied(&self) -> Option<Mark> {
        self.applied
    }

    /// Returns the check that has to pass before a handler starts now.
    pub(super) fn check_for_start(&mut self, now: Time) -> Check {
        let is_fresh = self.confirmed_at.is_some_and(|then| now.since(then) < FRESH);
        if is_fresh { 0 } else { self.next_check() }
    }

    /// Asks for a check that begins after this call.
    pub(super) fn next_check(&mut self) -> Check {
        self.wanted = self.started + 1;
        self.wanted
    }

    /// Whether the last check has failed.
    pub(super) fn is_failing(&self) -> bool {
        !self.has_passed(self.ended)
    }

    pub(super) fn has_passed(&self, check: Check) -> bool {
        !self.is_checkable || check <= self.passed
    }

    /// Returns whether the caller has to perform a check now. One is in flight at a time.
    pub(super) fn start_check(&mut self, now: Time) -> bool {
        let is_due = !self.has_passed(self.wanted)
            && self.started == self.ended
            && now >= self.unavailable_until;
        self.started += u64::from(is_due);
        is_due
    }

    pub(super) fn checked(&mut self, outcome: Checked, now: Time) {
        self.ended = self.started;
        match outcome {
            Checked::Done => (self.passed, self.confirmed_at) = (self.started, Some(now)),
            Checked::Unsupported => self.is_checkable = false,
            Checked::Failed => (self.applied, self.unavailable_until) = (None, now + RETRY),
        }
    }
}
