//! The lines in which calls wait for their entities.
//!
//! Each lock has a line, in call order. A call that is first in all of its lines starts a round. That round then gathers
//! each call that is first in one of its lines, unless the call waits for another round in another line:
//!
//! ```text
//!   a: 1 2 4       1 starts a round, and gathers 2 and 4.
//!   b: 1           3 shares no entity with them, and starts a round of its own.
//!   c: 2 5         5 waits for both rounds.
//!   d: 3 5
//! ```
//!
//! So no two rounds share a lock, and unrelated calls never share a conflict. All lines have the same order, so calls
//! can't wait for each other in a cycle. Jobs can, because they keep lines between their calls, until a lease has passed.

use std::collections::BTreeSet;

use waltz_protocol::codec::by_number::ByNumber;
use waltz_protocol::locks::LockId;

use crate::io::{Call, CallId, JobId, RoundId};

/// A call's place in its lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// Its job keeps all of its lines, so every other call in them waits for that job.
    Returning(CallId),
    /// Its job already keeps lines, for which earlier calls may be waiting.
    Continuing(CallId),
    Ordinary(CallId),
}

impl Rank {
    fn call(self) -> CallId {
        let (Self::Returning(call) | Self::Continuing(call) | Self::Ordinary(call)) = self;
        call
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    Round(RoundId),
    Job(JobId),
}

/// A line exists while it has an owner or a waiting call.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Line {
    owner: Option<Owner>,
    waiting: BTreeSet<Rank>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Queue {
    lines: ByNumber<LockId, Line>,
}

impl Queue {
    pub(crate) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    pub(crate) fn owner(&self, lock: LockId) -> Option<Owner> {
        self.lines.get(&lock)?.owner
    }

    pub(crate) fn first(&self, lock: LockId) -> Option<CallId> {
        Some(self.lines.get(&lock)?.waiting.first()?.call())
    }

    /// Whether a call waits for no other call, and for no owner besides `allowed`.
    pub(crate) fn is_next(&self, rank: Rank, call: &Call, allowed: Option<Owner>) -> bool {
        call.entities.iter().filter_map(|entity| self.lines.get(&entity.lock)).all(|line| {
            (line.owner.is_none() || line.owner == allowed)
                && line.waiting.first().is_none_or(|first| *first >= rank)
        })
    }

    pub(crate) fn enter(&mut self, rank: Rank, call: &Call) {
        for entity in &call.entities {
            self.lines.entry(entity.lock).or_default().waiting.insert(rank);
        }
    }

    pub(crate) fn leave(&mut self, rank: Rank, call: &Call) {
        for entity in &call.entities {
            self.change(entity.lock, |line| _ = line.waiting.remove(&rank));
        }
    }

    /// Moves a call out of its lines, and gives those to a round.
    pub(crate) fn take(&mut self, rank: Rank, call: &Call, round: RoundId) {
        for entity in &call.entities {
            let line = self.lines.entry(entity.lock).or_default();
            let previous = line.owner.replace(Owner::Round(round));
            assert!(
                !matches!(previous, Some(Owner::Round(other)) if other != round),
                "an entity is in one round at a time"
            );
            line.waiting.remove(&rank);
            assert!(line.waiting.first().is_none_or(|next| *next > rank), "no call passes another");
        }
    }

    /// Changes a line's owner if that is `from`.
    pub(crate) fn pass_on(&mut self, lock: LockId, from: Owner, to: Option<Owner>) {
        self.change(lock, |line| {
            line.owner = if line.owner == Some(from) { to } else { line.owner }
        });
    }

    fn change(&mut self, lock: LockId, change: impl FnOnce(&mut Line)) {
        let Some(line) = self.lines.get_mut(&lock) else { return };
        change(line);
        if line.owner.is_none() && line.waiting.is_empty() {
            self.lines.remove(&lock);
        }
    }
}
