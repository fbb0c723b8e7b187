//! The bounded channel between a client's handles and its driver task: calls go in, and their outcomes come back.

pub(crate) mod call;
pub(crate) mod permits;
pub(crate) mod queue;
pub(crate) mod waiter;
