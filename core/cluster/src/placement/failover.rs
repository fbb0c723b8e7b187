//! Computes the failover candidates for a failed server's partitions: the nodes that the controller would assign.
//!
//! Candidates are not recorded in advance, and need no permission to open a session. Two nodes with different views of
//! the cluster may claim the same partition. One session then fences the other, and the cluster metadata decides.

use std::collections::BTreeMap;

use waltz_protocol::id::{NodeId, PartitionId};

use super::servers::{assignable, target};
use crate::metadata::Directory;

/// Who serves the partitions of lost servers from now on.
pub(crate) fn failover_candidates(directory: &Directory) -> BTreeMap<PartitionId, NodeId> {
    let is_orphan = |partition: PartitionId| {
        let server = directory.assignment(partition).map(|(server, _)| server);
        server.is_some_and(|server| directory.lost.contains_key(&server))
    };
    let mut candidates = target(directory, &assignable(directory));
    candidates.retain(|partition, _| is_orphan(*partition));
    candidates
}
