//! The formats of archive objects: encoding, compression and checksums.

pub(crate) mod batch;
pub(crate) mod blocks;
pub(crate) mod object;
pub(crate) mod packer;
pub mod stream;
pub(crate) mod verified;
