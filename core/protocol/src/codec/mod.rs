//! Checksums, hashes and the encodings of values that all wire and file formats share.

pub mod by_number;
pub mod crc;
pub mod encoding;
pub mod hash;
pub mod varint;
