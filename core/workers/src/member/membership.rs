//! The member's entry in the roster: it joins, answers roll calls, hands slots over and leaves.

use waltz_protocol::id::Mark;
use waltz_protocol::time::{Random, Time};

use super::appends::Flight;
use super::detector::Detector;
use super::{Demand, Member, Process};
use crate::io::Effect;
use crate::planted::WorkerBug;
use crate::queue::Queue;
use crate::queue::claims::Note;
use crate::queue::format::{MemberId, Step};
use crate::queue::roster::{Membership, Priority, SMALL_ROSTER, slot_bit};
use crate::results::AttemptError;

#[derive(Debug)]
pub(super) struct Identity {
    pub(super) id: MemberId,
    /// The previous id. Its claims in the log don't mean that a process has died.
    pub(super) former_id: MemberId,
    /// Whether `id` was seen in the roster. If it is missing later, the member has left or was evicted.
    pub(super) has_joined: bool,
    /// The process has answered the operators' roll calls up to this mark, or has started after them.
    answered: Mark,
    /// The slots that the log has taken from this member since its last poll.
    pub(super) lost_slots: u64,
}

impl Identity {
    pub(super) fn new(random: &mut Random, mark: Mark) -> Self {
        let id = MemberId::random(random);
        Self { id, former_id: id, has_joined: false, answered: mark, lost_slots: 0 }
    }
}

impl Member {
    pub(super) fn membership(&self) -> Option<Membership> {
        self.queue.roster.members.get(&self.identity.id).copied()
    }

    pub(super) fn owned_slots(&self) -> u64 {
        self.membership().map_or(0, |it| it.owned)
    }

    /// Whether a slot with an attempt was handed over since the last call. A member never does that itself, but anybody
    /// can append a record in its name, for example by copying its old records.
    pub(super) fn has_lost_a_busy_slot(&mut self) -> bool {
        let lost = std::mem::take(&mut self.identity.lost_slots) & !self.owned_slots();
        lost != 0 && self.all_attempts().any(|attempt| lost & 1 << attempt.slot != 0)
    }

    /// This member's index in the roster.
    pub(super) fn rank(&self) -> Option<usize> {
        self.queue.roster.members.keys().position(|id| *id == self.identity.id)
    }

    pub(super) fn has_left(&self) -> bool {
        self.membership().is_none() && self.appends.flights.is_empty()
    }

    /// Sends what a process that is not in the roster has to send.
    pub(super) fn join_or_answer(&mut self, demand: Demand, effects: &mut Vec<Effect>) {
        if self.appends.has_batch() {
            return;
        }
        if demand == Demand::Wanted {
            let steps = self.joining_steps();
            self.send(steps, Vec::new(), Flight::default(), effects);
        } else if demand == Demand::Idle && self.identity.answered < self.queue.operator_call {
            // An operator who is about to remove the worker has to learn that this process is alive.
            self.identity.answered = self.queue.operator_call;
            self.send(Vec::new(), Vec::new(), Flight::default(), effects);
        }
    }

    /// In a large roster a join is no roll call, so nothing would find its dead members while it is idle. A random share
    /// of the joins therefore adds a roll call, such that a join gets one answer on average in a roster of any size.
    fn joining_steps(&mut self) -> Vec<Step> {
        let others = self.queue.roster.members.len();
        let calls_roll = others >= SMALL_ROSTER
            && (self.random.bits().is_multiple_of(others as u64)
                || self.has_bug(WorkerBug::EveryJoinCallsRoll));
        let mut steps = vec![Step::Join];
        steps.extend(calls_roll.then_some(Step::RollCall));
        steps.extend(self.priority_step(Demand::Wanted));
        steps
    }

    /// Whether a record is due even if it has no content.
    pub(super) fn needs_heartbeat(&mut self, membership: Membership, now: Time) -> bool {
        let silence_matters = self.is_running() && self.queue.roster.is_quiet();
        let heard = silence_matters.then_some(membership.heard);
        self.application.take_owed_heartbeat()
            || self.detector.needs_heartbeat(heard, self.config.lease, now)
            || membership.heard < self.queue.roster.call
    }

    /// Adds the steps about membership and messages for the next batch. Returns the slots that they give up.
    pub(super) fn plan(
        &mut self,
        membership: Membership,
        process: &Process,
        now: Time,
        steps: &mut Vec<Step>,
        notes: &mut Vec<Note>,
    ) -> u64 {
        self.relays.add_steps(&self.queue, membership.owned, steps);
        if process.demand != Demand::Wanted && self.attempts.active.is_empty() {
            steps.push(Step::Leave);
            return u64::MAX;
        }
        steps.extend(self.detector.steps(
            &self.queue,
            self.identity.id,
            process.deliverable_slots,
            self.config.lease,
            now,
        ));
        steps.extend(self.priority_step(process.demand));
        self.plan_handover(membership, process.demand, steps, notes)
    }

    /// Lends or hands over the slots that should move and have no attempts. Returns those slots.
    fn plan_handover(
        &mut self,
        membership: Membership,
        demand: Demand,
        steps: &mut Vec<Step>,
        notes: &mut Vec<Note>,
    ) -> u64 {
        let closed = self.lending.closed_slots(membership.surplus());
        if closed == 0 {
            return 0;
        }
        let drained = self.all_attempts().fold(closed, |slots, it| slots & !(1 << it.slot));
        let lent = drained & self.lending.outgoing_slots();
        if lent != 0 {
            self.lend(lent, demand, steps, notes);
        }
        let Queue { roster, backlog, outbox, .. } = &self.queue;
        let surplus = drained & !lent;
        let has_work = backlog.ready_in(surplus) > 0
            || outbox.keys().any(|to| surplus & slot_bit(to.0.into()) != 0);
        if surplus == 0 || !(has_work || roster.owes_handover(self.identity.id)) {
            return lent;
        }
        steps.push(Step::HandOver(surplus));
        drained
    }

    pub(super) fn priority(&self, demand: Demand) -> Priority {
        match demand {
            Demand::Wanted if self.is_outdated() || self.yields_to_readers() => Priority::Outdated,
            Demand::Wanted => Priority::Current,
            Demand::Idle | Demand::Closing => Priority::Draining,
        }
    }

    /// The step that announces a changed priority.
    fn priority_step(&self, demand: Demand) -> Option<Step> {
        let priority = self.priority(demand);
        let has_changed = priority != self.queue.roster.priority(self.identity.id);
        has_changed.then_some(Step::Prioritize(priority))
    }

    /// Gives up all attempts, and continues under a new id. If the old id is still in the roster, it is evicted like any
    /// silent member, which fences the appends that it has in flight.
    pub(super) fn renew_identity(&mut self, effects: &mut Vec<Effect>) {
        self.give_up_unsent(effects);
        self.relays.forget_diversions();
        for result in self.appends.abandon_flights() {
            self.settle(result, Err(AttemptError::InDoubt), effects);
        }
        self.identity.former_id = self.identity.id;
        self.identity.id = MemberId::random(&mut self.random);
        self.identity.has_joined = false;
        self.detector = Detector::default();
    }
}
