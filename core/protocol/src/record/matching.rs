//! Tests records against queries.

use super::RecordView;
use crate::locks::{LockDigest, LockId};
use crate::query::{Alternative, Query};

impl Query {
    /// Whether `record` matches. If `with_readers` is set, read locks count as well as changed locks.
    pub fn matches(&self, record: &RecordView<'_>, with_readers: bool) -> bool {
        self.first_match(record, with_readers, false).is_some()
    }

    /// Whether a server returns `record` for this query. It also returns records that have a lock only as an alias,
    /// because it does not know whether the client searches for conflicts.
    #[doc(hidden)]
    pub fn may_match(&self, record: &RecordView<'_>, with_readers: bool) -> bool {
        self.first_match(record, with_readers, true).is_some()
    }

    fn first_match(
        &self,
        record: &RecordView<'_>,
        with_readers: bool,
        with_aliases: bool,
    ) -> Option<&Alternative> {
        let agrees = |place: (usize, usize), stored: LockDigest| match stored == LockDigest::ALIAS {
            true => with_aliases || self.with_aliases.contains(&place.0),
            false => self.digests.get(&place).is_none_or(|digest| digest.agrees_with(stored)),
        };
        let has_lock = |place, lock| {
            record.locks().enumerate().any(|(index, (kind, id))| {
                id == lock
                    && (with_readers || kind.changes())
                    && agrees(place, record.digest(index))
            })
        };
        let matched =
            self.alternatives.iter().enumerate().find(|(index, Alternative { events, locks })| {
                let is_named = |event: &[u8]| events.iter().any(|name| name.as_bytes() == event);
                locks.iter().enumerate().all(|(nth, lock)| has_lock((*index, nth), *lock))
                    && (events.is_empty() || record.labels().event_bytes().is_some_and(is_named))
            });
        matched.map(|(_, alternative)| alternative)
    }

    /// If `record` matches, returns the id that a lock conflict with it reports: the
    /// matching alternative's first lock, or else the id of the matched event, or else 0.
    pub fn lock_of(&self, record: &RecordView<'_>) -> Option<LockId> {
        let matched = self.first_match(record, false, false)?;
        let event = record.labels().event_id().filter(|_| !matched.events.is_empty());
        Some(matched.locks.first().copied().or(event).unwrap_or(LockId(0)))
    }
}
