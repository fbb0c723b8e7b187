//! Looks at a job's transaction, and ends the attempts that must not reach a handler.

use std::time::Duration;

use waltz_protocol::time::Time;

use super::Member;
use crate::io::{Assignment, Effect, Start, Ticket};
use crate::parts;
use crate::queue::MALFORMED;
use crate::queue::backlog::Entry;
use crate::queue::claims::Watch;
use crate::queue::format::{
    CANCELLATION, Control, DELIVERY, KeyHash, MESSAGE, TIMER, erased_person, is_exempt_from_jobs,
};
use crate::record::Record;
use crate::results::Outcome;

/// How long a job waits before it looks again for earlier jobs that have its key in an older format.
const OLD_KEY_WAIT: Duration = Duration::from_millis(100);

impl Member {
    /// Returns what the caller has to do with the attempt, or `None` if the attempt has ended.
    pub(crate) fn triage(
        &mut self,
        ticket: Ticket,
        record: Record,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Option<Start> {
        let attempt = self.attempts.running.get(&ticket)?;
        let job = attempt.job;
        assert_eq!(job, record.id(), "the driver fetches the attempt's own transaction");
        let runs_alone = attempt.watch == Some(Watch::Alone);
        let is_exhausted = attempt.is_exhausted;
        // Format 1, which 0.1.2 wrote, counts imported events as jobs. A worker can have such jobs from before its upgrade.
        if is_exempt_from_jobs(&record.view(), self.config.planted) {
            self.finish(ticket, Outcome::Done(Box::default()), now, effects);
            return None;
        }
        if !self.is_for_handler(&record) {
            return self.start_without_handler(ticket, record, now, effects);
        }
        let event = record.event().unwrap_or_default();
        let own = &self.config.definition.selection;
        if let Some(outcome) = parts::refuse_whole((job, event), &self.queue.definitions, own) {
            self.finish(ticket, outcome, now, effects);
            return None;
        }
        if self.queue.has_unreadable_key(&record.view()) {
            let error = "its key can't be read; append a corrected event, and discard this job";
            self.finish(ticket, Outcome::Hopeless(error.to_owned()), now, effects);
            return None;
        }
        if self.would_overtake_its_person(&record)
            || self.queue.follows_job_with_inexact_key(&record.view())
        {
            self.withdraw(ticket, effects);
            self.queue.backlog.postpone(job, now + OLD_KEY_WAIT);
            return None;
        }
        let exhausted = self.queue.backlog.exhaustion(job).filter(|_| is_exhausted);
        if is_exhausted && exhausted.is_none() {
            // An operator has parked or retried the job while its transaction was fetched.
            self.put_back(ticket, effects);
            return None;
        }
        Some(Start::Run(Assignment {
            record,
            number: self.queue.backlog.attempts(job).saturating_add(1),
            conflicts: self.attempts.conflicts.get(&job).copied().unwrap_or(0),
            definitions: self.queue.definitions.clone(),
            runs_alone,
            lacks_key: self.queue.backlog.entry(job).is_some_and(Entry::lacks_key),
            exhausted: exhausted.map(str::to_owned),
            parts_upto: self.queue.mark,
        }))
    }

    fn control(&self, record: &Record) -> Option<Control> {
        self.queue.name.control(&record.view()).ok().flatten()
    }

    fn is_for_handler(&self, record: &Record) -> bool {
        match record.event().unwrap_or_default() {
            TIMER | DELIVERY => !matches!(self.control(record), Some(Control::Malformed)),
            event => self.config.definition.selection.has_event(event),
        }
    }

    /// In format 1, which 0.1.2 wrote, an erasure does not have its person as its key. So the queue does not order an
    /// erasure from before the worker's upgrade, and that erasure has to wait here.
    fn would_overtake_its_person(&self, record: &Record) -> bool {
        erased_person(&record.view()).is_some_and(|person| {
            self.queue.backlog.has_job_before(KeyHash::of(&person).0, record.id())
        })
    }

    fn start_without_handler(
        &mut self,
        ticket: Ticket,
        record: Record,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Option<Start> {
        let error = match (record.event().unwrap_or_default(), self.control(&record)) {
            (MESSAGE, Some(Control::Message(_))) => return Some(Start::DeliverLate(record)),
            (TIMER | DELIVERY | MESSAGE | CANCELLATION, _) | (_, Some(Control::Malformed)) => {
                MALFORMED.to_owned()
            }
            // A newer process has a handler for this event.
            _ if self.is_outdated() => {
                self.withdraw(ticket, effects);
                self.queue.backlog.set_aside(record.id());
                return None;
            }
            (event, _) => format!(
                "the worker no longer has the event {event:?}; add it again and retry this job, or discard it"
            ),
        };
        self.finish(ticket, Outcome::Hopeless(error), now, effects);
        None
    }
}
