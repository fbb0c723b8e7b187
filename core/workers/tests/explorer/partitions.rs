//! The model of a partition's task: it opens the worker, feeds the machine, polls it, and performs its I/O. It also has
//! the model of the application's database.

use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;
use waltz_protocol::record::Records;
use waltz_protocol::time::Time;
use waltz_workers::opening::{Opening, inherited_definitions};
use waltz_workers::queue::Queue;
use waltz_workers::queue::checkpoint::Checkpoint;
use waltz_workers::queue::definitions::Definitions;
use waltz_workers::queue::format::{CHECKPOINT, Step, route_of};
use waltz_workers::{
    Append, AppendOutcome, DatabaseCheck, FeedPosition, Input, Io, IoOutcome, PartitionInput,
    Relayed, Reply, Request, Surroundings,
};

use crate::world::{Event, ProcessId, World};

/// The wait after a partition could not be loaded, or a delivery has failed.
const RETRY_WAIT: Duration = Duration::from_millis(100);
/// The time that the queue gets to see a new checkpoint.
const CHECKPOINT_FEED_WAIT: Duration = Duration::from_millis(20);

/// The longest rest of an observer's feed.
const REST: Duration = Duration::from_secs(1);

/// One partition in one process.
#[derive(Debug)]
pub(crate) struct Mount {
    loads: u32,
    poll_at: Option<Time>,
    /// What the client believes that the database has applied.
    applied: Mark,
    /// What the database really has.
    pub(crate) stored: Mark,
    rewinds: u64,
    is_applying: bool,
}

impl Mount {
    pub(crate) fn new(applied: Mark) -> Self {
        Self { loads: 0, poll_at: None, applied, stored: applied, rewinds: 0, is_applying: false }
    }

    /// The client reads the database's mark. If that has gone back, it applies the lost transactions again.
    fn notice_rewind(&mut self) {
        self.rewinds += u64::from(self.stored < self.applied);
        self.stored = self.applied;
    }
}

#[derive(Debug)]
pub(crate) enum Task {
    Load,
    Poll,
    /// The request reaches the log or the database.
    Perform(Io),
    /// The answer reaches the process.
    Done(IoOutcome),
}

impl Task {
    pub(crate) fn is_on_the_wire(&self) -> bool {
        matches!(self, Self::Perform(Io::Append(..)))
    }
}

impl World {
    pub(crate) fn mount(&mut self, process: ProcessId, partition: PartitionId) -> &mut Mount {
        &mut self.processes[process].mounts[partition.0 as usize]
    }

    pub(crate) fn queue(&self, process: ProcessId, partition: PartitionId) -> Option<&Queue> {
        self.processes[process].machine.queue(partition)
    }

    pub(crate) fn start_task(
        &mut self,
        process: ProcessId,
        partition: PartitionId,
        delay: Duration,
        task: Task,
    ) {
        let loads = self.mount(process, partition).loads;
        self.after(delay, process, Event::Task { partition, loads, task });
    }

    pub(crate) fn on_task(
        &mut self,
        process: ProcessId,
        partition: PartitionId,
        loads: u32,
        task: Task,
    ) {
        let is_current =
            self.processes[process].is_alive && loads == self.mount(process, partition).loads;
        match task {
            Task::Perform(Io::Append(_, append)) if !is_current => {
                self.append_unreliably(process, partition, &append);
            }
            _ if !is_current => {}
            Task::Load => self.load(process, partition),
            Task::Poll => self.poll(process, partition),
            Task::Perform(io) => self.perform(process, partition, io),
            Task::Done(outcome) => {
                self.step(process, Input::Partition(partition, PartitionInput::Done(outcome)));
                self.poll_within(process, partition, Duration::ZERO);
            }
        }
    }

    fn load(&mut self, process: ProcessId, partition: PartitionId) {
        if self.processes[process].machine.is_closing() {
            return self.unmount(process, partition);
        }
        if self.unavailable.contains(&partition) {
            self.step(
                process,
                Input::Partition(partition, PartitionInput::Probed { is_available: false }),
            );
            return self.start_task(process, partition, RETRY_WAIT, Task::Load);
        }
        let queue = Box::new(self.open(process, partition));
        self.oracle.on_load(partition, &queue);
        let seed = self.random.bits();
        self.step(process, Input::Partition(partition, PartitionInput::Loaded { queue, seed }));
        self.poll_within(process, partition, Duration::ZERO);
    }

