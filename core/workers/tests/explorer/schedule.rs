//! The model of a schedule's driver and operator, and the oracle for its runs. A schedule is in partition 0.

use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::query::Query;
use waltz_protocol::time::WallTime;
use waltz_workers::queue::checkpoint::Checkpoint;
use waltz_workers::queue::definitions::Definitions;
use waltz_workers::queue::envelope::Envelope;
use waltz_workers::queue::format::{TIMER, micros};
use waltz_workers::schedules::format::{KEY, Name, TimeFormat};
use waltz_workers::schedules::rule::{Definition, Rule};
use waltz_workers::schedules::{
    ChainView, Declaration, Operation, ScheduleEffect, ScheduleInput, ScheduleMachine, Snapshot,
    Stored,
};
use waltz_workers::{Append, AppendOutcome, Record, Request};

use crate::log::WORKER;
use crate::world::{Event, ProcessId, World};

const PARTITION: PartitionId = PartitionId(0);
const NAME: Name<'static> = Name(WORKER);
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

fn next_multiple(after: WallTime, interval: Duration) -> WallTime {
    let interval = micros(interval);
    WallTime((after.0 / interval + 1) * interval)
}

/// Knows which run has to come next, from the changes that processes and operators have made.
#[derive(Debug, Default)]
pub(crate) struct ScheduleOracle {
    /// The intervals that have held, in order.
    periods: Vec<Period>,
    /// All runs up to this time have been appended or may be left out. `None` during a pause.
    last: Option<WallTime>,
    /// The intervals in the order in which they were first deployed.
    deployed: Vec<Duration>,
}

#[derive(Debug, Clone, Copy)]
struct Period {
    from: WallTime,
    interval: Duration,
}

impl ScheduleOracle {
    pub(crate) fn interval(&self) -> Option<Duration> {
        self.periods.last().map(|period| period.interval)
    }

    pub(crate) fn next_run(&self) -> Option<WallTime> {
        let last = self.last?;
        self.periods.iter().enumerate().find_map(|(index, period)| {
            let next = next_multiple(last.max(period.from), period.interval);
            self.periods.get(index + 1).is_none_or(|later| next <= later.from).then_some(next)
        })
    }

    pub(crate) fn on_commit(&mut self, record: &Record) {
        if record.event() != Some(WORKER) || record.label("triggered").is_some() {
            return;
        }
        let next = self.next_run().expect("a paused schedule has a run");
        let run = str::from_utf8(record.view().data()).unwrap();
        assert_eq!(
            run,
            TimeFormat::Zulu.show(next),
            "a run is missed, doubled or not on the schedule"
        );
        assert!(Some(next) <= record.time(), "a run comes before its deadline");
        self.last = Some(next);
    }

    /// A process has recorded its interval. `declared` has the intervals of all live processes.
    fn on_defined(&mut self, interval: Duration, from: WallTime, declared: &[Duration]) {
        if self.periods.is_empty() {
            self.last = Some(from);
        }
        let age = self.deployed.iter().position(|known| *known == interval).unwrap_or_else(|| {
            self.deployed.push(interval);
            self.deployed.len() - 1
        });
        let has_newer_process =
            self.deployed[age + 1..].iter().any(|newer| declared.contains(newer));
        assert!(!has_newer_process, "an older release reverts the schedule while a newer one runs");
        self.periods.push(Period { from, interval });
    }
}

/// A process's two machines, as in the client.
#[derive(Debug)]
pub(crate) struct Scheduler {
    watcher: ScheduleMachine,
    /// The machine for the timer's jobs.
    timers: ScheduleMachine,
}

impl World {
    fn interval_of(&self, process: ProcessId) -> Duration {
        self.processes[process].options.every.expect("it declares a schedule")
    }

    fn scheduler(&mut self, process: ProcessId) -> &mut Scheduler {
        self.processes[process].scheduler.as_mut().expect("it declares a schedule")
    }

    fn read_stored(
        &self,
        timer: &Record,
        is_unfinished: bool,
        has_started: bool,
        upto: Mark,
    ) -> Stored {
        if let Some(stored) = Stored::of_timer(timer, is_unfinished).unwrap() {
            return stored;
        }
        let log = self.log(PARTITION);
        let record = log.newest(&Query::new().lock(NAME.state_lock()), upto);
        let mut stored = Stored::of_older_state(timer, is_unfinished, record, has_started).unwrap();
        let run = log.after(timer.id().mark()).first().filter(|next| next.event() == Some(WORKER));
        run.filter(|_| !stored.is_recorded).into_iter().for_each(|run| stored.set_origin(run));
        stored
    }

    fn read_schedule(&self, view: ChainView) -> Snapshot {
        let timer = self.log(PARTITION).newest(&NAME.timer_query().event(TIMER), view.mark);
        let stored = timer.map(|timer| {
            self.read_stored(timer, view.timer == Some(timer.id()), view.has_started, view.mark)
        });
        Snapshot::new(view, stored, self.date())
    }

    /// Reads the schedule at the log's end.
    fn load_schedule(&self) -> Snapshot {
        let log = self.log(PARTITION);
        let view = match log.load(&self.name, self.planted) {
            Some(queue) => ChainView::new(&queue, true),
            None => {
                let empty = Checkpoint::empty(Definitions::default(), Mark::NONE, Mark::NONE);
                ChainView::new(&log.replay(&self.name, empty, self.planted), false)
            }
        };
        self.read_schedule(view)
    }

