//! Per-node settings in the cluster metadata: drain flags, preferred partitions, region, zone and disk capacity.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::id::{Member, NodeId, PartitionId, StorageId};

/// The longest name of a region or zone, in bytes.
pub const MAX_LOCALITY_NAME: usize = 64;

/// The admin settings of a node. Unlike its registration, they persist while the node is down.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Operations {
    /// Whether the node serves partitions only if no other node can.
    pub server_drained: bool,
    /// Whether the node is excluded from getting new replicas.
    pub storage_drained: bool,
    /// The partitions for which the node is a preferred server, in addition to those in its configuration.
    pub preferred: BTreeSet<PartitionId>,
}

/// A node's region, zone and disk capacity. They persist, so the location of a dead node's replicas is known.
///
/// ```
/// use waltz_protocol::cluster::Locality;
/// let locality = Locality { zone: Some("eu-1a".to_owned()), ..Locality::default() };
/// assert!(locality.check().is_ok());
/// assert!(Locality { region: Some(String::new()), ..locality }.check().is_err());
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Locality {
    /// The region.
    pub region: Option<String>,
    /// The zone (failure domain) within the region.
    pub zone: Option<String>,
    /// The disk's capacity in bytes; replicas are distributed in proportion to it. 0 means that the disk should be
    /// emptied, as for a shard that is being removed.
    pub capacity: Option<u64>,
}

/// A region name, zone name or disk capacity is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum LocalityError {
    /// The name is empty or too long.
    #[error("the name of a region or zone must have 1 to {MAX_LOCALITY_NAME} bytes")]
    Name,
    /// Nothing can be kept.
    #[error("a disk's capacity must be at least one byte")]
    Capacity,
}

impl Locality {
    /// Validates the names and the capacity.
    ///
    /// # Errors
    /// When a name is empty or too long, or the capacity is 0.
    pub fn check(&self) -> Result<(), LocalityError> {
        let mut names = self.region.iter().chain(&self.zone);
        if !names.all(|name| is_locality_name(name)) {
            return Err(LocalityError::Name);
        }
        match self.capacity {
            Some(0) => Err(LocalityError::Capacity),
            _ => Ok(()),
        }
    }
}

/// Whether a region or zone may have this name.
pub fn is_locality_name(name: &str) -> bool {
    (1..=MAX_LOCALITY_NAME).contains(&name.len())
}

/// A disk that replicas may be placed on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementStorage {
    /// Its node.
    pub node: NodeId,
    /// The disk that the node has now.
    pub storage: StorageId,
    /// The node's region, zone and disk capacity.
    pub locality: Locality,
    /// Whether the disk accepts new replicas: its node is live and not drained.
    pub takes: bool,
    /// Whether existing replicas may stay: the disk is neither drained nor abandoned.
    pub keeps: bool,
}

impl PlacementStorage {
    /// Describes a registered disk. It accepts new replicas if its node is live and not drained, and keeps existing
    /// replicas unless it is drained. A capacity of 0 counts as drained.
    pub fn registered(member: Member, locality: Locality, live: bool, drained: bool) -> Self {
        let Member { node, storage } = member;
        let drained = drained || locality.capacity == Some(0);
        Self { node, storage, locality, takes: live && !drained, keeps: !drained }
    }

    #[doc(hidden)]
    pub fn member(&self) -> Member {
        Member { node: self.node, storage: self.storage }
    }
}
