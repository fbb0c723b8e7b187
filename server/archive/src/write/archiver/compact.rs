//! Compacts one partition's archive objects: merges the newest objects if they are small or overlap, and removes
//! objects whose records are all in another object.
//!
//! The merged object is written in one turn of the archiver. Its inputs are removed in a later turn, once the store
//! lists the merged object.

use waltz_core::id::IdRange;
use waltz_core::log::archiving::Listing;
use waltz_runtime::Runtime;

use super::pass::of_store;
use super::{Archiver, Failure, Followed};
use crate::format::blocks::{HEAD_BYTES, Index};
use crate::format::object::{ArchiveObject, LogName, ObjectWriter};
use crate::format::verified::VerifiedObject;
use crate::store::objects::ObjectSource;
use crate::write::writer::check_own;

/// Only this many of the newest objects are considered for compaction.
const NEWEST: usize = 256;

impl<R: Runtime, S: ObjectSource> Archiver<R, S> {
    pub(super) async fn compact_objects(
        &self,
        followed: &mut Followed,
        log: LogName,
        listing: &Listing,
    ) -> Result<(), Failure> {
        let newest = self.newest_bytes(followed, log, listing).await?;
        let parts = listing.to_join(&newest, self.config.sizes);
        if !parts.is_empty() {
            self.join(followed, log, parts).await?;
            followed.looks = followed.looks.max(2);
        }
        for spares in listing.spare().chunk_by(|one, next| one.1 == next.1) {
            self.remove(log, spares).await?;
        }
        if let Some(oldest) = listing.needed().iter().rev().take(newest.len()).next_back() {
            followed.settled = oldest.first;
            followed.bytes.retain(|object, _| object.first >= oldest.first);
        }
        Ok(())
    }

    /// The uncompressed sizes of the candidates for compaction, newest first. They reach back to the oldest overlap,
    /// which may lie behind a backlog of full objects.
    async fn newest_bytes(
        &self,
        followed: &mut Followed,
        log: LogName,
        listing: &Listing,
    ) -> Result<Vec<u64>, Failure> {
        let objects = &listing.needed()[listing.needed().len().saturating_sub(NEWEST)..];
        let overlap = objects.windows(2).position(|pair| pair[1].first <= pair[0].last);
        let at_least = overlap.map_or(0, |index| objects.len() - index);
        let mut newest = Vec::new();
        for object in objects.iter().rev().map(|ids| ArchiveObject::from(*ids)) {
            if newest.len() >= at_least && newest.iter().sum::<u64>() > 8 * self.config.sizes.bytes
            {
                break;
            }
            let bytes = match followed.bytes.get(&object) {
                Some(bytes) => *bytes,
                None => match self.unpacked_bytes(log, object).await {
                    Ok(bytes) => *followed.bytes.entry(object).or_insert(bytes),
                    // Another writer has compacted the object, or else `waltz archive verify` will report it.
                    Err(error) if S::is_object_error(&error) => break,
                    Err(error) => return Err(of_store(error)),
                },
            };
            newest.push(bytes);
        }
        Ok(newest)
    }

    async fn unpacked_bytes(&self, log: LogName, object: ArchiveObject) -> Result<u64, S::Error> {
        let head = self.store.get(log, object, Some(0..HEAD_BYTES)).await?;
        match Index::parse(log, object, &head) {
            Ok(Some(index)) => Ok(index.unpacked_bytes() as u64),
            Ok(None) => Ok(self.store.read(log, object).await?.unpacked_bytes()),
            Err(source) => Err(self.store.damaged(log, object, source)),
        }
    }

    /// Writes one object with the records of these neighbours.
    async fn join(
        &self,
        followed: &mut Followed,
        log: LogName,
        parts: &[IdRange],
    ) -> Result<(), Failure> {
        let mut writer = ObjectWriter::packed_by(self.packer.clone(), log, parts[0].first);
        let mut former: Option<VerifiedObject> = None;
        for part in parts.iter().map(|ids| ArchiveObject::from(*ids)) {
            let verified = self.store.read(log, part).await.map_err(of_store)?;
            if let Some(former) = former.filter(|former| former.piece().last >= part.first) {
                agree(log, &former, &verified)?;
            }
            verified.views(writer.next()).for_each(|record| writer.push(&record));
            assert_eq!(writer.next(), part.last.next(), "compaction leaves no gap");
            former = Some(verified);
        }
        self.store_object(followed, log, writer).await.map(drop)
    }

    /// Removes objects that one other object covers, after checking that it is intact and contains their records.
    async fn remove(&self, log: LogName, spares: &[(IdRange, IdRange)]) -> Result<(), Failure> {
        let around = match self.store.read(log, spares[0].1.into()).await {
            // They may be all that is left of it.
            Err(error) if S::is_object_error(&error) => return Ok(()),
            read => read.map_err(of_store)?,
        };
        for spare in spares.iter().map(|(spare, _)| ArchiveObject::from(*spare)) {
            match self.store.read(log, spare).await {
                Err(error) if S::is_object_error(&error) => {}
                read => agree(log, &read.map_err(of_store)?, &around)?,
            }
            self.store.remove(log, spare).await.map_err(of_store)?;
        }
        Ok(())
    }
}

/// Checks that `other` also contains the last record of `one`.
fn agree(log: LogName, one: &VerifiedObject, other: &VerifiedObject) -> Result<(), Failure> {
    let id = one.piece().last;
    check_own(log, other, id, one.attempt(id)).map_err(of_store)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use waltz_client::NoDatabase;
    use waltz_client::operator::NodeId;
    use waltz_client::testing::TestCluster;
    use waltz_core::time::Time;
    use waltz_runtime_tokio::TokioRuntime;

    use super::*;
    use crate::testing::{LOG, record, test_object};
    use crate::{Archive, ArchiverConfig};

    #[tokio::test(start_paused = true)]
    async fn an_overlap_behind_many_full_objects_is_merged() {
        let directory = tempfile::tempdir().unwrap();
        let store = Archive::open(directory.path().to_str().unwrap()).unwrap();
        let full = (1..40).map(|number| 10 * number..10 * number + 10);
        for (object, bytes) in [0..7, 5..10].into_iter().chain(full).map(test_object) {
            store.write(LOG, object, bytes).await.unwrap();
        }
        let cluster = TestCluster::start();
        let client = cluster.client(NoDatabase::newest()).await;
        client.flush().await.unwrap();
        let status = client.status(None).await.unwrap().partitions.remove(0);
        let mut config = ArchiverConfig::new(NodeId(1), Duration::from_secs(1));
        config.sizes.bytes = 10 * record(0).len() as u64;
        let runtime = TokioRuntime::current();
        let (packer, statistics) = Default::default();
        let archiver = Archiver { config, runtime, client, store, packer, statistics };

        let mut followed = Followed::new(status, Time::ZERO);
        for _ in 0..2 {
            let objects = archiver.store.list(LOG, followed.settled).await.unwrap();
            let listing = Listing::new(objects.into_iter().map(Into::into), config.planted);
            assert!(archiver.compact_objects(&mut followed, LOG, &listing).await.is_ok());
        }
        let objects = archiver.store.pieces(LOG).await.unwrap();
        assert_eq!(objects.keys().map(ArchiveObject::count).sum::<u64>(), 400);
    }
}
