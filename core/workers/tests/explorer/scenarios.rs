//! Draws scripts. Each scenario aims at one group of rules, and a seed chooses its jobs, faults and timing.

use std::fmt::Write;

use waltz_protocol::time::Random;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    /// Events, timers and messages, while processes are killed, paused and closed, and appends end in doubt.
    Storm,
    /// The same with trials, which also refuse results.
    Trials,
    /// Databases that lag and lose transactions.
    Databases,
    /// Jobs that fail, hang, conflict or are too large.
    AwkwardJobs,
    /// Jobs whose attempts get used up, with a function that ends them, while processes are killed and paused.
    Exhaustion,
    /// Jobs that run in parts, with or without faults and trials.
    Parts,
    /// Jobs that only an upgraded process can read. It joins the old processes, or replaces them.
    NewChanges,
    /// A release that subscribes to another type of change is rolled out, back, and out again.
    AddedChange,
    /// Many jobs with long errors.
    ManyFailures,
    /// A job that kills every process that runs it.
    Poison,
    /// One process fails every job.
    BrokenProcess,
    /// A rolling deployment without faults, whose closes interrupt long jobs or wait for slow trials.
    Deployment,
    /// Jobs in parts fail with few attempts, while further processes join.
    Joins,
    /// Processes share a database, and their feeds rest.
    SharedDatabase,
    /// Jobs that have the keys of two entities, while processes are replaced.
    Transfers,
    /// Many processes join one by one.
    Crowd,
    /// A release with a new event is rolled out and back, while a partition may be unavailable.
    Rollback,
    /// The log is restored to a point between a message and its delivery.
    Restore,
    /// A schedule through outages and pauses, and with timers as 0.1.3 wrote them.
    ScheduleOutages,
    /// A schedule whose new interval is rolled out and back.
    ScheduleReleases,
}

impl Scenario {
    pub(crate) const ALL: [Self; 20] = [
        Self::Storm,
        Self::Trials,
        Self::Databases,
        Self::AwkwardJobs,
        Self::Exhaustion,
        Self::Parts,
        Self::NewChanges,
        Self::AddedChange,
        Self::ManyFailures,
        Self::Poison,
        Self::BrokenProcess,
        Self::Deployment,
        Self::Joins,
        Self::SharedDatabase,
        Self::Transfers,
        Self::Crowd,
        Self::Rollback,
        Self::Restore,
        Self::ScheduleOutages,
        Self::ScheduleReleases,
    ];

    pub(crate) fn script(self, seed: u64) -> String {
        let partitions = match self {
            Self::Storm | Self::Rollback | Self::Restore => 2,
            _ => 1,
        };
        let mut script =
            Script { text: String::new(), random: Random::new(!seed), partitions, unique_keys: 0 };
        script.add(format!("world partitions={partitions} seed={seed} jitter"));
        match self {
            Self::Storm => script.storm("", &["succeeds", "flaky", "stale", "changes-entity"]),
            Self::Trials => script.trials(),
            Self::Databases => script.databases(),
            Self::AwkwardJobs => script.awkward_jobs(),
            Self::Exhaustion => script.exhaustion(),
            Self::Parts => script.parts(),
            Self::NewChanges => script.new_changes(),
            Self::AddedChange => script.added_change(),
            Self::ManyFailures => script.many_failures(),
            Self::Poison => script.poison(),
            Self::BrokenProcess => script.broken_process(),
            Self::Deployment => script.deployment(),
            Self::Joins => script.joins(),
            Self::SharedDatabase => script.shared_database(),
            Self::Transfers => script.transfers(),
            Self::Crowd => script.crowd(),
            Self::Rollback => script.rollback(),
            Self::Restore => script.restore(),
            Self::ScheduleOutages => script.schedule_outages(),
            Self::ScheduleReleases => script.schedule_releases(),
        }
        script.add("faults");
        script.add("finish");
        if !matches!(self, Self::ScheduleOutages | Self::ScheduleReleases) {
            script.add("quiet");
        }
        script.text
    }
}

