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
        let State { slots, order } = &mut *self.state();
        if let Some((slot, is_used)) = slots.get_mut(key) {
            *is_used = true;
            return slot.clone();
        }
        for _ in 0..2 * order.len() {
            let Some(oldest) = order.pop_front_if(|_| slots.len() >= self.capacity) else { break };
            let (slot, is_used) = slots.get_mut(&oldest).expect("each queued key has a slot");
            match std::mem::take(is_used) || Arc::strong_count(slot) > 1 {
                true => order.push_back(oldest),
                false => drop(slots.remove(&oldest)),
            }
        }
        let slot = EntitySlot::default();
        slots.insert(key.to_owned(), (slot.clone(), false));
        order.push_back(key.to_owned());
        slot
    }
}
