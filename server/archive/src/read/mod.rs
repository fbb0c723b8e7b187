//! Reads transactions from an archive: whole objects for restores (`chain.rs`), and blocks for nodes (`reader.rs`).

pub(crate) mod chain;
pub(crate) mod index_memory;
pub(crate) mod port;
pub(crate) mod reader;
pub(crate) mod resolver;
