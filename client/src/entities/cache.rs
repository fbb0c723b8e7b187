//! The cache of entity states. Eviction is FIFO with a second chance for entities that were used again.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::OwnedMutexGuard;

use super::known::Known;
use super::model::Model;
use super::queue::Queue;

/// The place of an entity; empty until it is read, and after whatever went wrong with it.
type EntitySlot<M> = Arc<tokio::sync::Mutex<Option<Known<M>>>>;

/// Exclusive access to an entity's slot.
pub(super) type Taken<M> = OwnedMutexGuard<Option<Known<M>>>;

struct State<M: Model> {
    /// Each with whether it was used since it came or had its chance.
    slots: HashMap<String, (EntitySlot<M>, bool)>,
    order: VecDeque<String>,
}

pub(super) struct Cache<M: Model> {
    capacity: usize,
    state: Mutex<State<M>>,
    /// The decisions that wait for these entities.
    pub(super) queue: Arc<Queue<M>>,
}

impl<M: Model> Cache<M> {
    pub(super) fn new(capacity: usize) -> Self {
        let state = State { slots: HashMap::new(), order: VecDeque::new() };
        Self { capacity, state: Mutex::new(state), queue: Arc::new(Queue::new()) }
    }

    fn state(&self) -> MutexGuard<'_, State<M>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the keys of the cached entities.
    pub(super) fn keys(&self) -> Vec<String> {
        self.state().order.iter().cloned().collect()
    }

    /// Waits for exclusive access to an entity.
    pub(super) async fn take_slot(&self, key: &str) -> Taken<M> {
        self.slot(key).lock_owned().await
    }

    /// Returns an entity's slot. Creating a slot in a full cache evicts another.
    fn slot(&self, key: &str) -> EntitySlot<M> {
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
