//! The member's background work: checkpoints, retention holds, and the confirmation of a changed definition. Any member
//! may do it. Members of higher rank wait longer, so that usually only the first one does.

use std::time::Duration;

use waltz_protocol::id::Mark;
use waltz_protocol::time::Time;

use super::{Member, Process};
use crate::io::{Effect, Io};
use crate::queue::format::micros;

/// The time between two attempts to confirm a definition, or to search for unknown events.
const DEFINITION_INTERVAL: Duration = Duration::from_millis(500);
/// A log counts as quiet if this member has written no checkpoint for so many updates of its holds.
const QUIET_HOLD_INTERVALS: u32 = 6;
/// The least work between two checkpoints in a quiet log.
const QUIET_LOG_WORK: u64 = 128;

#[derive(Debug)]
pub(super) struct Upkeep {
    /// `None` while a checkpoint is being written.
    checkpointed_at: Option<Time>,
    /// `None` while the holds are being advanced.
    holds_due_at: Option<Time>,
    /// The holds of the last update, unless that update has failed.
    holds: Option<Holds>,
    is_confirming: bool,
    definitions_due_at: Time,
}

/// The marks of a worker's two consumers.
#[derive(Debug, Clone, Copy)]
struct Holds {
    /// Retains the newest checkpoint and all that it refers to.
    state: Mark,
    /// Shows operators how far behind the oldest unfinished job is.
    backlog: Mark,
}

impl Upkeep {
    pub(super) fn new(now: Time) -> Self {
        Self {
            checkpointed_at: Some(now),
            holds_due_at: Some(now),
            holds: None,
            is_confirming: false,
            definitions_due_at: now,
        }
    }

    pub(super) fn holds_due_at(&self) -> Option<Time> {
        self.holds_due_at
    }

    pub(super) fn on_checkpointed(&mut self, now: Time) {
        assert!(self.checkpointed_at.is_none(), "a checkpoint ends once");
        self.checkpointed_at = Some(now);
    }

    pub(super) fn on_confirmed(&mut self) {
        assert!(self.is_confirming, "a confirmation ends once");
        self.is_confirming = false;
    }
}

impl Member {
    pub(super) fn review_definitions(
        &mut self,
        process: &Process,
        now: Time,
        effects: &mut Vec<Effect>,
    ) {
        if now < self.upkeep.definitions_due_at {
            return;
        }
        self.upkeep.definitions_due_at = now + DEFINITION_INTERVAL;
        // Repeating a definition tells later processes that all partitions have it, so they can open without some of them.
        if process.can_confirm_definition && !self.upkeep.is_confirming {
            self.upkeep.is_confirming = true;
            let definition = self.queue.definitions.current().clone();
            effects.push(Effect::Io(Io::ConfirmDefinition { definition, at: self.queue.mark }));
        }
        self.start_search_for_unknown(effects);
    }

    /// A checkpoint is due when the work since the last one outweighs its size, so its cost per job is constant. In a
    /// quiet log less work suffices, so that retention can advance.
    pub(super) fn start_checkpoint(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let Some(rank) = self.rank() else { return };
        let Some(last) = self.upkeep.checkpointed_at else { return };
        let queue = &self.queue;
        let window = queue.window as u64;
        let least = if now.since(last) >= QUIET_HOLD_INTERVALS * self.config.hold_interval {
            // Checkpoints take up to two records for each part, and may be only half of the work. Many idle workers
            // would otherwise make each other's checkpoints due for ever.
            window.min(QUIET_LOG_WORK.max(4 * queue.checkpoint_parts))
        } else {
            window
        };
        let work = queue.mark.count() - queue.head_published.count() + queue.finished;
        let is_due = work >= (least + queue.checkpoint_cost()) * (1 + rank as u64);
        // A checkpoint that has scanned less than its predecessor could refer to trimmed events.
        if is_due && queue.scanned >= queue.head.scanned {
            self.upkeep.checkpointed_at = None;
            let checkpoint = Box::new(queue.checkpoint().without_error_texts());
            let partitions = queue.head.partitions;
            effects.push(Effect::Io(Io::WriteCheckpoint { checkpoint, partitions }));
        }
    }

    pub(super) fn start_holds(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if self.rank().is_none() || self.upkeep.holds_due_at.take_if(|due| *due <= now).is_none() {
            return;
        }
        let queue = &self.queue;
        let state = queue.head.hold;
        let backlog = queue.oldest().map_or(queue.mark, Mark::before).min(queue.scanned);
        let stored = self.upkeep.holds.replace(Holds { state, backlog });
        effects.push(Effect::Io(Io::Hold {
            state: stored.is_none_or(|it| it.state != state).then_some(state),
            backlog: stored.is_none_or(|it| it.backlog != backlog).then_some(backlog),
        }));
    }

    pub(super) fn on_held(&mut self, is_stored: bool, now: Time) {
        assert!(self.upkeep.holds_due_at.is_none(), "an update of the holds ends once");
        self.upkeep.holds.take_if(|_| !is_stored);
        let rank = self.rank().unwrap_or(0) as u32;
        let interval = self.config.hold_interval;
        // All workers of a client update their holds at multiples of the interval, so that the node can batch them.
        let passed = Duration::from_micros(micros(now.since(Time::ZERO)) % micros(interval));
        self.upkeep.holds_due_at = Some(now + (interval * (1 + rank)).saturating_sub(passed));
    }
}
