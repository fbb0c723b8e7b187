//! A second client, without callbacks, for the entities of a client that has a read model.
//!
//! A client sees a transaction, and completes its own appends, only once its callbacks have applied them. Entities must
//! not wait for their read model: it is slower, and a change that stalls it can only be repaired through them. So they
//! read and append through a companion, which starts at its first use, mounts the same partitions and closes with its
//! owner.
//!
//! A client that does not mount partition 0 gets another companion, which appends layouts and places there.

use std::sync::{Mutex, MutexGuard, PoisonError};

use waltz_core_client::Partitions;

use crate::connection::client::Client;

#[derive(Debug, Default)]
pub(crate) struct EntityClient(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The owner's partitions, if it has changed them since it connected.
    partitions: Option<Partitions>,
    companion: Option<Client>,
    first_partition: Option<Client>,
}

impl EntityClient {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the owner's new partitions. Returns the companion if it is running, which has to mount them too.
    pub(crate) fn follow(&self, partitions: &Partitions) -> Option<Client> {
        let mut state = self.state();
        state.partitions = Some(partitions.clone());
        state.companion.clone()
    }

    pub(crate) fn close(&self) {
        let companions = {
            let state = self.state();
            [state.companion.clone(), state.first_partition.clone()]
        };
        for companion in companions.into_iter().flatten() {
            drop(companion.close());
        }
    }
}

#[cfg(feature = "json")]
impl Client {
    /// Returns the client through which entities read and append.
    pub(crate) fn for_entities(&self) -> Self {
        if self.shared.read_model_kinds().is_empty() {
            return self.clone();
        }
        let State { partitions, companion, .. } = &mut *self.shared.entity_client.state();
        let id = waltz_protocol::id::ClientId(!self.id.0);
        let scope = super::driver::CompanionScope::Entities(partitions.clone());
        companion.get_or_insert_with(|| self.companion(id, scope)).clone()
    }

    /// Returns a client that mounts only partition 0.
    pub(crate) fn for_first_partition(&self) -> Self {
        let id = waltz_protocol::id::ClientId(!self.id.0 ^ 1);
        let partitions = Partitions::from_iter([waltz_protocol::id::PartitionId(0)]);
        let scope = super::driver::CompanionScope::Entities(Some(partitions));
        let mut state = self.shared.entity_client.state();
        state.first_partition.get_or_insert_with(|| self.companion(id, scope)).clone()
    }
}
