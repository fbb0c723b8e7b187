//! What the server and the tools both need to know about a node process: its files, its ready line and its resource use.

pub mod config_problem;
pub mod data_directory;
pub mod process;

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use waltz_core::id::ClusterKey;

/// The cluster that nodes form unless told another name.
pub const DEFAULT_CLUSTER: &str = "waltz";

/// The key of the cluster with this name.
pub fn cluster_key(name: &str) -> ClusterKey {
    ClusterKey::named(name)
}

/// The JSON line that a node prints once it is listening.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ready {
    /// Always true.
    pub ready: bool,
    /// Where it listens; never port 0.
    pub listen: String,
    /// The node's number.
    pub node: u32,
    pub cluster: String,
    /// Where it keeps its data.
    pub data: PathBuf,
    /// Where health checks and metrics are answered, if they are; never port 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<String>,
    /// Where the HTTP interface is, if there is one; never port 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<String>,
    /// Where the Kafka listener is, if there is one; never port 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka: Option<String>,
}
