//! The types and traits that every layer uses: transactions, marks, errors, settings, and the application's callbacks.
//! Nothing here talks to a cluster.

pub(crate) mod at_once;
pub(crate) mod batch;
pub(crate) mod callbacks;
#[doc(hidden)]
pub mod classify;
pub(crate) mod context;
pub(crate) mod envelope;
pub(crate) mod error;
pub(crate) mod final_checks;
pub(crate) mod gate;
pub(crate) mod import_labels;
pub(crate) mod marks;
pub(crate) mod partitioning;
#[doc(hidden)]
pub mod planted;
pub(crate) mod remedy;
pub(crate) mod request_name;
pub(crate) mod serializer;
pub(crate) mod settings;
pub(crate) mod shared_group;
pub(crate) mod stall;
pub(crate) mod trace;
pub(crate) mod transaction;
#[doc(hidden)]
pub mod trial;
