//! Writes `archive-id` where a conditional PUT can't: in stores without one, and after the object has expired.
//!
//! Without conditional PUT, writers that start together would overwrite each other's ids. Instead each one leaves an
//! object `proposed-ids/ID`, the cluster metadata accepts one of these ids, and only that one is written to
//! `archive-id`. The proposal shows which folder the id belongs to if its writer dies in between. It is removed then.

use bytes::Bytes;
use object_store::PutMode;
use waltz_core::id::{ArchiveId, Mark};

use super::requests::{can_not_create, on_disk};
use super::{Archive, IDENTITY};
use crate::error::ArchiveError;
use crate::format::object::{ArchiveObject, LogName};
use crate::store::directory::IfExists;
use crate::store::objects::Objects;

const PROPOSALS: &str = "proposed-ids";

pub(super) fn random() -> u64 {
    getrandom::u64().expect("the operating system provides random numbers")
}

impl Archive {
    /// The id to record in the cluster metadata. Call [`Self::settle_identity`] once that has accepted it.
    ///
    /// # Errors
    /// When the store can't be read or written.
    pub async fn propose_identity(&self) -> Result<ArchiveId, ArchiveError> {
        if self.directory.is_some() || self.identity().await?.is_some() {
            return self.identify().await;
        }
        let id = ArchiveId((self.random)());
        let body = Bytes::from_static(b"\n");
        let proposal = self.beside(&format!("{PROPOSALS}/{id}"));
        self.put_object(&proposal, body.clone(), IfExists::Replaced).await?;
        // Some stores reject the condition, and others ignore it.
        match self.send_put(&proposal, &body, PutMode::Create).await? {
            Err(object_store::Error::AlreadyExists { .. }) => {
                // A proposal that stays does no harm, and commands need no right to delete.
                let _ = self.delete(&proposal).await;
                self.identify().await
            }
            Err(error) if !can_not_create(&error) => Err(self.failed("write", &proposal, error)),
            _ => Ok(id),
        }
    }

    /// Writes the id that the cluster metadata has accepted, if it was proposed here and the archive has none.
    ///
    /// # Errors
    /// When the store can't be read or written.
    pub async fn settle_identity(&self, id: ArchiveId) -> Result<(), ArchiveError> {
        if self.identity().await?.is_some() {
            return Ok(());
        }
        let proposals = self.notes(PROPOSALS).await?;
        if proposals.contains(&id.to_string()) {
            self.create(IDENTITY, id).await?;
            for name in proposals {
                let _ = self.delete(&self.beside(&format!("{PROPOSALS}/{name}"))).await;
            }
        }
        Ok(())
    }

    /// Writes a lost `archive-id` again, if the objects show that this is the archive with that id. `archived` says how
    /// far the cluster knows each partition to be in that archive. Returns whether the id was written.
    ///
    /// # Errors
    /// When the store can't be read or written.
    pub async fn reinstate_identity(
        &self,
        id: ArchiveId,
        archived: &[(LogName, Mark)],
    ) -> Result<bool, ArchiveError> {
        let Some((log, object)) = witness(archived, &self.logs().await?) else { return Ok(false) };
        let Some(directory) = self.in_place()? else {
            return Ok(self.create(IDENTITY, id).await? == id.to_string());
        };
        let text = format!("{id}\n");
        // The volume may have been unmounted since the listing, so check and write through one handle.
        let witness = self.below(&self.holder(log, object));
        let written = on_disk(move || {
            if directory.read(&witness, 1)?.is_empty() {
                return Ok(false);
            }
            directory.write(IDENTITY, text.as_bytes(), IfExists::Stays).map(|()| true)
        });
        written.await.map_err(|source| self.failed("write", &self.beside(IDENTITY), source))
    }
}

/// An object that holds the last archived transaction of a partition, unless some partition's objects end too early.
/// An unmounted volume and another cluster's archive have no such object, and an older copy ends too early.
fn witness(archived: &[(LogName, Mark)], objects: &Objects) -> Option<(LogName, ArchiveObject)> {
    let mut witness = None;
    for (log, mark) in archived {
        let (Some(last), Some(names)) = (mark.id(), objects.get(log)) else { continue };
        if names.keys().all(|object| object.last < last) {
            return None;
        }
        let holding = names.keys().find(|object| object.contains(last));
        witness = witness.or(holding.map(|object| (*log, *object)));
    }
    witness
}

#[cfg(test)]
mod tests {
    use waltz_core::id::{CreationId, TransactionId};

    use super::*;
    use crate::testing::{LOG, test_object};

    #[test]
    fn only_an_archive_that_is_up_to_date_gets_its_id_back() {
        let other = LogName { creation: CreationId(1), ..LOG };
        let ten = test_object(0..10).0;
        let mark = |id| TransactionId(id).mark();
        let objects = Objects::from([LOG, other].map(|log| (log, [(ten, 1)].into())));
        assert_eq!(witness(&[(LOG, mark(9)), (other, mark(4))], &objects), Some((LOG, ten)));
        assert_eq!(witness(&[(LOG, mark(9)), (other, mark(10))], &objects), None, "an older copy");
        assert_eq!(witness(&[(LOG, mark(9))], &Objects::new()), None, "an empty mount point");
        let foreign = LogName { creation: CreationId(2), ..LOG };
        assert_eq!(witness(&[(foreign, mark(9))], &objects), None, "another cluster's archive");
    }
}
