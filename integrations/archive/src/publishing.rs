//! When nodes add a manifest ([`Catalog`]) to the archive, and what they leave there when they can't.
//!
//! ```text
//! PREFIX/cluster/stalled   the time in microseconds since 1970, a space, and why there is no newer restore point
//! ```

use std::time::Duration;

use waltz_core::time::WallTime;

use crate::catalog::Catalog;
use crate::error::ArchiveError;
use crate::store::Archive;

const STALLED: &str = "cluster/stalled";

/// Consumer marks that move are recorded once in this many times the archive's lag. Manifests are never removed, so
/// this weighs their number against what consumers read again after a point-in-time restore.
const LAGS_BETWEEN_MARKS: u32 = 15;

impl Catalog {
    /// Whether this manifest has to be added to an archive whose last one is `last`.
    pub fn is_due_after(&self, last: &Self, lag: Duration) -> bool {
        let is_old = self.time.since(last.time) >= lag.saturating_mul(LAGS_BETWEEN_MARKS);
        !self.is_like(last) || is_old && self.has_moved_consumers(last)
    }

    /// Whether a consumer that both manifests have is at another mark here.
    pub(crate) fn has_moved_consumers(&self, earlier: &Self) -> bool {
        self.partitions().any(|(id, now)| {
            let mut before = earlier.partition(id).into_iter().flat_map(|one| &one.consumers);
            before.any(|(name, mark)| now.consumers.get(name).is_some_and(|now| now != mark))
        })
    }
}

/// Why the nodes could not publish a restore point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stall {
    /// When they tried.
    pub time: WallTime,
    /// The error, which names the partition that holds all logs back.
    pub reason: String,
}

impl Archive {
    /// Records a stall, for whoever restores after the nodes and their logs are lost.
    ///
    /// # Errors
    /// When the store takes nothing.
    pub async fn report_stall(&self, stall: &Stall) -> Result<(), ArchiveError> {
        self.put_note(STALLED, format!("{} {}\n", stall.time.0, stall.reason).into()).await
    }

    /// The last stall, if it came after this restore point. It is only a hint, so a damaged one is ignored.
    ///
    /// # Errors
    /// When the store can't tell.
    pub async fn stall_after(&self, point: WallTime) -> Result<Option<Stall>, ArchiveError> {
        let bytes = self.note(STALLED).await?.unwrap_or_default();
        let stall = String::from_utf8_lossy(&bytes).split_once(' ').and_then(|(time, reason)| {
            Some(Stall { time: WallTime(time.parse().ok()?), reason: reason.trim().to_owned() })
        });
        Ok(stall.filter(|stall| stall.time > point))
    }
}
