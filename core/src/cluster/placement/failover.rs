//! Computes the failover candidates for a failed server's partitions: the nodes that the controller would assign.
//!
//! Candidates are not recorded in advance, and need no permission to open a session. Two nodes with different views of
//! the cluster may claim the same partition. One session then fences the other, and the cluster metadata decides.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::cluster::controller::{assignable, target};
use crate::cluster::{Assignment, Directory};
use crate::coordinator::LeaseId;
use crate::id::{NodeId, PartitionId};

/// A takeover that the metadata does not have yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// The assignment to write to the metadata.
    pub(crate) assignment: Assignment,
    /// Whether a session was opened under it.
    pub(crate) is_open: bool,
}

/// A node that was seen to go, while the metadata says that it is live.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lost {
    /// The lease that it was live with; none once its key is gone.
    pub(crate) lease: Option<LeaseId>,
}

/// Who serves the partitions of lost servers from now on.
pub(crate) fn heirs(directory: &Directory) -> BTreeMap<PartitionId, NodeId> {
    let is_orphan = |partition: PartitionId| {
        let server = directory.assignment(partition).map(|(server, _)| server);
        server.is_some_and(|server| directory.lost.contains_key(&server))
    };
    let mut heirs = target(directory, &assignable(directory));
    heirs.retain(|partition, _| is_orphan(*partition));
    heirs
}