struct Script {
    text: String,
    random: Random,
    partitions: u64,
    unique_keys: u64,
}

impl Script {
    fn add(&mut self, command: impl AsRef<str>) {
        writeln!(self.text, "> {}", command.as_ref()).unwrap();
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random.bits() % bound
    }

    fn one_of<T: Copy>(&mut self, options: &[T]) -> T {
        options[self.below(options.len() as u64) as usize]
    }

    /// Runs for a time between the two, in milliseconds.
    fn run(&mut self, shortest: u64, longest: u64) {
        let time = shortest + self.below(longest - shortest + 1);
        self.add(format!("run for={time}"));
    }

    fn unique_key(&mut self) -> String {
        self.unique_keys += 1;
        format!("u{}", self.unique_keys)
    }

    /// An event with one of a few keys, so that jobs wait for each other.
    fn event(&mut self, options: &str) {
        let key = self.below(4);
        let partition = self.below(self.partitions);
        self.add(format!("event k{key} in={partition} {options}"));
    }

    /// An event that holds up no other job if it is parked.
    fn lone_event(&mut self, options: &str) {
        let key = self.unique_key();
        self.add(format!("event {key} {options}"));
    }

    fn message(&mut self) {
        let key = self.below(2);
        let from = self.below(self.partitions);
        let to = self.below(self.partitions);
        self.add(format!("message m{key} in={from} to={to}"));
    }

    fn any_job(&mut self, behaviours: &[&str]) {
        match self.below(10) {
            0 | 1 => {
                let key = self.unique_key();
                let partition = self.below(self.partitions);
                let delay = self.below(1500);
                self.add(format!("timer {key} in={partition} after={delay}"));
            }
            2 | 3 => self.message(),
            4 => self.event("imported"),
            _ => {
                let behaviour = self.one_of(behaviours);
                let duration = self.one_of(&[1, 5, 40]);
                self.event(&format!("does={behaviour} takes={duration}"));
            }
        }
    }

    fn storm(&mut self, options: &str, behaviours: &[&str]) {
        let mut running = [0, 1];
        running.iter().for_each(|number| self.add(format!("start p{number} {options}")));
        let appends = self.one_of(&[0, 15, 40]);
        let reloads = self.one_of(&[0, 300]);
        self.add(format!("faults appends={appends} pauses=15 cancellations=3 reloads={reloads}"));
        for next in 2..12 {
            for _ in 0..4 {
                self.any_job(behaviours);
                self.run(0, 80);
            }
            let place = self.below(2) as usize;
            let victim = running[place];
            match self.below(8) {
                0 => self.add(format!("kill p{victim}")),
                1 => self.add(format!("close p{victim}")),
                2 => self.add(format!("close p{victim} within=10")),
                3 => {
                    self.add(format!("pause p{victim} for=900"));
                    continue;
                }
                _ => continue,
            }
            self.add(format!("start p{next} {options}"));
            running[place] = next;
        }
    }

    fn trials(&mut self) {
        self.add("start first trial=10 attempts=2");
        self.lone_event("does=invalid");
        self.add("finish");
        self.add("close first clean");
        self.storm("trial=10", &["succeeds", "locks-entity", "locks-entity", "changes-entity"]);
    }

    fn databases(&mut self) {
        let lag = self.one_of(&[30, 80, 600]);
        self.add("start a database-lag=40 threads=1");
        self.add(format!("start b database-lag={lag}"));
        for _ in 0..8 {
            (0..3).for_each(|_| self.lone_event("takes=5"));
            self.event("");
            self.run(20, 50);
            let victim = self.one_of(&["a", "b"]);
            self.add(format!("rewind {victim}"));
            self.run(0, 100);
        }
    }

