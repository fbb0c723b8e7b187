//! Maps keys to partitions.
//!
//! The hash never changes: FNV-1a over the key's bytes, then SplitMix64's finalizer, then the high half of the product
//! with the number of partitions. All instances, languages and versions therefore agree without coordination.
//!
//! Partitions can be added, but a key must stay in the partition that stores its history. [`Layouts`] therefore lists
//! every partition count (*layout*) that was ever used. The application stores the newest layout with each new key, in
//! a column or in the key itself. Existing keys keep their layout, and new keys spread over all partitions.

use thiserror::Error;
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::PartitionId;

/// Returns the partition of a key, given the number of partitions. The hash is the same in all languages and versions.
///
/// ```
/// use waltz_client::{PartitionId, partition_of};
///
/// assert_eq!(partition_of("customer/7", 16), PartitionId(9));
/// assert_eq!(partition_of(7_u64.to_le_bytes(), 16), PartitionId(10));
/// ```
///
/// # Panics
/// If there are no partitions.
pub fn partition_of(key: impl AsRef<[u8]>, partitions: u32) -> PartitionId {
    assert!(partitions > 0, "a cluster has at least one partition");
    let product = u128::from(stable_hash(key.as_ref().iter().copied())) * u128::from(partitions);
    PartitionId((product >> u64::BITS) as u32)
}

/// One version of an application's mapping from keys to partitions: an index into its [`Layouts`], counted from 0.
/// Store it with each key that is created under it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Layout(pub u16);

/// Every partition count that an application has used, oldest first, so that existing keys stay in place when
/// partitions are added. Define the list in code or configuration, identically for all instances, and only append to
/// it.
///
/// ```
/// use waltz_client::{Layout, Layouts};
///
/// // The application began with 4 partitions and has 16 now.
/// let layouts = Layouts::new([4, 16])?;
/// let born_under = Layout(0);
///
/// let old = layouts.partition(born_under, "customer/7")?;
/// assert_eq!(old, Layouts::new([4])?.partition(born_under, "customer/7")?);
/// let new = layouts.partition(layouts.newest(), "customer/70001")?;
/// assert!(old.0 < 4 && new.0 < 16);
/// # Ok::<(), waltz_client::errors::LayoutError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layouts(Vec<u32>);

/// An error in defining or using [`Layouts`], the versions of an application's mapping from keys to partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum LayoutError {
    /// There is no layout.
    #[error("an application has at least one layout")]
    Empty,
    /// There are more than 65,536 layouts.
    #[error("{0} layouts: at most 65,536 are allowed")]
    TooMany(usize),
    /// A layout does not have more partitions than the previous one.
    #[error("layout {index} has {partitions} partitions, no more than the one before it has")]
    NotGrown {
        /// The layout's index.
        index: usize,
        /// How many partitions it has.
        partitions: u32,
    },
    /// The key was created under a layout that is not in the list.
    #[error("layout {} is not known here; this program knows {known}", layout.0)]
    Unknown {
        /// The layout.
        layout: Layout,
        /// The number of known layouts.
        known: usize,
    },
}

impl Layouts {
    /// Creates layouts from partition counts, oldest first.
    ///
    /// # Errors
    /// When the list is empty, too long, or not strictly increasing.
    pub fn new(partitions: impl IntoIterator<Item = u32>) -> Result<Self, LayoutError> {
        let layouts: Vec<_> = partitions.into_iter().collect();
        let mut last = 0;
        for (index, partitions) in layouts.iter().copied().enumerate() {
            if partitions <= last {
                return Err(LayoutError::NotGrown { index, partitions });
            }
            last = partitions;
        }
        match layouts.len() {
            0 => Err(LayoutError::Empty),
            many if many > usize::from(u16::MAX) + 1 => Err(LayoutError::TooMany(many)),
            _ => Ok(Self(layouts)),
        }
    }

    /// The layout that new keys are created under.
    pub fn newest(&self) -> Layout {
        Layout((self.0.len() - 1) as u16)
    }

    /// The partition of a key that was created under this layout.
    ///
    /// # Errors
    /// When the layout is not known: the key was created by a newer program.
    pub fn partition(
        &self,
        layout: Layout,
        key: impl AsRef<[u8]>,
    ) -> Result<PartitionId, LayoutError> {
        let partitions = self.0.get(usize::from(layout.0));
        let unknown = LayoutError::Unknown { layout, known: self.0.len() };
        partitions.map(|partitions| partition_of(key, *partitions)).ok_or(unknown)
    }

    /// Returns every partition that a key may be in if its layout is unknown, without duplicates, newest layout first.
    pub fn candidates(&self, key: impl AsRef<[u8]>) -> Vec<PartitionId> {
        let mut candidates: Vec<_> = Vec::new();
        for partitions in self.0.iter().rev() {
            let partition = partition_of(&key, *partitions);
            if !candidates.contains(&partition) {
                candidates.push(partition);
            }
        }
        candidates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys() -> impl Iterator<Item = String> {
        (0..20_000).map(|n| format!("customer/{n}"))
    }

    #[test]
    fn a_key_has_the_same_partition_for_ever() {
        let keys = ["", "a", "customer/7", "customer/8", "κλειδί"];
        let partitions = keys.map(|key| partition_of(key, 1000).0);
        assert_eq!(partitions, [957, 10, 618, 263, 826]);
        assert_eq!(partition_of("anything", 1), PartitionId(0));
    }

    #[test]
    fn keys_are_spread_evenly() {
        for partitions in [2, 7, 64] {
            let mut held = vec![0_u32; partitions as usize];
            keys().for_each(|key| held[partition_of(key, partitions).0 as usize] += 1);
            let even = 20_000 / partitions;
            let is_near = |count: &u32| count.abs_diff(even) < even / 4;
            assert!(held.iter().all(is_near), "{partitions}: {held:?}");
        }
    }

    #[test]
    fn old_keys_stay_where_they_are_and_new_ones_go_everywhere() {
        let before = Layouts::new([4]).unwrap();
        let after = Layouts::new([4, 10]).unwrap();
        let old = before.newest();
        let mut used = vec![false; 10];
        for key in keys() {
            let place = before.partition(old, &key).unwrap();
            assert_eq!(after.partition(old, &key), Ok(place));
            let new = after.partition(after.newest(), &key).unwrap();
            used[new.0 as usize] = true;
            let candidates = after.candidates(&key);
            assert_eq!(candidates.first(), Some(&new));
            assert!(candidates.contains(&place) && candidates.len() <= 2);
        }
        assert_eq!(used, [true; 10]);
    }

    #[test]
    fn a_key_of_an_unknown_layout_is_refused() {
        let unknown = LayoutError::Unknown { layout: Layout(2), known: 2 };
        let layouts = Layouts::new([4, 16]).unwrap();
        assert_eq!(layouts.partition(Layout(2), "customer/7"), Err(unknown));
    }

    #[test]
    fn layouts_only_grow() {
        assert_eq!(Layouts::new([]), Err(LayoutError::Empty));
        let not_grown = |index, partitions| Err(LayoutError::NotGrown { index, partitions });
        assert_eq!(Layouts::new([0]), not_grown(0, 0));
        assert_eq!(Layouts::new([4, 4]), not_grown(1, 4));
        assert_eq!(Layouts::new([4, 16, 8]), not_grown(2, 8));
        assert_eq!(Layouts::new(1..=65_537), Err(LayoutError::TooMany(65_537)));
    }
}
