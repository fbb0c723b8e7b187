//! Draws random scripts. Each scenario has the faults and the bounds for one group of rules.

use std::fmt::Write;
use std::ops::RangeInclusive;

use waltz_entities::{GIVE_UP_AFTER, LONGEST_LEASE};
use waltz_protocol::time::Random;

use crate::bank::UNCOPYABLE;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    /// All kinds of calls and jobs on several instances, with all faults.
    Storm,
    /// The same calls without faults, so that only a call's own result can fail it.
    Calm,
    /// Few request names, on many calls of several instances.
    Names,
    /// A distant instance with a cold cache, whose reads and timeouts overlap with much else.
    Distant,
    /// Slow or distant instances beside busy ones.
    SlowInstances,
    /// Jobs on entities that callers keep busy.
    BusyJobs,
    /// An instance dies with its claim.
    DeadClaimant,
    /// A call is too slow for any lease, or its rival ignores claims.
    Hopeless,
    /// One instance gets hundreds of calls at once, many of which fail.
    Crowd,
    /// A crowd without a call that needs a round of its own.
    Sharing,
}

impl Scenario {
    pub(crate) const ALL: [Self; 10] = [
        Self::Storm,
        Self::Calm,
        Self::Names,
        Self::Distant,
        Self::SlowInstances,
        Self::BusyJobs,
        Self::DeadClaimant,
        Self::Hopeless,
        Self::Crowd,
        Self::Sharing,
    ];

    pub(crate) fn script(self, seed: u64) -> String {
        let mut script = Script { random: Random::new(seed), text: String::new() };
        let is_limited = self != Self::Sharing && script.chance(2);
        let limit = if is_limited { script.draw(400..=3000) } else { 1 << 20 };
        let window = if self == Self::Storm && script.chance(3) { 12 } else { u64::MAX };
        script.add(format!("world seed={seed} jitter limit={limit} window={window}"));
        match self {
            Self::Storm => script.mixture(true),
            Self::Calm => script.mixture(false),
            Self::Names => script.names(),
            Self::Distant => script.distant(),
            Self::SlowInstances => script.slow_instances(),
            Self::BusyJobs => script.busy_jobs(),
            Self::DeadClaimant => script.dead_claimant(),
            Self::Hopeless => script.hopeless(),
            Self::Crowd => script.crowd(),
            Self::Sharing => script.sharing(),
        }
        script.text
    }
}

const INSTANCES: [&str; 3] = ["x", "y", "z"];

struct Script {
    random: Random,
    text: String,
}

impl Script {
    fn add(&mut self, command: impl AsRef<str>) {
        writeln!(self.text, "> {}", command.as_ref()).unwrap();
    }

    fn draw(&mut self, range: RangeInclusive<u64>) -> u64 {
        range.start() + self.random.bits() % (range.end() - range.start() + 1)
    }

