//! The pieces that hold one partition's log, under all names that it has had.

use waltz_core::id::{IdRange, Mark, PartitionId, TransactionId};
use waltz_core::lineage::Lineage;
use waltz_core::time::WallTime;

use crate::audit::uncovered;
use crate::blocks::{HEAD_BYTES, Index};
use crate::error::ArchiveError;
use crate::piece::{LogName, Piece};
use crate::piece_store::PieceStore;
use crate::sound::SoundPiece;
use crate::store::Archive;

/// Hardly any piece has more records. Pieces are listed by their first ids.
const MOST_RECORDS: u64 = 1 << 20;

/// A piece, and the last of its records that are the log's: one of a former name may go on beyond the fork.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Link {
    log: LogName,
    piece: Piece,
    last: TransactionId,
}

impl Link {
    fn ids(&self) -> IdRange {
        IdRange { first: self.piece.first, last: self.last }
    }
}

/// An object that could not be read, and why.
type Unreadable = (Link, ArchiveError);

/// The pieces of a log as they were listed.
#[derive(Debug, Clone)]
pub struct Chain {
    archive: Archive,
    partition: PartitionId,
    lineage: Lineage,
    /// Each begins and ends after the one before. They may overlap, or leave holes.
    links: Vec<Link>,
    /// All listed objects, including those that lie within another one and can stand in for it.
    listed: Vec<Link>,
}

impl Chain {
    /// A chain that has listed nothing yet.
    pub(crate) fn new(archive: &Archive, partition: PartitionId, lineage: &Lineage) -> Self {
        let (partition, lineage) = (partition.within_log(), lineage.clone());
        Self { archive: archive.clone(), partition, lineage, links: Vec::new(), listed: Vec::new() }
    }

    /// The names that the log has had.
    pub fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    /// Lists the pieces anew, from the one with this record on at least.
    pub(crate) async fn list(&mut self, needed: TransactionId) -> Result<(), ArchiveError> {
        let near = TransactionId(needed.0.saturating_sub(MOST_RECORDS));
        self.list_from(near).await?;
        if near > TransactionId::FIRST && !self.has(needed) {
            self.list_from(TransactionId::FIRST).await?;
        }
        Ok(())
    }

    async fn list_from(&mut self, from: TransactionId) -> Result<(), ArchiveError> {
        let mut links = Vec::new();
        for (creation, shared) in self.lineage.names() {
            if shared.is_some_and(|shared| !shared.includes(from)) {
                continue;
            }
            let log = LogName { partition: self.partition, creation };
            for piece in self.archive.list(log, from).await? {
                links.extend(piece.last_within(shared).map(|last| Link { log, piece, last }));
            }
        }
        links.sort_by_key(|link| (link.piece.first, std::cmp::Reverse(link.last)));
        self.set_listed(links);
        Ok(())
    }

    fn set_listed(&mut self, listed: Vec<Link>) {
        self.links.clone_from(&listed);
        self.links.dedup_by(|next, kept| next.last <= kept.last);
        self.listed = listed;
    }

    /// Stops using an unreadable object, if other objects hold the `needed` transactions. Otherwise returns its
    /// error. A missing object needs a new listing instead.
    fn bypass(&mut self, (link, error): Unreadable, needed: IdRange) -> Result<(), ArchiveError> {
        let others: Vec<_> = self.listed.iter().copied().filter(|other| *other != link).collect();
        let held: Vec<_> = others.iter().map(Link::ids).collect();
        let has_copies =
            uncovered(Mark::before(needed.first), needed.last.mark(), &held).is_empty();
        if !has_copies || !error.is_of_object() || matches!(error, ArchiveError::Missing { .. }) {
            return Err(error);
        }
        tracing::warn!("{error}; its transactions are read from other objects");
        self.set_listed(others);
        Ok(())
    }

    fn link(&self, id: TransactionId) -> Option<Link> {
        let after = self.links.partition_point(|link| link.piece.first <= id);
        self.links[..after].last().copied().filter(|link| id <= link.last)
    }

    pub(crate) fn has(&self, id: TransactionId) -> bool {
        self.link(id).is_some()
    }

