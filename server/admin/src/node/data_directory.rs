//! The layout of a node's data directory: where its journal and its additional shards are stored.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use waltz_core::id::{ClusterKey, NodeId};
use waltz_core::journal::DEFAULT_SEGMENT_BYTES;
use waltz_core::limits::{Limits, MAX_SHARDS};
use waltz_core::planted::Planted;
use waltz_runtime::journal::JournalConfig;

/// Where in a data directory the further shards are, each in a directory with its number.
pub const SHARDS_DIRECTORY: &str = "shards";
/// The name of a file in the directory of a shard that kept nothing the cluster needs when it stopped.
pub const LEFT_OUT: &str = "left-out";

/// Where in a data directory the journal is.
pub fn journal_directory(data: &Path) -> PathBuf {
    data.join("journal")
}

/// Whose journal it is.
pub fn journal_config(node: NodeId, cluster: ClusterKey, limits: Limits) -> JournalConfig {
    let segment_bytes = DEFAULT_SEGMENT_BYTES;
    let planted = Planted::NONE;
    JournalConfig { cluster, node, segment_bytes, limits, planted }
}

/// The data directories of a node's further shards, in their order.
///
/// # Errors
/// When the node's data directory can't be read.
pub fn further_directories(data: &Path) -> std::io::Result<Vec<PathBuf>> {
    let directory = data.join(SHARDS_DIRECTORY);
    let numbers = left_over(&directory, 1)?;
    Ok(numbers.into_iter().map(|number| directory.join(number.to_string())).collect())
}

/// The numbers of the shards from this one on that have data.
pub fn left_over(directory: &Path, wanted: u32) -> std::io::Result<Vec<u32>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.parse::<u32>().ok());
        let number = number.filter(|number| (wanted..MAX_SHARDS).contains(number));
        found.extend(number.filter(|_| !directory.join(&name).join(LEFT_OUT).exists()));
    }
    found.sort_unstable();
    Ok(found)
}
