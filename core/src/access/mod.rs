//! Access control: who is at the other end of a connection, and what they may do.
//!
//! A peer is known by the names in its certificate, which the runtime has verified, or by a token.
//! Rules give roles to names, to tokens, and perhaps to everyone. Without any rule everyone may do
//! everything; with one, nobody may do what no rule allows. Readers and writers may be such of some logs
//! only.
//!
//! A node checks each message once, where it comes in. If the sender lacks the role for a request,
//! only that request is refused: a reader that tries to append still reads.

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