    /// Reads the worker's state, after creating the worker or recording this process's definition if necessary.
    fn open(&mut self, process: ProcessId, partition: PartitionId) -> Queue {
        let own = self.processes[process].options.definition();
        loop {
            let Some(queue) = self.log(partition).load(&self.name, self.planted) else {
                self.create(process, partition);
                continue;
            };
            match Opening::of(&own, &queue.definitions, self.planted) {
                Opening::Ready => return queue,
                Opening::Define => {
                    let lock = self.name.definition_lock();
                    self.publish(process, partition, Step::Define(own.clone()), lock, queue.mark);
                }
                refusal => panic!("a release can't open the worker: {refusal:?}"),
            }
        }
    }

    fn create(&mut self, process: ProcessId, partition: PartitionId) {
        let mut others = self.partitions().filter(|other| !self.unavailable.contains(other));
        let definitions = match others.find_map(|it| self.log(it).load(&self.name, self.planted)) {
            Some(sibling) => inherited_definitions(partition, &sibling, true, self.planted),
            None => Definitions::new(self.processes[process].options.definition()),
        };
        let empty = Checkpoint::empty(definitions, Mark::NONE, Mark::NONE);
        let queue = self.log(partition).replay(&self.name, empty, self.planted);
        self.write_checkpoint(process, partition, &queue.checkpoint(), self.logs.len() as u32);
    }

    fn publish(
        &mut self,
        process: ProcessId,
        partition: PartitionId,
        step: Step,
        lock: PartitionLocalLock,
        at: Mark,
    ) {
        let request = self.name.progress(None, vec![step]).append_lock(lock);
        self.append(process, partition, &Append { request, unless: Query::new().lock(lock), at });
    }

    fn write_checkpoint(
        &mut self,
        process: ProcessId,
        partition: PartitionId,
        checkpoint: &Checkpoint,
        partitions: u32,
    ) {
        let request = Request::new(checkpoint.encode()).event(CHECKPOINT);
        let end = self.log(partition).end();
        self.append(process, partition, &Append { request, unless: Query::new(), at: end });
        let mut head = checkpoint.head(partitions, self.planted);
        head.parts.push(end.next());
        let lock = self.name.checkpoint_lock();
        self.publish(process, partition, Step::Checkpoint(head), lock, checkpoint.base.mark);
    }

    fn unload(&mut self, process: ProcessId, partition: PartitionId) {
        self.step(process, Input::Partition(partition, PartitionInput::Unloaded));
        let mount = self.mount(process, partition);
        mount.loads += 1;
        mount.poll_at = None;
        self.forget_attempts(process, partition);
    }

    fn unmount(&mut self, process: ProcessId, partition: PartitionId) {
        self.unload(process, partition);
        self.step(process, Input::Partition(partition, PartitionInput::Unmounted));
        if self.processes[process].machine.mounted_partitions().is_empty() {
            self.poll_close_within(process, Duration::ZERO);
        }
    }

    /// New records are on their way to the process and to its database.
    pub(crate) fn feed(&mut self, process: ProcessId, partition: PartitionId) {
        let delay = self.delay();
        self.poll_within(process, partition, delay);
        if let Some(longest) = self.processes[process].options.database_lag
            && !std::mem::replace(&mut self.mount(process, partition).is_applying, true)
        {
            let lag = self.random.between(longest / 2, longest);
            let rest = if self.processes[process].options.rests { REST } else { Duration::ZERO };
            self.after(rest + lag, process, Event::Apply(partition));
        }
    }

    pub(crate) fn hurry(&mut self, process: ProcessId, partition: PartitionId, mark: Mark) {
        assert!(mark <= self.log(partition).end(), "only committed records are awaited");
        if self.processes[process].options.rests {
            let lag = self.delay();
            self.after(lag, process, Event::Apply(partition));
        }
    }

    pub(crate) fn on_apply(&mut self, process: ProcessId, partition: PartitionId) {
        let end = self.log(partition).end();
        let mount = self.mount(process, partition);
        mount.notice_rewind();
        mount.applied = end;
        mount.stored = end;
        mount.is_applying = false;
        self.poll_within(process, partition, Duration::ZERO);
    }

    /// An application without a database is wherever the worker's own feed is.
    pub(crate) fn application(&self, process: ProcessId, partition: PartitionId) -> FeedPosition {
        let Mount { applied, rewinds, .. } = self.processes[process].mounts[partition.0 as usize];
        let applied = match self.processes[process].options.database_lag {
            Some(_) => Some(applied),
            None => self.queue(process, partition).map(|queue| queue.mark),
        };
        FeedPosition { applied, rewinds, is_behind: false }
    }

    pub(crate) fn poll_within(
        &mut self,
        process: ProcessId,
        partition: PartitionId,
        wait: Duration,
    ) {
        let due = self.now + wait;
        let is_loaded = self.queue(process, partition).is_some();
        let poll_at = &mut self.mount(process, partition).poll_at;
        if is_loaded && poll_at.is_none_or(|planned| due < planned) {
            *poll_at = Some(due);
            self.start_task(process, partition, wait, Task::Poll);
        }
    }

