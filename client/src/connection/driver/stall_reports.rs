//! Tells the nodes about partitions that the application has stopped applying, so that operators see the stall.

use std::collections::BTreeMap;
use std::time::Duration;

use waltz_core_client::{NotApplied, Obstacle};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::time::Time;
use waltz_protocol::wire::stalls::{PartitionStall, StallCause, StallReport};

use crate::connection::service_name::names_of;
use crate::connection::shared::Shared;
use crate::values::stall::Stall;

/// The time between checks. They need no timer, because the pings of an open connection wake the driver.
const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct StallReporter {
    checked_at: Option<Time>,
    /// The stalls at the last check, and when each was first seen.
    seen: BTreeMap<(PartitionId, Option<TransactionId>), Time>,
    /// The errors of the partitions for which the application can't say where the feed starts.
    start_errors: BTreeMap<PartitionId, String>,
    has_reported: bool,
}

impl StallReporter {
    pub(super) fn on_feed_start(&mut self, partition: PartitionId, error: Option<&String>) {
        match error {
            Some(error) => self.start_errors.insert(partition, error.clone()),
            None => self.start_errors.remove(&partition),
        };
    }

    /// Returns the report that is due. A stall must last for two checks, so a retry that succeeds is not reported.
    pub(super) fn check(&mut self, now: Time, shared: &Shared) -> Option<StallReport> {
        if now.since(*self.checked_at.get_or_insert(now)) < INTERVAL {
            return None;
        }
        self.checked_at = Some(now);
        let obstacles = shared.inspect(|machine| {
            let obstacle = |id| Some((id, machine.progress(id)?.obstacle));
            machine.attached_partitions().filter_map(obstacle).collect::<Vec<_>>()
        });
        let before = std::mem::take(&mut self.seen);
        let mut stalls = Vec::new();
        for (partition, obstacle) in obstacles.ok()? {
            let Some(stall) = self.diagnose(shared, partition, obstacle) else { continue };
            let since = before.get(&(partition, stall.transaction)).copied();
            self.seen.insert((partition, stall.transaction), since.unwrap_or(now));
            stalls
                .extend(since.map(|since| PartitionStall { duration: now.since(since), ..stall }));
        }
        let had_reported = std::mem::replace(&mut self.has_reported, !stalls.is_empty());
        (had_reported || self.has_reported).then(|| {
            let (service, instance) = names_of(shared);
            StallReport { service, instance, stalls }
        })
    }

    fn diagnose(
        &self,
        shared: &Shared,
        partition: PartitionId,
        obstacle: Option<Obstacle>,
    ) -> Option<PartitionStall> {
        let next = shared.marks.of(partition).map(Mark::next);
        let (transaction, cause, error) = match (obstacle, shared.standstills.get(partition)) {
            (Some(Obstacle::Ended(failure)), _) => (next, StallCause::Ended, failure.to_string()),
            (Some(_), Some(Stall { id, why, remedy, .. })) => {
                let (cause, error) = match why {
                    NotApplied::Failed(error) => (StallCause::Failing, error),
                    NotApplied::LeftToNewer(error) => (StallCause::Outdated, error),
                    NotApplied::WentBack(error) => (StallCause::Database, error),
                };
                (Some(id), cause, remedy.map(|remedy| remedy.append_to(&error)).unwrap_or(error))
            }
            (Some(Obstacle::Stalled(reason)), None) => (next, StallCause::Hanging, reason),
            (Some(Obstacle::Mounting(_)), None) => {
                (None, StallCause::Database, self.start_errors.get(&partition)?.clone())
            }
            (None, _) => match shared.trial_delays.stall(partition) {
                Some(reason) => (None, StallCause::Hanging, reason),
                None => (None, StallCause::Database, shared.mark_checks.doubt(partition)?),
            },
        };
        Some(PartitionStall {
            partition,
            transaction,
            cause,
            duration: Duration::ZERO,
            error: Some(error),
        })
    }
}
