//! The formats of archive objects: encoding, compression and checksums.

pub(crate) mod batch;
pub(crate) mod blocks;
pub(crate) mod packer;
pub(crate) mod piece;
pub(crate) mod sound;
pub mod stream;
