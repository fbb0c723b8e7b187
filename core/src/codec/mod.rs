//! Checksums, hashes and the encodings of values that all wire and file formats share.

pub(crate) mod by_number;
pub mod crc;
pub(super) mod encoding;
pub mod hash;
pub(super) mod varint;
