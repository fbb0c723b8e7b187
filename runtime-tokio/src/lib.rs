//! The production runtime of Waltz: real sockets, files, threads and clocks, on tokio.
//!
//! It implements the traits of `waltz-runtime` and contains no protocol logic.
//!
//! ```text
//!   shard thread (one current-thread runtime)             journal threads
//!   sockets ⇄ TcpNet ⇄ loop ⇄ JournalThread  ═mailbox═▶  write, sync, next batch
//!             TokioTimer ⇄┘                  ◀═mailbox═   read; zero-fill spare segments
//! ```

use std::sync;

pub mod disk;
pub mod journal;
mod mailbox;
pub mod net;
pub mod priority;
pub mod runtime;
pub mod shard;
pub mod timer;
pub mod tls;

pub use disk::{DiskError, FileDisk, ReadOnlyDisk};
pub use journal::{JournalStatistics, JournalThread};
pub use net::{Dispatcher, Entrance, Names, NetConfig, TcpNet};
pub use runtime::TokioRuntime;
pub use shard::run_shard;
pub use timer::TokioTimer;
pub use tls::{ClientCertificates, Tls, TlsError};
