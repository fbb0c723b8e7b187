//! The terms by which records are indexed: their locks and event names.

use serde::{Deserialize, Serialize};
use waltz_protocol::locks::LockId;
use waltz_protocol::record::RecordView;

/// The width of a term's key. Among a billion terms, one in a thousand shares its key with another.
pub(crate) const KEY_BITS: u32 = 40;
/// Many records share an event name, so it has one posting for each aligned *grain* of this many ids. The posting says
/// that the rest of the grain may have the event, too.
pub(crate) const GRAIN: u64 = 64;

/// A key by which records are indexed: a lock that they change, a lock that they read, or their event name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Term {
    Changed(LockId),
    Read(LockId),
    Event(LockId),
}

impl Term {
    /// The key of the term's postings. Keys are stored on disk, so this function must never change.
    pub(crate) fn key(self) -> u64 {
        let hash = match self {
            Self::Changed(lock) | Self::Event(lock) => lock.0,
            Self::Read(lock) => !lock.0,
        };
        // Clients choose lock ids and may use small consecutive numbers, so mix the bits.
        hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - KEY_BITS)
    }

    /// The maximum number of ids that one posting of this term covers.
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
