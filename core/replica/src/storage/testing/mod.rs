//! Helpers for replica tests and simulations: a storage node with an in-memory journal.

mod index_disk;
mod names;
mod rig;
mod written;

pub use index_disk::*;
pub use names::*;
pub use rig::*;
pub use written::*;
