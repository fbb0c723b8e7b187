//! The source's side of messages. Each destination is hashed to a slot, and the owner of that slot delivers its messages
//! in order. `machine/delivery.rs` has the destination's side.

use std::collections::{BTreeMap, BTreeSet};

use waltz_protocol::id::{Mark, PartitionId, TransactionId};

use super::Member;
use crate::config::BATCH_JOBS;
use crate::io::{Effect, Io, Relayed};
use crate::queue::Queue;
use crate::queue::format::Step;
use crate::queue::roster::slot_bit;

/// All collections are keyed by destination.
#[derive(Debug, Default)]
pub(super) struct Relays {
    in_flight: BTreeSet<PartitionId>,
    /// The newest message that this process knows to be delivered, until the log has recorded that.
    delivered: BTreeMap<PartitionId, TransactionId>,
    /// The next message, if it has to be diverted. Later messages wait until the log has recorded that.
    diverting: BTreeMap<PartitionId, Diversion>,
}

#[derive(Debug, Clone, Copy)]
struct Diversion {
    message: TransactionId,
    route: u64,
}

impl Relays {
    pub(super) fn on_relayed(&mut self, to: PartitionId, relayed: Option<Relayed>) {
        assert!(self.in_flight.remove(&to), "a delivery ends once");
        match relayed {
            Some(Relayed::Upto(last)) => _ = self.delivered.insert(to, last),
            Some(Relayed::Divert { message, route }) => {
                self.diverting.insert(to, Diversion { message, route });
            }
            None => {}
        }
    }

    /// Adds the steps for the deliveries and diversions that the log has not recorded yet.
    pub(super) fn add_steps(&mut self, queue: &Queue, owned: u64, steps: &mut Vec<Step>) {
        let is_in_outbox = |to: &PartitionId, message: &TransactionId| {
            queue.outbox.get(to).is_some_and(|ids| ids.contains(message))
        };
        self.delivered.retain(|to, last| is_in_outbox(to, last));
        steps.extend(self.delivered.iter().map(|(&to, &last)| Step::Delivered { to, last }));
        // The slot's next owner may deliver the message in sequence, so only the current owner may divert it.
        self.diverting
            .retain(|to, it| owned & slot_bit(to.0.into()) != 0 && is_in_outbox(to, &it.message));
        for (&to, &Diversion { message, route }) in &self.diverting {
            steps.push(Step::Divert { message, to, key: route });
        }
    }

    pub(super) fn forget_diversions(&mut self) {
        self.diverting.clear();
    }
}

impl Member {
    pub(super) fn start_relays(&mut self, effects: &mut Vec<Effect>) {
        let owned = self.owned_slots();
        let Relays { in_flight, delivered, diverting } = &mut self.relays;
        for (&to, ids) in &self.queue.outbox {
            let is_own = owned & slot_bit(to.0.into()) != 0;
            if !is_own || diverting.contains_key(&to) || in_flight.contains(&to) {
                continue;
            }
            let first = delivered.get(&to).map_or(Mark::NONE, |last| last.mark()).next();
            let messages: Vec<_> = ids.range(first..).take(BATCH_JOBS).copied().collect();
            if !messages.is_empty() {
                in_flight.insert(to);
                effects.push(Effect::Io(Io::Relay { to, messages }));
            }
        }
    }
}
