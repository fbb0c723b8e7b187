//! Lists and reads the archive objects of one partition, across the folders that forks and restores have given it.

use bytes::Bytes;
use waltz_core::id::{IdRange, Mark, PartitionId, TransactionId};
use waltz_core::log::lineage::Lineage;
use waltz_core::time::WallTime;

use super::resolver::{Link, Resolver};
use crate::error::ArchiveError;
use crate::format::blocks::{HEAD_BYTES, Index};
use crate::format::object::{ArchiveObject, LogName};
use crate::format::verified::VerifiedObject;
use crate::store::Archive;
use crate::store::objects::ObjectSource;

/// Hardly any object has more records. Objects are listed by their first ids.
const MOST_RECORDS: u64 = 1 << 20;

/// An object that could not be read, and why.
type Unreadable = (Link, ArchiveError);

/// An object that was downloaded, and is not verified yet.
#[derive(Debug)]
pub(crate) struct Packed {
    link: Link,
    bytes: Bytes,
}

impl Packed {
    /// Returns `None` if it is damaged. An object of the first format has no blocks, and is returned whole.
    fn unpack(&self, id: TransactionId, bytes: usize) -> Option<VerifiedObject> {
        let Link { log, object, .. } = self.link;
        let Some(index) = Index::parse(log, object, &self.bytes).ok()? else {
            return VerifiedObject::verify(log, object, self.bytes.clone()).ok();
        };
        let blocks = index.from(id, bytes);
        let place = index.place(&blocks);
        index.unpack(blocks, self.bytes.get(place.start as usize..place.end as usize)?).ok()
    }
}

/// The listed archive objects of one partition, across all of its forks.
#[derive(Debug, Clone)]
pub struct Chain {
    archive: Archive,
    partition: PartitionId,
    lineage: Lineage,
    pub(crate) objects: Resolver,
}

impl Chain {
    /// A chain that has listed nothing yet.
    pub(crate) fn new(archive: &Archive, partition: PartitionId, lineage: &Lineage) -> Self {
        let partition = partition.within_log();
        let lineage = lineage.clone();
        Self { archive: archive.clone(), partition, lineage, objects: Resolver::default() }
    }

    /// The names that the log has had.
    pub fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    /// Lists the objects anew, from the one with this record on at least.
    pub(crate) async fn list(&mut self, needed: TransactionId) -> Result<(), ArchiveError> {
        let near = TransactionId(needed.0.saturating_sub(MOST_RECORDS));
        self.list_from(near).await?;
        if near > TransactionId::FIRST && !self.objects.has(needed) {
            self.list_from(TransactionId::FIRST).await?;
        }
        Ok(())
    }

    /// Takes the objects from the known batches, without a request. Returns whether they hold all of a range.
    pub(crate) fn find_in_batches(&mut self, after: Mark, to: Mark) -> bool {
        let log = LogName { partition: self.partition, creation: self.lineage.log() };
        self.objects = Resolver::of(
            log,
            self.archive.known_sections(log).into_iter().map(|(_, one)| one.object),
        );
        self.objects.whole_up_to(after) >= to
    }

    async fn list_from(&mut self, from: TransactionId) -> Result<(), ArchiveError> {
        let mut objects = Resolver::default();
        for (creation, shared) in self.lineage.names() {
            if shared.is_some_and(|shared| !shared.includes(from)) {
                continue;
            }
            let log = LogName { partition: self.partition, creation };
            objects.add(log, shared, self.archive.list(log, from).await?);
        }
        self.objects = objects;
        Ok(())
    }

    /// Stops using an unreadable object, if other objects hold the `needed` transactions. Otherwise returns its
    /// error. A missing object needs a new listing instead.
    fn bypass(&mut self, (link, error): Unreadable, needed: IdRange) -> Result<(), ArchiveError> {
        let others = self.objects.without(link);
        let has_copies = others.whole_up_to(Mark::before(needed.first)).includes(needed.last);
        if !has_copies || !error.is_of_object() || matches!(error, ArchiveError::Missing { .. }) {
            return Err(error);
        }
        tracing::warn!("{error}; its transactions are read from other objects");
        self.objects = others;
        Ok(())
    }

    /// Reads the object that contains a record, and returns up to where the object belongs to this log. Returns `None`
    /// if the archive lacks the record.
    ///
    /// # Errors
    /// When the store fails, or the object is damaged.
    pub async fn read(
        &mut self,
        id: TransactionId,
    ) -> Result<Option<(VerifiedObject, Mark)>, ArchiveError> {
        match self.read_listed(id).await {
            // Nodes may have merged it with others.
            Ok(None) | Err(ArchiveError::Missing { .. }) => {
                self.list(id).await?;
                self.read_listed(id).await
            }
            read => read,
        }
    }

