//! Decides when a context that has failed with [`StaleSnapshot`](crate::errors::StaleSnapshot) is executed again. The state
//! machine does not learn of these executions: for it, the first one is still running.

use std::time::Duration;

use waltz_core_client::CallLimits;
use waltz_protocol::time::Time;

use crate::values::error::CallbackError;

/// The pause before the next execution. It doubles with each failure.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// The consecutive executions of one context whose snapshots were stale.
pub(super) struct StaleExecutions {
    since: Time,
    count: u32,
    pub(super) last_error: CallbackError,
}

impl StaleExecutions {
    pub(super) fn after(earlier: Option<Self>, last_error: CallbackError, now: Time) -> Self {
        let (since, count) = earlier.map_or((now, 0), |earlier| (earlier.since, earlier.count));
        Self { since, count: count.saturating_add(1), last_error }
    }

    /// Returns `None` if the context has to fail. `default_timeout` applies to a submission without a deadline.
    pub(super) fn next_pause(
        &self,
        limits: CallLimits,
        default_timeout: Duration,
        now: Time,
    ) -> Option<Duration> {
        let has_time = limits.timeout.is_some() || now.since(self.since) < default_timeout;
        let has_retries = limits.retries.is_none_or(|retries| self.count <= retries);
        let pause = FIRST_PAUSE * (1 << (self.count - 1).min(16));
        (has_time && has_retries).then_some(pause.min(LONGEST_PAUSE))
    }
}
