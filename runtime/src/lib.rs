//! The event loop and journal I/O that drive Waltz's state machines, and the traits for network, disk and time below
//! them.
//!
//! This crate depends on no async runtime. `runtime-tokio` and `runtime-sim` implement its traits, and contain no
//! protocol logic.

mod clock;
pub mod disk;
pub mod index;
pub mod journal;
pub mod node;
pub mod recorder;
pub mod world;

pub use clock::Clock;
pub use world::{
    AccessPort, ArchiveEvent, ArchivePort, CoordinatorPort, JournalEvent, JournalPort, Net,
    NetEvent, Observer, Runtime, Timer,
};