    fn awkward_jobs(&mut self) {
        for number in 0..=self.below(2) {
            self.add(format!("start p{number} threads=5 attempts=3 timeout=200"));
        }
        self.add("message large to=0 does=oversized");
        for options in
            ["does=hangs takes=3000", "does=conflicts", "does=fails-finally", "does=oversized"]
        {
            self.lone_event(options);
            self.event("");
            self.message();
            self.run(0, 30);
        }
    }

    fn exhaustion(&mut self) {
        let options = "threads=5 attempts=3 timeout=200 ends-exhausted";
        self.add(format!("start first {options}"));
        for job in
            ["does=hangs takes=3000", "does=conflicts", "does=oversized", "does=kills-process"]
        {
            self.event(job);
        }
        self.add("finish");
        self.add("close first");
        self.storm("attempts=20 ends-exhausted", &["succeeds", "fails-finally"]);
        self.event("does=fails");
    }

    fn parts(&mut self) {
        let options = self.one_of(&["", "trial=10"]);
        self.add(format!("start first {options}"));
        self.event("does=has-parts");
        self.add("finish");
        self.add("close first clean");
        self.storm(options, &["succeeds", "has-parts"]);
    }

    fn new_changes(&mut self) {
        let old = 1 + self.below(4);
        (0..old).for_each(|number| self.add(format!("start p{number} attempts=2")));
        for round in 0..8 {
            if round == 4 {
                self.add("start new upgraded attempts=2");
            }
            self.event("does=needs-upgrade");
            self.lone_event("");
            self.run(0, 300);
        }
        if self.below(3) == 0 {
            (0..old).for_each(|number| self.add(format!("close p{number} clean")));
        }
    }

    fn added_change(&mut self) {
        (0..=self.below(3)).for_each(|number| self.add(format!("start p{number} changes=2")));
        self.run(50, 200);
        self.add("start new changes=3");
        self.run(200, 400);
        for round in 0..8 {
            if round == 3 {
                let end = self.one_of(&["close", "kill"]);
                self.add(format!("{end} new"));
            }
            self.event("does=has-parts");
            self.lone_event("");
            self.run(0, 300);
        }
        self.add("start forward changes=3");
    }

    fn many_failures(&mut self) {
        self.add("start a threads=4 attempts=3");
        for _ in 0..40 {
            self.lone_event("does=fails");
            self.run(0, 30);
        }
    }

    fn poison(&mut self) {
        for number in 0..=self.below(2) {
            self.add(format!("start p{number} threads=3 attempts=2"));
        }
        let duration = self.one_of(&[150, 1200]);
        self.lone_event(&format!("does=kills-process takes={duration}"));
        for _ in 0..20 {
            self.lone_event("takes=20");
            self.run(50, duration / 3 + 100);
        }
    }

    fn broken_process(&mut self) {
        let attempts = self.one_of(&[2, 3, 5]);
        self.add(format!("start bad broken attempts={attempts}"));
        self.add(format!("start good attempts={attempts}"));
        self.run(100, 200);
        for _ in 0..8 {
            self.event("takes=10");
            self.run(0, 60);
        }
    }

    fn deployment(&mut self) {
        let has_trials = self.below(2) == 0;
        // The trial outlasts a lease, and the job outlasts the timeout of a close together with its wait for the cluster.
        let (options, job, close) = match has_trials {
            true => ("trial=900", "takes=20", "clean"),
            false => ("", "takes=1800", "within=100"),
        };
        self.add(format!("start p0 {options}"));
        for next in 1..4 {
            (0..2).for_each(|_| self.lone_event(job));
            self.run(100, 300);
            self.add(format!("start p{next} {options}"));
            self.run(0, 100);
            self.add(format!("close p{} {close}", next - 1));
        }
    }

    fn joins(&mut self) {
        let attempts = self.one_of(&[2, 2, 3, 4]);
        let mut processes = 0;
        for _ in 0..16 {
            if processes < 2 || processes < 5 && self.below(6) == 0 {
                self.add(format!("start p{processes} attempts={attempts}"));
                processes += 1;
            }
            let behaviour = self.one_of(&["has-parts", "has-parts", "flaky"]);
            self.event(&format!("does={behaviour}"));
            self.lone_event("does=fails");
            self.run(0, 100);
        }
    }

