//! The client's side of trials (`docs/contributing/trials.md`).
//!
//! The driver puts each context that is due into its partition's `queue`. The applier starts a trial between two batches,
//! and the database integration then calls the trial's `host`. `batch` has the rules for combining decisions. This
//! module has the driver's part: it passes a trial's records to the state machine, and the verdict back.

mod batch;
mod host;
mod queue;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::oneshot;
use waltz_core_client::{CallId, ClientEffect, ClientMachine, TrialAppend, TrialVerdict};
use waltz_protocol::id::{ClientId, PartitionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::time::Time;

pub(super) use self::queue::{Candidate, Queue, Ticket};
use super::{Driver, Slot};
use crate::connection::dynamic::AnyContext;
use crate::values::trial::TrialSettings;

/// The driver's state for a client with trials.
pub(super) struct Trials {
    client: ClientId,
    settings: TrialSettings,
    queues: BTreeMap<PartitionId, Arc<Queue>>,
    in_flight: BTreeMap<PartitionId, InFlight>,
}

/// A trial's request to append. It returns the contexts to their slots, in the order of the drafts.
pub(crate) struct Appending {
    partition: PartitionId,
    append: TrialAppend,
    contexts: Vec<Box<dyn AnyContext>>,
    in_flight: InFlight,
}

struct InFlight {
    /// The locks that each call checks, or `None` if it has a condition.
    checks: Vec<(CallId, Option<Vec<LockId>>)>,
    verdict: oneshot::Sender<TrialVerdict>,
}

impl Trials {
    pub(super) fn new(client: ClientId, settings: TrialSettings) -> Self {
        Self { client, settings, queues: BTreeMap::new(), in_flight: BTreeMap::new() }
    }
}

impl Driver {
    /// Returns `None` if the client has no trials.
    pub(super) fn trial_queue(&mut self, partition: PartitionId) -> Option<Arc<Queue>> {
        let events = self.sender.as_ref()?;
        if let Some(queue) = self.trials.as_ref()?.queues.get(&partition) {
            return Some(queue.clone());
        }
        let handles = self.handles();
        let trials = self.trials.as_mut()?;
        let queue = trials.queues.entry(partition).or_insert_with(|| {
            let spawner = self.runtime.clone();
            Arc::new(Queue {
                client: trials.client,
                partition,
                lock: trials.settings.lock(),
                declared: trials.settings.events.clone(),
                is_fed_data: self.loader.is_none(),
                planted: self.config.planted,
                shared: self.shared.clone(),
                events: events.downgrade(),
                clock: self.runtime.clock(),
                closing: self.interrupt.clone(),
                handle: Box::new(handles),
                spawn: Box::new(move |task| spawner.spawn(task)),
                arrived: Default::default(),
                state: Default::default(),
            })
        });
        Some(queue.clone())
    }

    pub(super) fn append_trial(
        &mut self,
        machine: &mut ClientMachine,
        now: Time,
        Appending { partition, append, contexts, in_flight }: Appending,
        effects: &mut Vec<ClientEffect>,
    ) {
        for ((call, _), context) in append.drafts.iter().zip(contexts) {
            self.back(*call, context);
        }
        machine.append_trial(now, partition, append, effects);
        if let Some(trials) = &mut self.trials {
            trials.in_flight.insert(partition, in_flight);
        }
    }

    /// Passes verdicts to their trials. The decisions that may have caused a refusal are tried alone from now on.
    pub(super) fn pass_on_verdicts(&mut self, machine: &ClientMachine) {
        let Some(trials) = &mut self.trials else { return };
        let verdict_of =
            |partition: &PartitionId| Some((*partition, machine.trial_verdict(*partition)?));
        let decided: Vec<_> = trials.in_flight.keys().filter_map(verdict_of).collect();
        for (partition, verdict) in decided {
            let in_flight = trials.in_flight.remove(&partition).expect("it was just listed");
            for (call, locks) in in_flight.checks {
                let is_suspect = match verdict {
                    TrialVerdict::Conflict(conflict) => {
                        conflict.lock != trials.queues[&partition].lock.id()
                            && locks.is_none_or(|locks| locks.contains(&conflict.lock))
                    }
                    other => other == TrialVerdict::Refused,
                };
                if let Some(Slot::Context(slot)) = self.slots.get_mut(call) {
                    slot.is_tried_alone |= is_suspect;
                }
            }
            // The trial may have stopped waiting.
            let _ = in_flight.verdict.send(verdict);
            trials.queues[&partition].append_ended();
        }
    }
}
