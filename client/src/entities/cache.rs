//! The cache of entity states. Eviction is FIFO with a second chance for entities that were used again.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::OwnedMutexGuard;

use super::known::Known;
use crate::connection::client::Client;

/// The place of an entity; empty until it is read, and after whatever went wrong with it.
type EntitySlot = Arc<tokio::sync::Mutex<Option<Known>>>;

/// Exclusive access to an entity's slot.
pub(super) type Taken = OwnedMutexGuard<Option<Known>>;

struct State {
    /// Each with whether it was used since it came or had its chance.
    slots: HashMap<String, (EntitySlot, bool)>,
    order: VecDeque<String>,
}

/// An eviction gives up after so many entities that are in use. The cache then exceeds its capacity for a while.
const MOST_IN_USE: usize = 8;

impl State {
    /// Makes room for one entity. Returns how many it has examined, which is constant on average.
    fn evict(&mut self, capacity: usize) -> usize {
        let Self { slots, order } = self;
        let (mut examined, mut in_use) = (0, 0);
        while in_use < MOST_IN_USE
            && let Some(oldest) = order.pop_front_if(|_| slots.len() >= capacity)
        {
            let (slot, is_used) = slots.get_mut(&oldest).expect("each queued key has a slot");
            let is_in_use = Arc::strong_count(slot) > 1;
            examined += 1;
            in_use += usize::from(is_in_use);
            match std::mem::take(is_used) || is_in_use {
                true => order.push_back(oldest),
                false => drop(slots.remove(&oldest)),
            }
        }
        examined
    }
}

/// Numbers the caches of one client.
#[derive(Default)]
struct Caches(AtomicU64);

pub(super) struct Cache {
    capacity: usize,
    /// Tells the caches of a client apart.
    pub(super) number: u64,
    state: Mutex<State>,
}

impl Cache {
    pub(super) fn new(client: &Client, capacity: usize) -> Self {
        let number = client.shared.extensions.get::<Caches>().0.fetch_add(1, Ordering::Relaxed);
        let state = State { slots: HashMap::new(), order: VecDeque::new() };
        Self { capacity, number, state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the keys of the cached entities.
    pub(super) fn keys(&self) -> Vec<String> {
        self.state().order.iter().cloned().collect()
    }

    /// Waits for exclusive access to an entity.
    pub(super) async fn take_slot(&self, key: &str) -> Taken {
        self.slot(key).lock_owned().await
    }

    /// Returns an entity's slot. Creating a slot in a full cache evicts another.
    fn slot(&self, key: &str) -> EntitySlot {
        let state = &mut *self.state();
        if let Some((slot, is_used)) = state.slots.get_mut(key) {
            *is_used = true;
            return slot.clone();
        }
        state.evict(self.capacity);
        let State { slots, order } = state;
        let slot = EntitySlot::default();
        slots.insert(key.to_owned(), (slot.clone(), false));
        order.push_back(key.to_owned());
        slot
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_eviction_examines_few_entities_however_many_are_in_use() {
        let state = State { slots: HashMap::new(), order: VecDeque::new() };
        let cache = Cache { capacity: 100, number: 0, state: Mutex::new(state) };
        let in_use = Vec::from_iter((0..300).map(|key| cache.slot(&key.to_string())));
        let examined = cache.state().evict(100);
        assert_eq!((examined, cache.keys().len()), (MOST_IN_USE, 300));
        drop(in_use);
        cache.slot("new");
        assert_eq!(cache.keys().len(), 100);
    }
}
