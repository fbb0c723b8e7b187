//! What a process knows of its application's database in one partition. A job starts only if the database has applied
//! its transaction, and its outcome is sent only if the database has not lost transactions meanwhile, as in a failover.
//!
//! The client notices such a loss when it applies the next transaction. That is too late, because the next transaction
//! may be the job's own result. So the database is also asked for its stored mark, which is called a check.

use std::time::Duration;

use waltz_protocol::id::Mark;
use waltz_protocol::time::Time;

use crate::io::{DatabaseCheck, FeedPosition};

/// A job starts without a check if the database has just confirmed its mark, by an apply or by another check.
const CONFIRMATION_LIFETIME: Duration = Duration::from_millis(2);
/// How long no job starts after a check has failed.
const WAIT_AFTER_FAILED_CHECK: Duration = Duration::from_secs(1);

/// Counts checks from 1 on. An attempt that waits for one needs it, or a later one, to pass.
pub(super) type Check = u64;
/// A check that has always passed.
pub(super) const NO_CHECK: Check = 0;

#[derive(Debug, Default)]
pub(super) struct Database {
    applied: Option<Mark>,
    rewinds: Option<u64>,
    confirmed_at: Option<Time>,
    unavailable_until: Time,
    is_checkable: bool,
    /// The newest check that an attempt waits for. The next three fields follow it.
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
    pub(super) fn observe(&mut self, position: FeedPosition, now: Time) -> bool {
        let applied =
            position.applied.filter(|_| !position.is_behind && now >= self.unavailable_until);
        if self.applied.is_some() && applied > self.applied {
            self.confirmed_at = Some(now);
        }
        self.applied = applied;
        self.rewinds.replace(position.rewinds).is_some_and(|known| known != position.rewinds)
    }

    /// The mark that the database has, unless it is unusable.
    pub(super) fn applied(&self) -> Option<Mark> {
        self.applied
    }

    /// Returns the check that has to pass before a handler starts now.
    pub(super) fn check_for_start(&mut self, now: Time) -> Check {
        let is_fresh =
            self.confirmed_at.is_some_and(|then| now.since(then) < CONFIRMATION_LIFETIME);
        if is_fresh { NO_CHECK } else { self.next_check() }
    }

    /// Asks for a check that begins after this call. The check in flight may have read the mark too early.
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

    pub(super) fn checked(&mut self, outcome: DatabaseCheck, now: Time) {
        assert!(self.ended < self.started, "a check ends once");
        self.ended = self.started;
        match outcome {
            DatabaseCheck::Done => {
                self.passed = self.started;
                self.confirmed_at = Some(now);
            }
            DatabaseCheck::Unsupported => self.is_checkable = false,
            DatabaseCheck::Failed => {
                self.applied = None;
                self.unavailable_until = now + WAIT_AFTER_FAILED_CHECK;
            }
        }
    }
}
