//! The lines that a node's or a client's state machine writes to the operator's log.

use serde::{Deserialize, Serialize};

use crate::id::{NodeId, PartitionId};

/// An event worth a line in the operator's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// How grave.
    pub level: Level,
    /// The partition concerned, if one is.
    pub partition: Option<PartitionId>,
    /// The peer concerned, if one is.
    pub peer: Option<NodeId>,
    /// What happened and what it means.
    pub text: String,
}

/// The severity of a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    /// Routine.
    Info,
    /// Something to look at.
    Warning,
    /// Something is broken.
    Error,
}
