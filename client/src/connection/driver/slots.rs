//! A map keyed by call id. Calls complete roughly in id order, so most entries are stored in a deque and found by
//! index. Stragglers move to a hash map.

use std::collections::{HashMap, VecDeque};

use waltz_core_client::CallId;

/// Entries are not evicted to `stragglers` while the deque is shorter than this.
const SHORT: usize = 1024;

/// Values by call.
#[derive(Debug)]
pub(super) struct Slots<T> {
    /// The call id at the front of `row`. It only grows.
    first: u64,
    row: VecDeque<Option<T>>,
    /// The number of occupied entries in `row`.
    taken: usize,
    /// Entries with ids below `first`: calls that outlasted many later calls, or arrived after them.
    stragglers: HashMap<CallId, T>,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self { first: 0, row: VecDeque::new(), taken: 0, stragglers: HashMap::new() }
    }
}

impl<T> Slots<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.taken == 0 && self.stragglers.is_empty()
    }

    #[inline]
    pub(super) fn insert(&mut self, call: CallId, value: T) {
        if self.row.is_empty() {
            self.first = self.first.max(call.0);
        }
        let Some(place) = call.0.checked_sub(self.first) else {
            self.stragglers.insert(call, value);
            return;
        };
        // Leave gaps for calls that have a lower id and have not arrived yet.
        while (self.row.len() as u64) < place {
            self.row.push_back(None);
        }
        match self.row.get_mut(place as usize) {
            Some(free) => assert!(free.replace(value).is_none(), "{call:?} comes once"),
            None => self.row.push_back(Some(value)),
        }
        self.taken += 1;
        while self.row.len() > SHORT.max(4 * self.taken) {
            self.leave_behind();
        }
    }

    pub(super) fn get_mut(&mut self, call: CallId) -> Option<&mut T> {
        match self.place(call) {
            Some(place) => self.row.get_mut(place)?.as_mut(),
            None => self.stragglers.get_mut(&call),
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, call: CallId) -> Option<T> {
        let Some(place) = self.place(call) else { return self.stragglers.remove(&call) };
        let value = self.row.get_mut(place)?.take()?;
        self.taken -= 1;
        while self.row.front().is_some_and(Option::is_none) {
            self.row.pop_front();
            self.first += 1;
        }
        Some(value)
    }

    fn place(&self, call: CallId) -> Option<usize> {
        call.0.checked_sub(self.first).map(|place| place as usize)
    }

    /// Pops the front of `row`, and moves its value, if any, to `stragglers`.
    fn leave_behind(&mut self) {
        if let Some(Some(value)) = self.row.pop_front() {
            self.stragglers.insert(CallId(self.first), value);
            self.taken -= 1;
        }
        self.first += 1;
    }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::time::Random;

    use super::*;

    #[test]
    fn values_are_found_in_whatever_order_they_come_and_go() {
        let mut slots = Slots::default();
        for call in [5, 4, 9, 7] {
            slots.insert(CallId(call), call);
        }
        assert_eq!(slots.get_mut(CallId(8)), None);
        assert_eq!(slots.get_mut(CallId(9)), Some(&mut 9));
        for call in [9, 4, 5, 7] {
            assert_eq!(slots.remove(CallId(call)), Some(call));
            assert_eq!(slots.remove(CallId(call)), None);
        }
        assert!(slots.is_empty());
    }

    /// Threads number their calls and send them later, so that any order is possible.
    #[test]
    fn none_is_lost_whoever_comes_late() {
        for seed in 0..2000 {
            let mut random = Random::new(seed);
            let mut below = |bound: usize| (random.bits() % bound as u64) as usize;
            let mut slots = Slots::default();
            let mut numbered = Vec::new();
            let mut there = Vec::new();
            for next in 0..60 {
                numbered.push(next);
                while numbered.len() > below(6) {
                    let call = numbered.swap_remove(below(numbered.len()));
                    slots.insert(CallId(call), call);
                    there.push(call);
                }
                while there.len() > below(6) {
                    let call = there.swap_remove(below(there.len()));
                    assert_eq!(slots.get_mut(CallId(call)).copied(), Some(call), "seed {seed}");
                    assert_eq!(slots.remove(CallId(call)), Some(call), "seed {seed}");
                }
            }
            assert_eq!(slots.is_empty(), there.is_empty());
        }
    }

    #[test]
    fn one_that_lasts_does_not_keep_the_places_of_all_after_it() {
        let mut slots = Slots::default();
        slots.insert(CallId(0), 0);
        for call in 1..100_000 {
            slots.insert(CallId(call), call);
            assert_eq!(slots.remove(CallId(call)), Some(call));
        }
        assert!(slots.row.len() <= SHORT, "{} places", slots.row.len());
        assert_eq!(slots.get_mut(CallId(0)), Some(&mut 0));
        assert_eq!(slots.remove(CallId(0)), Some(0));
        assert!(slots.is_empty());
    }
}
