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
use crate::format::object::{ArchiveObject, LogName, ObjectFormat, ObjectWriter};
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

    /// The uncompressed sizes of the candidates for compaction, newest first.
    async fn newest_bytes(
        &self,
        followed: &mut Followed,
        log: LogName,
        listing: &Listing,
    ) -> Result<Vec<u64>, Failure> {
        let mut newest = Vec::new();
        for object in
            listing.needed().iter().rev().take(NEWEST).map(|ids| ArchiveObject::from(*ids))
        {
            if newest.iter().sum::<u64>() > 8 * self.config.sizes.bytes {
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
        let mut writer = ObjectWriter::packed_by(
            self.packer.clone(),
            ObjectFormat::Compressed,
            log,
            parts[0].first,
        );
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
