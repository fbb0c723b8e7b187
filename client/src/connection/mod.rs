//! The `Client` handle and its driver task, which runs the protocol's state machine and calls the application.
//!
//! Handles send calls through `channel`, and read the driver's state from `shared`.

pub(crate) mod applied;
pub(crate) mod channel;
pub(crate) mod client;
pub(crate) mod closing_check;
mod cluster;
pub(crate) mod database_hold;
pub(crate) mod driver;
pub(crate) mod dynamic;
pub(crate) mod entity_client;
pub(crate) mod extensions;
pub(crate) mod health;
pub(crate) mod interrupt;
pub(crate) mod mark_checks;
pub(crate) mod notices;
mod service_name;
pub(crate) mod shared;
pub(crate) mod skipped_imports;
pub mod standard_error;
#[cfg(feature = "workers")]
pub(crate) mod taps;
pub(crate) mod telemetry;
#[cfg(test)]
mod tests;
pub(crate) mod trial_delays;
mod undeclared;
pub(crate) mod watches;
