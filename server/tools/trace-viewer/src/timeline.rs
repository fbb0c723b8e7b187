//! A finished trace, and its text output.

use std::collections::BTreeMap;

use waltz_core::id::{ReqId, TransactionId};

use crate::event::Event;
use crate::states::States;

/// A whole run: its hosts, its events, and how far every log was.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timeline {
    pub(crate) hosts: Vec<String>,
    pub(crate) events: Vec<Event>,
    pub(crate) states: States,
    /// The transactions that attempts became.
    pub(crate) became: BTreeMap<ReqId, TransactionId>,
}

impl Timeline {
    /// All events, in order.
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// What led to an event: its cause, the cause of that, and so on.
    pub fn causes(&self, event: usize) -> impl Iterator<Item = usize> + '_ {
        std::iter::successors(self.events[event].cause, |event| self.events[*event].cause)
    }
}
