//! Lets another process try a job that has failed in this process, in case the process is at fault.
//!
//! Only the owner of a slot may run its jobs, so the member lends the slot. In one record it gives up its share, hands
//! the slot over, takes its share back, and releases the job. The slot is then in the surplus of another member, which
//! keeps it until the released job has had an attempt.

use std::collections::BTreeMap;

use waltz_protocol::id::TransactionId;
use waltz_protocol::time::Time;

use super::{Demand, Member};
use crate::config::Policy;
use crate::planted::WorkerBug;
use crate::queue::claims::Note;
use crate::queue::format::Step;
use crate::queue::roster::{Priority, slot_bit};

/// Besides a job's last attempt, the attempt with this number moves to another process. A job that fails only because
/// of its process then need not wait for all its backoffs.
const EARLY_ATTEMPT: u32 = 3;
/// The lender makes a last attempt itself after this many loans. A slot comes back without an attempt if its borrower is
/// closing, for example.
const MOST_LOANS: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Lending {
    /// The jobs whose last failed attempt ran in this process.
    failed_here: BTreeMap<TransactionId, LocalFailure>,
    /// The jobs that wait until their slot has no attempts, so that it can be lent.
    waiting: BTreeMap<TransactionId, Waiting>,
    /// The slots of the waiting jobs.
    outgoing: u64,
    /// The slots that this member keeps for jobs that other members have released.
    borrowed: u64,
}

#[derive(Debug)]
struct LocalFailure {
    attempt: u32,
    /// How often the job's slot has been lent since that attempt.
    loans: u32,
}

#[derive(Debug)]
struct Waiting {
    slot: usize,
    /// When the job runs in this process after all. A last attempt has no deadline.
    deadline: Option<Time>,
}

impl Lending {
    pub(super) fn failed(&mut self, job: TransactionId, attempt: u32) {
        self.failed_here.insert(job, LocalFailure { attempt, loans: 0 });
    }

    /// The slots that start no jobs, because they go to another member.
    pub(super) fn closed_slots(&self, surplus: u64) -> u64 {
        (surplus | self.outgoing) & !self.borrowed
    }

    pub(super) fn outgoing_slots(&self) -> u64 {
        self.outgoing
    }
}

impl Member {
    fn can_lend(&self) -> bool {
        let roster = &self.queue.roster;
        let least = self.priority(Demand::Wanted);
        roster.members.keys().any(|id| *id != self.identity.id && roster.priority(*id) >= least)
            && !self.has_bug(WorkerBug::RetryInOneProcess)
    }

    /// Whether another member has lent a job's slot for it. Its latest failure then happened there, even if an earlier one
    /// with the same number happened here, before an operator's retry or in an earlier part. Waiting for a loan of its
    /// own, the job would keep the slot borrowed, and so could never be lent.
    fn is_borrowed(&self, job: TransactionId) -> bool {
        self.queue.lent_jobs.get(&job).is_some_and(|lender| *lender != self.identity.id)
            && !self.has_bug(WorkerBug::BorrowerLendsBack)
    }

    /// Holds a job back if another process should make its next attempt, and returns whether it did.
    pub(super) fn hold_for_loan(
        &mut self,
        job: TransactionId,
        slot: usize,
        policy: Policy,
        now: Time,
    ) -> bool {
        let Some(failure) = self.lending.failed_here.get(&job) else { return false };
        let next = failure.attempt.saturating_add(1);
        let is_last = policy.backoff_after(next).is_none();
        let most_loans = if is_last { MOST_LOANS } else { u32::from(next == EARLY_ATTEMPT) };
        // Releasing a job would clear the suspicion that it kills its process.
        let moves = failure.loans < most_loans
            && failure.attempt == self.queue.backlog.attempts(job)
            && !self.queue.claims.contains_key(&job)
            && !self.is_borrowed(job)
            && self.can_lend();
        if moves {
            let deadline = (!is_last).then(|| now + self.config.lease);
            self.lending.waiting.insert(job, Waiting { slot, deadline });
            self.lending.outgoing |= 1 << slot;
        }
        moves
    }

    /// Follows the loans in the log, and offers the jobs again that need not or can't wait for a loan.
    pub(super) fn update_loans(&mut self, demand: Demand, now: Time) {
        let owned = self.owned_slots();
        let can_lend = !self.lending.waiting.is_empty() && self.can_lend();
        let id = self.identity.id;
        let borrowed =
            Vec::from_iter(self.lending.waiting.keys().copied().filter(|it| self.is_borrowed(*it)));
        let active = &self.attempts.active;
        let Self { lending, queue, .. } = self;
        lending.outgoing = 0;
        lending.borrowed = 0;
        lending.waiting.retain(|job, Waiting { slot, deadline }| {
            let is_late =
                deadline.is_some_and(|deadline| deadline <= now) || borrowed.contains(job);
            if is_late {
                lending.failed_here.remove(job);
            }
            let waits = can_lend && !is_late && owned & 1 << *slot != 0 && queue.may_run(*job);
            match waits {
                true => lending.outgoing |= 1 << *slot,
                false => queue.backlog.release(*job),
            }
            waits
        });
        queue.lent_jobs.retain(|job, lender| {
            if *lender == id {
                lending.failed_here.entry(*job).and_modify(|failure| failure.loans += 1);
                return false;
            }
            let slot = queue.backlog.entry(*job).map_or(0, |it| owned & slot_bit(it.key));
            let borrows = slot != 0
                && demand == Demand::Wanted
                && queue.roster.priority(id) == queue.roster.highest_priority();
            lending.borrowed |= if borrows { slot } else { 0 };
            borrows
        });
        // Pruning visits all entries, so it waits until at least half of them are obsolete.
        if lending.failed_here.len() > 2 * (queue.backlog.failures().len() + active.len()) {
            lending.failed_here.retain(|job, it| {
                active.contains(job) || queue.backlog.attempts(*job) == it.attempt
            });
        }
    }

    /// Adds the steps and notes that lend these slots, which have no attempts.
    pub(super) fn lend(
        &mut self,
        slots: u64,
        demand: Demand,
        steps: &mut Vec<Step>,
        notes: &mut Vec<Note>,
    ) {
        steps.extend([
            Step::Prioritize(Priority::Draining),
            Step::HandOver(slots),
            Step::Prioritize(self.priority(demand)),
        ]);
        for (job, _) in self.lending.waiting.extract_if(.., |_, it| slots & 1 << it.slot != 0) {
            self.queue.backlog.release(job);
            notes.push(Note::Released(job));
        }
    }
}
