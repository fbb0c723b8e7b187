//! Authentication and role-based authorization of clients and nodes.
//!
//! A peer is identified by the names in its TLS certificate, which the runtime has verified, or by a token. Rules grant
//! roles to names, to tokens or to everyone. Without rules, everything is allowed; once there is a rule, access is
//! denied by default. The reader and writer roles can be limited to some logs.
//!
//! A node checks each message once, on receipt. If the sender lacks the role for a request, only that request is
//! refused: a reader that tries to append can still read.

mod identity;
mod logs;
pub mod rate;
mod refusal;
mod rules;
mod token;

pub use identity::Identity;
pub use logs::{LogPattern, NotALogPattern};
pub use refusal::AccessRefusal;
pub use rules::{AccessConfig, Bearer, NotByLog, Rights, Role};
pub use token::{NotATokenHash, TokenHash};
