//! The production runtime of Waltz: real sockets, files, threads and clocks, on tokio.
//!
//! It implements the traits of `waltz-runtime` and contains no protocol logic.
//!
//! ```text
//!   shard thread (one current-thread runtime)             journal threads
//!   sockets ⇄ TcpNet ⇄ loop ⇄ JournalThread  ═mailbox═▶  write, sync, next batch
//!             TokioTimer ⇄┘                  ◀═mailbox═   read; zero-fill spare segments
//! ```
//!
//! Without the default feature `node`, only what a client needs is left: [`TokioRuntime`], its timer and outbound
//! connections.

#[cfg(feature = "node")]
use std::sync;

#[cfg(feature = "node")]
pub mod disk;
#[cfg(feature = "node")]
pub mod journal;
#[cfg(feature = "node")]
mod mailbox;
pub mod net;
#[cfg(feature = "node")]
pub mod platform;
#[cfg(feature = "node")]
pub mod priority;
pub mod runtime;
#[cfg(feature = "node")]
pub mod shard;
pub mod timer;
pub mod tls;

#[cfg(feature = "node")]
pub use disk::{DiskError, FileDisk, ReadOnlyDisk};
#[cfg(feature = "node")]
pub use journal::{JournalStatistics, JournalThread};
#[cfg(feature = "node")]
pub use net::{Dispatcher, Entrance};
pub use net::{Names, NetConfig, TcpNet};
pub use runtime::TokioRuntime;
#[cfg(feature = "node")]
pub use shard::run_shard;
pub use timer::TokioTimer;
pub use tls::{ClientCertificates, Tls, TlsError};
