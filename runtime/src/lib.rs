//! The event loop and journal I/O that drive Waltz's state machines, and the traits for network, disk and time below
//! them.
//!
//! This crate depends on no async runtime. `runtime-tokio` and `runtime-sim` implement its traits, and contain no
//! protocol logic.
//!
//! Without the default feature `node`, only what a client needs is left: [`Runtime`], [`Net`], [`Timer`] and [`Clock`].

mod clock;
#[cfg(feature = "node")]
pub mod disk;
#[cfg(feature = "node")]
pub mod index;
#[cfg(feature = "node")]
pub mod journal;
#[cfg(feature = "node")]
pub mod node;
#[cfg(feature = "node")]
pub mod recorder;
pub mod world;

pub use clock::Clock;
#[cfg(feature = "node")]
pub use world::{
    AccessPort, ArchiveEvent, ArchivePort, CoordinatorPort, JournalEvent, JournalPort, Observer,
    ProtocolPort,
};
pub use world::{Net, NetEvent, Runtime, Timer};
