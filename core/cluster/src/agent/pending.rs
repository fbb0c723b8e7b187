//! Tracks an agent's writes to the coordinator that are in flight, at most one per key.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use waltz_protocol::coordinator::Revision;

use crate::metadata::edit_queue::Write;
use crate::metadata::schema::Role;
use crate::metadata::{EditId, Name};

/// A request whose answer has not come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pending {
    pub(super) write: Write,
    pub(super) expected: Option<Revision>,
    /// The edits that are made by this.
    pub(super) edits: Vec<EditId>,
}

/// The requests in flight, at most one of each key.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct InFlight {
    last: u64,
    requests: BTreeMap<u64, Pending>,
    names: BTreeSet<Name>,
    /// How many the controller waits for.
    planned: usize,
}

impl InFlight {
    /// Takes a request in; its number.
    pub(super) fn add(&mut self, pending: Pending) -> u64 {
        let name = pending.write.name();
        assert!(self.names.insert(name), "only one request for {} is in flight", name.key());
        self.planned += usize::from(is_awaited(&pending.write));
        self.last += 1;
        self.requests.insert(self.last, pending);
        self.last
    }

    /// A request was answered; none if it was given up before.
    pub(super) fn end(&mut self, request: u64) -> Option<Pending> {
        let pending = self.requests.remove(&request)?;
        let name = pending.write.name();
        self.names.remove(&name);
        self.planned -= usize::from(is_awaited(&pending.write));
        Some(pending)
    }

    /// Gives all of them up; no number is used again.
    pub(super) fn clear(&mut self) {
        *self = Self { last: self.last, ..Self::default() };
    }

    /// Whether one of this key is in flight.
    pub(super) fn has(&self, name: Name) -> bool {
        self.names.contains(&name)
    }

    /// How many there are.
    pub(super) fn count(&self) -> usize {
        self.requests.len()
    }

    /// Asserts what has to hold after every step.
    pub(super) fn assert_sound(&self) {
        let names: BTreeSet<_> = self.requests.values().map(|one| one.write.name()).collect();
        assert_eq!(self.names, names, "the keys of all requests");
        let planned = self.requests.values().filter(|one| is_awaited(&one.write)).count();
        assert_eq!(self.planned, planned, "what the controller waits for");
    }

    /// Whether something that the controller waits for is not answered.
    pub(super) fn is_planning(&self) -> bool {
        self.planned > 0
    }
}

/// Whether the controller plans no further before this is answered. It also deletes all that is left of a
/// deleted log's partitions.
fn is_awaited(write: &Write) -> bool {
    match write {
        Write::Set(entry) => entry.name().has(Role::Planned),
        Write::Delete(name) => name.has(Role::Planned) || name.partition().is_some(),
        Write::Confirm(_) => false,
    }
}
