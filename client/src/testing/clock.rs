//! The clock of a test cluster: tokio's monotonic time, and a date that tests can move forward.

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
    ahead_micros: Arc<AtomicU64>,
}

impl TestClock {
    pub(super) fn new() -> Self {
        Self { origin: Instant::now(), ahead_micros: Arc::default() }
    }

    pub(super) fn advance(&self, by: Duration) {
        self.ahead_micros.fetch_add(by.min(LONGEST_STEP).as_micros() as u64, Ordering::Relaxed);
    }

    pub(super) fn timer(&self) -> TestTimer {
        TestTimer {
            timer: TokioTimer::counting_from(self.origin),
            ahead_micros: self.ahead_micros.clone(),
        }
    }
}

#[derive(Debug)]
pub(super) struct TestTimer {
    timer: TokioTimer,
    ahead_micros: Arc<AtomicU64>,
}

impl Timer for TestTimer {
    fn now(&self) -> Time {
        self.timer.now()
    }

    fn wall_time(&self) -> Option<WallTime> {
        Some(WallTime(
            self.timer.wall_time()?.0.saturating_add(self.ahead_micros.load(Ordering::Relaxed)),
        ))
    }

    fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Option<Time>) -> Poll<()> {
        self.timer.poll_until(cx, deadline)
    }
}
