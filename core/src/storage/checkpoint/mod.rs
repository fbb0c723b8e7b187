//! Checkpoints: the state that the journal's entries have led to, written down in the journal
//! itself, so that its oldest segments can be given up and a restart need not begin at the first
//! entry.
//!
//! ```text
//!  … entries │ part 0 │ … │ part 1 │ … │ part 2 │ … │ end │ … entries
//!              begin        replica      its runs
//! ```
//!
//! Entries go on being written between the parts: each part describes the state at its own place in
//! the journal, and later entries are folded in as always. So a replica's part is never taken while
//! a record that it would name is on its way to a place not yet known. Parts are bounded, and so
//! are those on their way together: a checkpoint costs the journal's other users little, and one of
//! very many small replicas takes few syncs.
//!
//! A checkpoint counts when its end is durable and every part was read back. When two count, the
//! segments before the older one are released, as far as no log has records there.

mod parts;
mod replay;
mod write;

pub(super) use parts::{IndexPart, ReplicaState};
pub(super) use replay::Replay;
pub use replay::{NoCheckpoint, Replayed};
use serde::{Deserialize, Serialize};
pub(super) use write::Checkpoints;

use crate::id::CheckpointNumber;
use crate::journal::{BLOCK_BYTES, Place};

/// What an entry takes beside its body, roughly.
const HEAD_BYTES: u64 = 64;
/// What a batch takes beside its entries, roughly: it begins with a block of its own.
const BATCH_BYTES: u64 = BLOCK_BYTES as u64;

/// What entries with bodies take in the journal, roughly. Bodies of one batch lie end to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
struct Taken {
    bytes: u64,
    /// The segment and the offset after the last body.
    end: Option<(u32, u32)>,
}

impl Taken {
    /// Adds the next entry; returns what it takes.
    fn add(&mut self, place: Place) -> u64 {
        let Place { segment, offset, length } = place;
        let is_next = self.end == Some((segment, offset));
        let bytes = HEAD_BYTES + u64::from(length) + if is_next { 0 } else { BATCH_BYTES };
        self.end = Some((segment, offset.saturating_add(length)));
        self.bytes += bytes;
        bytes
    }
}

/// A checkpoint that counts, and the segment where it begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Complete {
    number: CheckpointNumber,
    segment: u32,
    /// What its parts take in the journal.
    bytes: u64,
}
