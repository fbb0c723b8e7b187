//! Access rules of the disaster scenario: a service may write only to logs with its name; the operator may do anything.

use waltz_core::access::{AccessConfig, Bearer, Role, TokenHash};
use waltz_core::cluster::DEFAULT_LOG;

use super::NAMED;

/// The operator's token. That of a service is its log's name.
pub(super) const ADMIN: &str = "admin";

pub(crate) fn access() -> AccessConfig {
    let mut access = AccessConfig::default();
    // Simulated nodes have no certificates.
    access.allow(Bearer::Anyone, Role::Node);
    access.allow(Bearer::Token(TokenHash::of(ADMIN)), Role::Admin);
    for log in [DEFAULT_LOG, NAMED] {
        let logs = format!("{log}*").parse().expect("it is a pattern");
        let allowed = access.allow_in(logs, Bearer::Token(TokenHash::of(log)), Role::Writer);
        allowed.expect("writers can be limited to logs");
    }
    access
}
