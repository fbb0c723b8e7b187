//! The loops that drive machines, and the traits that a runtime implements for them.
//!
//! This crate knows no runtime. `runtime-tokio` and `runtime-sim` implement its traits and decide
//! nothing: they move bytes, durability, time and randomness.

mod clock;
pub mod disk;
pub mod journal;
pub mod node;
pub mod recorder;
pub mod world;

pub use clock::Clock;
pub use world::{
    AccessPort, ArchiveEvent, ArchivePort, CoordinatorPort, JournalEvent, JournalPort, Net,
    NetEvent, Observer, Runtime, Timer,
};
