//! A store whose customers pay for orders from a wallet, on SQLite. Its database can always be built again from the log:
//!
//! - A decision takes each new id and time, and puts it in the event.
//! - A customer's row and orders are on one partition.
//! - An erased customer keeps a blank row, to which the orders still refer.
//!
//! Its tests, in `tests/store/`, end with the checks of `docs/guide-testing.md`.

pub mod event;
pub mod locks;
pub mod service;
pub mod tables;
