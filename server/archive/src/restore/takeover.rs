//! Lets only one cluster take over from an archive.
//!
//! The object `archive-successor` is a line of text for people. It ends with the identity of the cluster that wrote it,
//! so that this cluster can repeat a takeover that was interrupted.

use thiserror::Error;
use waltz_core::log::lineage::Lineage;

use crate::error::ArchiveError;
use crate::store::{Archive, SUCCESSOR};

/// Why a cluster can't take over.
#[derive(Debug, Error)]
pub enum TakeoverError {
    /// The archive can't be read or written.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// Another cluster was first.
    #[error(
        "another cluster has already taken over from {url} ({when}), and both would take appends: use \
         that cluster, or restore from its archive. If it is gone for good, remove the object \
         `{SUCCESSOR}` and run the command again"
    )]
    Taken {
        /// Where the archive is.
        url: String,
        /// When, and which cluster.
        when: String,
    },
}

impl Archive {
    /// Checks that no other cluster has taken over. `cluster` is the lineage of the new cluster's first partition.
    ///
    /// # Errors
    /// When one has, or the store can't tell.
    pub async fn check_takeover(&self, cluster: &Lineage) -> Result<(), TakeoverError> {
        let Some(when) = self.successor().await? else { return Ok(()) };
        match cluster.names().any(|(name, _)| when.ends_with(&format!(" by cluster {name}"))) {
            true => Ok(()),
            false => Err(TakeoverError::Taken { url: self.url().to_owned(), when }),
        }
    }

    /// Records that this cluster takes over. Of two that try at once, one fails if the store has conditional writes.
    ///
    /// # Errors
    /// When another cluster has taken over, or the store fails.
    pub async fn claim_takeover(&self, cluster: &Lineage, when: &str) -> Result<(), TakeoverError> {
        self.check_takeover(cluster).await?;
        self.take_over(&format!("{when} by cluster {}", cluster.log())).await?;
        self.check_takeover(cluster).await
    }
}

#[cfg(test)]
mod tests {
    use waltz_core::id::CreationId;

    use super::*;

    #[tokio::test]
    async fn only_the_first_cluster_takes_over_and_it_may_do_so_again() {
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
        let [first, second] = [1, 2].map(|id| Lineage::unforked(CreationId(id)));
        archive.check_takeover(&second).await.unwrap();
        archive.claim_takeover(&first, "Monday").await.unwrap();
        let error = archive.claim_takeover(&second, "Tuesday").await.unwrap_err();
        assert!(error.to_string().contains("Monday"), "{error}");
        archive.claim_takeover(&first, "Wednesday").await.unwrap();
    }
}