    /// Does nothing for a process without a schedule.
    pub(crate) fn declare_schedule(&mut self, process: ProcessId) {
        let options = &self.processes[process].options;
        let Some(interval) = options.every else { return };
        let rule =
            if options.has_function { Rule::Function } else { Rule::Every(micros(interval)) };
        let declaration = Declaration {
            name: WORKER.to_owned(),
            definition: Definition { rule, skips_missed: false },
            time_format: TimeFormat::Zulu,
        };
        let snapshot = self.load_schedule();
        let watcher = ScheduleMachine::new(declaration, &snapshot, self.planted);
        self.processes[process].scheduler = Some(Scheduler { timers: watcher.clone(), watcher });
        // A process opens its worker only after its first change is committed.
        match self.step_watcher(process, ScheduleInput::Read(snapshot)) {
            Some(change) => self.commit_schedule_change(process, &change, self.date()),
            None => self.after(WATCH_INTERVAL, process, Event::WatchSchedule),
        }
    }

    pub(crate) fn watch_schedule(&mut self, process: ProcessId) {
        let is_closing = self.processes[process].machine.is_closing();
        let queue = self.queue(process, PARTITION).filter(|_| !is_closing);
        let view = queue.map(|queue| ChainView::new(queue, true));
        let decided_at = self.date();
        match self.step_watcher(process, ScheduleInput::Observed { view, wall_time: decided_at }) {
            Some(change) => {
                let delay = self.delay();
                self.after(delay, process, Event::CommitScheduleChange { change, decided_at });
            }
            None => self.after(WATCH_INTERVAL, process, Event::WatchSchedule),
        }
    }

    pub(crate) fn commit_schedule_change(
        &mut self,
        process: ProcessId,
        change: &Append,
        decided_at: WallTime,
    ) {
        let before = self.load_schedule().stored.map(|stored| stored.state.definition);
        let is_committed =
            matches!(self.append(process, PARTITION, change), AppendOutcome::Committed(_));
        if self.load_schedule().stored.map(|stored| stored.state.definition) != before {
            let live = self.processes.iter().filter(|it| it.is_alive && !it.machine.is_closing());
            let declared: Vec<_> = live.filter_map(|it| it.options.every).collect();
            self.schedule.on_defined(self.interval_of(process), decided_at, &declared);
        }
        self.step_watcher(process, ScheduleInput::Appended { is_committed });
        self.after(WATCH_INTERVAL, process, Event::WatchSchedule);
    }

    /// Answers the watcher's reads and evaluations at once. Returns the change that it wants to append, if any.
    fn step_watcher(&mut self, process: ProcessId, input: ScheduleInput) -> Option<Append> {
        let now = self.now;
        let mut effects = Vec::new();
        self.scheduler(process).watcher.step(now, input, &mut effects);
        effects.into_iter().find_map(|effect| match effect {
            ScheduleEffect::Read(view) => {
                self.step_watcher(process, ScheduleInput::Read(self.read_schedule(view)))
            }
            ScheduleEffect::Evaluate(after) => {
                self.step_watcher(process, self.evaluate(process, after))
            }
            ScheduleEffect::Append(change) => Some(change),
            ScheduleEffect::Overruled => {
                self.tell_of(process, || "is overruled".to_owned());
                None
            }
            ScheduleEffect::Reviewed | ScheduleEffect::Changed { .. } => None,
            ScheduleEffect::Complete(_) | ScheduleEffect::Invalid(_) => {
                panic!("a review ends with {effect:?}")
            }
        })
    }

    fn evaluate(&self, process: ProcessId, after: WallTime) -> ScheduleInput {
        ScheduleInput::Evaluated(Ok(next_multiple(after, self.interval_of(process))))
    }

    /// Returns the result of the timer's job.
    pub(crate) fn fire_schedule(&mut self, process: ProcessId, timer: &Record) -> Request {
        let now = self.now;
        let stored = self.read_stored(timer, true, true, self.log(PARTITION).end());
        let mut input = ScheduleInput::Fired { stored, is_declared: true, wall_time: self.date() };
        loop {
            let mut effects = Vec::new();
            self.scheduler(process).timers.step(now, input, &mut effects);
            match effects.pop() {
                Some(ScheduleEffect::Evaluate(after)) => input = self.evaluate(process, after),
                Some(ScheduleEffect::Complete(result)) => return result,
                other => panic!("a timer's job ends with {other:?}"),
            }
        }
    }

    /// The operator reads and appends at one instant, so nothing conflicts.
    pub(crate) fn operate_schedule(&mut self, operation: Operation) {
        let change = operation.append(NAME, &self.load_schedule(), self.planted).unwrap();
        let Some(change) = change else { return };
        self.commit(PARTITION, &change.request);
        match operation {
            Operation::Pause | Operation::Remove => self.schedule.last = None,
            Operation::Resume => self.schedule.last = Some(self.date()),
            Operation::Trigger => {}
        }
    }

    /// Appends the run that is due as 0.1.3 wrote it: with a timer that follows another rule, and has no state.
    /// The next process has to start at once. It corrects the timer, and makes up no runs from before its start.
    pub(crate) fn run_old_scheduler(&mut self, delay: Duration) {
        let due = self.schedule.next_run().expect("the schedule is active");
        let deadline = WallTime(self.date().0 + micros(delay));
        let timer = Envelope::timer_at(WORKER, KEY, deadline).with_data("");
        self.commit(PARTITION, &timer.followed_by(NAME.run(due, TimeFormat::Zulu)));
        self.schedule.last = Some(self.date());
    }
}
