//! Runs the bank workload on a cluster of real processes and audits the result (a "trial").
//!
//! ```text
//!   operations ─▶ service 1..n ─▶ cluster (child processes) ─▶ every service, and one more client
//!                     └── one database, shared                      └── its own database
//!                                                                 audit ◀── all of it
//! ```
//!
//! The caller injects faults meanwhile.

mod audit;
mod contents;
mod logs;
mod pauses;
mod replicas;
mod report;
mod work;

use std::time::Duration;

pub use audit::Evidence;
pub use contents::{Contents, Prefix};
pub use logs::Digest;
pub use pauses::Pauses;
pub use replicas::{Sets, compare_logs, wait_until_whole};
pub use report::{Kill, Report};
pub use work::{Bank, Crew, Plan};

/// How long a client waits for a connection, a mount or an answer. It is long enough to outlast a failover.
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node or a client may take to stop.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(60);
