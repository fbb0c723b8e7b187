//! [`WorkerMachine`]: one process of a worker. It routes inputs to the member of their partition, and has the rules that
//! concern several partitions.

mod callers;
mod closing;
mod delivery;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::time::Time;

use self::callers::Callers;
use self::closing::Closing;
pub use self::delivery::NotLoaded;
use crate::config::Config;
use crate::io::{AttemptId, Effect, Input, PartitionInput, Reply, Report, Surroundings};
use crate::member::{Demand, Member, Process};
use crate::queue::Queue;
use crate::queue::roster::slot_bit;
use crate::record::{Request, Unreadable};

/// One process of a worker. Only [`Self::step`] changes it.
#[derive(Debug)]
pub struct WorkerMachine {
    config: Arc<Config>,
    /// The partitions that have a driver.
    mounted: BTreeSet<PartitionId>,
    /// The mounted partitions that are not loaded, and whose servers did not answer when they were last asked.
    unavailable: BTreeSet<PartitionId>,
    /// The loaded partitions.
    members: BTreeMap<PartitionId, Member>,
    /// The highest ticket of any unloaded member. New members count on from it, so that a late input for an old attempt
    /// can't reach a new one.
    unloaded_serial: u64,
    callers: Callers,
    closing: Closing,
}

impl WorkerMachine {
    pub fn new(config: Config) -> Self {
        Self {
            config: Arc::new(config),
            mounted: BTreeSet::new(),
            unavailable: BTreeSet::new(),
            members: BTreeMap::new(),
            unloaded_serial: 0,
            callers: Callers::default(),
            closing: Closing::default(),
        }
    }

    /// Takes one input, and appends its effects.
    ///
    /// # Panics
    /// If an invariant is broken, or the driver breaks the order that [`Input`] describes.
    pub fn step(&mut self, now: Time, input: Input<'_>, effects: &mut Vec<Effect>) {
        let first_effect = effects.len();
        let partition = match &input {
            Input::Partition(partition, _) | Input::Attempt(AttemptId { partition, .. }, _) => {
                Some(*partition)
            }
            _ => None,
        };
        let reply = self.dispatch(now, input, effects);
        self.closing.note_discards(&effects[first_effect..]);
        effects.extend(reply.map(Effect::Reply));
        assert!(
            self.members.len() + self.unavailable.len() <= self.mounted.len(),
            "only a mounted partition is loaded or unavailable, and none is both"
        );
        if let Some(member) = partition.and_then(|partition| self.members.get(&partition)) {
            member.assert_invariants();
        }
    }

    fn dispatch(
        &mut self,
        now: Time,
        input: Input<'_>,
        effects: &mut Vec<Effect>,
    ) -> Option<Reply> {
        match input {
            Input::Partition(partition, input) => {
                return self.on_partition(partition, input, now, effects);
            }
            Input::Attempt(attempt, input) => return self.on_attempt(attempt, input, now, effects),
            Input::Take(policy) => return self.on_take(policy, now, effects),
            Input::CallerWaits => self.on_caller_waits(now, effects),
            Input::CallerLeft => self.callers.on_left(),
            Input::Isolation(is_isolated) => self.callers.on_isolation(is_isolated, now),
            Input::Discarded { partition, job, why } => {
                effects.push(Effect::Report(partition, Report::Discarded { job, why }));
            }
            Input::Stop => self.on_stop(effects),
            Input::Close { call, timeout } => {
                return Some(self.on_close(call, timeout, now, effects));
            }
            Input::PollClose { call, is_client_closed, leave_timed_out_at } => {
                return Some(self.poll_close(
                    call,
                    is_client_closed,
                    leave_timed_out_at,
                    now,
                    effects,
                ));
            }
        }
        None
    }

