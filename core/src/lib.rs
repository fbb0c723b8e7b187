//! The core of Waltz: pure state machines that make all decisions.
//!
//! Each machine takes one input and appends its effects to a buffer that the caller owns. Nothing
//! here knows sockets, files, threads, clocks or randomness: time and random seeds come in, frames
//! and journal entries go out. That is why the code that ships and the code that is simulated are
//! the same code.

#![allow(missing_docs, reason = "only this workspace reads it, but for what waltz-client exports")]

pub mod access;
pub mod client;
pub mod cluster;
pub mod codec;
mod compat;
pub mod coordinator;
pub mod diagnostics;
#[cfg(any(test, feature = "planted-bugs"))]
#[path = "../explorer/mod.rs"]
pub mod explorer;
pub mod id;
pub mod index;
pub mod io;
pub mod journal;
pub mod limits;
pub mod locks;
pub mod log;
pub mod metadata_quorum;
pub mod node;
pub mod partition;
pub mod planted;
pub mod query;
pub mod record;
pub mod sequencer;
pub mod storage;
pub mod text;
pub mod time;
pub mod version;
pub mod wire;

#[doc(hidden)]
pub use compat::*;
