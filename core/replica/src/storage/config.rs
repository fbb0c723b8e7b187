//! The settings of a storage node: the scrub, checkpoints, space and indexes.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::journal::DEFAULT_SEGMENT_BYTES;

/// A storage node's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StorageConfig {
    /// The background scan for corruption.
    pub scrub: ScrubConfig,
    /// Checkpoints, which bound the duration of a restart and allow old segments to be released.
    pub checkpoints: CheckpointConfig,
    /// The limits on disk space.
    pub space: SpaceConfig,
    /// The memory that the indexes of locks and events take together.
    pub index_bytes: u64,
    /// The memory for the cache of recent query results (histories).
    pub history_bytes: u64,
}

impl Default for StorageConfig {
    fn default() -> Self {
        let (scrub, checkpoints, space) = Default::default();
        Self { scrub, checkpoints, space, index_bytes: 512 << 20, history_bytes: 256 << 20 }
    }
}

/// The limits on the space of the journal and of each partition. When the journal exceeds twice the size of its live
/// records plus a slack, compaction rewrites the records of the oldest segments at its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SpaceConfig {
    /// The size of a journal segment.
    pub segment_bytes: u32,
    /// The space allowed in addition to twice the size of the live records. It should be several segments, or
    /// compaction can't gain anything.
    pub slack_bytes: u64,
    /// The rate of compaction, which is exceeded only to keep up with other writes. Must not be 0.
    pub bytes_per_second: u32,
    /// A partition with more bytes than this accepts no more appends. A replica still accepts records that other
    /// replicas already have.
    pub quota_bytes: u64,
}

impl Default for SpaceConfig {
    fn default() -> Self {
        Self {
            segment_bytes: DEFAULT_SEGMENT_BYTES,
            slack_bytes: 16 * u64::from(DEFAULT_SEGMENT_BYTES),
            bytes_per_second: 32 << 20,
            quota_bytes: u64::MAX,
        }
    }
}

/// When checkpoints are written, and in what parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CheckpointConfig {
    /// A checkpoint starts when the journal has grown by this many bytes since the last one. 0 disables checkpoints, so
    /// no space is reclaimed.
    pub every_bytes: u64,
    /// The maximum number of runs that one part indexes. Must not be 0.
    pub runs_per_part: usize,
    /// More parts are written, or read back, concurrently while those in flight have fewer bytes than this. 0 means one
    /// part at a time.
    pub bytes_at_once: u64,
}

impl Default for CheckpointConfig {
    fn default() -> Self {
        Self {
            every_bytes: 4 * u64::from(DEFAULT_SEGMENT_BYTES),
            runs_per_part: 4096,
            bytes_at_once: 64 << 10,
        }
    }
}

/// Settings of the scrub, which reads stored records in the background to detect corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ScrubConfig {
    /// The maximum read rate. 0 disables the scrub.
    pub bytes_per_second: u32,
    /// The pause between two passes over all records.
    pub interval: Duration,
}

impl Default for ScrubConfig {
    fn default() -> Self {
        Self { bytes_per_second: 4 << 20, interval: Duration::from_secs(3600) }
    }
}
