//! The task that has the marks of quiet partitions checked. It requests one check at a time, so it occupies at most one
//! connection and one callback thread.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use waltz_runtime::Clock;

use super::request;
use crate::connection::channel::queue::WeakCallSender;
use crate::connection::shared::Shared;

/// The pause between two rounds. A partition that has applied a batch during it is not checked.
const PERIOD: Duration = Duration::from_secs(2);
/// After this long, the round stops waiting for the check of a partition that is applying a batch.
const SLOW_CHECK: Duration = Duration::from_secs(2);
/// The pause between the checks of a routine round, which bounds the load of many partitions.
const SPACING: Duration = Duration::from_millis(10);
/// The least pause between two rounds, while errors keep asking for them.
const LEAST_PAUSE: Duration = Duration::from_millis(100);

/// Returns when all handles of the client are gone.
pub(crate) async fn run(shared: Arc<Shared>, calls: WeakCallSender, clock: Clock) -> Option<()> {
    let checks = &shared.mark_checks;
    loop {
        let paused = checks.stamp();
        clock.sleep(LEAST_PAUSE).await;
        let is_urgent = clock.timeout(PERIOD, checks.urgent.notified()).await.is_some();
        let since = if is_urgent { checks.stamp() } else { paused };
        for partition in shared.marks.partitions() {
            if !checks.is_checked_and(partition, |it| it.access.is_none() && it.confirmed < since) {
                continue;
            }
            let checked = request(&calls.upgrade()?, partition, since);
            let mut checked = pin!(checked);
            // A slow batch that got ahead of the request must not delay the other partitions.
            while clock.timeout(SLOW_CHECK, &mut checked).await.is_none()
                && !checks.is_applying(partition)
            {}
            if !is_urgent && clock.timeout(SPACING, checks.urgent.notified()).await.is_some() {
                checks.check_all();
                break;
            }
        }
    }
}
