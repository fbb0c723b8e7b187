//! The client's protocol: it discovers the cluster, mounts partitions, sends appends, and delivers committed
//! transactions to the application.
//!
//! It is a state machine without I/O. The network, the clock and the application's code interact with it only through
//! [`ClientInput`] and [`ClientEffect`]. It guarantees that:
//!
//! - every append and every submitted context ends exactly once, by one [`ClientEffect::End`] or
//!   as one of the `owned` of a [`ClientEffect::Apply`];
//! - a call that ends as committed is in the log; a call that ends as ignored or failed is not and
//!   never will be; a call that was sent, and not decided when the application gave up, ends in doubt
//!   and is not sent again;
//! - the application is given every transaction after its mark, once, in order, without a gap,
//!   and gets a transaction again only after it failed to apply it;
//! - memory is bounded by the credit of each partition and by the calls that have not ended.
//!
//! ```text
//!   calls ─────▶ partition::window ──── Append ───▶┐
//!                     ▲ own ReqIds                 │  links (connections)
//!   callbacks ◀─ partition::feed ◀───── Feed ──────┤
//!   questions ──▶ requests, flush ◀──▶ Fetch, …  ──┘
//! ```

#![allow(missing_docs, reason = "only this workspace reads it, but for what waltz-client exports")]

mod base;
mod call;
mod cluster;
mod config;
mod event_kind;
mod events;
mod fact;
mod fingerprint;
mod flush;
mod io;
mod links;
mod machine;
mod pace;
mod partition;
mod requests;
mod trial;
mod unreachable;

pub use call::{
    Answer, CallId, CallLimits, Conflict, Draft, Ending, Executed, Failure, FeedStart, InDoubt,
    LogFork, Resolution, SearchPage, Searched, Start, Unanswered,
};
pub use config::{ClientConfig, Partitions, Token};
pub use event_kind::EventKind;
pub use events::{
    ERASURE, EventHash, Events, InvalidEvents, REPAIR, Treatment, UndeclaredEvent, Unhandled,
};
pub use fact::{DatabaseFact, StoredFact};
pub use fingerprint::Fingerprint;
pub use io::{Attachment, ClientEffect, ClientInput, NodeQuestion, NotApplied};
pub use machine::{ClientMachine, ResolvedLog};
pub use pace::Pace;
pub use partition::{Obstacle, PartitionProgress, ServedMount};
pub use trial::{TrialAppend, TrialReply, TrialRequest, TrialVerdict};

pub mod gate;
pub mod planted;
#[doc(hidden)]
pub mod read_model;
#[cfg(any(test, feature = "planted-bugs"))]
pub mod testing;
#[cfg(test)]
mod tests;
