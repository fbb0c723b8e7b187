//! The errors of failed jobs. They may contain data that the log's readers must not see, so the log has only a reference
//! to each. Nodes keep the texts in memory, and tell them only to admins.

use serde::{Deserialize, Serialize};

use super::stalls::{MAX_ERROR_BYTES, shorten};
use crate::id::PartitionId;

/// Identifies the error of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobErrorId {
    /// The job's partition.
    pub partition: PartitionId,
    /// The random number that the worker's record of the failure has.
    pub reference: u64,
}

/// An error as a worker reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobErrorReport {
    pub id: JobErrorId,
    /// The application's text. It is untrusted.
    pub text: String,
}

impl JobErrorReport {
    /// Cuts the text down to the size that nodes keep.
    pub fn truncate(&mut self) {
        shorten(&mut self.text, MAX_ERROR_BYTES);
    }
}
