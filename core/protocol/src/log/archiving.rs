//! Plans the archiving of a partition: where to resume, which archive objects to compact, and which to delete.
//!
//! Each archive object contains records with consecutive ids. Writers are not fenced: a replaced server may still
//! write, and an object store may execute a request long after reporting it as failed. So objects may overlap, and each
//! writer acts on a listing that may be stale.
//!
//! ```text
//!  100 ───── 150 │ 151 ─────── 200         one server wrote these,
//!  100 ────────── 170                      and its predecessor this one
//!  100 ─────────────────────── 200         merged; it contains the other three, so they are deleted
//! ```
//!
//! Invariant: an object is deleted only if a single longer object contains it. So the longest object around a record
//! survives concurrent deletions. Deleting an object that two others cover together would be unsafe, because another
//! writer may delete one of those two while relying on this one.

use std::cmp::Reverse;

use crate::id::{IdRange, Mark};
use crate::planted::Planted;
use crate::planted::ProtocolBug;

/// The system consumer whose mark says how much of a partition's log the nodes have archived.
pub const ARCHIVE_HOLD: &str = "__waltz.archive";

/// The name under which 0.1.1 stored [`ARCHIVE_HOLD`]. Listings use it too, unless an application does.
pub const ARCHIVE_CONSUMER: &str = "archive";

/// Two overlapping objects stay apart if their records have more bytes than this. Readers refuse much larger objects.
pub const MAX_MERGED_BYTES: u64 = 96 << 20;

/// The size thresholds for writing and compacting archive objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectSizes {
    /// An object is closed once its records reach this size. Compaction merges small objects up to this size.
    pub bytes: u64,
    /// The minimum number of small objects that compaction merges.
    pub joined: usize,
}

/// The archive objects of one log, as listed by the object store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// Those that lie within no other one, ascending by both ends.
    needed: Vec<IdRange>,
    /// The others, each with a needed one that it lies within.
    spare: Vec<(IdRange, IdRange)>,
    planted: Planted,
}

impl Listing {
    /// Classifies the listed objects as needed or redundant.
    pub fn new(objects: impl IntoIterator<Item = IdRange>, planted: Planted) -> Self {
        let mut objects: Vec<_> = objects.into_iter().collect();
        objects.sort_unstable_by_key(|object| (object.first, Reverse(object.last)));
        objects.dedup();
        let mut needed = Vec::<IdRange>::new();
        let mut spare = Vec::new();
        for object in objects {
            match needed.last() {
                Some(around) if object.last <= around.last => spare.push((object, *around)),
                _ => needed.push(object),
            }
        }
        Self { needed, spare, planted }
    }

    /// The objects that no other object contains, in ascending order.
    pub fn needed(&self) -> &[IdRange] {
        &self.needed
    }

    /// The redundant objects, each paired with an object that contains it and must be verified before the deletion.
    pub fn spare(&self) -> &[(IdRange, IdRange)] {
        match self.planted.has(ProtocolBug::KeepDoubles) {
            true => &[],
            false => &self.spare,
        }
    }

    /// The object that continues the archive after a mark, if it exists.
    pub fn after(&self, archived: Mark) -> Option<IdRange> {
        let next = archived.next();
        let begun = &self.needed[..self.needed.partition_point(|object| object.first <= next)];
        begun.last().copied().filter(|object| object.last >= next)
    }

    /// Returns the adjacent objects to merge now. `newest` lists the sizes of the last needed objects, newest first;
    /// older objects are left alone.
    ///
    /// An overlapping pair has priority. Small objects are merged if the first has at most half of their total size, so
    /// a record is rewritten only when its object doubles.
    pub fn to_join(&self, newest: &[u64], sizes: ObjectSizes) -> &[IdRange] {
        let known = &self.needed[self.needed.len() - newest.len()..];
        let pairs = known.windows(2).rev().zip(newest.windows(2));
        let mut overlapping = pairs.filter(|(pair, _)| pair[1].first <= pair[0].last);
        if let Some((pair, _)) = overlapping.find(|(_, two)| two[0] + two[1] <= MAX_MERGED_BYTES) {
            return pair;
        }
        let mut joined = 0;
        let mut total = 0;
        for (count, bytes) in (1..).zip(newest) {
            let objects = &known[known.len() - count..];
            let has_hole = objects.get(1).is_some_and(|next| next.first > objects[0].last.next());
            total += bytes;
            if has_hole || total > sizes.bytes {
                break;
            }
            if count >= sizes.joined && 2 * bytes <= total {
                joined = count;
            }
        }
        &known[known.len() - joined..]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::id::TransactionId;

    fn ids((first, last): (u64, u64)) -> IdRange {
        IdRange { first: TransactionId(first), last: TransactionId(last) }
    }

    fn listing(objects: impl IntoIterator<Item = (u64, u64)>) -> Listing {
        Listing::new(objects.into_iter().map(ids), Planted::NONE)
    }

    fn covered<'a>(objects: impl IntoIterator<Item = &'a (u64, u64)>) -> BTreeSet<u64> {
        objects.into_iter().flat_map(|(first, last)| *first..=*last).collect()
    }

