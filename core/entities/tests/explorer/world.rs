//! A discrete-event simulation of instances around the model log. Each instance has a real machine, a model of the client's
//! driver in `driver.rs`, and the callers and jobs of `callers.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use waltz_entities::{Config, Effect, EntityMachine, Input, RoundId};
use waltz_protocol::id::{ClientId, Mark};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::planted::Planted;
use waltz_protocol::time::{Random, Time};

use crate::bank::{Change, Error, Key};
use crate::callers::{CallRecord, Caller};
use crate::driver::{Round, Work};
use crate::log::{Content, Group, Log};

/// An index into [`World::instances`].
pub(crate) type InstanceId = usize;

/// So many events at one instant mean that something spins.
const EVENTS_PER_INSTANT: u32 = 20_000;

/// How an instance is started.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    pub(crate) name: String,
    /// The time that a message to or from the log takes.
    pub(crate) distance: Duration,
    /// How much longer its feed takes.
    pub(crate) lag: Duration,
    /// The time that one run of a decision takes.
    pub(crate) think: Duration,
    /// How much longer a search for names takes, as when it waits for the archive.
    pub(crate) search: Duration,
    pub(crate) max_calls: usize,
    /// Whether it is killed once its first claim is committed.
    pub(crate) dies_claiming: bool,
}

#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) options: Options,
    pub(crate) machine: EntityMachine<Error>,
    pub(crate) is_alive: bool,
    pub(crate) is_closed: bool,
    /// It can't reach the log before this time.
    pub(crate) cut_until: Time,
    /// The highest mark that its feed is known to have reached.
    pub(crate) fed: Mark,
    /// The entities in the cache of each handle, with the mark of their last own change.
    pub(crate) cache: BTreeMap<(u64, Key), Mark>,
    pub(crate) rounds: BTreeMap<RoundId, Round>,
    pub(crate) is_searching: bool,
    pub(crate) unanswered: usize,
    pub(crate) started_rounds: usize,
    tick_at: Option<Time>,
}

#[derive(Debug)]
pub(crate) enum Event {
    Input(Input<Error>),
    Tick,
    /// The next stage of the task with this serial number.
    Work(RoundId, u64, Work),
    /// A group reaches the log, even if its sender has died. Its task may still wait for the outcome.
    Arrive(Group, Option<(RoundId, u64)>),
    /// A search reaches the log.
    Search(Vec<PartitionLocalLock>),
    /// A caller or a job takes its next step.
    Resume(usize),
    /// A job's result reaches the log.
    Complete(usize),
    Cancel(usize),
    /// Another program changes an account, and does so again at an interval.
    Foreign(Key, Change, Option<Duration>),
}

/// Each fault strikes once in so many opportunities, or never if that is 0.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Faults {
    /// An append is lost, ends in doubt, or meets a busy server.
    pub(crate) appends: u64,
    /// Another task, or the search for a name, fails.
    pub(crate) reads: u64,
    /// An entity is evicted after its round.
    pub(crate) evictions: u64,
}

/// The rare events that a run has seen.
pub(crate) type Coverage = BTreeSet<&'static str>;

#[derive(Debug)]
pub(crate) struct World {
    planted: Planted,
    random: Random,
    pub(crate) now: Time,
    /// Whether delays vary. They don't in transcripts.
    pub(crate) has_jitter: bool,
    pub(crate) faults: Faults,
    /// When a fault last struck, or another program last changed an entity. Claims don't help against either.
    pub(crate) disturbed_at: Time,
    /// Whether callers and other programs have stopped repeating themselves.
    pub(crate) is_draining: bool,
    pub(crate) log: Log,
    pub(crate) instances: Vec<Instance>,
    pub(crate) callers: Vec<Caller>,
    /// The calls of all instances. An index is also the machine's id of the call.
    pub(crate) calls: Vec<CallRecord>,
    pub(crate) coverage: Coverage,
    /// What has happened during the current command, if a transcript is being written.
    pub(crate) transcript: Option<Vec<String>>,
    events: BTreeMap<(Time, u64), (InstanceId, Event)>,
    serial: u64,
}

impl World {
    pub(crate) fn new(log: Log, seed: u64, planted: Planted) -> Self {
        Self {
            planted,
            random: Random::new(seed),
            // No call begins at the time of `disturbed_at`.
            now: Time(1),
            has_jitter: false,
            faults: Faults::default(),
            disturbed_at: Time::ZERO,
            is_draining: false,
            log,
            instances: Vec::new(),
            callers: Vec::new(),
            calls: Vec::new(),
            coverage: Coverage::new(),
            transcript: None,
            events: BTreeMap::new(),
            serial: 0,
        }
    }

    pub(crate) fn start(&mut self, options: Options) {
        let client = ClientId(self.instances.len() as u64);
        let config = Config { client, max_calls: options.max_calls, planted: self.planted };
        self.instances.push(Instance {
            options,
            machine: EntityMachine::new(config),
            is_alive: true,
            is_closed: false,
            cut_until: Time::ZERO,
            fed: Mark::NONE,
            cache: BTreeMap::new(),
            rounds: BTreeMap::new(),
            is_searching: false,
            unanswered: 0,
            started_rounds: 0,
            tick_at: None,
        });
    }

    pub(crate) fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Returns true once in so many calls, or never if that is 0.
    pub(crate) fn chance(&mut self, one_in: u64) -> bool {
        one_in > 0 && self.random.bits().is_multiple_of(one_in)
    }