    fn shared_database(&mut self) {
        for number in 0..=self.below(3) {
            self.add(format!("start p{number} database-lag=8 rests attempts=3"));
        }
        for _ in 0..12 {
            let behaviour = self.one_of(&["succeeds", "flaky", "has-parts"]);
            self.event(&format!("does={behaviour}"));
            self.run(0, 40);
        }
    }

    fn transfers(&mut self) {
        self.add("start p0");
        for next in 1..5 {
            self.add(format!("start p{next}"));
            for _ in 0..12 {
                let other = self.below(8);
                let behaviour = self.one_of(&["succeeds", "flaky"]);
                self.event(&format!("also=k{other} does={behaviour} takes=5"));
                self.run(0, 40);
            }
            let end = self.one_of(&["close", "kill"]);
            self.add(format!("{end} p{}", next - 1));
        }
    }

    fn crowd(&mut self) {
        for number in 0..16 {
            self.add(format!("start p{number} threads=1"));
            self.run(10, 30);
        }
        (0..6).for_each(|_| self.lone_event("takes=300"));
        let victim = self.below(16);
        self.add(format!("kill p{victim}"));
    }

    fn rollback(&mut self) {
        if self.below(2) == 0 {
            self.add("unavailable in=1");
        }
        self.add("start old");
        self.add("event early refund in=1");
        self.event("");
        self.run(50, 200);
        self.add("start new release=2");
        self.run(50, 200);
        self.add("close old clean");
        self.run(50, 200);
        self.add("available in=1");
        self.run(200, 700);
        self.event("refund");
        self.add("finish");
        self.add("start back1");
        self.add("start back2");
        self.run(50, 200);
        self.add("close new clean");
        self.run(100, 200);
        (0..4).for_each(|_| self.lone_event("refund"));
        self.event("");
        self.add("quiet");
        self.add("start forward release=2");
    }

    fn restore(&mut self) {
        self.add("start before");
        for _ in 0..4 {
            self.message();
            self.run(0, 40);
        }
        self.message();
        self.add("backup");
        self.event("");
        self.add("finish");
        self.add("restore");
        self.add("start after");
        self.message();
    }

    fn schedule_outages(&mut self) {
        let has_function = self.below(3) == 0;
        let options = if has_function { "every=300 function" } else { "every=300" };
        let mut current = 0;
        self.add(format!("start p0 {options}"));
        for _ in 0..4 {
            self.run(300, 700);
            let disturbance = self.one_of(&["outage", "pause", "trigger", "old version"]);
            match disturbance {
                "pause" => {
                    self.add("schedule pause");
                    self.run(400, 900);
                    self.add("schedule resume");
                }
                "trigger" => self.add("schedule trigger"),
                _ => {
                    self.add("finish");
                    let ending = self.one_of(&["kill", "close"]);
                    self.add(format!("{ending} p{current}"));
                    self.run(700, 1200);
                    if disturbance == "old version" {
                        self.add("schedule old-version after=777");
                    }
                    current += 1;
                    self.add(format!("start p{current} {options}"));
                }
            }
        }
        self.run(800, 1000);
    }

    fn schedule_releases(&mut self) {
        let (old, new) = self.one_of(&[(1000, 400), (400, 1000), (3000, 500)]);
        self.add(format!("start old every={old}"));
        self.run(300, 1500);
        // During an outage, the old definition's runs are still owed when the new one arrives.
        if self.below(3) == 0 {
            self.add("kill old");
            self.run(1000, 2500);
        }
        self.add(format!("start new every={new}"));
        self.run(600, 1200);
        self.add(format!("start restarted every={old}"));
        self.run(600, 1200);
        self.add(format!("expect every={new}"));
        self.add("close new");
        // The challenge takes five seconds.
        self.run(6000, 6500);
        self.add(format!("expect every={old}"));
    }
}
