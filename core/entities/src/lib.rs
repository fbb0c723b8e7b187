//! The rules for decisions on entities, as a state machine without I/O. `waltz-client` has the public API and drives it.
//!
//! A client runs one [`EntityMachine`] for each partition, for the entities of all types. The machine commits calls in
//! *rounds*, a form of group commit: a round runs decisions on overlapping entities, each on the results of the earlier
//! ones, and appends all their changes atomically. States and the application's functions stay in the driver, which
//! performs one [`Task`] of a round at a time.
//!
//! ```text
//!   load ─▶ decide, apply ─▶ prepare ─▶ search names ─▶ changes? ── yes ─▶ append ── committed ──▶ answer
//!    ▲      (for each call)                                │ no              │ conflict              ▲
//!    ├── claim, or wait for a claim ◀──────────────────────┼─────────────────┘                       │
//!    └── behind the log ◀──────────────────────── find the log's end ── the states are current ──────┘
//! ```
//!
//! It guarantees that:
//!
//! - each call gets one answer, which it could have got alone at some moment between its start and its end;
//! - the calls on an entity take effect in call order, except that a job continues before the calls that wait for it;
//! - a request name is committed at most once;
//! - while the log is available, every call ends after a bounded number of rounds.
//!
//! `tests/explorer/` runs the machine against a model of the log.

#![allow(missing_docs, reason = "only this workspace reads it")]

mod claims;
mod io;
mod machine;
pub mod planted;
mod queue;
mod retries;
mod round;

pub use claims::{ANY_REMOTE_CALLER, BACKOFF, Claim, Claims, GIVE_UP_AFTER, LONGEST_LEASE};
pub use io::{
    Answer, Append, Call, CallId, Config, Earlier, Effect, Entity, Failure, Input, Job, JobId,
    Loaded, Name, Outcome, Proposal, RoundId, Searched, Task,
};
pub use machine::{EntityMachine, RESULT_DELAY};
