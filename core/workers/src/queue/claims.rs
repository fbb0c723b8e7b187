//! Which attempts are known to be running. That shows long jobs to operators, and finds a job that kills its process.
//!
//! Most attempts write nothing until they end. After a process has died, its jobs are watched more closely with each
//! further death:
//!
//! ```text
//!  no claim, or Running ──▶ Announced ──▶ Alone ──▶ the attempt has failed, and the next one runs alone too
//! ```
//!
//! A closing member lowers its claims to `Running`, and leaving removes them, so deployments never isolate a job.
//!
//! Claims are advisory: losing one only costs another death.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::TransactionId;

use super::format::MemberId;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Watch {
    /// The attempt has been running for a while.
    Running,
    /// The claim was committed before the handler started.
    Announced,
    /// The same, and no other handler of the client runs at the same time.
    Alone,
}

/// A change of the claims, in a progress record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Note {
    Started(TransactionId, Watch),
    /// The attempt has ended without a recorded outcome, and its process is alive. Beside a handover of a failed job's
    /// slot, it asks the new owner to make the next attempt.
    Released(TransactionId),
    /// The job has killed a process, so its next attempt runs alone.
    Suspected(TransactionId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The attempt was interrupted unless this is a member of the roster.
    pub member: Option<MemberId>,
    pub watch: Watch,
}

pub type Claims = BTreeMap<TransactionId, Claim>;
