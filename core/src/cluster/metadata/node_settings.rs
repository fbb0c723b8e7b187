//! Per-node settings in the cluster metadata: drain flags, preferred partitions, region, zone and disk capacity.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::id::PartitionId;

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
/// use waltz_core::cluster::Locality;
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
