//! Enforces the time limits of a trial, whose decisions hold up all others while they run.

use std::time::Duration;

use waltz_core_client::Pace;
use waltz_protocol::time::Time;

use super::stage::{Deciding, Records, Stage};
use super::{State, TrialHost};
use crate::connection::driver::trials::queue::Ticket;
use crate::connection::trial_delays::Delay;
use crate::values::planted::ClientBug;
use crate::values::trial::TrialError;

/// How often the limits are checked.
pub(super) const TICK: Duration = Duration::from_millis(25);
/// The limit of a decision, and of its `apply`. The database ends a transaction that is idle for 5 s.
const LONGEST_DECISION: Duration = Duration::from_secs(4);
/// A decision may take this long, whatever the timeouts of other calls are.
const SHORT_DECISION: Duration = Duration::from_millis(250);
/// The limit of a decision whose caller no longer waits for it.
const ABANDONED_DECISION: Duration = Duration::from_millis(25);
/// A trial that has waited for less than this is not published as delayed.
const NOTABLE_DELAY: Duration = Duration::from_millis(250);
/// While the log does not answer, the database's side hears of that at this interval. A failover is usually quicker.
const SLOW_APPEND: Duration = Duration::from_millis(500);
const LONGEST_APPEND: Duration = Duration::from_secs(2);
/// A partition is stalled once its trial has taken longer than the limits allow.
const STALLED: Duration = Duration::from_secs(10);

impl TrialHost {
    /// Checks all limits. The partition has been trying to end a trial `since` that time.
    pub(super) fn bound_waits(&self, now: Time, since: Time) {
        let mut state = self.state();
        self.bound_append(&mut state, now);
        self.bound_decision(&state, now);
        self.bound_apply(&mut state, now);
        self.publish_delay(&state, now.since(since));
    }

    fn bound_append(&self, state: &mut State, now: Time) {
        let Stage::Appending(appending) = &mut state.stage else { return };
        if now.since(appending.began) > LONGEST_APPEND
            && !self.queue.planted.has(ClientBug::HoldMarkWithoutLog)
        {
            self.append_is_overdue.raise();
        } else if now.since(appending.reported) > SLOW_APPEND {
            appending.reported = now;
            self.append_is_slow.notify_one();
        }
    }

    fn bound_decision(&self, state: &State, now: Time) {
        let Stage::Deciding(Deciding { ticket, began, .. }) = &state.stage else { return };
        let pace = self.queue.state().decision_pace;
        if now.since(*began) > self.limit(state, Some(ticket), pace)
            && !self.queue.planted.has(ClientBug::AwaitSlowDecision)
        {
            self.evicted.raise();
        }
    }

    /// Ends the trial if its `apply` takes too long. The callers need not wait for the integration to notice that.
    fn bound_apply(&self, state: &mut State, now: Time) {
        let Stage::Applying { since: began, records } = state.stage else { return };
        let queue = &*self.queue;
        let pace = queue.state().apply_pace;
        let took = now.since(began);
        if took <= self.limit(state, state.batch.latest(), pace)
            || queue.planted.has(ClientBug::AwaitSlowApply)
        {
            return;
        }
        if records == Records::Missing {
            // The records came from the log, so an ordinary batch has to apply them, however long that takes.
            queue.wait_for(state.batch.start);
        }
        state.batch.fail_latest(queue, TrialError::ApplyTooSlow(took).into());
        state.stage.advance(Stage::Over);
        state.restart(queue);
        state.on_interrupt.iter().for_each(|interrupt| interrupt());
    }

    /// How long the code of a call may run. Without a ticket, the trial is applying records from the log.
    fn limit(&self, state: &State, running: Option<&Ticket>, pace: Pace) -> Duration {
        let queue = &*self.queue;
        let call = running.map(|ticket| ticket.call);
        let limit = if call.is_some_and(|call| !queue.is_wanted(call)) {
            ABANDONED_DECISION
        } else {
            let members = state.batch.tickets().filter(|other| Some(other.call) != call);
            let timeouts = members
                .filter_map(|other| other.timeout)
                .chain(queue.shortest_timeout())
                .chain(queue.shared.trial_delays.shortest_waiting_timeout());
            timeouts.min().map_or(LONGEST_DECISION, |timeout| SHORT_DECISION.max(timeout / 2))
        };
        limit.max(4 * pace.typical()).min(LONGEST_DECISION)
    }

    fn publish_delay(&self, state: &State, took: Duration) {
        if took < NOTABLE_DELAY {
            return;
        }
        let queue = &*self.queue;
        let has_started = !matches!(state.stage, Stage::Locking);
        let cause = match has_started {
            true => "check whether `apply` hangs",
            false => {
                "check which database session has locked the marks table, and that the database answers"
            }
        };
        let stall = (took > STALLED).then(|| {
            format!("the decisions have been waiting for their trial for over {STALLED:?}; {cause}")
        });
        let waiting_timeout = queue.shortest_timeout().filter(|_| !has_started);
        queue.shared.trial_delays.set(queue.partition, Delay { waiting_timeout, stall });
    }
}
