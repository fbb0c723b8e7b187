//! The heirs of a lost server: the nodes that the controller would assign without it.
//!
//! The heirs are not recorded beforehand, and they ask for no permission: sessions don't need any.
//! Two nodes that know different things of the cluster may both think that a partition is theirs.
//! Then one of their sessions ends the other, and the record decides.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::cluster::controller::{assignable, target};
use crate::cluster::{Assignment, Directory};
use crate::coordinator::LeaseId;
use crate::id::{NodeId, PartitionId};

/// A takeover that the record does not have yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// What the record is to say.
    pub(crate) assignment: Assignment,
    /// Whether a session was opened under it.
    pub(crate) is_open: bool,
}

/// A node that was seen to go, while the record says that it is live.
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
