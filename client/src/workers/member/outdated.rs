//! The part of a member whose process has an earlier definition of the worker, as after a rollback.
//!
//! It sets aside the jobs whose events it lacks. While no newer process runs, it also does that in the slots of other
//! members. Its failure detector would otherwise take those jobs for work, and call the roll for ever.

use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::query::Query;

use super::{BATCH_JOBS, Member};
use crate::values::planted::ClientBug;
use crate::workers::queue::Scan;
use crate::workers::roster::{Priority, slot_of};

impl Member {
    pub(super) fn is_outdated(&self) -> bool {
        *self.queue.definitions.current() != self.definition
    }

    /// The next search for jobs whose events this process lacks. Its result goes to [`Self::found_unknown`].
    pub(in crate::workers) fn next_search_for_unknown(&self) -> Option<Scan> {
        let queue = &self.queue;
        if !self.is_outdated()
            || queue.roster.members.len() < 2
            || queue.roster.highest_priority() == Priority::Current
            || queue.planted.has(ClientBug::UnknownEventIsWork)
        {
            return None;
        }
        let mut unknown = queue.definitions.all_events();
        unknown.retain(|event| !self.definition.selection.has_event(event));
        let after = self.searched_for_unknown.max(Mark::before(queue.oldest_event()?));
        (!unknown.is_empty() && after < queue.scanned).then(|| Scan {
            query: unknown.into_iter().fold(Query::new(), Query::event),
            after,
            upto: queue.scanned,
            limit: BATCH_JOBS as u64,
        })
    }

    pub(in crate::workers) fn found_unknown(&mut self, events: &[TransactionId], upto: Mark) {
        events.iter().for_each(|job| self.queue.backlog.set_aside(*job));
        self.searched_for_unknown = upto;
    }

    /// A job in this member's slots that waits for a newer process.
    pub(super) fn left_to_newer(&self) -> Option<TransactionId> {
        let backlog = &self.queue.backlog;
        let owned = self.membership()?.owned;
        let owns = |job| backlog.entry(job).is_some_and(|it| owned & 1 << slot_of(it.key) != 0);
        backlog.jobs_set_aside().take_while(|_| owned != 0).find(|job| owns(*job))
    }
}
