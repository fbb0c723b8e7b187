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
    /// Remembers `last`, the last uncommitted id of a client whose mount ends.
    pub(super) fn leave(&mut self, client: ClientId, last: Mark) {
        self.last.insert(client, last);
        self.clients.insert(last, client);
    }

    /// Removes and returns the last uncommitted id of a client that mounts again, or `Mark::NONE`.
    pub(super) fn take(&mut self, client: ClientId) -> Mark {
        let last = self.last.remove(&client);
        last.inspect(|last| _ = self.clients.remove(last)).unwrap_or(Mark::NONE)
    }

    /// Drops the entries that are committed up to `mark`.
    pub(super) fn committed(&mut self, mark: Mark) {
        while let Some(entry) = self.clients.first_entry().filter(|entry| *entry.key() <= mark) {
            self.last.remove(&entry.remove());
        }
    }

    /// Asserts that the two maps mirror each other, and contain only uncommitted ids of clients that are not mounted.
    ///
    /// # Panics
    /// When an invariant is violated.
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
