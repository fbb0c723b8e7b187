//! A node of a cluster, as `waltz serve` runs it, and what its HTTP interface shares with the commands.
//!
//! [`serve`] puts a node together from its [`config`]. `http` answers programs in other languages. It sees and
//! operates the whole cluster as any client may: [`survey`] asks all nodes, [`status`], [`logs`] and [`checks`]
//! tell what that says, and [`operate`] changes it. [`values`] reads what people write.
//!
//! Commands, the demo and the benchmarks have in common how they [`connect`], keep calls under way ([`window`]), and
//! print ([`output`]) and end ([`exit`]).
//!
//! Nothing here decides about the log. The command line is in `waltz-server`, but for the flags of `waltz serve`.

#![allow(missing_docs, reason = "only this workspace reads it")]

pub mod checks;
pub mod config;
pub mod connect;
mod door;
pub mod endpoint;
pub mod exit;
pub mod health;
#[cfg(feature = "http")]
mod http;
pub mod logging;
pub mod logs;
pub mod metrics;
pub mod operate;
pub mod output;
pub mod process;
pub mod serve;
pub mod status;
pub mod values;
pub mod window;

#[doc(hidden)]
pub use waltz_archive::{census, claim as archive_claim};
pub use waltz_client::tools::{silence, survey};
