//! The rules for a process with an earlier definition of the worker, as after a rollback.
//!
//! Such a process sets aside the jobs whose events it has no handler for. While no newer process runs, it also does that
//! in the slots of other members. Its failure detector would otherwise take those jobs for work that the other members
//! neglect, and call the roll for ever.

use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::query::Query;

use super::Member;
use crate::config::BATCH_JOBS;
use crate::io::{Effect, Io, Page};
use crate::planted::WorkerBug;
use crate::queue::Scan;
use crate::queue::roster::{Priority, slot_bit};

/// The search for such jobs in other members' slots.
#[derive(Debug, Default)]
pub(super) struct UnknownEvents {
    searched: Mark,
    is_searching: bool,
}

impl Member {
    pub(super) fn is_outdated(&self) -> bool {
        *self.queue.definitions.current() != self.config.definition
    }

    pub(super) fn start_search_for_unknown(&mut self, effects: &mut Vec<Effect>) {
        if !self.unknown_events.is_searching
            && let Some(scan) = self.next_search_for_unknown()
        {
            self.unknown_events.is_searching = true;
            effects.push(Effect::Io(Io::Search(scan)));
        }
    }

    fn next_search_for_unknown(&self) -> Option<Scan> {
        let queue = &self.queue;
        if !self.is_outdated()
            || queue.roster.members.len() < 2
            || queue.roster.highest_priority() == Priority::Current
            || self.has_bug(WorkerBug::UnknownEventIsWork)
        {
            return None;
        }
        let mut unknown = queue.definitions.all_events();
        unknown.retain(|event| !self.config.definition.selection.has_event(event));
        let after = self.unknown_events.searched.max(Mark::before(queue.oldest_event()?));
        (!unknown.is_empty() && after < queue.scanned).then(|| Scan {
            query: unknown.into_iter().fold(Query::new(), Query::event),
            after,
            upto: queue.scanned,
            limit: BATCH_JOBS as u64,
        })
    }

    /// A failed search only costs roll calls until a later one succeeds.
    pub(super) fn on_found_unknown(&mut self, page: Option<Page>) {
        assert!(self.unknown_events.is_searching, "a search ends once");
        self.unknown_events.is_searching = false;
        if let Some(Page { records, upto }) = page {
            records.iter().for_each(|event| self.queue.backlog.set_aside(event.id()));
            self.unknown_events.searched = upto;
        }
    }

    /// A job in this member's slots that waits for a newer process.
    pub(super) fn left_to_newer(&self) -> Option<TransactionId> {
        let backlog = &self.queue.backlog;
        let owned = self.owned_slots();
        let owns = |job| backlog.entry(job).is_some_and(|it| owned & slot_bit(it.key) != 0);
        backlog.jobs_set_aside().take_while(|_| owned != 0).find(|job| owns(*job))
    }
}
