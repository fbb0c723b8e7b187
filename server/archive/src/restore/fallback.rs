//! The fallbacks of a restore when `newest.catalog` is damaged or `archive-id` is lost.

use anyhow::ensure;
use waltz_core::id::ArchiveId;

use crate::{Archive, ArchiveError, RestoreTime, State};

impl Archive {
    /// The newest restore point or, if its manifest is damaged and gaps are accepted, all archived transactions. The
    /// other manifests are written only when logs or settings change, so the last of them may be months old.
    pub(super) async fn newest_readable(&self, accept_gap: bool) -> anyhow::Result<RestoreTime> {
        match self.newest_catalog().await {
            Err(error @ ArchiveError::Damaged { .. }) => {
                ensure!(
                    accept_gap,
                    "{error}, so the newest restore point is unknown. Put an intact copy back, or pass \
                     --accept-gap to restore each partition as far as the archive has it. Partitions may \
                     then end at different times"
                );
                Ok(RestoreTime::Everything)
            }
            read => Ok(read.map(|_| RestoreTime::Newest)?),
        }
    }

    /// The id by which a restore knows this archive. Without `archive-id` it is derived from the first partition, so
    /// that an interrupted restore continues only from the same cluster's history.
    ///
    /// # Errors
    /// When the store can't be read.
    pub async fn identity_for_restore(&self, state: &State) -> Result<ArchiveId, ArchiveError> {
        Ok(self.identity().await?.unwrap_or_else(|| {
            tracing::warn!("{} lacks its object `archive-id`; the restore continues", self.url());
            let first = state.partitions().next();
            ArchiveId(first.map_or(0, |first| first.chain.lineage().log().0))
        }))
    }
}
