//! Estimates a partition's commit time, to know when to append the record that fires a timer. The estimate affects only
//! punctuality, because that record's own commit time decides what fires.

use std::time::Duration;

use waltz_protocol::time::{Time, WallTime};

use super::format::micros;

/// The shortest and the longest interval between records that only fire timers.
const TICKS: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

/// A reading of both clocks of this process.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Now {
    pub(super) time: Time,
    pub(super) wall: WallTime,
}

#[derive(Debug, Default)]
pub(super) struct LogClock {
    /// The newest commit time, and when this process saw it.
    seen: (WallTime, Now),
    /// The last tick: the deadline that it was for, when it was sent, and the interval until the next one.
    tick: (WallTime, Time, Duration),
    /// The newest commit time when that tick was sent.
    committed_at_tick: WallTime,
}

impl LogClock {
    pub(super) fn estimate(&mut self, committed: WallTime, now: Now) -> WallTime {
        if committed != self.seen.0 {
            self.seen = (committed, now);
        }
        // The date may be set back, and the monotonic clock may stop while a machine is suspended.
        let then = self.seen.1;
        let passed = now.time.since(then.time).max(now.wall.since(then.wall));
        WallTime(committed.0.saturating_add(micros(passed)))
    }

    /// Whether this process's own date is well past a deadline, and no commit since a tick for it says otherwise. The
    /// estimate is too early if the process has seen the newest commit late, such as after the date has jumped.
    pub(super) fn is_overdue(&self, deadline: WallTime, now: Now) -> bool {
        now.wall.since(deadline) >= TICKS.1
            && (self.tick.0 != deadline || self.committed_at_tick == self.seen.0)
    }

    /// How long the next tick has to wait.
    pub(super) fn pause(&self, now: Time) -> Duration {
        (self.tick.1 + self.tick.2).since(now)
    }

    /// Whether ticks have failed to reach this deadline for about a second.
    pub(super) fn is_stuck_before(&self, deadline: WallTime) -> bool {
        self.tick.0 == deadline && self.tick.2 == TICKS.1
    }

    /// Notes a tick. Ticks for one deadline back off, since commit times stand still after a server's clock went back.
    pub(super) fn ticked(&mut self, deadline: WallTime, now: Time) {
        let interval = if deadline == self.tick.0 { self.tick.2 * 2 } else { Duration::ZERO };
        self.tick = (deadline, now, interval.clamp(TICKS.0, TICKS.1));
        self.committed_at_tick = self.seen.0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_that_is_seen_late_does_not_delay_a_timer() {
        let mut clock = LogClock::default();
        let deadline = WallTime(60_000_000);
        let now = Now { time: Time::ZERO, wall: WallTime(90_000_000) };
        assert!(clock.estimate(WallTime(1), now) < deadline && clock.is_overdue(deadline, now));
        clock.ticked(deadline, now.time);
        assert!(clock.is_overdue(deadline, now), "the tick may be lost");
        clock.estimate(WallTime(2), now);
        assert!(!clock.is_overdue(deadline, now), "it is this process's date that is wrong");
    }
}
