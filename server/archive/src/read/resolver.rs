//! The resolver: which archive objects hold which transactions of a partition. No I/O.
//!
//! Restores, reads by nodes, uploads and verification all ask it. Objects may overlap or leave holes. After a fork they
//! are in several folders, and an object from before the fork counts only up to the fork.

use std::cmp::Reverse;

use waltz_core::id::{IdRange, Mark, TransactionId};

use crate::{ArchiveObject, LogName};

/// An object, and the last of its transactions that belong to the partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) log: LogName,
    pub(crate) object: ArchiveObject,
    pub(crate) last: TransactionId,
}

impl Link {
    pub(crate) fn ids(&self) -> IdRange {
        IdRange { first: self.object.first, last: self.last }
    }
}

/// The listed objects of one partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Resolver {
    /// The objects that lie within no other one. Each begins and ends after the one before.
    links: Vec<Link>,
    /// All objects. One that lies within another can stand in for it.
    listed: Vec<Link>,
}

impl Resolver {
    /// Resolves the objects of a single folder.
    pub(crate) fn of(log: LogName, objects: impl IntoIterator<Item = ArchiveObject>) -> Self {
        let mut resolver = Self::default();
        resolver.add(log, None, objects);
        resolver
    }

    /// Adds the objects of a folder. If the partition has forked from that folder's log, `shared` says where.
    pub(crate) fn add(
        &mut self,
        log: LogName,
        shared: Option<Mark>,
        objects: impl IntoIterator<Item = ArchiveObject>,
    ) {
        let link = |object: ArchiveObject| {
            object.last_within(shared).map(|last| Link { log, object, last })
        };
        self.listed.extend(objects.into_iter().filter_map(link));
        self.listed.sort_by_key(|link| (link.object.first, Reverse(link.last)));
        self.choose_links();
    }

    /// Returns the same listing without an object that can't be read.
    pub(crate) fn without(&self, unreadable: Link) -> Self {
        let mut others = self.clone();
        others.listed.retain(|link| *link != unreadable);
        others.choose_links();
        others
    }

    fn choose_links(&mut self) {
        self.links.clone_from(&self.listed);
        self.links.dedup_by(|next, kept| next.last <= kept.last);
    }

    /// The objects that a reader of the whole partition needs, in the order of their ids.
    pub(crate) fn links(&self) -> &[Link] {
        &self.links
    }

    /// The object that holds a transaction and reaches furthest.
    pub(crate) fn link(&self, id: TransactionId) -> Option<Link> {
        let after = self.links.partition_point(|link| link.object.first <= id);
        self.links[..after].last().copied().filter(|link| id <= link.last)
    }

    /// All objects that hold a transaction, beginning with the one that reaches furthest.
    pub(crate) fn holding(&self, id: TransactionId) -> Vec<ArchiveObject> {
        let begun = self.listed.iter().take_while(|link| link.object.first <= id);
        let mut holding: Vec<_> = begun.filter(|link| id <= link.last).collect();
        holding.sort_by_key(|link| Reverse(link.last));
        holding.into_iter().map(|link| link.object).collect()
    }

    /// The other objects of the same folder that have some of an object's ids.
    pub(crate) fn overlapping(&self, link: Link) -> Vec<ArchiveObject> {
        // An object that overlaps this one lies within a link that does.
        let earliest = self.links.partition_point(|other| other.last < link.object.first);
        let from = self.links.get(earliest).map_or(link.object.first, |other| other.object.first);
        let later = &self.listed[self.listed.partition_point(|other| other.object.first < from)..];
        let near = later.iter().take_while(|other| other.object.first <= link.last);
        near.filter(|other| {
            other.log == link.log && **other != link && other.object.overlaps(link.object)
        })
        .map(|other| other.object)
        .collect()
    }

    pub(crate) fn has(&self, id: TransactionId) -> bool {
        self.link(id).is_some()
    }

    /// The first transaction from `id` on.
    pub(crate) fn first_from(&self, id: TransactionId) -> Option<TransactionId> {
        let link = self.links.get(self.links.partition_point(|link| link.last < id))?;
        Some(link.object.first.max(id))
    }

    /// The mark before the first transaction, if there is one.
    pub(crate) fn start(&self) -> Option<Mark> {
        self.links.first().map(|link| Mark::before(link.object.first))
    }

    /// The last transaction.
    pub(crate) fn end(&self) -> Mark {
        self.links.last().map_or(Mark::NONE, |link| link.last.mark())
    }

    /// The last transaction that is not after a mark.
    pub(crate) fn last_up_to(&self, mark: Mark) -> Mark {
        let last = self.links.iter().rfind(|link| mark.includes(link.object.first));
        last.map_or(Mark::NONE, |link| link.last.mark().min(mark))
    }

    /// The end of the unbroken range that begins after `start`.
    pub(crate) fn whole_up_to(&self, mut start: Mark) -> Mark {
        while let Some(link) = self.link(start.next()) {
            start = link.last.mark();
        }
        start
    }

    /// The mark before the unbroken range that ends at `end`.
    pub(crate) fn whole_after(&self, mut end: Mark) -> Mark {
        while let Some(link) = end.id().and_then(|id| self.link(id)) {
            end = Mark::before(link.object.first);
        }
        end
    }

    /// The transactions after one mark and up to another that no object holds.
    pub(crate) fn missing(&self, after: Mark, to: Mark) -> Vec<IdRange> {
        let mut next = after.count();
        let end = to.count();
        let mut gaps = Vec::new();
        let ranges = self.links.iter().map(|link| (link.object.first.0.min(end), link.last.0 + 1));
        for (begin, beyond) in ranges.chain([(end, end)]) {
            if begin > next {
                gaps.push(IdRange { first: TransactionId(next), last: TransactionId(begin - 1) });
            }
            next = next.max(beyond);
        }
        gaps
    }
}
