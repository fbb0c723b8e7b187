//! Trait objects for an application's callbacks, contexts and runtime, so that the driver is compiled only once.

mod callbacks;
mod context;
pub(crate) mod kept;
mod runtime;

pub(crate) use callbacks::{AnyCallbacks, AnyDatabase, Boxed, Done, Fed};
pub(crate) use context::{AnyContext, Execution, Ran, Repeatable, said_by, tell};
pub(crate) use runtime::AnyRuntime;
