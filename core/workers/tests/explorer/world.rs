//! A discrete-event simulation of processes around the model log. Each process has a real machine, and a model of the
//! client's driver: `partitions.rs` for its partition tasks, `handlers.rs` for its threads, and `schedule.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::time::{Random, Time, WallTime};
use waltz_workers::queue::definitions::{Definition, Selection, change_event};
use waltz_workers::queue::format::{Control, MemberId, Name};
use waltz_workers::results::Output;
use waltz_workers::{
    Append, AppendOutcome, AttemptId, CloseId, Config, Effect, Input, PartitionInput, Policy,
    Reply, Report, Request, WorkerMachine,
};

use crate::handlers::Thread;
use crate::log::{Log, WORKER};
use crate::oracle::{KEY_LABEL, NEW_EVENT, Oracle, PARTS};
use crate::partitions::{Mount, Task};
use crate::schedule::{ScheduleOracle, Scheduler};

pub(crate) const LEASE: Duration = Duration::from_millis(400);
const HOLD_INTERVAL: Duration = Duration::from_millis(500);
/// The date at the beginning of a run: 2001-09-09, at a multiple of every interval that a schedule uses.
const FIRST_DATE: WallTime = WallTime(1_000_000_020_000_000);

/// An index into [`World::processes`].
pub(crate) type ProcessId = usize;

/// How a process is started.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    pub(crate) name: String,
    pub(crate) release: u64,
    pub(crate) threads: usize,
    pub(crate) policy: Policy,
    /// The longest time that its database takes to apply a transaction, if it has one.
    pub(crate) database_lag: Option<Duration>,
    /// Whether its feed rests before it applies, unless it is told to hurry. An observer of a shared database does that.
    pub(crate) rests: bool,
    /// The time that the trial of a result takes, if it has trials.
    pub(crate) trial_time: Option<Duration>,
    /// Whether it fails every job.
    pub(crate) is_broken: bool,
    /// Whether it can read the changes that [`Behaviour::NeedsUpgrade`](crate::oracle::Behaviour) meets.
    pub(crate) is_upgraded: bool,
    /// To how many of the [`PARTS`] its definition subscribes. Each is a type of change, named by its index.
    pub(crate) changes: Option<usize>,
    /// The interval of the schedule that it runs in place of handlers.
    pub(crate) every: Option<Duration>,
    /// Whether it declares that interval as a function.
    pub(crate) has_function: bool,
}

impl Options {
    pub(crate) fn definition(&self) -> Definition {
        let events: &[&str] = match self.release {
            _ if self.every.is_some() => &[],
            1 => &["order"],
            _ => &["order", NEW_EVENT],
        };
        let changes = PARTS.iter().take(self.changes.unwrap_or(0));
        let changes = changes.map(|index| change_event("order", Some(&index.to_string())));
        let events = events.iter().map(|event| event.to_string()).chain(changes).collect();
        Definition { selection: Selection { events, key: Some(KEY_LABEL.to_owned()) }, version: 0 }
    }
}

#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) options: Options,
    pub(crate) machine: WorkerMachine,
    pub(crate) is_alive: bool,
    pub(crate) paused_until: Time,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) threads: Vec<Thread>,
    /// The attempts that the machine has handed out and not released.
    pub(crate) held: BTreeSet<AttemptId>,
    /// The held attempts that have been admitted to run.
    pub(crate) permits: BTreeSet<AttemptId>,
    /// The attempt that runs alone, or waits to.
    pub(crate) isolated: Option<AttemptId>,
    /// The results that wait for the machine's permission to be submitted.
    pub(crate) submissions: BTreeMap<AttemptId, Output>,
    pub(crate) scheduler: Option<Scheduler>,
    /// When its close is polled next, and whether that close has to be clean.
    closing: Option<Closing>,
}

#[derive(Debug, Clone, Copy)]
struct Closing {
    poll_at: Time,
    must_be_clean: bool,
}

#[derive(Debug)]
pub(crate) enum Event {
    /// Work of a partition's task, from the time when the partition had been unloaded `loads` times.
    Task {
        partition: PartitionId,
        loads: u32,
        task: Task,
    },
    /// The database applies all that is committed.
    Apply(PartitionId),
    Thread(usize),
    /// The trial of a result has ended.
    Tried(AttemptId, Output),
    CommitTried(AttemptId, Append),
    WatchSchedule,
    CommitScheduleChange {
        change: Append,
        decided_at: WallTime,
    },
    PollClose,
    /// A supervisor starts a process anew after a job has killed it.
    Restart,
}

