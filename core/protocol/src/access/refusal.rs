//! The reasons for which access is refused.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::Role;

/// Why access was denied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum AccessRefusal {
    /// No access rule matches the peer.
    #[error(
        "this node gives no role to this client; present a token, or a certificate whose name \
         has a role"
    )]
    Unknown,
    /// No access rule matches the peer's token.
    #[error("this node gives no role to this token; ask its operator for another")]
    Token,
    /// The peer lacks the required role.
    #[error("this requires the role {needed}; ask the node's operator for it")]
    Role {
        /// The required role.
        needed: Role,
    },
    /// The peer connected as a node, but its certificate does not have the node role.
    #[error(
        "connecting as a node requires a certificate with the role node; add its name to the \
         access rules"
    )]
    NotANode,
}
