//! The terms by which records are indexed: their locks and event names.

use serde::{Deserialize, Serialize};
use waltz_protocol::locks::LockId;
use waltz_protocol::record::RecordView;

/// The width of a term's key. Among a billion terms, one in a thousand shares its key with another.
pub(crate) const KEY_BITS: u32 = 40;
/// Many records share an event name, so it has one posting for each aligned *grain* of this many ids. The posting says
/// that the rest of the grain may have the event, too.
pub(crate) const GRAIN: u64 = 64;

/// What records are found by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Term {
    Changed(LockId),
    Read(LockId),
    Event(LockId),
}

impl Term {
    /// The key of its postings. It is stored, so it must never change.
    pub(crate) fn key(self) -> u64 {
        let hash = match self {
            Self::Changed(lock) | Self::Event(lock) => lock.0,
            Self::Read(lock) => !lock.0,
        };
        // Clients make the ids of locks, and may take plain numbers.
        hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - KEY_BITS)
    }

    /// How many ids a posting stands for at most.
    pub(crate) fn grain(self) -> u64 {
        if matches!(self, Self::Event(_)) { GRAIN } else { 1 }
    }
}

/// Extracts the terms of consecutive records.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Terms {
    /// The keys of the events that have a posting in the current grain.
    events: Vec<u64>,
}

impl Terms {
    /// Calls `post` with the key of each posting that the next record needs.
    #[inline]
    pub fn of(&mut self, record: &RecordView<'_>, mut post: impl FnMut(u64)) {
        for (kind, lock) in record.locks() {
            post(if kind.changes() { Term::Changed(lock) } else { Term::Read(lock) }.key());
        }
        if record.id().0.is_multiple_of(GRAIN) {
            self.events.clear();
        }
        let event = record.labels().event_id().map(|event| Term::Event(event).key());
        if let Some(event) = event.filter(|event| !self.events.contains(event)) {
            self.events.push(event);
            post(event);
        }
    }
}
