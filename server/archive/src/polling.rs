//! Retries requests to a cluster during a failover, or while a metadata change propagates to its nodes.

use std::time::Duration;

use waltz_runtime::Clock;

/// The pause before the cluster is asked again.
pub(crate) const PAUSE: Duration = Duration::from_millis(20);

/// Repeats an attempt until it succeeds. Returns its last error once `limit` has passed.
pub(crate) async fn retry_for<T>(
    clock: &Clock,
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let end = clock.now() + limit;
    loop {
        match attempt().await {
            Err(_) if clock.now() < end => clock.sleep(PAUSE).await,
            result => return result,
        }
    }
}
