//! The commands of transcripts and random scenarios. Times are in milliseconds, and `KEYS` are letters from `a` to `h`.
//!
//! | command | effect |
//! |---|---|
//! | `world [seed=0] [jitter] [limit=BYTES] [window=RECORDS]` | comes first; see [`Log`] |
//! | `start NAME [distance=1] [lag=0] [think=0] [search=0] [max-calls=N] [dies-claiming]` | starts an instance; see [`Options`] |
//! | `kill NAME`, `close NAME`, `cut NAME for=TIME` | |
//! | `call NAME KEYS [OPTION...] [times=1] [repeat=TIME]` | adds callers; calls are numbered from 0 |
//! | `job NAME KEYS[,KEYS] [OPTION...] [times=1] [takes=1]` | adds jobs, with a decision for each `KEYS` |
//! | `foreign KEY add=N`, `garbage` or `repair`, with `[every=TIME]` | appends as another program, which ignores claims |
//! | `faults [appends=N] [reads=N] [evictions=N]` | sets all of [`Faults`] |
//! | `run for=TIME` | |
//! | `await within=TIME` | runs until only callers with `repeat` are left |
//! | `finish` | heals all faults, and runs until all calls and jobs have ended |
//! | `expect [longest=TIME] [runs=N] [rounds=N]` | limits the time of any call, the average runs of a call, and all rounds |
//!
//! A decision reads, unless it has `add=N` or `pay=N`. Its other options are `name=N`, `numbered`, `fingerprint=N`,
//! `unless=KEY`, `also=KEY`, `padding=BYTES`, `unwritable`, `unregistered` and `forbidden`; see [`Decision`]. A caller takes
//! `handle=N`, `timeout=TIME` and `cancel=TIME`.

use std::fmt::Debug;
use std::str::FromStr;
use std::time::Duration;

use waltz_entities::Input;
use waltz_protocol::id::Mark;
use waltz_protocol::planted::Planted;
use waltz_protocol::time::Time;

use crate::bank::{Action, Change, Decision, Error, Key, Request};
use crate::callers::{Caller, JobRun};
use crate::log::Log;
use crate::world::{Coverage, Faults, InstanceId, Options, World};

/// How long `finish` waits, in simulated time.
const FINISH_TIMEOUT: Duration = Duration::from_secs(120);
/// How many rounds `finish` allows for each call or job that it waits for.
const ROUNDS_PER_CALLER: usize = 20;

struct Command<'a>(Vec<&'a str>);

impl Command<'_> {
    fn has(&self, flag: &str) -> bool {
        self.0[1..].contains(&flag)
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    }

    fn number<T: FromStr<Err: Debug>>(&self, name: &str) -> Option<T> {
        self.text(name).map(|text| text.parse().unwrap())
    }

    fn time(&self, name: &str) -> Option<Duration> {
        self.number(name).map(Duration::from_millis)
    }

    fn key(&self, name: &str) -> Option<Key> {
        self.text(name).map(|letter| Key::parse_all(letter)[0])
    }

    fn decision(&self, keys: &str) -> Decision {
        let action = self.number("add").map(Action::Add).or(self.number("pay").map(Action::Pay));
        let flaws = [
            ("unwritable", Error::Unwritable),
            ("unregistered", Error::Unregistered),
            ("forbidden", Error::Forbidden),
        ];
        Decision {
            keys: Key::parse_all(keys),
            action: action.unwrap_or(Action::Read),
            request: self.number("name").map(Request),
            is_numbered: self.has("numbered"),
            fingerprint: self.number("fingerprint"),
            unless: self.key("unless").map(|key| (key, Mark::NONE)),
            also: self.key("also"),
            padding: self.number("padding").unwrap_or(0),
            flaw: flaws.into_iter().find(|(flag, _)| self.has(flag)).map(|(_, flaw)| flaw),
        }
    }
}

/// Plays the commands of a script, which are its lines that begin with `> `. Returns the script, with what has happened
/// below each command if `is_transcribed`, and the rare events of the run. Panics if a rule is broken.
pub(crate) fn play(script: &str, planted: Planted, is_transcribed: bool) -> (String, Coverage) {
    let mut world = None;
    let mut played = String::new();
    for line in script.lines().filter(|line| !line.starts_with("  ")) {
        played += &format!("{line}\n");
        let Some(command) = line.strip_prefix("> ") else { continue };
        let command = Command(command.split_whitespace().collect());
        let Some(world) = &mut world else {
            assert_eq!(command.0[0], "world", "a script begins with its world");
            let limit = command.number("limit").unwrap_or(usize::MAX);
            let log = Log::new(limit, command.number("window").unwrap_or(u64::MAX));
            let seed = command.number("seed").unwrap_or(0);
            world.insert(World::new(log, seed, planted)).has_jitter = command.has("jitter");
            continue;
        };
        world.transcript = is_transcribed.then(Vec::new);
        world.obey(&command);
        played.extend(world.transcript.take().into_iter().flatten().map(|it| format!("  {it}\n")));
    }
    (played, world.map(|world| world.coverage).unwrap_or_default())
}

