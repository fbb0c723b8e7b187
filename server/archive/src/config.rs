//! The settings of a node's archiver and indexer.

use std::time::Duration;

use waltz_core::id::NodeId;
use waltz_core::log::archiving::ObjectSizes;
use waltz_core::planted::Planted;

use crate::PIECE_BYTES;

/// The longest interval between two polls of the node's committed marks.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// The settings of an archiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchiverConfig {
    /// The node whose partitions it writes.
    pub node: NodeId,
    /// The target delay from a record's commit until it is archived. Its partition is due after half of this time.
    pub lag: Duration,
    /// A partition's turn comes early once its backlog fills an object, or reaches its share of this many bytes.
    pub urgent_bytes: u64,
    /// The size of objects.
    pub sizes: ObjectSizes,
    /// The bug that a simulation has planted.
    pub planted: Planted,
}

impl ArchiverConfig {
    /// The usual settings of a node with this lag.
    pub fn new(node: NodeId, lag: Duration) -> Self {
        let sizes = ObjectSizes { bytes: PIECE_BYTES as u64, joined: 16 };
        Self { node, lag, urgent_bytes: u64::MAX, sizes, planted: Planted::NONE }
    }

    pub(super) fn pause(&self) -> Duration {
        (self.lag / 8).min(LONGEST_PAUSE)
    }
}
