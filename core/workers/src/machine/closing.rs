//! Closes a worker in order. Its members finish or give up their attempts, and then leave their rosters.
//!
//! A close ends as soon as all partitions are unmounted. It does not wait for ever for an unavailable cluster:
//!
//! ```text
//!   handlers, decisions and trials end ──▶ one lease for the cluster ──▶ closed
//!        │ the caller's timeout                 │
//!        ▼                                      ▼
//!   the running jobs are given up ──▶ LEAVE_TIMEOUT for the cluster ──▶ closed
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_protocol::time::Time;

use super::WorkerMachine;
use crate::config::YEAR;
use crate::io::{CloseId, Effect, Reply, Report};
use crate::member::Member;

/// How long a worker that has given up its jobs waits for the cluster to record that.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// The time between two looks at whether the handlers have ended.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Closing {
    is_stopped: bool,
    /// Whether a result was discarded after the stop, so that its job may run again.
    has_lost_result: bool,
    calls: BTreeMap<CloseId, Close>,
}

/// One call that waits for the worker to close.
#[derive(Debug)]
struct Close {
    /// The caller's timeout, and after that the end of the [`LEAVE_TIMEOUT`].
    deadline: Option<Time>,
    /// When the wait for the cluster ends. It is set once no handler, final decision or trial runs.
    lease_end: Option<Time>,
    has_given_up: bool,
    has_interrupted_jobs: bool,
}

impl Closing {
    pub(super) fn note_discards(&mut self, effects: &[Effect]) {
        let is_loss = |effect: &Effect| matches!(effect, Effect::Report(_, Report::Discarded { why, .. }) if why.is_loss());
        self.has_lost_result |= self.is_stopped && effects.iter().any(is_loss);
    }
}

impl WorkerMachine {
    /// Whether the worker has been stopped, and so hands out no more jobs.
    pub fn is_closing(&self) -> bool {
        self.closing.is_stopped
    }

    pub(super) fn on_stop(&mut self, effects: &mut Vec<Effect>) {
        self.closing.is_stopped = true;
        self.wake_all(effects);
    }

    pub(super) fn on_close(
        &mut self,
        call: CloseId,
        timeout: Option<Duration>,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        self.on_stop(effects);
        let close = Close {
            deadline: timeout.map(|timeout| now + timeout.min(YEAR)),
            lease_end: None,
            has_given_up: false,
            has_interrupted_jobs: false,
        };
        match self.mounted.is_empty() {
            true => self.closed(&close, false),
            false => self.sleep(call, close, now),
        }
    }

    pub(super) fn poll_close(
        &mut self,
        call: CloseId,
        is_client_closed: bool,
        leave_timed_out_at: Option<Time>,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        let mut close = self.closing.calls.remove(&call).expect("only a sleeping close is polled");
        let has_passed = |time: Option<Time>| time.is_some_and(|time| time <= now);
        if self.mounted.is_empty() || is_client_closed || has_passed(close.lease_end) {
            return self.closed(&close, false);
        }
        if has_passed(close.deadline) {
            if close.has_given_up {
                return self.closed(&close, true);
            }
            for member in self.members.values_mut() {
                close.has_interrupted_jobs |= member.give_up_running(now, effects);
            }
            self.wake_all(effects);
            // During an outage, only the first of a client's workers waits for the cluster.
            if leave_timed_out_at.is_some_and(|then| now.since(then) < LEAVE_TIMEOUT) {
                return self.closed(&close, false);
            }
            close.has_given_up = true;
            close.deadline = Some(now + LEAVE_TIMEOUT);
            close.lease_end = None;
        }
        self.sleep(call, close, now)
    }

    fn sleep(&mut self, call: CloseId, mut close: Close, now: Time) -> Reply {
        if close.lease_end.is_none() && !self.members.values().any(|member| member.is_busy(now)) {
            close.lease_end = Some(now + self.config.lease);
        }
        let next_look = close.lease_end.unwrap_or(now + BUSY_INTERVAL);
        let wake_at = close.deadline.map_or(next_look, |deadline| deadline.min(next_look));
        let earlier = self.closing.calls.insert(call, close);
        assert!(earlier.is_none(), "each close has an id of its own");
        Reply::Sleep(wake_at.since(now))
    }

    /// The driver stops the worker after this reply, so results that are still uncommitted count as lost.
    fn closed(&self, close: &Close, has_leave_timed_out: bool) -> Reply {
        let loses_results = self.closing.has_lost_result
            || self.members.values().any(Member::has_unconfirmed_results);
        Reply::Closed {
            is_clean: !close.has_interrupted_jobs && !loses_results,
            has_leave_timed_out,
        }
    }
}