impl World {
    fn obey(&mut self, command: &Command<'_>) {
        let millisecond = Duration::from_millis(1);
        match command.0[0] {
            "start" => self.start(Options {
                name: command.0[1].to_owned(),
                distance: command.time("distance").unwrap_or(millisecond),
                lag: command.time("lag").unwrap_or_default(),
                think: command.time("think").unwrap_or_default(),
                search: command.time("search").unwrap_or_default(),
                max_calls: command.number("max-calls").unwrap_or(usize::MAX),
                dies_claiming: command.has("dies-claiming"),
            }),
            "kill" => {
                let instance = self.instance(command);
                self.instances[instance].is_alive = false;
            }
            "close" => {
                let instance = self.instance(command);
                self.instances[instance].is_closed = true;
                self.step(instance, Input::Close);
            }
            "cut" => {
                let instance = self.instance(command);
                self.instances[instance].cut_until = self.now + command.time("for").unwrap();
                self.disturbed_at = self.now;
            }
            "call" | "job" => {
                let takes = command.time("takes").unwrap_or(millisecond);
                let caller = Caller {
                    instance: self.instance(command),
                    handle: command.number("handle").unwrap_or(0),
                    decisions: command.0[2].split(',').map(|it| command.decision(it)).collect(),
                    timeout: command.time("timeout"),
                    cancel_after: command.time("cancel"),
                    repeat: command.time("repeat"),
                    job: (command.0[0] == "job").then(|| JobRun { takes, ..JobRun::default() }),
                    is_done: false,
                };
                for _ in 0..command.number("times").unwrap_or(1) {
                    self.add_caller(caller.clone());
                }
            }
            "foreign" => {
                let other = if command.has("repair") { Change::Repair } else { Change::Garbage };
                let change = command.number("add").map_or(other, Change::Add);
                self.change_foreign(Key::parse_all(command.0[1])[0], change, command.time("every"));
            }
            "faults" => {
                let [appends, reads, evictions] =
                    ["appends", "reads", "evictions"].map(|it| command.number(it).unwrap_or(0));
                self.faults = Faults { appends, reads, evictions };
            }
            "run" => _ = self.run_until(command.time("for").unwrap(), |_| false),
            "await" => {
                let has_ended = |world: &Self| world.active().all(|it| it.repeat.is_some());
                let has_ended = self.run_until(command.time("within").unwrap(), has_ended);
                assert!(has_ended, "a call or a job does not get its turn");
            }
            "finish" => self.finish(),
            "expect" => {
                let rounds = self.started_rounds();
                let most = command.number("rounds").unwrap_or(rounds);
                assert!(rounds <= most, "calls that could share a round take {rounds} of them");
                self.check_latency(command.time("longest").unwrap_or(Duration::MAX));
                command.number("runs").into_iter().for_each(|runs| self.check_cost(runs));
            }
            other => panic!("there is no command {other:?}"),
        }
    }

    /// The newest instance with the name that a command gives.
    fn instance(&self, command: &Command<'_>) -> InstanceId {
        self.instances.iter().rposition(|it| it.options.name == command.0[1]).unwrap()
    }

    /// The callers and jobs that have not ended.
    fn active(&self) -> impl Iterator<Item = &Caller> {
        self.callers.iter().filter(|it| !it.is_done && self.instances[it.instance].is_alive)
    }

    fn started_rounds(&self) -> usize {
        self.instances.iter().map(|instance| instance.started_rounds).sum()
    }

    fn finish(&mut self) {
        self.faults = Faults::default();
        self.instances.iter_mut().for_each(|instance| instance.cut_until = Time::ZERO);
        self.is_draining = true;
        let most_rounds = self.started_rounds() + ROUNDS_PER_CALLER * self.active().count();
        let is_quiet = self.run_until(FINISH_TIMEOUT, Self::is_quiet);
        assert!(is_quiet && self.active().count() == 0, "a call or a job never ends");
        assert!(
            self.started_rounds() <= most_rounds,
            "the last calls and jobs take too many rounds"
        );
        for instance in self.instances.iter().filter(|instance| instance.is_alive) {
            let is_idle = instance.machine.is_idle() && instance.rounds.is_empty();
            assert!(is_idle, "an idle machine keeps something: {:?}", instance.machine);
        }
        self.check_order();
        self.is_draining = false;
    }
}
