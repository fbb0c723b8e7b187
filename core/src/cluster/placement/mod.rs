//! Placement policy: which node serves a partition, which disks hold its replicas, and which nodes are voters.

pub(super) mod assign;
pub(super) mod failover;
pub(super) mod growth;
pub(super) mod healing;
pub(super) mod leveling;
pub(super) mod processes;
pub(super) mod replicas;
pub(super) mod voters;
