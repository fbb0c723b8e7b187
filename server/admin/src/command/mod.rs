//! Code that all `waltz` commands share: connection flags, output, logging, exit codes and a bound on calls in flight.

pub mod connect;
pub mod exit;
pub mod logging;
pub mod output;
pub mod window;

/// A running command. The body of an `async fn` is compiled in the crate that awaits it, and at that crate's level of
/// optimization. A command that returns this type is compiled in its own crate.
pub type Running = std::pin::Pin<Box<dyn Future<Output = anyhow::Result<exit::Exit>>>>;