    /// As [`Self::read`], but unpacks only about `bytes` of a large object, which stays in `packed` for the next call.
    pub(crate) async fn read_part(
        &mut self,
        id: TransactionId,
        bytes: usize,
        packed: &mut Option<Packed>,
    ) -> Result<Option<(VerifiedObject, Mark)>, ArchiveError> {
        // Objects that overlap are compared whole, and may stand in for each other.
        if let Some(link) =
            self.objects.link(id).filter(|link| self.objects.overlapping(*link).is_empty())
        {
            if packed.as_ref().is_none_or(|packed| packed.link != link) {
                *packed = match self.archive.get(link.log, link.object, None).await {
                    Err(error) if error.is_of_object() => None,
                    read => Some(Packed { link, bytes: read? }),
                };
            }
            if let Some(part) = packed.as_ref().and_then(|packed| packed.unpack(id, bytes)) {
                let last = part.piece().last.min(link.last);
                return Ok(Some((part, last.mark())));
            }
        }
        self.read(id).await
    }

    async fn read_listed(
        &mut self,
        id: TransactionId,
    ) -> Result<Option<(VerifiedObject, Mark)>, ArchiveError> {
        while let Some(link) = self.objects.link(id) {
            match self.archive.read(link.log, link.object).await {
                Ok(object) => {
                    self.check_overlaps(link, &object).await?;
                    return Ok(Some((object, link.last.mark())));
                }
                Err(error) => self.bypass((link, error), IdRange { first: id, last: id })?,
            }
        }
        Ok(None)
    }

    /// Fails if two objects have different transactions under one id. Nothing says which of them is the log's.
    async fn check_overlaps(
        &self,
        link: Link,
        object: &VerifiedObject,
    ) -> Result<(), ArchiveError> {
        for name in self.objects.overlapping(link) {
            match self.archive.read(link.log, name).await {
                Err(error) if error.is_of_object() => {}
                other => object
                    .check_agrees(&other?)
                    .map_err(|source| self.archive.damaged(link.log, link.object, source))?,
            }
        }
        Ok(())
    }

    /// The last record that was committed by a given time, and its commit time. Records without a time count as older
    /// than any time.
    pub(crate) async fn last_by(
        &mut self,
        time: WallTime,
    ) -> Result<(Mark, Option<WallTime>), ArchiveError> {
        match self.search(time).await {
            Err(ArchiveError::Missing { .. }) => {
                self.list_from(TransactionId::FIRST).await?;
                self.search(time).await
            }
            found => found,
        }
    }

    async fn search(&mut self, time: WallTime) -> Result<(Mark, Option<WallTime>), ArchiveError> {
        loop {
            match self.bisect(time).await {
                Ok(found) => return Ok(found),
                Err(unreadable) => {
                    let needed = unreadable.0.ids();
                    self.bypass(*unreadable, needed)?;
                }
            }
        }
    }

    async fn bisect(&self, at: WallTime) -> Result<(Mark, Option<WallTime>), Box<Unreadable>> {
        let mut early = 0;
        let mut late = self.objects.links().len();
        while early < late {
            let middle = early.midpoint(late);
            let link = self.objects.links()[middle];
            let time = first_time(&self.archive, link.log, link.object).await;
            match time.map_err(|error| (link, error))? <= Some(at) {
                true => early = middle + 1,
                false => late = middle,
            }
        }
        let Some(link) = self.objects.links()[..early].last() else {
            return Ok((Mark::NONE, None));
        };
        let verified =
            self.archive.read(link.log, link.object).await.map_err(|error| (*link, error))?;
        let mut early = link.object.first.0;
        let mut late = link.last.0 + 1;
        while early + 1 < late {
            let middle = early.midpoint(late);
            match verified.time(TransactionId(middle)) <= Some(at) {
                true => early = middle,
                false => late = middle,
            }
        }
        Ok((TransactionId(early).mark(), verified.time(TransactionId(early))))
    }
}

/// The time of the first transaction in an object.
pub(crate) async fn first_time(
    archive: &Archive,
    log: LogName,
    object: ArchiveObject,
) -> Result<Option<WallTime>, ArchiveError> {
    let head = archive.get(log, object, Some(0..HEAD_BYTES)).await?;
    match Index::parse(log, object, &head) {
        Ok(Some(index)) => Ok(index.first_time()),
        Ok(None) => Ok(archive.read(log, object).await?.time(object.first)),
        Err(source) => Err(archive.damaged(log, object, source)),
    }
}
