//! The runtime for deterministic simulation: network, disks, clocks and an object store on `madsim`, with seeded
//! faults.
//!
//! It implements the traits of `waltz-runtime` and contains no protocol logic. Time is virtual, there is one thread,
//! and all randomness comes from one seed. The same seed gives the same run, event for event, in every process. Nothing
//! here uses a real clock, a real file or a randomly seeded map.

#[cfg(not(madsim))]
compile_error!(
    "the simulator needs `--cfg madsim`, which .cargo/config.toml sets: unset RUSTFLAGS, which \
     replaces it"
);

mod alarm;
mod chance;
pub mod clock;
pub mod disk;
mod journal;
pub mod network;
mod run;
mod runtime;
mod store;
mod trace;
mod world;

pub use alarm::TrueTimer;
pub use chance::{Chance, Crash, Latency};
pub use clock::{Clocks, SimTimer};
pub use disk::{DiskCopy, DiskQuality, SimDisk, SimDisks, SimFile};
pub use journal::SimJournal;
pub use network::{Network, Quality, SimNet};
pub use run::simulate;
pub use runtime::SimRuntime;
pub use store::{SimStore, StoreError, StoreQuality};
pub use trace::{Event, Trace};
pub use world::{SimHost, SimWorld};
