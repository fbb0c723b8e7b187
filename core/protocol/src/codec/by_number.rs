//! A hash map with a fixed hash function, which deterministic code may use.

use std::hash::{BuildHasherDefault, Hasher};

/// A map for keys that are numbers. It must never be iterated, so that its order has no effect.
#[allow(clippy::disallowed_types, reason = "it is hashed the same everywhere, and never gone over")]
pub type ByNumber<K, V> = std::collections::HashMap<K, V, BuildHasherDefault<Spread>>;

/// Spreads a number over all bits, the same on every machine.
#[derive(Debug, Clone, Copy, Default)]
pub struct Spread(u64);

impl Hasher for Spread {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u64(&mut self, number: u64) {
        // Fibonacci hashing (Knuth, The Art of Computer Programming, volume 3, section 6.4), with the
        // upper half of the product in the lower bits, too.
        let product = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = product ^ (product >> 32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
