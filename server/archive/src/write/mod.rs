//! Writes logs to an archive. The nodes' archiver and commands (`upload.rs`) only decide when: both fill objects
//! through `tail.rs`, and store them through `writer.rs`.

pub(crate) mod archiver;
pub mod claim;
pub(crate) mod compaction;
mod identity;
pub(crate) mod service;
mod tail;
pub(crate) mod upload;
mod writer;
