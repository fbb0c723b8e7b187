//! Code that all `waltz` commands share: connection flags, output, logging, exit codes and a bound on calls in flight.

pub mod connect;
pub mod exit;
pub mod logging;
pub mod output;
pub mod window;
