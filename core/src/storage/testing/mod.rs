//! Helpers for replica tests and simulations: a storage node with an in-memory journal.

mod index_disk;
mod names;
mod rig;
mod written;

pub(crate) use index_disk::*;
pub(crate) use names::*;
pub(crate) use rig::*;
pub(crate) use written::*;
