//! The deadlines of all components of a node. Only the earliest is passed to the runtime as a timer.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use waltz_protocol::id::PartitionId;
use waltz_protocol::time::Time;

/// Whose deadline it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Alarm {
    /// The connections'.
    Links,
    MetadataQuorum,
    Agent,
    Storage,
    /// When it is looked whether partitions have majorities.
    Majorities,
    /// A served partition's.
    Partition(PartitionId),
}

/// Deadlines by whose they are, and by when.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Timers {
    deadlines: BTreeMap<Alarm, Time>,
    queue: BTreeSet<(Time, Alarm)>,
    announced: Option<Time>,
}

impl Timers {
    /// Sets a deadline where there is none.
    pub(super) fn set_unless_set(&mut self, alarm: Alarm, deadline: Time) {
        if !self.deadlines.contains_key(&alarm) {
            self.set(alarm, Some(deadline));
        }
    }

    /// Sets or clears a deadline.
    pub(super) fn set(&mut self, alarm: Alarm, deadline: Option<Time>) {
        let before = match deadline {
            Some(time) => self.deadlines.insert(alarm, time),
            None => self.deadlines.remove(&alarm),
        };
        if before == deadline {
            return;
        }
        if let Some(time) = before {
            self.queue.remove(&(time, alarm));
        }
        if let Some(time) = deadline {
            self.queue.insert((time, alarm));
        }
    }

    /// Takes the next alarm that is due.
    pub(super) fn due(&mut self, now: Time) -> Option<Alarm> {
        let (time, alarm) = *self.queue.first()?;
        if time > now {
            return None;
        }
        self.queue.pop_first();
        self.deadlines.remove(&alarm);
        Some(alarm)
    }

    /// The runtime's alarm went off: it holds none now.
    pub(super) fn on_alarm(&mut self) {
        self.announced = None;
    }

    /// The time at which the runtime was asked to wake the node.
    pub(super) fn announced(&self) -> Option<Time> {
        self.announced
    }

    /// The deadline to announce, if it is not the one announced already.
    pub(super) fn announce(&mut self) -> Option<Time> {
        let next = self.queue.first().map(|(time, _)| *time);
        if next == self.announced {
            return None;
        }
        self.announced = next;
        next
    }
}
