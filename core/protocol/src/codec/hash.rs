//! The stable hash that derives lock ids and maps keys to partitions. Its output must never change.

/// 64 bits of FNV-1a (Fowler, Noll and Vo) over the bytes, through the finalizer of SplitMix64 (Steele,
/// Lea and Flood). The same on all machines and in all versions. Not for input that an adversary picks:
/// collisions are easy to make.
pub fn stable_hash(bytes: impl IntoIterator<Item = u8>) -> u64 {
    StableHasher::START.add(bytes).finish()
}

/// The state of a [`stable_hash`] after some bytes, for hashing many inputs that share a prefix.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StableHasher(u64);

impl StableHasher {
    pub(crate) const START: Self = Self(0xcbf2_9ce4_8422_2325);

    #[inline]
    pub(crate) fn add(self, bytes: impl IntoIterator<Item = u8>) -> Self {
        let mut hash = self.0;
        for byte in bytes {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
        Self(hash)
    }

    #[inline]
    pub(crate) fn finish(self) -> u64 {
        let mut hash = self.0;
        hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        hash ^ (hash >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_what_it_always_was() {
        let hashes = ["", "a", "account"].map(|text| stable_hash(text.bytes()));
        assert_eq!(hashes, [0xf52a_15e9_a9b5_e89b, 0x02c0_bdbf_4814_20f8, 0x1bd9_57dd_771d_6ae4]);
    }
}
