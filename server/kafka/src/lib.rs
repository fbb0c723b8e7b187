//! Serves Waltz's logs to Kafka consumers. `docs/kafka.md` is the user guide.
//!
//! ```text
//!   socket ─▶ connection ─▶ wire (decode) ─▶ api ─┬─▶ read  (feeds as record batches) ─┬─▶ caller ─▶ any node
//!             framing, SASL                       └─▶ group (members, offsets)        ─┘   a client per token
//! ```
//!
//! Like the HTTP interface, this is a gateway built on `waltz-client`. It presents each connection's token to the
//! nodes, which enforce access control. It reaches the network and the clock only through a
//! [`Runtime`](waltz_runtime::Runtime), so the simulator runs all of it.

mod admission;
mod api;
mod broker;
mod caller;
mod connection;
mod epoch;
mod error;
mod filter;
pub mod group;
#[doc(hidden)]
pub mod planted;
mod read;
mod tenant;
mod wire;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use broker::{Broker, BrokerConfig, Statistics};
pub use caller::Caller;
pub use error::ErrorCode;
pub use wire::is_well_formed;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
