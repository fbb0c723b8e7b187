//! A Bloom filter of an import's keys. It has a fixed size, so more keys only mean more false positives.

use std::fmt;

use waltz_protocol::locks::LockId;

const BITS_PER_KEY: u64 = 4;

pub(super) struct KeyFilter(Vec<u64>);

impl KeyFilter {
    pub(super) fn new(bytes: usize) -> Self {
        Self(vec![0; bytes.div_ceil(8)])
    }

    pub(super) fn insert(&mut self, key: LockId) {
        self.bits(key).for_each(|(word, mask)| self.0[word] |= mask);
    }

    pub(super) fn may_contain(&self, key: LockId) -> bool {
        self.bits(key).all(|(word, mask)| self.0[word] & mask != 0)
    }

    /// A lock id is a well-mixed hash, so its halves serve for double hashing.
    fn bits(&self, LockId(hash): LockId) -> impl Iterator<Item = (usize, u64)> + use<> {
        let size = self.0.len() as u64 * 64;
        let step = (hash >> 32) | 1;
        (0..BITS_PER_KEY).map(move |index| {
            let bit = hash.wrapping_add(index * step) % size;
            ((bit / 64) as usize, 1 << (bit % 64))
        })
    }
}

impl fmt::Debug for KeyFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyFilter").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inserted_keys_are_always_found_and_others_rarely() {
        let mut filter = KeyFilter::new(16 << 10);
        let key = LockId::numbered("row");
        (0..10_000).for_each(|number| filter.insert(key(number)));
        assert!((0..10_000).all(|number| filter.may_contain(key(number))));
        // 13 bits for each key give 0.5% in theory.
        let wrong = (10_000..20_000).filter(|number| filter.may_contain(key(*number))).count();
        assert!(wrong < 100, "{wrong} false positives");
    }
}