    fn on_partition(
        &mut self,
        partition: PartitionId,
        input: PartitionInput<'_>,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Option<Reply> {
        let unreadable = |applied: Result<(), Unreadable>| applied.err().map(Reply::Unreadable);
        match input {
            PartitionInput::Mounted => {
                assert!(self.mounted.insert(partition), "a partition has one driver");
            }
            PartitionInput::Probed { is_available: true } => {
                _ = self.unavailable.remove(&partition)
            }
            PartitionInput::Probed { is_available: false } => {
                _ = self.unavailable.insert(partition)
            }
            PartitionInput::Loaded { queue, seed } => self.on_loaded(partition, *queue, seed, now),
            PartitionInput::Unloaded => self.on_unloaded(partition, effects),
            PartitionInput::Unmounted => {
                self.on_unloaded(partition, effects);
                self.unavailable.remove(&partition);
                self.mounted.remove(&partition);
            }
            PartitionInput::Fed(records) => {
                return unreadable(self.loaded(partition).on_records(records));
            }
            PartitionInput::ControlPage(page) => {
                return unreadable(self.loaded(partition).on_control_page(&page));
            }
            PartitionInput::EventPage(page) => {
                self.loaded(partition).on_event_page(page);
                // There may be room for another page.
                effects.push(Effect::Wake(partition));
            }
            PartitionInput::Memory { is_short } => self.loaded(partition).on_memory(is_short),
            PartitionInput::Poll(surroundings) => {
                return Some(self.on_poll(partition, surroundings, now, effects));
            }
            PartitionInput::Done(outcome) => self.loaded(partition).on_io(outcome, now, effects),
        }
        None
    }

    fn loaded(&mut self, partition: PartitionId) -> &mut Member {
        self.members.get_mut(&partition).expect("the driver has loaded the partition")
    }

    fn on_loaded(&mut self, partition: PartitionId, queue: Queue, seed: u64, now: Time) {
        assert!(self.mounted.contains(&partition), "a partition is mounted before it is loaded");
        self.unavailable.remove(&partition);
        let config = self.config.clone();
        let member = Member::new(partition, queue, config, seed, self.unloaded_serial, now);
        let earlier = self.members.insert(partition, member);
        assert!(earlier.is_none(), "a partition is unloaded before it is loaded again");
    }

    fn on_unloaded(&mut self, partition: PartitionId, effects: &mut Vec<Effect>) {
        if let Some(member) = self.members.remove(&partition) {
            self.unloaded_serial = self.unloaded_serial.max(member.serial());
            member.unload(effects);
        }
    }

    fn on_poll(
        &mut self,
        partition: PartitionId,
        surroundings: Surroundings,
        now: Time,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        let queue = self.queue(partition).expect("the driver has loaded the partition");
        let destinations = queue.outbox.keys().filter(|to| self.members.contains_key(to));
        let has_same_definition =
            |other: &Member| other.queue().definitions.current() == queue.definitions.current();
        let process = Process {
            demand: self.demand(now),
            deliverable_slots: destinations.fold(0, |slots, to| slots | slot_bit(to.0.into())),
            can_confirm_definition: !queue.definitions.is_confirmed()
                && self.members.len() == surroundings.log_partitions as usize
                && self.members.values().all(has_same_definition),
        };
        let member = self.loaded(partition);
        let reply = member.poll(now, surroundings, &process, effects);
        let is_running = member.is_running();
        self.callers.renew_demand(is_running, now);
        reply
    }

    fn demand(&self, now: Time) -> Demand {
        match self.is_closing() {
            true => Demand::Closing,
            false => self.callers.demand(self.config.lease, now),
        }
    }

    fn wake_all(&self, effects: &mut Vec<Effect>) {
        effects.extend(self.members.keys().copied().map(Effect::Wake));
    }

    /// The state of a loaded partition.
    pub fn queue(&self, partition: PartitionId) -> Option<&Queue> {
        self.members.get(&partition).map(Member::queue)
    }

    pub fn mounted_partitions(&self) -> &BTreeSet<PartitionId> {
        &self.mounted
    }

    pub fn loaded_partitions(&self) -> usize {
        self.members.len()
    }

    /// Whether a partition that is not loaded may still lack the worker's last change. Events that are appended there
    /// before it gets that change would not become jobs.
    pub fn has_unconfirmed_change(&self) -> bool {
        self.members.values().any(|member| !member.queue().definitions.is_confirmed())
    }

    /// Whether the application may rely on the worker's definition. Either all partitions are loaded, or the missing
    /// ones are unavailable and can safely follow later.
    pub fn is_open(&self) -> bool {
        let loaded = self.members.len();
        let is_rest_unavailable = loaded + self.unavailable.len() == self.mounted.len();
        loaded == self.mounted.len()
            || (loaded > 0 && is_rest_unavailable && !self.has_unconfirmed_change())
    }

    /// Returns the record that has to precede a submitted result in its group, and the mark against which its locks have
    /// to be checked. Returns `None` if the attempt has lost its job.
    pub fn completion_record(&self, attempt: AttemptId) -> Option<(Request, Mark)> {
        self.members.get(&attempt.partition)?.completion_record(attempt.ticket)
    }
}
