//! The reports in which a client tells nodes that its application has stopped applying a log. All their text is
//! untrusted.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::{PartitionId, TransactionId};

const MAX_PARTITIONS: usize = 8;
const MAX_NAME_BYTES: usize = 80;
pub(super) const MAX_ERROR_BYTES: usize = 500;

/// The stalls of one client. It replaces that client's earlier report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StallReport {
    /// The name that all instances of the application share.
    pub service: String,
    /// Identifies the process, for example by its host and process id.
    pub instance: String,
    /// Empty once the application has recovered.
    pub stalls: Vec<PartitionStall>,
}

/// A partition that an application does not apply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStall {
    pub partition: PartitionId,
    /// The first transaction that is not applied, if the client knows it.
    pub transaction: Option<TransactionId>,
    pub cause: StallCause,
    /// How long the stall has lasted.
    pub duration: Duration,
    /// The application's error. It may contain data that the log's readers must not see, so only admins get it.
    pub error: Option<String>,
}

/// The kind of a stall.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StallCause {
    /// Applying the transaction fails.
    Failing,
    /// Only a newer version of the application can apply the transaction.
    Outdated,
    /// The application's callback does not return.
    Hanging,
    /// The application's database has lost transactions, or its mark can't be read.
    Database,
    /// The feed has ended permanently.
    Ended,
}

/// A report as a node passes it on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StalledClient {
    pub report: StallReport,
    /// The client's credentials and address, as in the audit log. Only admins get them.
    pub sender: Option<String>,
}

impl StallReport {
    /// Cuts the report down to the size that nodes keep.
    pub fn truncate(&mut self) {
        shorten(&mut self.service, MAX_NAME_BYTES);
        shorten(&mut self.instance, MAX_NAME_BYTES);
        self.stalls.truncate(MAX_PARTITIONS);
        self.stalls.shrink_to_fit();
        for error in self.stalls.iter_mut().filter_map(|stall| stall.error.as_mut()) {
            shorten(error, MAX_ERROR_BYTES);
        }
    }
}

impl StallCause {
    /// One word for programs.
    pub fn word(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::Outdated => "outdated",
            Self::Hanging => "hanging",
            Self::Database => "database",
            Self::Ended => "ended",
        }
    }
}

pub(super) fn shorten(text: &mut String, max_bytes: usize) {
    if text.len() > max_bytes {
        *text = format!("{}…", &text[..text.floor_char_boundary(max_bytes - '…'.len_utf8())]);
    }
}
