//! The rules for a job that meets a change which this process can't read, as during a rolling deployment.
//!
//! Nothing is recorded about the job, so it uses no attempt. The member lowers its priority to that of an outdated
//! process, which moves its slots to any member that has met no such change. If there is none, the member tries the job
//! again after each backoff, because a repair may have made the entity readable.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_protocol::id::TransactionId;
use waltz_protocol::time::Time;

use super::Member;
use super::attempts::Attempt;
use crate::io::Effect;
use crate::planted::WorkerBug;
use crate::queue::roster::slot_bit;

/// The priority stays low for so many leases after the last such job has ended. The newer release keeps writing such
/// changes, and each would otherwise move the slots back and forth.
const LINGER_LEASES: u32 = 10;
/// The shortest wait before such a job runs again, whatever the backoff is.
const SHORTEST_WAIT: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct UnreadableChanges {
    /// The unfinished jobs that have met such a change, and how often.
    jobs: BTreeMap<TransactionId, u32>,
    /// Until when the member's priority is low.
    yields_until: Option<Time>,
}

impl Member {
    /// Postpones the job of an attempt that has met an unreadable change. The caller ends the attempt.
    pub(super) fn wait_for_reader(
        &mut self,
        attempt: &Attempt,
        error: &str,
        now: Time,
        effects: &mut Vec<Effect>,
    ) {
        let count = self.unreadable.jobs.entry(attempt.job).or_default();
        *count = count.saturating_add(1);
        let count = *count;
        if count == 1 {
            let text = format!("it waits for a process that can read its changes: {error}");
            self.notice(attempt.job, text, effects);
        }
        let wait = attempt.policy.wait_after(count).max(SHORTEST_WAIT);
        self.queue.backlog.postpone(attempt.job, now + wait);
    }

    /// Forgets the jobs that no longer wait, and decides whether the member yields its slots.
    pub(super) fn review_unreadable(&mut self, now: Time) {
        let UnreadableChanges { jobs, yields_until } = &mut self.unreadable;
        if !jobs.is_empty() {
            *yields_until = Some(now + self.config.lease * LINGER_LEASES);
        }
        jobs.retain(|job, _| self.queue.may_run(*job));
        yields_until.take_if(|until| *until <= now);
    }

    pub(super) fn yields_to_readers(&self) -> bool {
        self.unreadable.yields_until.is_some() && !self.has_bug(WorkerBug::UnreadableKeepsSlot)
    }

    /// A job in this member's slots that waits for a process that can read its changes.
    pub(super) fn left_to_reader(&self) -> Option<TransactionId> {
        let owned = self.owned_slots();
        let entry = |job| self.queue.backlog.entry(job);
        let mut jobs = self.unreadable.jobs.keys().copied();
        jobs.find(|job| entry(*job).is_some_and(|it| owned & slot_bit(it.key) != 0))
    }
}
