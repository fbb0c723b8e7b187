//! Placement policy: which node serves a partition, which disks hold its replicas, and which nodes are voters.

pub(crate) mod assign;
pub(crate) mod failover;
pub(crate) mod growth;
pub(crate) mod healing;
pub(crate) mod leveling;
pub(crate) mod replicas;
pub(crate) mod servers;
pub(crate) mod voters;

pub use assign::assign;
pub use growth::replicas_beside;
pub use healing::{HEAL_AFTER, MissingReplicas};
pub use replicas::{Placed, PlacementError, PlacementRequest, place, relieve};
pub use voters::target_voters;