/// Each fault strikes once in so many opportunities, or never if that is 0.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Faults {
    /// An append is lost, or ends in doubt.
    pub(crate) appends: u64,
    /// A process is paused for longer than its lease just as it sends a result.
    pub(crate) pauses: u64,
    /// A timer is cancelled just as its result is sent.
    pub(crate) cancellations: u64,
    /// A partition is unloaded, as after a read error.
    pub(crate) reloads: u64,
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) name: Name,
    pub(crate) planted: Planted,
    pub(crate) random: Random,
    pub(crate) now: Time,
    /// Whether delays and the ways of reading the log vary. They don't in transcripts.
    pub(crate) has_jitter: bool,
    pub(crate) faults: Faults,
    pub(crate) faults_end_at: Time,
    pub(crate) logs: Vec<Log>,
    /// The partitions that no process can load.
    pub(crate) unavailable: BTreeSet<PartitionId>,
    pub(crate) processes: Vec<Process>,
    pub(crate) oracle: Oracle,
    pub(crate) schedule: ScheduleOracle,
    /// The idempotency key of each job that has run. Unlike the oracle, other systems are not restored with the log.
    pub(crate) job_ids: BTreeMap<usize, String>,
    pub(crate) backup: Option<(Vec<Log>, Oracle)>,
    /// The process behind each member id, for transcripts.
    pub(crate) member_names: BTreeMap<MemberId, String>,
    /// What has happened during the current command, if a transcript is being written.
    pub(crate) transcript: Option<Vec<String>>,
    events: BTreeMap<(Time, u64), (ProcessId, Event)>,
    event_count: u64,
}

impl World {
    pub(crate) fn new(partitions: u32, seed: u64, planted: Planted) -> Self {
        Self {
            name: Name::new(WORKER),
            planted,
            random: Random::new(seed),
            now: Time::ZERO,
            has_jitter: false,
            faults: Faults::default(),
            faults_end_at: Time::ZERO,
            logs: (0..partitions).map(PartitionId).map(Log::new).collect(),
            unavailable: BTreeSet::new(),
            processes: Vec::new(),
            oracle: Oracle::new(partitions as usize),
            schedule: ScheduleOracle::default(),
            job_ids: BTreeMap::new(),
            backup: None,
            member_names: BTreeMap::new(),
            transcript: None,
            events: BTreeMap::new(),
            event_count: 0,
        }
    }

    pub(crate) fn date(&self) -> WallTime {
        WallTime(FIRST_DATE.0 + self.now.0 / 1000)
    }

    /// Shows a date as the milliseconds since the beginning of the run.
    pub(crate) fn millis(date: WallTime) -> u128 {
        date.since(FIRST_DATE).as_millis()
    }

