//! The clock of a test cluster: tokio's monotonic time, and a date that follows it and that tests can move forward.
//!
//! With paused time, the system's date would fall behind the commit times, and clients would not see that a timer is due.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;
use waltz_core::time::{Time, WallTime};
use waltz_runtime::Timer;
use waltz_runtime_tokio::TokioTimer;

/// A thousand years. Longer steps could overflow the nodes' clocks.
const LONGEST_STEP: Duration = Duration::from_secs(1000 * 365 * 86_400);

#[derive(Debug, Clone)]
pub(super) struct TestClock {
    origin: Instant,
    date_at_origin: Option<WallTime>,
    ahead_micros: Arc<AtomicU64>,
}

impl TestClock {
    pub(super) fn new() -> Self {
        let origin = Instant::now();
        let date_at_origin = TokioTimer::counting_from(origin).wall_time();
        Self { origin, date_at_origin, ahead_micros: Arc::default() }
    }

    pub(super) fn advance(&self, by: Duration) {
        self.ahead_micros.fetch_add(by.min(LONGEST_STEP).as_micros() as u64, Ordering::Relaxed);
    }

    pub(super) fn timer(&self) -> TestTimer {
        TestTimer { timer: TokioTimer::counting_from(self.origin), clock: self.clone() }
    }
}

#[derive(Debug)]
pub(super) struct TestTimer {
    timer: TokioTimer,
    clock: TestClock,
}

impl Timer for TestTimer {
    fn now(&self) -> Time {
        self.timer.now()
    }

    fn wall_time(&self) -> Option<WallTime> {
        let elapsed = self.now().since(Time::ZERO).as_micros() as u64;
        let ahead = elapsed.saturating_add(self.clock.ahead_micros.load(Ordering::Relaxed));
        Some(WallTime(self.clock.date_at_origin?.0.saturating_add(ahead)))
    }

    fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Option<Time>) -> Poll<()> {
        self.timer.poll_until(cx, deadline)
    }
}