    fn poll(&mut self, process: ProcessId, partition: PartitionId) {
        let now = self.now;
        // An earlier poll has replaced this one.
        if self.mount(process, partition).poll_at.take_if(|due| *due <= now).is_none() {
            return;
        }
        if self.chance(self.faults.reloads) {
            self.note_fault(RETRY_WAIT);
            self.unload(process, partition);
            return self.start_task(process, partition, RETRY_WAIT, Task::Load);
        }
        self.supply_records(process, partition);
        let surroundings = Surroundings {
            wall_time: self.date(),
            application: self.application(process, partition),
            log_partitions: self.logs.len() as u32,
            workers: 1,
        };
        match self.step(process, Input::Partition(partition, PartitionInput::Poll(surroundings))) {
            Some(Reply::Sleep(wait)) => self.poll_within(process, partition, wait),
            Some(Reply::Left) => self.unmount(process, partition),
            other => panic!("a poll is answered with {other:?}"),
        }
    }

    fn supply_records(&mut self, process: ProcessId, partition: PartitionId) {
        let mark = self.queue(process, partition).expect("it is loaded").mark;
        if mark < self.log(partition).end() {
            // A tap whose buffer is full leaves records out, and the task then searches for them.
            let is_left_out = self.has_jitter && self.chance(8);
            let fed = self.log(partition).feed(mark);
            let records = match is_left_out {
                true => {
                    PartitionInput::ControlPage(self.log(partition).control_page(&self.name, mark))
                }
                false => PartitionInput::Fed(Records::of_verified(&fed)),
            };
            let reply = self.step(process, Input::Partition(partition, records));
            assert!(reply.is_none(), "a record can't be read: {reply:?}");
        }
        if let Some(scan) = self.queue(process, partition).and_then(Queue::next_scan) {
            let page = self.log(partition).search(&scan);
            self.step(process, Input::Partition(partition, PartitionInput::EventPage(page)));
        }
    }

    pub(crate) fn start_io(&mut self, process: ProcessId, partition: PartitionId, io: Io) {
        if let Io::Append(_, append) = &io {
            self.disturb_results(process, append);
        }
        let delay = self.delay();
        self.start_task(process, partition, delay, Task::Perform(io));
    }

    fn perform(&mut self, process: ProcessId, partition: PartitionId, io: Io) {
        let mut delay = self.delay();
        let outcome = match io {
            Io::Append(flight, append) => {
                IoOutcome::Appended(flight, self.append_unreliably(process, partition, &append))
            }
            Io::CheckDatabase => {
                self.mount(process, partition).notice_rewind();
                IoOutcome::Checked(DatabaseCheck::Done)
            }
            Io::Relay { to, messages } => {
                let relayed = self.relay(process, partition, to, &messages);
                delay += if relayed.is_none() { RETRY_WAIT } else { Duration::ZERO };
                IoOutcome::Relayed { to, relayed }
            }
            Io::WriteCheckpoint { checkpoint, partitions } => {
                self.write_checkpoint(process, partition, &checkpoint, partitions);
                delay += CHECKPOINT_FEED_WAIT;
                IoOutcome::Checkpointed
            }
            Io::ConfirmDefinition { definition, at } => {
                self.publish(
                    process,
                    partition,
                    Step::Define(definition),
                    self.name.definition_lock(),
                    at,
                );
                IoOutcome::Confirmed
            }
            Io::Search(scan) => IoOutcome::Found(Some(self.log(partition).search(&scan))),
            Io::Hold { state, .. } => {
                state.into_iter().for_each(|mark| self.oracle.on_hold(partition, mark));
                IoOutcome::Held { is_stored: true }
            }
        };
        self.start_task(process, partition, delay, Task::Done(outcome));
    }

    /// Returns `None` if the delivery has failed.
    fn relay(
        &mut self,
        process: ProcessId,
        from: PartitionId,
        to: PartitionId,
        ids: &[TransactionId],
    ) -> Option<Relayed> {
        let mut messages: Vec<_> = ids.iter().map(|id| self.log(from).get(*id).clone()).collect();
        let divert = Relayed::Divert { message: ids[0], route: route_of(to, &messages[0]) };
        messages.truncate(self.processes[process].machine.deliverable(from, to, &messages).ok()?);
        while let Some(last) = messages.last() {
            let delivery = self.processes[process].machine.delivery(to, &messages, false).ok()?;
            match delivery.map(|delivery| self.append_unreliably(process, to, &delivery)) {
                None | Some(AppendOutcome::Committed(_)) => return Some(Relayed::Upto(last.id())),
                Some(AppendOutcome::Unfit(_)) => messages.truncate(messages.len() / 2),
                Some(_) => return None,
            }
        }
        Some(divert)
    }
}