    pub(crate) fn log(&self, partition: PartitionId) -> &Log {
        &self.logs[partition.0 as usize]
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.logs.len() as u32).map(PartitionId)
    }

    /// Returns true once in so many calls, or never if that is 0.
    pub(crate) fn chance(&mut self, one_in: u64) -> bool {
        one_in > 0 && self.random.bits().is_multiple_of(one_in)
    }

    /// The time that a message between a process and the log takes.
    pub(crate) fn delay(&mut self) -> Duration {
        match self.has_jitter {
            true => self.random.between(Duration::from_micros(100), Duration::from_millis(8)),
            false => Duration::from_millis(1),
        }
    }

    pub(crate) fn after(&mut self, delay: Duration, process: ProcessId, event: Event) {
        self.event_count += 1;
        self.events.insert((self.now + delay, self.event_count), (process, event));
    }

    /// Adds a line to the transcript.
    pub(crate) fn tell(&mut self, line: impl FnOnce(&Self) -> String) {
        if let Some(mut lines) = self.transcript.take() {
            lines.push(format!("{:>5} {}", Self::millis(self.date()), line(self)));
            self.transcript = Some(lines);
        }
    }

    pub(crate) fn tell_of(&mut self, process: ProcessId, line: impl FnOnce() -> String) {
        self.tell(|world| format!("{} {}", world.processes[process].options.name, line()));
    }

    /// Whether a live process runs a handler, tries a result, or applies to a database that does not rest.
    pub(crate) fn is_working(&self) -> bool {
        let mut events = self.events.values().filter(|(it, _)| self.processes[*it].is_alive);
        events.any(|(process, event)| {
            let Process { threads, options, .. } = &self.processes[*process];
            match event {
                Event::Thread(thread) => matches!(threads[*thread], Thread::Runs { .. }),
                Event::Apply(_) => !options.rests,
                event => matches!(event, Event::Tried(..)),
            }
        })
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) {
            let ((time, _), (process, event)) = next.remove_entry();
            self.now = time;
            let Process { is_alive, paused_until, .. } = self.processes[process];
            if is_alive && paused_until > time {
                self.after(paused_until.since(time), process, event);
            } else if is_alive || event.outlives_its_process() {
                self.dispatch(process, event);
            }
        }
        self.now = end;
    }

    fn dispatch(&mut self, process: ProcessId, event: Event) {
        match event {
            Event::Task { partition, loads, task } => self.on_task(process, partition, loads, task),
            Event::Apply(partition) => self.on_apply(process, partition),
            Event::Thread(thread) => self.on_thread(process, thread),
            Event::Tried(attempt, output) => self.on_tried(process, attempt, output),
            Event::CommitTried(attempt, append) => self.commit_tried(process, attempt, &append),
            Event::WatchSchedule => self.watch_schedule(process),
            Event::CommitScheduleChange { change, decided_at } => {
                self.commit_schedule_change(process, &change, decided_at);
            }
            Event::PollClose => self.on_poll_close(process),
            Event::Restart => self.start(self.processes[process].options.clone()),
        }
    }

    pub(crate) fn start(&mut self, options: Options) {
        let config = Config {
            definition: options.definition(),
            lease: LEASE,
            hold_interval: HOLD_INTERVAL,
            has_remote_handlers: false,
            has_database: options.database_lag.is_some(),
            planted: self.planted,
        };
        let process = self.processes.len();
        self.processes.push(Process {
            machine: WorkerMachine::new(config),
            is_alive: true,
            paused_until: Time::ZERO,
            mounts: self.logs.iter().map(|log| Mount::new(log.end())).collect(),
            threads: (0..options.threads).map(|_| Thread::Free).collect(),
            held: BTreeSet::new(),
            permits: BTreeSet::new(),
            isolated: None,
            submissions: BTreeMap::new(),
            scheduler: None,
            closing: None,
            options,
        });
        self.declare_schedule(process);
        for partition in self.partitions() {
            self.step(process, Input::Partition(partition, PartitionInput::Mounted));
            self.start_task(process, partition, Duration::ZERO, Task::Load);
        }
        for thread in 0..self.processes[process].threads.len() {
            self.after(Duration::ZERO, process, Event::Thread(thread));
        }
    }

    /// A fault begins, and lasts for this time.
    pub(crate) fn note_fault(&mut self, time: Duration) {
        self.oracle.has_had_fault = true;
        self.faults_end_at = self.faults_end_at.max(self.now + time);
    }

    pub(crate) fn kill(&mut self, process: ProcessId) {
        self.note_fault(Duration::ZERO);
        self.processes[process].is_alive = false;
    }

    pub(crate) fn pause(&mut self, process: ProcessId, time: Duration) {
        self.note_fault(time);
        self.processes[process].paused_until = self.now + time;
    }

    /// Steps a process's machine, performs the effects, and returns the reply.
    pub(crate) fn step(&mut self, process: ProcessId, input: Input<'_>) -> Option<Reply> {
        let polled = match input {
            Input::Partition(partition, PartitionInput::Poll(_)) => Some(partition),
            _ => None,
        };
        let mut effects = Vec::new();
        self.processes[process].machine.step(self.now, input, &mut effects);
        let mut reply = None;
        for effect in effects {
            match effect {
                Effect::Reply(answer) => {
                    assert!(reply.replace(answer).is_none(), "a step has two replies")
                }
                Effect::Io(io) => {
                    self.start_io(process, polled.expect("only a poll starts I/O"), io)
                }
                Effect::Wake(partition) => self.poll_within(process, partition, Duration::ZERO),
                Effect::Hurry(partition, mark) => self.hurry(process, partition, mark),
                Effect::JobReady => self.wake_one_thread(process),
                Effect::Proceed(attempt) => self.on_proceed(process, attempt),
                Effect::Answer(attempt, answer) => self.on_answer(process, attempt, answer),
                Effect::Released(attempt) => self.on_released(process, attempt),
                Effect::Report(partition, report) => self.on_report(process, partition, &report),
            }
        }
        reply
    }

    fn on_report(&mut self, process: ProcessId, partition: PartitionId, report: &Report) {
        match report {
            Report::Notice { job, text } => {
                self.tell_of(process, || format!("logs for {partition}/{job}: {text}"));
            }
            Report::Discarded { job, why } => {
                self.tell_of(process, || format!("discards a result of {partition}/{job}, {why}"));
            }
            Report::AttemptFailed | Report::ErrorText { .. } | Report::Problem(_) => {}
        }
    }

    /// Appends for a process, without faults.
    pub(crate) fn append(
        &mut self,
        process: ProcessId,
        partition: PartitionId,
        append: &Append,
    ) -> AppendOutcome {
        let before = self.log(partition).end();
        let date = self.date();
        let outcome = self.logs[partition.0 as usize].append(append, date);
        match &outcome {
            AppendOutcome::Conflict(rival) => {
                self.tell_of(process, || format!("has a conflict with {partition}/{rival}"));
            }
            AppendOutcome::Unfit(reason) => {
                self.tell_of(process, || format!("is refused: {reason}"))
            }
            _ => self.on_committed(Some(process), partition, before),
        }
        outcome
    }

    /// Appends for a process over a network that may lose the request or its answer.
    pub(crate) fn append_unreliably(
        &mut self,
        process: ProcessId,
        partition: PartitionId,
        append: &Append,
    ) -> AppendOutcome {
        if !self.chance(self.faults.appends) {
            return self.append(process, partition, append);
        }
        self.note_fault(Duration::ZERO);
        if self.chance(2) {
            self.append(process, partition, append);
            return AppendOutcome::InDoubt;
        }
        if self.chance(2) { AppendOutcome::InDoubt } else { AppendOutcome::Failed }
    }

    /// Appends without a condition, for the application.
    pub(crate) fn commit(&mut self, partition: PartitionId, request: &Request) -> TransactionId {
        let before = self.log(partition).end();
        let date = self.date();
        let id = self.logs[partition.0 as usize].commit(&request.draft, date);
        self.on_committed(None, partition, before);
        id
    }

    /// Checks the records after `before`, and feeds them to all processes.
    fn on_committed(&mut self, writer: Option<ProcessId>, partition: PartitionId, before: Mark) {
        let writer = writer.map_or("app".to_owned(), |it| self.processes[it].options.name.clone());
        for record in self.log(partition).after(before).to_vec() {
            let control = self.name.control(&record.view()).unwrap();
            let progress = match &control {
                Some(Control::Progress(progress, _)) => Some(progress),
                _ => None,
            };
            if let Some(member) = progress.and_then(|it| it.member) {
                self.member_names.entry(member).or_insert_with(|| writer.clone());
            }
            self.tell(|world| {
                let content = world.describe(&record, control.as_ref());
                format!("{partition}/{} by {writer}: {content}", record.id())
            });
            self.oracle.on_commit(&record, progress, &self.logs[partition.0 as usize]);
            self.schedule.on_commit(&record);
        }
        for process in 0..self.processes.len() {
            if self.processes[process].is_alive {
                self.feed(process, partition);
            }
        }
    }

    pub(crate) fn close(
        &mut self,
        process: ProcessId,
        timeout: Option<Duration>,
        must_be_clean: bool,
    ) {
        self.processes[process].closing = Some(Closing { poll_at: self.now, must_be_clean });
        let reply = self.step(process, Input::Close { call: CloseId(0), timeout });
        self.stop_waiting_threads(process);
        self.continue_close(process, reply);
    }

    /// The driver polls a close early when its last partition is unmounted.
    pub(crate) fn poll_close_within(&mut self, process: ProcessId, wait: Duration) {
        if let Some(closing) = &mut self.processes[process].closing {
            closing.poll_at = self.now + wait;
            self.after(wait, process, Event::PollClose);
        }
    }

    fn on_poll_close(&mut self, process: ProcessId) {
        if self.processes[process].closing.is_some_and(|it| it.poll_at <= self.now) {
            let poll = Input::PollClose {
                call: CloseId(0),
                is_client_closed: false,
                leave_timed_out_at: None,
            };
            let reply = self.step(process, poll);
            self.continue_close(process, reply);
        }
    }

    fn continue_close(&mut self, process: ProcessId, reply: Option<Reply>) {
        match reply {
            Some(Reply::Sleep(wait)) => self.poll_close_within(process, wait),
            Some(Reply::Closed { is_clean, .. }) => {
                let must_be_clean =
                    self.processes[process].closing.is_some_and(|it| it.must_be_clean);
                assert!(is_clean || !must_be_clean, "an orderly close loses a result");
                self.tell_of(process, || format!("is closed, clean: {is_clean}"));
                self.processes[process].is_alive = false;
            }
            other => panic!("a close is answered with {other:?}"),
        }
    }
}

impl Event {
    /// An append that is on the wire reaches the log even if its sender has died.
    fn outlives_its_process(&self) -> bool {
        match self {
            Self::Task { task, .. } => task.is_on_the_wire(),
            Self::CommitTried(..) | Self::Restart => true,
            _ => false,
        }
    }
}
