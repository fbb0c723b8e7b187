//! Admin requests, the reasons for refusing them, and their translation into edits of the cluster metadata.

pub(crate) mod translate;

pub use translate::{edits_of, edits_of_restore};
