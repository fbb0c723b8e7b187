//! External coordinators: stores the cluster metadata in etcd or ZooKeeper instead of the embedded metadata quorum.
//!
//! Both offer a node the same interface as the embedded coordinator: versioned values with compare-and-set, leases and
//! watches. `waltz_core::coordinator` is the specification, and one conformance suite runs against all three.
//!
//! ```text
//!  node ── Port ──▶ NodeEnd ──▶ session ──▶ etcd or ZooKeeper
//!       ◀── events ──┘          │
//!                               └─ ends with any failure; the next one starts over
//! ```
//!
//! Only the lease survives from one session to the next. After each reconnect, the node reconciles the coordinator's
//! values with its desired values. Any failure ends the session, so there is a single, well-exercised recovery path.

mod address;
#[cfg(feature = "conformance")]
pub mod conformance;
#[cfg(feature = "engines")]
mod dial;
#[cfg(feature = "engines")]
mod etcd;
#[cfg(feature = "engines")]
mod leases;
mod memory;
#[cfg(feature = "engines")]
mod node_end;
#[cfg(feature = "engines")]
mod port;
#[cfg(feature = "engines")]
mod security;
#[cfg(feature = "engines")]
mod seen;
#[cfg(feature = "engines")]
mod session;
#[cfg(feature = "engines")]
mod zookeeper;

pub use address::{AddressError, CoordinatorAddress, Engine};
pub use memory::{MemoryCoordinator, MemoryPort};
#[cfg(feature = "engines")]
pub use port::Port;
#[cfg(feature = "engines")]
pub use security::{Login, LoginError, Security};
