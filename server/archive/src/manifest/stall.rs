//! The note that nodes leave in the archive while they can't publish a restore point.
//!
//! ```text
//! PREFIX/cluster/stalled   the time in microseconds since 1970, a space, and why there is no newer restore point
//! ```

use waltz_core::time::WallTime;

use crate::error::ArchiveError;
use crate::store::Archive;

const STALLED: &str = "cluster/stalled";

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
