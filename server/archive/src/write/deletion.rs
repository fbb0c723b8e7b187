//! The released names of checks that [`Client::delete_log`] now makes itself.

use std::time::Duration;

use waltz_client::{Client, Log, LogId, PartitionStatus, RetentionHolds};

/// Returns once all archives of the log have everything that the log had committed when this was called.
///
/// # Errors
/// When that takes longer than `limit`, or a partition is not served for so long.
pub async fn wait_for_archive(
    client: &Client,
    (id, log): (LogId, &Log),
    limit: Duration,
) -> anyhow::Result<()> {
    Ok(client.wait_for_archive(&log.name, id, limit).await?)
}

/// Whether a partition's server is configured with an archive that the cluster has not claimed, for example because
/// the store has never been reachable. `holds` must be at least as recent as `status`.
pub fn awaits_claim(holds: &RetentionHolds, status: &PartitionStatus) -> bool {
    status.awaits_claim(holds)
}
