//! Remembers the last transaction id assigned to each client whose mount has closed, until that id is committed. The
//! client's next mount waits for that id before it becomes ready, but not for other clients' appends.
//!
//! Each entry refers to a different uncommitted record, so the number of records in flight bounds this list.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{ClientId, Mark};

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Unsettled {
    last: BTreeMap<ClientId, Mark>,
    clients: BTreeMap<Mark, ClientId>,
}

impl Unsettled {
    /// A client's mount ends with this id on its way.
    pub(super) fn leave(&mut self, client: ClientId, last: Mark) {
        self.last.insert(client, last);
        self.clients.insert(last, client);
    }

    /// A client mounts again: the last of its ids, if that is on its way.
    pub(super) fn take(&mut self, client: ClientId) -> Mark {
        let last = self.last.remove(&client);
        last.inspect(|last| _ = self.clients.remove(last)).unwrap_or(Mark::NONE)
    }

    /// Everything up to here is committed.
    pub(super) fn committed(&mut self, mark: Mark) {
        while let Some(entry) = self.clients.first_entry().filter(|entry| *entry.key() <= mark) {
            self.last.remove(&entry.remove());
        }
    }

    /// Asserts that both maps say the same, of ids that are not committed.
    ///
    /// # Panics
    /// When they don't.
    pub(super) fn assert_sound(&self, committed: Mark, is_mounted: impl Fn(ClientId) -> bool) {
        let turned: BTreeMap<_, _> =
            self.last.iter().map(|(client, last)| (*last, *client)).collect();
        assert_eq!(turned, self.clients, "last ids of clients");
        for (last, client) in &self.clients {
            assert!(*last > committed, "{last} is committed");
            assert!(!is_mounted(*client), "{client} is mounted");
        }
    }
}
