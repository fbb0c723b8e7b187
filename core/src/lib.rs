//! The core of Waltz: pure state machines that make all decisions.
//!
//! Each machine takes one input and appends its effects to a buffer that the caller owns. Nothing
//! here knows sockets, files, threads, clocks or randomness: time and random seeds come in, frames
//! and journal entries go out. That is why the code that ships and the code that is simulated are
//! the same code.

#![allow(missing_docs, reason = "only this workspace reads it, but for what waltz-client exports")]

pub mod access;
pub mod address;
pub mod archiving;
pub mod client;
pub mod coordinator;
pub mod council;
pub mod crc;
pub mod duration;
mod encoding;
pub mod escape;
#[cfg(any(test, feature = "planted-bugs"))]
#[path = "../explorer/mod.rs"]
pub mod explorer;
pub mod hash;
pub mod id;
pub mod io;
pub mod journal;
pub mod limits;
pub mod lineage;
pub mod lock;
pub mod locks;
pub mod log;
pub mod measure;
pub mod membership;
pub mod node;
pub mod outputs;
pub mod partition;
pub mod planted;
pub mod query;
pub mod rate;
pub mod record;
pub mod recorder;
pub mod repeats;
pub mod search;
pub mod secret;
pub mod sequencer;
pub mod storage;
pub mod text;
pub mod time;
pub mod tls;
pub mod transcript;
mod varint;
pub mod version;
pub mod wire;
pub mod words;
