//! Failure detection through the log. An idle worker writes nothing, so there are no periodic heartbeats.
//!
//! If a member has work and is silent for half a lease, another member appends a roll call. Whoever has not answered
//! after another half is evicted. The roll call also proves that the log is available, so an outage evicts nobody.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_protocol::id::Mark;
use waltz_protocol::time::Time;

use crate::queue::Queue;
use crate::queue::format::{MemberId, Step};

/// Each eviction takes a lock, and a record has a limited number of them.
const EVICTIONS_AT_ONCE: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Detector {
    /// The newest record of each other member that has work.
    silent: BTreeMap<MemberId, Seen>,
    /// The roll call that some member has not answered.
    call: Option<Seen>,
    /// This member's newest record, while it runs jobs.
    own: Option<Seen>,
}

/// A record, and since when this process has been timing the silence after it.
#[derive(Debug, Clone, Copy)]
struct Seen {
    mark: Mark,
    since: Time,
}

impl Detector {
    /// Whether the last call of [`Self::steps`] found a member whose silence has to be timed.
    pub(super) fn is_watching(&self) -> bool {
        self.call.is_some() || !self.silent.is_empty()
    }

    /// Whether a heartbeat is due, to spare a large roster the roll call that this member's silence would cause.
    /// `heard` is the member's newest record, or `None` if its silence does not matter.
    pub(super) fn needs_heartbeat(
        &mut self,
        heard: Option<Mark>,
        lease: Duration,
        now: Time,
    ) -> bool {
        let known = self.own.filter(|own| Some(own.mark) == heard);
        self.own = known.or(heard.map(|mark| Seen { mark, since: now }));
        // The heartbeat has to be committed before the others call the roll, which they do after half a lease.
        known.is_some_and(|own| now.since(own.since) >= lease * 2 / 5)
    }

    /// Returns the roll call or the evictions that are due. Undelivered messages count as work only in the
    /// `deliverable_slots`, because a member is not at fault if its messages' destination is unavailable.
    pub(super) fn steps(
        &mut self,
        queue: &Queue,
        own: MemberId,
        deliverable_slots: u64,
        lease: Duration,
        now: Time,
    ) -> Vec<Step> {
        let others = || queue.roster.members.iter().filter(|(id, _)| **id != own);
        let absent = |call| others().filter(move |(_, it)| it.heard < call).map(|(id, _)| *id);
        // The oldest unanswered roll call counts, so that further calls don't postpone an eviction.
        let mut calls = self.call.into_iter().chain([Seen { mark: queue.roster.call, since: now }]);
        self.call = calls.find(|call| absent(call.mark).next().is_some());
        if let Some(Seen { mark: call, since }) = self.call {
            let late = absent(call).filter(|_| now.since(since) >= lease / 2);
            let evictions = late.map(|member| Step::Evict { member, call });
            return evictions.take(EVICTIONS_AT_ONCE).collect();
        }
        let busy = others().filter(|(id, it)| {
            let upto = queue.barrier().unwrap_or(queue.mark);
            queue.roster.owes_handover(**id)
                || it.owned & deliverable_slots != 0
                || queue.backlog.next(it.owned, upto, queue.mark).is_some()
        });
        let seen = |id, mark| {
            let known = self.silent.get(id).copied().filter(|seen: &Seen| seen.mark == mark);
            known.unwrap_or(Seen { mark, since: now })
        };
        self.silent = busy.map(|(id, it)| (*id, seen(id, it.heard))).collect();
        let is_due = self.silent.values().any(|seen| now.since(seen.since) >= lease / 2);
        Vec::from_iter(is_due.then_some(Step::RollCall))
    }
}
