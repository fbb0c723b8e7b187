//! The fallbacks of a restore when `newest.catalog` is damaged or `archive-id` is lost.

use waltz_core::id::ArchiveId;

use crate::{Archive, ArchiveError, RestoreTime, State};

impl Archive {
    /// The newest restore point or, if its manifest is damaged, all archived transactions. The other manifests are
    /// written only when logs or settings change, so the last of them may be months old.
    ///
    /// # Errors
    /// When the store can't be read.
    pub async fn newest_readable(&self) -> Result<RestoreTime, ArchiveError> {
        match self.newest_catalog().await {
            Err(ArchiveError::Damaged { .. }) => {
                tracing::warn!(
                    "the newest restore point is unknown, so each partition is restored as far as the \
                     archive has it, as with --everything. Partitions may end at different times; --at \
                     restores all of them to one time"
                );
                Ok(RestoreTime::Everything)
            }
            read => read.map(|_| RestoreTime::Newest),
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
