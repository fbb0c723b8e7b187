//! The cache of entity states, and the queues of decisions that wait for them.
//!
//! Decisions on the same keys share a queue, which one task drains. That task has exclusive access to the entities
//! during a round. Eviction is FIFO with a second chance for entities that were used again.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{OwnedMutexGuard, oneshot};

use super::EntityError;
use super::deadline::Deadline;
use super::known::Known;
use super::model::Model;
use super::staging::Staging;

/// A queued call.
pub(super) struct Job<M: Model> {
    /// `None` only loads the entities.
    pub(super) decision: Option<M::Decision>,
    /// Takes the decision's transactions instead of the log, if a worker's job has made it.
    pub(super) staging: Option<Arc<Staging>>,
    /// Set if the call has a timeout.
    pub(super) deadline: Option<Arc<Deadline>>,
    pub(super) caller: oneshot::Sender<Result<(), EntityError>>,
}

impl<M: Model> Job<M> {
    /// Tells the caller, if it still waits, whether the decision's latest run is final.
    pub(super) fn end(self, result: Result<(), EntityError>) {
        let _ = self.caller.send(result);
    }
}

/// Decisions, in the order of their calls.
pub(super) type Jobs<M> = VecDeque<Job<M>>;

/// The place of an entity; empty until it is read, and after whatever went wrong with it.
type EntitySlot<M> = Arc<tokio::sync::Mutex<Option<Known<M>>>>;

/// Exclusive access to an entity's slot.
pub(super) type Taken<M> = OwnedMutexGuard<Option<Known<M>>>;

struct State<M: Model> {
    /// Each with whether it was used since it came or had its chance.
    slots: HashMap<String, (EntitySlot<M>, bool)>,
    order: VecDeque<String>,
    queues: HashMap<Arc<[String]>, Jobs<M>>,
}

pub(super) struct Cache<M: Model> {
    capacity: usize,
    state: Mutex<State<M>>,
}

impl<M: Model> Cache<M> {
    pub(super) fn new(capacity: usize) -> Self {
        let (slots, order, queues) = Default::default();
        Self { capacity, state: Mutex::new(State { slots, order, queues }) }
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
        let State { slots, order, .. } = &mut *self.state();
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

/// The duty to work a queue off. Dropping it before abandons the decisions that wait.
pub(super) struct Queue<M: Model> {
    cache: Arc<Cache<M>>,
    pub(super) keys: Arc<[String]>,
    /// The queue is gone, and another one may have its keys.
    is_done: bool,
}

impl<M: Model> Queue<M> {
    /// Has a decision wait. If it is the first one, somebody has to work the queue off.
    pub(super) fn join(cache: &Arc<Cache<M>>, keys: Vec<String>, job: Job<M>) -> Option<Self> {
        let queues = &mut cache.state().queues;
        if let Some(jobs) = queues.get_mut(&keys[..]) {
            jobs.push_back(job);
            return None;
        }
        let keys: Arc<[String]> = keys.into();
        queues.insert(keys.clone(), Jobs::from([job]));
        Some(Self { cache: cache.clone(), keys, is_done: false })
    }

    /// Whether decisions wait. If none does, the queue is gone.
    pub(super) fn goes_on(&mut self) -> bool {
        let queues = &mut self.cache.state().queues;
        self.is_done = queues[&self.keys].is_empty();
        if self.is_done {
            queues.remove(&self.keys);
        }
        !self.is_done
    }

    /// Locks the slots of its entities, in the order of its keys.
    pub(super) async fn take_slots(&self) -> Vec<Taken<M>> {
        // All tasks wait in the same order, so none waits for one that waits for it.
        let mut places: Vec<_> = (0..self.keys.len()).collect();
        places.sort_unstable_by_key(|place| &self.keys[*place]);
        let mut taken = Vec::with_capacity(places.len());
        for place in places {
            taken.push((place, self.cache.take_slot(&self.keys[place]).await));
        }
        taken.sort_unstable_by_key(|(place, _)| *place);
        taken.into_iter().map(|(_, slot)| slot).collect()
    }

    /// Takes all decisions that wait.
    pub(super) fn take_jobs(&self) -> Jobs<M> {
        self.cache.state().queues.get_mut(&self.keys).map(std::mem::take).unwrap_or_default()
    }

    /// Has decisions wait again, before all others.
    pub(super) fn give_back(&self, mut jobs: Jobs<M>) {
        if let Some(later) = self.cache.state().queues.get_mut(&self.keys) {
            jobs.append(later);
            *later = jobs;
        }
    }
}

impl<M: Model> Drop for Queue<M> {
    fn drop(&mut self) {
        if !self.is_done {
            let abandoned = self.cache.state().queues.remove(&self.keys);
            // Not under the lock: closures own whatever they like.
            drop(abandoned);
        }
    }
}
