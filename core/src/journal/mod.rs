//! The journal's format. A node's durable state is a fold over the journal's entries.
//!
//! This module owns the format and every judgement about it: where a batch goes, when it counts as
//! it is read back, and how damage differs from a write that was cut short. It opens no file;
//! `waltz_runtime::journal` moves the bytes.
//!
//! | module | defines |
//! |---|---|
//! | `layout` | the files, and the division of a segment |
//! | `segment`, `batch`, `seal` | their fields |
//! | `entry` | what an entry says |
//! | `scan` | which batches count, and which are torn or damaged |
//!
//! - A batch and its seal are written and synced together, and only after the batch before them is durable.
//! - Every checksum rests on the header of its segment, which no other segment shares.
//! - Nothing of a batch counts before all of it was verified, by itself or by its seal.
//! - A journal that lost entries is *suspect*: what comes before the damage is folded and read, and nothing is
//!   written any more, so every later opening finds the same.

mod batch;
mod damage;
mod decode;
mod entry;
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
pub use entry::{Entry, EntryHead, Place};
pub use evidence::are_zeros;
pub use found::{Fold, FoundBatch, FoundEntry};
pub use header_error::HeaderError;
pub use layout::{
    BLOCK_BYTES, DEFAULT_SEGMENT_BYTES, Layout, SECTOR_BYTES, parse_segment_name, parse_spare_name,
    segment_name, spare_name,
};
pub use scan::{Rewrite, SegmentScan, UnknownEntry};
pub use segment::{HeaderVersion, Previous, SegmentEnd, SegmentHeader};
pub use writer::SegmentWriter;
