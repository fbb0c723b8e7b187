//! Checkpoints: snapshots of the storage state, written into the journal itself. They allow old segments to be
//! released, and a restart to skip old entries.
//!
//! ```text
//!  … entries │ part 0 │ … │ part 1 │ … │ part 2 │ … │ end │ … entries
//!              begin        replica      its runs
//! ```
//!
//! Checkpoints are fuzzy: other entries are written between the parts. Each part describes the state at its own
//! position in the journal, and later entries are replayed as usual. So a replica's part is not created while it would
//! refer to a record whose location is still unknown. The size of each part and of all parts in flight is bounded, so a
//! checkpoint barely delays other writes, and many small replicas need only a few syncs.
//!
//! A checkpoint is valid once its end is durable and every part has been read back. When there are two valid
//! checkpoints, the segments before the older one are released, unless a log still has records there.

mod parts;
mod replay;
mod write;

pub(super) use parts::{IndexPart, ReplicaState};
pub(super) use replay::Replay;
pub use replay::{NoCheckpoint, Replayed};
use serde::{Deserialize, Serialize};
use waltz_io::journal::Place;
use waltz_protocol::id::CheckpointNumber;
pub(super) use write::Checkpoints;

use crate::journal::BLOCK_BYTES;

/// The approximate journal overhead of an entry, excluding its body.
const HEAD_BYTES: u64 = 64;
/// The approximate journal overhead of a batch, which always starts a new block.
const BATCH_BYTES: u64 = BLOCK_BYTES as u64;

/// Estimates the journal space of entries that have bodies. Bodies of one batch are contiguous, so a gap means a new
/// batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
struct Taken {
    bytes: u64,
    /// The segment and the offset after the last body.
    end: Option<(u32, u32)>,
}

impl Taken {
    /// Adds the next entry, and returns its estimated size.
    fn add(&mut self, place: Place) -> u64 {
        let Place { segment, offset, length } = place;
        let is_next = self.end == Some((segment, offset));
        let bytes = HEAD_BYTES + u64::from(length) + if is_next { 0 } else { BATCH_BYTES };
        self.end = Some((segment, offset.saturating_add(length)));
        self.bytes += bytes;
        bytes
    }
}

/// A valid checkpoint, and the segment in which it starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Complete {
    number: CheckpointNumber,
    segment: u32,
    /// The estimated journal space of its parts.
    bytes: u64,
}