    /// Whether an instance is cut off, or a fault of this frequency strikes.
    pub(crate) fn strikes(&mut self, instance: InstanceId, one_in: u64) -> bool {
        let strikes = self.instances[instance].cut_until > self.now || self.chance(one_in);
        if strikes {
            self.disturbed_at = self.now;
        }
        strikes
    }

    /// Between half of a time and all of it.
    pub(crate) fn vary(&mut self, time: Duration) -> Duration {
        if self.has_jitter { self.random.between(time / 2, time) } else { time }
    }

    /// The time of one message between an instance and the log.
    pub(crate) fn trip(&mut self, instance: InstanceId) -> Duration {
        self.vary(self.instances[instance].options.distance)
    }

    pub(crate) fn after(&mut self, delay: Duration, instance: InstanceId, event: Event) {
        let serial = self.next_serial();
        self.events.insert((self.now + delay, serial), (instance, event));
    }

    /// Adds a line to the transcript.
    pub(crate) fn tell(&mut self, line: impl FnOnce(&Self) -> String) {
        if let Some(mut lines) = self.transcript.take() {
            lines.push(format!("{:>5} {}", self.now.since(Time::ZERO).as_millis(), line(self)));
            self.transcript = Some(lines);
        }
    }

    pub(crate) fn tell_of(&mut self, instance: InstanceId, line: impl FnOnce() -> String) {
        self.tell(|world| format!("{} {}", world.instances[instance].options.name, line()));
    }

    /// Runs until the condition holds, but at most for this time. Returns whether the condition holds.
    pub(crate) fn run_until(&mut self, time: Duration, is_done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + time;
        let mut simultaneous = 0;
        while !is_done(self) {
            let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) else {
                self.now = end;
                return false;
            };
            let ((time, _), (instance, event)) = next.remove_entry();
            simultaneous = if time == self.now { simultaneous + 1 } else { 0 };
            assert!(simultaneous < EVENTS_PER_INSTANT, "a round spins: {event:?}");
            self.now = time;
            self.dispatch(instance, event);
        }
        true
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.events.is_empty()
    }

    fn dispatch(&mut self, instance: InstanceId, event: Event) {
        match event {
            Event::Arrive(group, task) => self.on_arrival(instance, &group, task),
            Event::Complete(job) => self.complete(job),
            Event::Foreign(key, change, interval) => self.change_foreign(key, change, interval),
            _ if !self.instances[instance].is_alive => {}
            Event::Input(input) => self.step(instance, input),
            Event::Tick => {
                if self.instances[instance].tick_at.take_if(|time| *time <= self.now).is_some() {
                    self.step(instance, Input::Tick);
                }
            }
            Event::Work(round, serial, work) => self.on_work(instance, round, serial, work),
            Event::Search(names) => self.on_search(instance, &names),
            Event::Resume(caller) => self.resume(caller),
            Event::Cancel(call) => self.cancel(call),
        }
    }

    /// Steps an instance's machine, and performs the effects.
    pub(crate) fn step(&mut self, instance: InstanceId, input: Input<Error>) {
        self.instances[instance].is_searching &= !matches!(input, Input::Searched(_));
        let mut effects = Vec::new();
        self.instances[instance].machine.step(self.now, input, &mut effects);
        for effect in effects {
            match effect {
                Effect::Perform(round, task) => self.perform(instance, round, task),
                Effect::EndRound(round) => self.end_round(instance, round),
                Effect::Search(names) => self.search(instance, names),
                Effect::Answer(call, answer) => self.on_answer(call.0 as usize, answer),
            }
        }
        let Instance { machine, tick_at, .. } = &mut self.instances[instance];
        if let Some(wake) = machine.next_wake().filter(|wake| tick_at.is_none_or(|at| *wake < at)) {
            *tick_at = Some(wake);
            self.after(wake.since(self.now), instance, Event::Tick);
        }
    }

    pub(crate) fn change_foreign(&mut self, key: Key, change: Change, interval: Option<Duration>) {
        if self.is_draining {
            return;
        }
        self.disturbed_at = self.now;
        let is_blocked = self.log.accounts(self.log.end())[key.0].damage.is_some();
        self.coverage.extend((is_blocked && change == Change::Repair).then_some("a repair"));
        self.commit(None, &[Content::Change(key, change)]);
        if let Some(interval) = interval {
            let delay = self.vary(interval);
            self.after(delay, 0, Event::Foreign(key, change, Some(interval)));
        }
    }

    /// Commits records of an instance or of another program, without the server's checks.
    pub(crate) fn commit(&mut self, writer: Option<InstanceId>, contents: &[Content]) {
        for content in contents {
            self.tell(|world| {
                let name = writer.map_or("another program", |it| &world.instances[it].options.name);
                format!("#{} by {name}: {}", world.log.end().next(), describe(content))
            });
            if let Content::Decision { call, run, .. } = content {
                self.check_commit(*call, run);
            }
            self.log.commit(ClientId(writer.map_or(u64::MAX, |it| it as u64)), content, self.now);
        }
        self.wake_waiting_rounds();
    }
}

fn describe(content: &Content) -> String {
    let changes = content.changes().into_iter().map(|(key, change)| match change {
        Change::Add(amount) => format!("{key}{amount:+}"),
        other => format!("{other:?} of {key}"),
    });
    let changes = Vec::from_iter(changes).join(" ");
    match content {
        Content::Decision { call, .. } => format!("{changes} of call {call}"),
        Content::Change(..) => changes,
        Content::Claim(keys, lease) => {
            format!("claim of {} for {lease:?}", String::from_iter(keys.iter().map(Key::to_string)))
        }
    }
}