    fn chance(&mut self, one_in: u64) -> bool {
        self.draw(1..=one_in) == 1
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.draw(0..=choices.len() as u64 - 1) as usize]
    }

    /// Once in so many calls, an option with a number from the range.
    fn maybe(&mut self, one_in: u64, name: &str, range: RangeInclusive<u64>) -> String {
        if self.chance(one_in) { format!(" {name}={}", self.draw(range)) } else { String::new() }
    }

    fn run(&mut self, time: RangeInclusive<u64>) {
        let time = self.draw(time);
        self.add(format!("run for={time}"));
    }

    /// Up to `most` different letters.
    fn keys(&mut self, letters: &str, most: u64) -> String {
        let mut keys = String::new();
        for _ in 0..self.draw(1..=most) {
            let letter = char::from(self.pick(letters.as_bytes()));
            keys.extend((!keys.contains(letter)).then_some(letter));
        }
        keys
    }

    fn start(&mut self, name: &str) {
        let farthest = self.pick(&[10, 20, 150]);
        let options = [
            self.maybe(2, "distance", 1..=farthest),
            self.maybe(2, "lag", 1..=40),
            self.maybe(2, "think", 1..=4),
            self.maybe(6, "max-calls", 3..=20),
        ];
        self.add(format!("start {name}{}", options.concat()));
    }

    /// What a decision does, with the options that also suit a job.
    fn action(&mut self, letters: &str) -> String {
        let mut action = match self.draw(0..=19) {
            0..4 => String::new(),
            4..9 => format!(" add={}", self.draw(1..=10)),
            9..13 => format!(" add=-{}", self.draw(1..=20)),
            13 => format!(" add={}", UNCOPYABLE - 5),
            _ => format!(" pay={}", self.draw(1..=15)),
        };
        action += &self.maybe(8, "handle", 1..=2);
        if self.chance(10) {
            action += &format!(" unless={}", self.keys(letters, 1));
        }
        action
    }

    fn name(&mut self, names: u64) -> String {
        let numbered = if self.chance(4) { " numbered" } else { "" };
        format!(" name={}{numbered}{}", self.draw(0..=names), self.maybe(3, "fingerprint", 1..=2))
    }

    /// The keys and the options of any call.
    fn call(&mut self, letters: &str) -> String {
        let mut call = self.keys(letters, 3) + &self.action(letters);
        call += &self.maybe(4, "padding", 50..=600);
        if self.chance(5) {
            call += &self.name(40);
        }
        if self.chance(10) {
            call += &format!(" also={}", self.keys(letters, 1));
        }
        if self.chance(12) {
            call += self.pick(&[" unwritable", " unregistered", " forbidden"]);
        }
        call
    }

    fn mixture(&mut self, has_faults: bool) {
        let instances = &INSTANCES[..self.draw(1..=3) as usize];
        instances.iter().for_each(|name| self.start(name));
        let letters = self.pick(&["ab", "abc", "agh", "abcdefgh"]);
        for _ in 0..30 {
            let name = self.pick(instances);
            for _ in 0..self.draw(0..=6) {
                let longest = self.pick(&[30, 60, 600]);
                let call = [
                    self.call(letters),
                    self.maybe(5, "timeout", 0..=longest),
                    self.maybe(10, "cancel", 0..=30),
                    self.maybe(8, "times", 2..=5),
                ];
                self.add(format!("call {name} {}", call.concat()));
            }
            if self.chance(4) {
                let keys = self.keys(letters, 3);
                // The locks of `g` and `h` collide, so two decisions on them would conflict with each other's claims.
                let is_split = keys.len() > 1 && !keys.contains('h') && self.chance(2);
                let keys = if is_split { format!("{},{}", &keys[..1], &keys[1..]) } else { keys };
                let options = [
                    if is_split { " add=2".to_owned() } else { self.action(letters) },
                    self.maybe(2, "takes", 1..=150),
                    self.maybe(8, "timeout", 0..=60),
                    if !is_split && self.chance(5) { self.name(40) } else { String::new() },
                ];
                self.add(format!("job {name} {keys}{}", options.concat()));
            }
            if has_faults && self.chance(2) {
                self.fault(name, letters);
            }
            self.run(0..=40);
        }
        self.add("finish");
    }

    fn fault(&mut self, name: &str, letters: &str) {
        let key = self.keys(letters, 1);
        match self.draw(0..=11) {
            0..3 => {
                let faults = ["appends", "reads", "evictions"].map(|it| self.maybe(2, it, 2..=12));
                self.add(format!("faults{}", faults.concat()));
            }
            3 => {
                let time = self.draw(10..=200);
                self.add(format!("cut {name} for={time}"));
            }
            4 => {
                let end = self.pick(&["kill", "close"]);
                self.add(format!("{end} {name}"));
                self.add(format!("call {name} {key} add=1"));
                self.start(name);
            }
            5..7 => {
                let damage = self.pick(&["garbage", "add=-2000000", "add=2000000"]);
                self.add(format!("foreign {key} {damage}"));
                self.add(format!("call {name} {key}"));
                self.run(0..=30);
                let call = self.call(letters);
                self.add(format!("call {name} {call}"));
                self.run(0..=10);
                self.add(format!("foreign {key} repair"));
            }
            7 if self.chance(3) => self.add(format!("foreign {key} add=1 every=30")),
            _ => self.add(format!("foreign {key} add=7")),
        }
    }

    fn names(&mut self) {
        INSTANCES.iter().for_each(|name| self.start(name));
        let faults = self.maybe(2, "appends", 3..=10);
        self.add(format!("faults{faults}"));
        for names in 1..30 {
            for _ in 0..self.draw(1..=6) {
                let instance = self.pick(&INSTANCES);
                let call = [self.keys("abc", 2), self.action("abc"), self.name(names * 2)];
                self.add(format!("call {instance} {}", call.concat()));
            }
            self.run(0..=30);
        }
        self.add("finish");
    }

    fn distant(&mut self) {
        self.add("start x distance=150 lag=100");
        self.add("start y");
        self.add("faults evictions=2");
        for name in 2..22 {
            let first = self.pick(&["", "", " add=1", " add=1", " add=-30"]);
            let timeout = self.maybe(2, "timeout", 100..=700);
            self.add(format!("call x a{first}{timeout}"));
            let second = self.pick(&[first, "b", &format!(" name={name}")]).to_owned();
            self.add(format!("call x a{second}"));
            self.run(0..=600);
            let rival = self.pick(&["a add=10", &format!("b add=1 name={name}")]).to_owned();
            self.add(format!("call y {rival}"));
            self.run(5..=10);
            let last = self.pick(&["a", "a add=-30"]);
            self.add(format!("call x {last}"));
            self.add("await within=10000");
        }
        self.add("finish");
    }

    /// Starts instances whose callers keep `a` busy, and perhaps `b`. Returns their names.
    fn rivals(&mut self, pause: RangeInclusive<u64>) -> &'static [&'static str] {
        let names = &["x", "y", "z", "u", "v"][..self.draw(1..=5) as usize];
        for name in names {
            let lag = self.maybe(3, "lag", 1..=5);
            self.add(format!("start {name}{lag}"));
            for keys in ["a", self.pick(&["a", "b", "ba"])] {
                let pause = self.draw(pause.clone());
                let timeout = self.maybe(4, "timeout", 20..=300);
                self.add(format!("call {name} {keys} add=1 repeat={pause}{timeout}"));
            }
        }
        self.run(10..=40);
        names
    }

    fn slow_instances(&mut self) {
        self.rivals(8..=20);
        let count = self.draw(1..=2);
        for name in &["s", "t"][..count as usize] {
            let (cause, time) = self.pick(&[("think", 400), ("distance", 120), ("lag", 300)]);
            let time = self.draw(30..=time);
            self.add(format!("start {name} {cause}={time}"));
            let call = self.pick(&["a add=1", "ab pay=1", "ac add=1", "a add=1 name=7"]);
            self.add(format!("call {name} {call}"));
            if self.chance(3) {
                self.add(format!("call {name} a add=1 repeat=1"));
            }
        }
        self.add(format!("await within={}", GIVE_UP_AFTER.as_millis()));
        self.add("finish");
    }

    fn busy_jobs(&mut self) {
        let mut names = self.rivals(8..=20).to_vec();
        names.push("w");
        self.add("start w");
        let names = if self.chance(2) { &names[..1] } else { &names };
        for _ in 0..self.draw(1..=5) {
            let name = self.pick(names);
            let (keys, takes) = (self.pick(&["a", "ba", "ac", "c,a", "a,b"]), self.draw(30..=300));
            self.add(format!("job {name} {keys} add=1 takes={takes}"));
        }
        self.add("await within=20000");
        self.add("finish");
    }

    fn dead_claimant(&mut self) {
        self.rivals(20..=40);
        let think = self.draw(100..=1500);
        self.add(format!("start s think={think} dies-claiming"));
        self.add("call s a add=1");
        self.add("await within=10000");
        self.run(100..=2500);
        self.add("finish");
        self.add(format!("expect longest={}", LONGEST_LEASE.as_millis() + 300));
    }

    fn hopeless(&mut self) {
        if self.chance(2) {
            self.add("start s think=100");
            self.add("foreign a add=1 every=40");
        } else {
            self.add("start x");
            self.add("call x a add=1 repeat=200");
            self.add("start s think=5000");
        }
        let times = self.draw(1..=2);
        self.add(format!("call s a add=1 times={times}"));
        self.add("await within=90000");
        self.add("finish");
    }

    fn crowd(&mut self) {
        self.add("start x think=1");
        let letters = self.pick(&["a", "abc"]);
        let kinds = Vec::from_iter((0..self.draw(1..=4)).map(|_| self.call(letters)));
        let usual = ["a", "a add=1", "a add=-1000"].map(String::from);
        let kinds = Vec::from_iter(kinds.iter().chain(&usual));
        let count = self.pick(&[20, 100, 600]);
        let timeouts = self.pick(&[1, 10, u64::MAX]);
        for _ in 0..count {
            let (call, timeout) = (self.pick(&kinds), self.maybe(timeouts, "timeout", 1..=count));
            self.add(format!("call x {call}{timeout}"));
        }
        self.add("finish");
        self.add("expect runs=5");
    }

    fn sharing(&mut self) {
        self.add("start x");
        for name in 2..100 {
            let keys = self.pick(&["a", "ab", "ca"]);
            let action = self.pick(&["", " add=3", " add=-1000", " pay=2", " add=1 also=h"]);
            let name = self.maybe(2, "name", name..=name);
            self.add(format!("call x {keys}{action}{name}"));
        }
        self.add("finish");
        self.add("expect runs=2 rounds=1");
    }
}
