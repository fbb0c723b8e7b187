//! Detects a rollback. A process whose definition is overruled stores a challenge in the schedule's state, and any process
//! with the current definition clears it.  If none does, the challenger's definition returns.

use std::time::Duration;

use waltz_protocol::time::{Time, WallTime};

/// How long the processes with the current definition have to clear a challenge.
const ANSWER_TIME: Duration = Duration::from_secs(5);
/// The pause between challenges doubles from the shortest to the longest, because two releases may run side by side for
/// a long time.
const SHORTEST_PAUSE: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// The timing of one overruled process.
#[derive(Debug, Clone, Default)]
pub(super) struct Challenger {
    /// The unanswered challenge, and when this process first saw it.
    open: Option<(WallTime, Time)>,
    next_at: Time,
    pause: Duration,
}

impl Challenger {
    /// Notes the challenge that the log has. Any process's challenge serves all.
    pub(super) fn observe(&mut self, challenge: Option<WallTime>, now: Time) {
        if challenge != self.open.map(|(challenge, _)| challenge) {
            self.open = challenge.map(|challenge| (challenge, now));
            if challenge.is_some() {
                self.pause = (self.pause * 2).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
                self.next_at = now + self.pause;
            }
        }
    }

    /// Allows a challenge at once, because the process that has left may have been the last to answer.
    pub(super) fn process_left(&mut self) {
        *self = Self { open: self.open, ..Self::default() };
    }

    pub(super) fn may_challenge(&self, now: Time) -> bool {
        self.open.is_none() && now >= self.next_at
    }

    pub(super) fn has_won(&self, now: Time) -> bool {
        self.open.is_some_and(|(_, since)| now.since(since) >= ANSWER_TIME)
    }
}
