//! A map from each lock to its newest change. It uses open addressing with linear probing, and deletions move later
//! entries back instead of leaving tombstones (Knuth, The Art of Computer Programming, volume 3, section 6.4, algorithm
//! R).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::Mark;
use waltz_protocol::locks::LockId;

/// A slot of the hash table. It is free if its mark is [`Mark::NONE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Slot {
    lock: LockId,
    changed: Mark,
}

const FREE: Slot = Slot { lock: LockId(0), changed: Mark::NONE };
const FIRST_SLOTS: usize = 64;

/// Maps each lock to its newest change. At most two thirds of the slots are occupied. The table grows by doubling and
/// never shrinks, because the lock window bounds its size. It allocates nothing before the first lock.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Newest {
    /// The length is a power of two, or 0 before the first lock.
    slots: Vec<Slot>,
    taken: usize,
}

impl Newest {
    /// The newest change of `lock`; none if there is none.
    pub(super) fn find(&self, lock: LockId) -> Mark {
        match self.slots.is_empty() {
            true => Mark::NONE,
            false => self.slots[self.slot_of(lock)].changed,
        }
    }

    /// Makes `changed` the newest change of `lock`, and returns the previous change.
    pub(super) fn set(&mut self, lock: LockId, changed: Mark) -> Mark {
        assert_ne!(changed, Mark::NONE, "a free slot has no change");
        if self.slots.is_empty() {
            self.slots = vec![FREE; FIRST_SLOTS];
        }
        let slot = self.slot_of(lock);
        let former = std::mem::replace(&mut self.slots[slot], Slot { lock, changed }).changed;
        if former == Mark::NONE {
            self.taken += 1;
            if self.taken * 3 > self.slots.len() * 2 {
                self.grow();
            }
        }
        former
    }

    /// Forgets `lock` if `changed` is its newest change.
    pub(super) fn remove_if(&mut self, lock: LockId, changed: Mark) {
        if self.slots.is_empty() {
            return;
        }
        let mut free = self.slot_of(lock);
        if self.slots[free].changed != changed {
            return;
        }
        self.slots[free] = FREE;
        self.taken -= 1;
        let mut next = self.after(free);
        while self.slots[next].changed != Mark::NONE {
            // An entry may move back to the free slot, unless that slot precedes the start of its probe sequence.
            let home = self.home_of(self.slots[next].lock);
            if self.distance(home, next) >= self.distance(free, next) {
                self.slots.swap(free, next);
                free = next;
            }
            next = self.after(next);
        }
    }

    /// Asserts that the map has exactly these locks, each with its newest change, and enough free slots.
    pub(super) fn assert_sound(&self, expected: &BTreeMap<LockId, Mark>) {
        assert!(self.taken * 3 <= self.slots.len() * 2, "a third of the slots is free");
        assert_eq!(self.taken, expected.len(), "it has the locks of the window alone");
        for (lock, changed) in expected {
            assert_eq!(self.find(*lock), *changed, "the newest change of {lock:?}");
        }
    }

    /// Where `lock` is, or else the free slot where it belongs.
    fn slot_of(&self, lock: LockId) -> usize {
        let mut slot = self.home_of(lock);
        while self.slots[slot].changed != Mark::NONE && self.slots[slot].lock != lock {
            slot = self.after(slot);
        }
        slot
    }

    /// Where the probing for `lock` begins. Lock ids should be well mixed, but clients make them:
    /// a multiplication by 2^64 divided by the golden ratio spreads plain numbers too.
    fn home_of(&self, lock: LockId) -> usize {
        let spread = lock.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (spread >> (u64::BITS - self.slots.len().trailing_zeros())) as usize
    }

    fn after(&self, slot: usize) -> usize {
        (slot + 1) & (self.slots.len() - 1)
    }

    fn distance(&self, from: usize, to: usize) -> usize {
        to.wrapping_sub(from) & (self.slots.len() - 1)
    }

    fn grow(&mut self) {
        let larger = vec![FREE; self.slots.len() * 2];
        let slots = std::mem::replace(&mut self.slots, larger);
        for entry in slots.into_iter().filter(|slot| slot.changed != Mark::NONE) {
            let slot = self.slot_of(entry.lock);
            self.slots[slot] = entry;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use waltz_protocol::id::TransactionId;

    use super::*;

    fn mark(n: u64) -> Mark {
        TransactionId(n).mark()
    }

    #[test]
    fn removing_an_older_change_keeps_the_newer_change() {
        let mut newest = Newest::default();
        newest.set(LockId(7), mark(1));
        newest.set(LockId(7), mark(2));
        newest.remove_if(LockId(7), mark(1));
        assert_eq!(newest.find(LockId(7)), mark(2));
        newest.remove_if(LockId(7), mark(2));
        assert_eq!(newest.find(LockId(7)), Mark::NONE);
    }

    #[test]
    fn growing_keeps_every_lock() {
        let mut newest = Newest::default();
        for n in 0..10_000 {
            newest.set(LockId(n), mark(n));
        }
        newest.assert_sound(&(0..10_000).map(|n| (LockId(n), mark(n))).collect());
    }

    proptest! {
        /// Few locks in few slots, so that chains of neighbours form and wrap around.
        #[test]
        fn acts_like_a_map(steps in prop::collection::vec((any::<bool>(), 0u64..60), 1..400)) {
            let mut newest = Newest::default();
            let mut model = BTreeMap::new();
            for (n, (set, lock)) in steps.into_iter().enumerate() {
                // Multiplying by the inverse of the hash multiplier makes the locks collide at the table's end.
                let lock = LockId((u64::MAX - lock).wrapping_mul(0xf1de_83e1_9937_733d));
                if set {
                    newest.set(lock, mark(n as u64));
                    model.insert(lock, mark(n as u64));
                } else if let Some(changed) = model.remove(&lock) {
                    newest.remove_if(lock, changed);
                }
                newest.assert_sound(&model);
            }
        }
    }
}
