//! Writes to the log: submissions, appends, and conditions. Conditions search the log, so this layer is above `reading`.

mod append;
pub mod checking;
pub(crate) mod closure;
pub(crate) mod conditional;
pub(crate) mod submission;
mod submit;