    /// Joins and removes until nothing is left to do; a record takes a byte. How many bytes that has written.
    fn compact(objects: &mut BTreeSet<(u64, u64)>, sizes: ObjectSizes) -> u64 {
        let mut written = 0;
        loop {
            let listed = listing(objects.iter().copied());
            *objects = listed.needed().iter().map(|one| (one.first.0, one.last.0)).collect();
            let newest: Vec<_> =
                objects.iter().rev().map(|(first, last)| last - first + 1).collect();
            let [first, .., last] = listed.to_join(&newest, sizes) else { return written };
            objects.insert((first.first.0, last.last.0));
            written += last.last.0 - first.first.0 + 1;
        }
    }

    #[test]
    fn the_archive_continues_with_the_object_that_reaches_furthest_and_skips_no_gap() {
        let listed = listing([(0, 9), (10, 14), (10, 19), (18, 24), (30, 39)]);
        let after = |count| listed.after(Mark::before(TransactionId(count)));
        let expected = [Some((0, 9)), Some((10, 19)), Some((18, 24)), None, Some((30, 39)), None];
        assert_eq!([0, 10, 20, 25, 30, 40].map(after), expected.map(|object| object.map(ids)));
    }

    #[test]
    fn a_year_of_an_object_a_minute_leaves_few_objects_and_writes_each_record_a_few_times() {
        let sizes = ObjectSizes { bytes: 1 << 17, joined: 16 };
        let minutes = 365 * 24 * 60;
        let mut objects = BTreeSet::new();
        let mut written = 0;
        let mut most = 0;
        for id in 0..minutes {
            objects.insert((id, id));
            written += compact(&mut objects, sizes);
            most = most.max(objects.len());
        }
        assert!(most <= 40 && written <= 8 * minutes, "{most} objects, {written} bytes");
    }

    #[test]
    fn overlapping_objects_are_merged_whenever_readers_accept_the_result() {
        let listed = listing([(68, 106), (92, 107)]);
        let sizes = ObjectSizes { bytes: 4 << 10, joined: 3 };
        assert_eq!(listed.to_join(&[8744, 7889], sizes), listed.needed());
        assert_eq!(listed.to_join(&[8744, MAX_MERGED_BYTES], sizes), []);
    }

    fn objects() -> impl Strategy<Value = Vec<(u64, u64)>> {
        vec((0..30_u64, 0..12_u64).prop_map(|(first, more)| (first, first + more)), 0..12)
    }

    proptest! {
        #[test]
        fn writers_that_each_see_some_objects_lose_no_record(
            all in objects(),
            seen in vec(any::<u16>(), 1..4),
        ) {
            let mut left: BTreeSet<_> = all.iter().copied().collect();
            for bits in seen {
                let sees = (0..).zip(&all).filter(|(index, _)| bits >> index & 1 == 1);
                for (spare, _) in listing(sees.map(|(_, object)| *object)).spare() {
                    left.remove(&(spare.first.0, spare.last.0));
                }
            }
            prop_assert_eq!(covered(&left), covered(&all));
        }

        #[test]
        fn in_the_end_each_record_is_there_once(all in objects(), joined in 2..5_usize) {
            let mut left = all.iter().copied().collect();
            compact(&mut left, ObjectSizes { bytes: 30, joined });
            prop_assert_eq!(covered(&left), covered(&all));
            let stored: u64 = left.iter().map(|(first, last)| last - first + 1).sum();
            prop_assert_eq!(stored, covered(&all).len() as u64);
        }
    }
}
