//! Size limits. Every length in external input is checked against them before memory is allocated.

use serde::{Deserialize, Serialize};

/// Most shards of one process.
pub const MAX_SHARDS: u32 = 32;

/// How much longer a record gets by the time at which it was numbered, in bytes.
pub const TIME_BYTES: usize = 8;

/// The size limits of a node or client, in bytes unless stated otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Limits {
    /// The maximum size of a network frame's head.
    pub frame_head: u32,
    /// The maximum size of a frame's payload, and therefore of a batch of records.
    pub frame_payload: u32,
    /// The maximum size of a record, including its header and locks.
    pub record: u32,
    /// The maximum number of locks in a record, counting all three kinds.
    pub locks: u32,
}

impl Limits {
    /// The largest limits, for a sender that leaves size checks to the server. They allow any record that still fits in
    /// a frame after the server has added its timestamp.
    pub const WIDEST: Self = Self {
        frame_head: 1 << 20,
        frame_payload: 8 << 20,
        record: (8 << 20) - TIME_BYTES as u32,
        locks: u16::MAX as u32,
    };

    /// The maximum size of an atomic group: the sum of its plain records, with their timestamps.
    #[inline]
    pub fn group(&self) -> u32 {
        self.record.min(self.frame_payload / 2)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self { frame_head: 1 << 20, frame_payload: 8 << 20, record: 1 << 20, locks: 1024 }
    }
}
