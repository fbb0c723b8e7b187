//! Admin requests, the reasons for refusing them, and their translation into edits of the cluster metadata.

pub(super) mod refusal;
pub(super) mod requests;
pub(super) mod translate;
