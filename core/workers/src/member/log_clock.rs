//! Estimates a partition's commit time, to know when to append a tick: a record whose only purpose is to fire a timer.
//! The estimate affects only punctuality, because the tick's own commit time decides what fires.

use std::time::Duration;

use waltz_protocol::time::{Time, WallTime};

use crate::queue::format::micros;

/// The interval between two ticks for the same deadline doubles from the shortest to the longest.
const SHORTEST_TICK_INTERVAL: Duration = Duration::from_millis(5);
const LONGEST_TICK_INTERVAL: Duration = Duration::from_secs(1);
/// Once this process's own date is so far past a deadline, it ticks whatever the estimate says.
const OVERDUE_MARGIN: Duration = Duration::from_secs(1);

/// A reading of both clocks of this process.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Now {
    pub(super) time: Time,
    pub(super) wall: WallTime,
}

#[derive(Debug, Default)]
pub(super) struct LogClock {
    /// The newest commit time.
    committed: WallTime,
    /// When this process first saw it.
    seen_at: Now,
    last_tick: Tick,
}

#[derive(Debug, Default)]
struct Tick {
    deadline: WallTime,
    sent_at: Time,
    /// The least time until the next tick.
    interval: Duration,
    /// The newest commit time when the tick was sent.
    committed: WallTime,
}

impl LogClock {
    pub(super) fn observe(&mut self, committed: WallTime, now: Now) {
        if committed != self.committed {
            self.committed = committed;
            self.seen_at = now;
        }
    }

    fn estimate(&self, now: Now) -> WallTime {
        // The date may be set back, and the monotonic clock may stop while a machine is suspended.
        let passed = now.time.since(self.seen_at.time).max(now.wall.since(self.seen_at.wall));
        WallTime(self.committed.0.saturating_add(micros(passed)))
    }

    /// How long to wait with a tick, so that it is committed `lead` after the deadline.
    pub(super) fn wait_for(&self, deadline: WallTime, lead: Duration, now: Now) -> Duration {
        let estimate = self.estimate(now);
        let until_due = match self.is_overdue(deadline, now) {
            true => Duration::ZERO,
            false => (deadline.since(estimate) + lead).saturating_sub(estimate.since(deadline)),
        };
        let Tick { sent_at, interval, .. } = self.last_tick;
        until_due.max((sent_at + interval).since(now.time))
    }

    /// The estimate is too early if the process has seen the newest commit late, such as after the date has jumped. So
    /// the process's own date counts too, until a commit after a tick for this deadline shows that this date is wrong.
    fn is_overdue(&self, deadline: WallTime, now: Now) -> bool {
        let is_refuted =
            self.last_tick.deadline == deadline && self.last_tick.committed != self.committed;
        now.wall.since(deadline) >= OVERDUE_MARGIN && !is_refuted
    }

    /// Whether ticks have failed to reach this deadline for about a second.
    pub(super) fn is_stuck_before(&self, deadline: WallTime) -> bool {
        self.last_tick.deadline == deadline && self.last_tick.interval == LONGEST_TICK_INTERVAL
    }

    /// Notes a tick. Ticks for one deadline back off, since commit times stand still after a server's clock went back.
    pub(super) fn ticked(&mut self, deadline: WallTime, now: Time) {
        let interval = match deadline == self.last_tick.deadline {
            true => {
                (self.last_tick.interval * 2).clamp(SHORTEST_TICK_INTERVAL, LONGEST_TICK_INTERVAL)
            }
            false => SHORTEST_TICK_INTERVAL,
        };
        self.last_tick = Tick { deadline, sent_at: now, interval, committed: self.committed };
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
        clock.observe(WallTime(1), now);
        assert!(clock.estimate(now) < deadline && clock.is_overdue(deadline, now));
        clock.ticked(deadline, now.time);
        assert!(clock.is_overdue(deadline, now), "the tick may be lost");
        clock.observe(WallTime(2), now);
        assert!(!clock.is_overdue(deadline, now), "it is this process's date that is wrong");
    }
}
