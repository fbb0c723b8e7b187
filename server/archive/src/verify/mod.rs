//! Verifies that an archive has everything that its manifests promise.

pub(crate) mod audit;
#[cfg(test)]
mod audit_tests;
pub(crate) mod finding;
pub(crate) mod inventory;
