//! Validates admin requests, and translates them into edits of the cluster metadata.

pub(crate) mod translate;

pub use translate::{edits_of, edits_of_restore};
