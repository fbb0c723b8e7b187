//! Failure detection through the log. An idle worker writes nothing, so there are no periodic heartbeats.
//!
//! If a member has work and is silent for half a lease, another member appends a roll call. Whoever has not answered
//! after another half is evicted. The roll call also proves that the log is available, so an outage evicts nobody.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::time::Time;

use super::format::{MemberId, Step};
use super::queue::Queue;
use super::roster::slot_of;

/// Each eviction takes a lock, and a record has a limited number of them.
const EVICTIONS_AT_ONCE: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Detector {
    /// The members that have work: their newest record, and since when they have been silent.
    silent: BTreeMap<MemberId, (Mark, Time)>,
    /// The roll call that is not fully answered, and when this process saw it.
    call: Option<(Mark, Time)>,
    /// This member's newest record, and since when it has been silent although it runs jobs.
    own_silence: Option<(Mark, Time)>,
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
        let known = self.own_silence.filter(|(last, _)| Some(*last) == heard);
        self.own_silence = known.or(heard.map(|heard| (heard, now)));
        known.is_some_and(|(_, since)| now.since(since) >= lease * 2 / 5)
    }

    /// Returns the roll call or the evictions that are due. Undelivered messages count as work only if this process
    /// could deliver them itself, that is, if their destination is `reachable`.
    pub(super) fn steps(
        &mut self,
        queue: &Queue,
        own: MemberId,
        reachable: &[PartitionId],
        lease: Duration,
        now: Time,
    ) -> Vec<Step> {
        let others = || queue.roster.members.iter().filter(|(id, _)| **id != own);
        let absent = |call| others().filter(move |(_, it)| it.heard < call).map(|(id, _)| *id);
        let mut calls = self.call.into_iter().chain([(queue.roster.call, now)]);
        self.call = calls.find(|(call, _)| absent(*call).next().is_some());
        if let Some((call, since)) = self.call {
            let late = absent(call).filter(|_| now.since(since) >= lease / 2);
            return late
                .take(EVICTIONS_AT_ONCE)
                .map(|member| Step::Evict { member, call })
                .collect();
        }
        let relays = reachable.iter().fold(0, |slots, to| slots | 1 << slot_of(to.0.into()));
        let busy = others().filter(|(id, it)| {
            let upto = queue.barrier().unwrap_or(queue.mark);
            queue.roster.owes_handover(**id)
                || it.owned & relays != 0
                || queue.backlog.next(it.owned, upto, queue.mark).is_some()
        });
        let known = |id, heard| self.silent.get(id).copied().filter(|(last, _)| *last == heard);
        self.silent =
            busy.map(|(id, it)| (*id, known(id, it.heard).unwrap_or((it.heard, now)))).collect();
        let is_due = self.silent.values().any(|(_, since)| now.since(*since) >= lease / 2);
        Vec::from_iter(is_due.then_some(Step::RollCall))
    }
}
