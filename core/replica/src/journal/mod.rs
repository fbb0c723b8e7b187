//! The on-disk format of the journal, the write-ahead log that all replicas of a node share. A node rebuilds its
//! durable state by replaying (folding) the journal's entries.
//!
//! This module decides where a batch is written, whether it is valid when read back, and whether a bad batch is corrupt
//! or a torn write. It does no I/O; `waltz_runtime::journal` does.
//!
//! | module | defines |
//! |---|---|
//! | `layout` | the files, and the division of a segment |
//! | `segment`, `batch`, `seal` | their fields |
//! | [`waltz_io::journal`] | what an entry says |
//! | `scan` | which batches count, and which are torn or damaged |
//!
//! - A batch and its seal (a separate copy of its entry table) are written and synced together, and only after the
//!   previous batch is durable.
//! - Every checksum is seeded from the segment's header, which is unique.
//! - No entry of a batch is used until the whole batch has been verified, directly or through its seal.
//! - A journal that lost entries is *suspect*. The entries before the damage are replayed and can be read, but nothing
//!   more is written, so every later recovery finds the same state.

mod batch;
mod damage;
mod decode;
mod evidence;
mod found;
mod header_error;
mod layout;
mod scan;
mod seal;
mod segment;
mod writer;

#[cfg(test)]
mod tests;

pub use batch::{Batch, EncodedBatch};
pub use damage::{BatchFault, Damage, Evidence, Fault, Lost, Torn};
pub use evidence::are_zeros;
pub use found::{Fold, FoundBatch, FoundEntry};
pub use header_error::HeaderError;
pub use layout::{
    BLOCK_BYTES, DEFAULT_SEGMENT_BYTES, Layout, SECTOR_BYTES, parse_segment_name, parse_spare_name,
    segment_name, spare_name,
};
pub use scan::{Rewrite, SegmentScan, UnknownEntry};
pub use segment::{HeaderVersion, Previous, SegmentEnd, SegmentHeader};
pub use waltz_io::journal::{Entry, EntryHead, Place};
pub use writer::SegmentWriter;