    /// Its last record.
    pub(crate) fn end(&self) -> Mark {
        self.links.last().map_or(Mark::NONE, |link| link.last.mark())
    }

    /// Its last record that is not after a mark.
    pub(crate) fn last_up_to(&self, mark: Mark) -> Mark {
        let last = self.links.iter().rfind(|link| mark.includes(link.piece.first));
        last.map_or(Mark::NONE, |link| link.last.mark().min(mark))
    }

    /// The mark up to which it has every record after this one.
    pub(crate) fn whole_up_to(&self, mut start: Mark) -> Mark {
        while let Some(link) = self.link(start.next()) {
            start = link.last.mark();
        }
        start
    }

    /// The mark after which it has every record up to this one.
    pub(crate) fn whole_after(&self, mut end: Mark) -> Mark {
        while let Some(link) = end.id().and_then(|id| self.link(id)) {
            end = Mark::before(link.piece.first);
        }
        end
    }

    /// Reads the piece with a record, and tells up to where that is the log's. None: the archive lacks the record.
    ///
    /// # Errors
    /// When the store can't tell, or the piece is not sound.
    pub async fn read(
        &mut self,
        id: TransactionId,
    ) -> Result<Option<(SoundPiece, Mark)>, ArchiveError> {
        match self.read_listed(id).await {
            // Nodes may have joined it with others.
            Ok(None) | Err(ArchiveError::Missing { .. }) => {
                self.list(id).await?;
                self.read_listed(id).await
            }
            read => read,
        }
    }

    async fn read_listed(
        &mut self,
        id: TransactionId,
    ) -> Result<Option<(SoundPiece, Mark)>, ArchiveError> {
        while let Some(link) = self.link(id) {
            match self.archive.read(link.log, link.piece).await {
                Ok(piece) => return Ok(Some((piece, link.last.mark()))),
                Err(error) => self.bypass((link, error), IdRange { first: id, last: id })?,
            }
        }
        Ok(None)
    }

    /// Its last record that is not after a moment, and when that was committed. Records without a time are before
    /// every moment.
    pub(crate) async fn last_by(
        &mut self,
        moment: WallTime,
    ) -> Result<(Mark, Option<WallTime>), ArchiveError> {
        match self.search(moment).await {
            Err(ArchiveError::Missing { .. }) => {
                self.list_from(TransactionId::FIRST).await?;
                self.search(moment).await
            }
            found => found,
        }
    }

    async fn search(&mut self, time: WallTime) -> Result<(Mark, Option<WallTime>), ArchiveError> {
        loop {
            match self.bisect(time).await {
                Ok(found) => return Ok(found),
                Err((link, error)) => self.bypass((link, error), link.ids())?,
            }
        }
    }

    async fn bisect(&self, moment: WallTime) -> Result<(Mark, Option<WallTime>), Unreadable> {
        let (mut early, mut late) = (0, self.links.len());
        while early < late {
            let middle = early.midpoint(late);
            let link = self.links[middle];
            match self.first_time(link).await.map_err(|error| (link, error))? <= Some(moment) {
                true => early = middle + 1,
                false => late = middle,
            }
        }
        let Some(link) = self.links[..early].last() else { return Ok((Mark::NONE, None)) };
        let sound =
            self.archive.read(link.log, link.piece).await.map_err(|error| (*link, error))?;
        let (mut early, mut late) = (link.piece.first.0, link.last.0 + 1);
        while early + 1 < late {
            let middle = early.midpoint(late);
            match sound.time(TransactionId(middle)) <= Some(moment) {
                true => early = middle,
                false => late = middle,
            }
        }
        Ok((TransactionId(early).mark(), sound.time(TransactionId(early))))
    }

    async fn first_time(&self, link: Link) -> Result<Option<WallTime>, ArchiveError> {
        let Link { log, piece, .. } = link;
        let head = self.archive.get(log, piece, Some(0..HEAD_BYTES)).await?;
        match Index::parse(log, piece, &head) {
            Ok(Some(index)) => Ok(index.first_time()),
            Ok(None) => Ok(self.archive.read(log, piece).await?.time(piece.first)),
            Err(source) => Err(self.archive.damaged(log, piece, source)),
        }
    }
}
