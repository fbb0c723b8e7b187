//! Keeps contexts that share an order key in the order in which they were submitted.
//!
//! Contexts execute concurrently and may finish in any order. The machine appends a transaction when it gets the
//! result of the execution, so a result is held here until all earlier contexts with the same key and partition have
//! executed once or have ended. Only first executions are ordered.

use std::collections::{BTreeSet, HashMap, VecDeque};

use waltz_core_client::{CallId, ClientInput, Executed};
use waltz_protocol::id::PartitionId;

/// A partition and an order key.
type Key = (PartitionId, u64);

#[derive(Default)]
pub(super) struct SubmitOrder {
    /// The ordered contexts whose first result is not released yet, with that result once it is there.
    contexts: HashMap<CallId, (Key, Option<ClientInput>)>,
    /// The same contexts by key. The calls of one thread have ascending numbers.
    queues: BTreeSet<(Key, CallId)>,
    released: VecDeque<ClientInput>,
}

impl SubmitOrder {
    pub(super) fn submitted(&mut self, call: CallId, key: Key) {
        self.contexts.insert(call, (key, None));
        self.queues.insert((key, call));
    }

    /// Takes the result of any execution. [`Self::next`] returns it when its turn has come.
    pub(super) fn executed(&mut self, call: CallId, partition: PartitionId, result: Executed) {
        let appends = matches!(result, Executed::Append { .. });
        let input = ClientInput::Executed { call, partition, result };
        match self.contexts.get_mut(&call) {
            Some((key, held)) if appends => {
                let key = *key;
                *held = Some(input);
                self.release(key);
            }
            _ => {
                self.released.push_back(input);
                self.remove(call);
            }
        }
    }

    /// Lets later contexts pass one that has ended or appends nothing.
    pub(super) fn remove(&mut self, call: CallId) {
        if let Some((key, _)) = self.contexts.remove(&call) {
            self.queues.remove(&(key, call));
            self.release(key);
        }
    }

    pub(super) fn has_next(&self) -> bool {
        !self.released.is_empty()
    }

    /// The next result for the machine.
    pub(super) fn next(&mut self) -> Option<ClientInput> {
        self.released.pop_front()
    }

    fn release(&mut self, key: Key) {
        while let Some(&(first_key, call)) = self.queues.range((key, CallId(0))..).next()
            && first_key == key
            && let Some(input) = self.contexts.get_mut(&call).and_then(|(_, held)| held.take())
        {
            self.contexts.remove(&call);
            self.queues.remove(&(key, call));
            self.released.push_back(input);
        }
    }
}
