//! The commands of transcripts and random scenarios. Times are in milliseconds.
//!
//! | command | effect |
//! |---|---|
//! | `world [partitions=1] [seed=0] [jitter]` | comes first |
//! | `start NAME [OPTION...]` | starts a process; see [`World::start_process`] |
//! | `kill NAME`, `pause NAME for=TIME` | |
//! | `close NAME [within=TIME] [clean]` | with `clean`, the close must not give up a job or lose a result |
//! | `rewind NAME` | its database loses all transactions, without telling anybody |
//! | `event KEY [refund] [imported] [also=KEY]`, `timer KEY after=TIME`, `message KEY to=N` | appends a job; each takes `[in=0] [does=succeeds] [takes=1]` |
//! | `cancel job=N` | cancels a timer; jobs are numbered from 0 |
//! | `faults [appends=N] [pauses=N] [cancellations=N] [reloads=N]` | sets all of [`Faults`] |
//! | `unavailable in=N`, `available in=N` | whether processes can load the partition |
//! | `backup`, `restore` | a restore kills all processes |
//! | `schedule pause`, `resume`, `trigger` or `old-version after=TIME` | changes the schedule |
//! | `run for=TIME` | |
//! | `finish` | runs until every job is done or parked, under the rule of [`Progress`], and the schedule has caught up |
//! | `quiet` | checks that the processes stop appending |
//! | `expect replay=N` | checks that at most so many records and jobs follow the newest checkpoint |
//! | `expect every=TIME` | checks the schedule's interval |

use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::planted::Planted;
use waltz_protocol::time::WallTime;
use waltz_workers::queue::claims::Note;
use waltz_workers::queue::envelope::Envelope;
use waltz_workers::queue::format::{Control, IMPORT_LABEL, NEVER, Step, micros};
use waltz_workers::queue::reason;
use waltz_workers::schedules::Operation;
use waltz_workers::{Policy, Record, Request};

use crate::log::{OVERSIZED, WORKER};
use crate::oracle::{Behaviour, Job, KEY_LABEL, Kind, NEW_EVENT, RESULT, State};
use crate::progress::Progress;
use crate::world::{Faults, LEASE, Options, ProcessId, World};

/// How long `finish` waits, in simulated time.
const FINISH_TIMEOUT: Duration = Duration::from_secs(20);
const FINISH_INTERVAL: Duration = Duration::from_millis(50);

struct Command<'a>(Vec<&'a str>);

impl Command<'_> {
    fn has(&self, flag: &str) -> bool {
        self.0[1..].contains(&flag)
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.text(name).map(|text| text.parse().unwrap())
    }

    fn time(&self, name: &str) -> Option<Duration> {
        self.number(name).map(Duration::from_millis)
    }

    fn partition(&self, name: &str) -> PartitionId {
        PartitionId(self.number(name).unwrap_or(0) as u32)
    }

    fn behaviour(&self) -> Behaviour {
        match self.text("does").unwrap_or("succeeds") {
            "succeeds" => Behaviour::Succeeds,
            "flaky" => Behaviour::Flaky,
            "stale" => Behaviour::Stale,
            "changes-entity" => Behaviour::ChangesEntity,
            "locks-entity" => Behaviour::LocksEntity,
            "fails" => Behaviour::Fails,
            "fails-finally" => Behaviour::FailsFinally,
            "hangs" => Behaviour::Hangs,
            "kills-process" => Behaviour::KillsProcess,
            "conflicts" => Behaviour::Conflicts,
            "invalid" => Behaviour::Invalid,
            "oversized" => Behaviour::Oversized,
            "needs-upgrade" => Behaviour::NeedsUpgrade,
            "has-parts" => Behaviour::HasParts,
            other => panic!("there is no behaviour {other:?}"),
        }
    }
}

/// Plays the commands of a script, which are its lines that begin with `> `. Returns the script, with what has happened
/// below each command if `is_transcribed`. Panics if a rule is broken.
pub(crate) fn play(script: &str, planted: Planted, is_transcribed: bool) -> String {
    let mut world = None;
    let mut played = String::new();
    for line in script.lines().filter(|line| !line.starts_with("  ")) {
        played += &format!("{line}\n");
        let Some(command) = line.strip_prefix("> ") else { continue };
        let command = Command(command.split_whitespace().collect());
        let Some(world) = &mut world else {
            assert_eq!(command.0[0], "world");
            let partitions = command.number("partitions").unwrap_or(1) as u32;
            let new = World::new(partitions, command.number("seed").unwrap_or(0), planted);
            world.insert(new).has_jitter = command.has("jitter");
            continue;
        };
        world.transcript = is_transcribed.then(Vec::new);
        world.execute(&command);
        played.extend(world.transcript.iter().flatten().map(|line| format!("  {line}\n")));
    }
    played
}

impl World {
    fn execute(&mut self, command: &Command<'_>) {
        match command.0[0] {
            "start" => self.start_process(command),
            "kill" => self.kill(self.named(command)),
            "pause" => self.pause(self.named(command), command.time("for").unwrap()),
            "close" => {
                self.close(self.named(command), command.time("within"), command.has("clean"))
            }
            "rewind" => {
                let process = self.named(command);
                self.processes[process].mounts.iter_mut().for_each(|it| it.stored = Mark::NONE);
            }
            "event" | "timer" | "message" => self.add_job(command),
            "cancel" => self.cancel(command.number("job").unwrap() as usize),
            "faults" => {
                let one_in = |name| command.number(name).unwrap_or(0);
                self.faults = Faults {
                    appends: one_in("appends"),
                    pauses: one_in("pauses"),
                    cancellations: one_in("cancellations"),
                    reloads: one_in("reloads"),
                };
            }
            "unavailable" => _ = self.unavailable.insert(command.partition("in")),
            "available" => {
                self.unavailable.remove(&command.partition("in"));
                self.faults_end_at = self.faults_end_at.max(self.now);
            }
            "backup" => self.backup = Some((self.logs.clone(), self.oracle.clone())),
            "restore" => self.restore(),
            "schedule" if command.has("pause") => self.operate_schedule(Operation::Pause),
            "schedule" if command.has("resume") => self.operate_schedule(Operation::Resume),
            "schedule" if command.has("trigger") => self.operate_schedule(Operation::Trigger),
            "schedule" if command.has("old-version") => {
                self.run_old_scheduler(command.time("after").unwrap())
            }
            "run" => self.run_for(command.time("for").unwrap()),
            "finish" => self.run_until_finished(),
            "quiet" => self.expect_quiet(),
            "expect" if let Some(most) = command.number("replay") => {
                let work = self.oracle.work_since_checkpoint();
                assert!(work as u64 <= most, "a start has to replay {work} records and jobs");
            }
            "expect" => assert_eq!(
                self.schedule.interval(),
                command.time("every"),
                "the wrong definition holds"
            ),
            _ => panic!("there is no command {:?}", command.0),
        }
    }

    /// The newest process with the command's name.
    fn named(&self, command: &Command<'_>) -> ProcessId {
        self.processes
            .iter()
            .rposition(|it| it.options.name == command.0[1])
            .expect("it was started")
    }

    /// The options are those of [`Options`].
    fn start_process(&mut self, command: &Command<'_>) {
        self.oracle.ends_exhausted = command.has("ends-exhausted");
        self.start(Options {
            name: command.0[1].to_owned(),
            release: command.number("release").unwrap_or(1),
            threads: command.number("threads").unwrap_or(2) as usize,
            policy: Policy {
                attempts: command.number("attempts").unwrap_or(100) as u32,
                backoff: Duration::from_millis(50),
                max_backoff: Duration::from_millis(200),
                timeout: command.time("timeout").unwrap_or(Duration::from_secs(5)),
                hands_out_exhausted: command.has("ends-exhausted"),
            },
            database_lag: command.time("database-lag"),
            rests: command.has("rests"),
            trial_time: command.time("trial"),
            is_broken: command.has("broken"),
            is_upgraded: command.has("upgraded"),
            changes: command.number("changes").map(|count| count as usize),
            every: command.time("every"),
            has_function: command.has("function"),
        });
    }

    fn add_job(&mut self, command: &Command<'_>) {
        let partition = command.partition("in");
        let key = command.0[1].to_owned();
        let behaviour = command.behaviour();
        let number = self.oracle.jobs.len().to_string();
        let mut state = State::Unfinished;
        let (kind, request) = match command.0[0] {
            "timer" => {
                let delay = command.time("after").unwrap();
                let deadline = WallTime(self.date().0 + micros(delay));
                (
                    Kind::Timer { deadline },
                    Envelope::timer_after(WORKER, &key, delay).with_data(number),
                )
            }
            "message" => {
                let to = command.partition("to");
                let mut message = Envelope::message(WORKER, to, key.clone()).with_data(number);
                if behaviour == Behaviour::Oversized {
                    message = message.label(OVERSIZED, "yes");
                }
                (Kind::Message { to }, message)
            }
            _ => {
                let name = if command.has(NEW_EVENT) { NEW_EVENT } else { "order" };
                let mut event = Request::new(number).event(name).label(KEY_LABEL, &key);
                if let Some(other) = command.text("also") {
                    event = event.label("key.1", other);
                }
                if command.has("imported") {
                    event = event
                        .label(IMPORT_LABEL, "rows")
                        .append_lock(LockId::keyed(IMPORT_LABEL, b"rows"));
                }
                if command.has("imported")
                    || name == NEW_EVENT && !self.oracle.has_new_event(partition)
                {
                    state = State::NoJob;
                }
                (Kind::Event, event)
            }
        };
        let id = self.commit(partition, &request);
        let duration = command.time("takes").unwrap_or(Duration::from_millis(1));
        self.oracle.jobs.push(Job {
            kind,
            partition,
            id,
            key,
            other_key: command.text("also").map(str::to_owned),
            behaviour,
            duration,
            state,
            runs: 0,
            is_delivered: false,
            finished_parts: 0,
            failures: 0,
            is_used_up: false,
            is_exhausted: false,
        });
    }

    pub(crate) fn cancel(&mut self, number: usize) {
        let Job { partition, key, state, .. } = self.oracle.jobs[number].clone();
        if state == State::Unfinished {
            self.commit(partition, &Envelope::cancellation(WORKER, &key).with_data(""));
            self.oracle.jobs[number].state = State::Cancelled;
        }
    }

    fn restore(&mut self) {
        self.processes.iter_mut().for_each(|process| process.is_alive = false);
        // The appends of the dead processes must not reach the restored log.
        self.run_for(LEASE);
        (self.logs, self.oracle) = self.backup.take().expect("there is a backup");
        self.note_fault(Duration::ZERO);
        self.job_ids.split_off(&self.oracle.jobs.len());
    }

    fn run_until_finished(&mut self) {
        let deadline = self.now + FINISH_TIMEOUT;
        let mut progress = Progress::new(self);
        while let Some(number) = self.oracle.first_unfinished() {
            assert!(self.now < deadline, "job {number} is neither finished nor parked");
            for _ in 0..5 {
                self.run_for(FINISH_INTERVAL / 5);
                progress.check(self);
            }
        }
        let date = self.date();
        while self.schedule.next_run().is_some_and(|next| next <= date) {
            assert!(self.now < deadline, "the schedule has stopped running");
            self.run_for(FINISH_INTERVAL);
        }
    }

    fn expect_quiet(&mut self) {
        let ends = |world: &Self| Vec::from_iter(world.logs.iter().map(|log| log.end()));
        let deadline = self.now + FINISH_TIMEOUT / 2;
        loop {
            let before = ends(self);
            self.run_for(2 * LEASE);
            if ends(self) == before {
                return;
            }
            assert!(self.now < deadline, "idle processes keep appending");
        }
    }

    /// A record's line in a transcript. Jobs are named by their transaction ids.
    pub(crate) fn describe(&self, record: &Record, control: Option<&Control>) -> String {
        let data = String::from_utf8_lossy(record.view().data());
        match (control, record.event().unwrap_or_default()) {
            (Some(Control::Progress(progress, notes)), _) => {
                let steps = progress.steps.iter().map(|step| self.describe_step(step));
                let entries: Vec<_> = steps.chain(notes.iter().map(describe_note)).collect();
                if entries.is_empty() { "heartbeat".to_owned() } else { entries.join(", ") }
            }
            (Some(Control::Timer(_, NEVER)), _) => "timer that never fires".to_owned(),
            (Some(Control::Timer(_, deadline)), _) => {
                format!("timer for {}", Self::millis(*deadline))
            }
            (_, RESULT) => "result".to_owned(),
            (_, WORKER) => format!("run {data}"),
            (_, event) => event.to_owned(),
        }
    }

    fn describe_step(&self, step: &Step) -> String {
        match step {
            Step::Done(job) => format!("done {job}"),
            Step::Failed { job, retry_after, error } => {
                let verb = if retry_after.is_some() { "failed" } else { "parked" };
                let reason = reason::shown(error).split(';').next().unwrap_or_default();
                format!("{verb} {job} ({reason})")
            }
            Step::ExactKeys => "begin exact keys".to_owned(),
            Step::Join => "join".to_owned(),
            Step::Leave => "leave".to_owned(),
            Step::RollCall => "roll call".to_owned(),
            Step::Evict { member, .. } => format!("evict {}", self.member_names[member]),
            Step::HandOver(slots) => format!("hand over {} of 64 slots", slots.count_ones()),
            Step::Delivered { to, last } => format!("delivered up to {last} to {to}"),
            Step::Divert { message, .. } => format!("divert {message}"),
            Step::Checkpoint(_) => "publish the checkpoint".to_owned(),
            Step::Define(definition) => format!("define {:?}", definition.selection.events),
            Step::Prioritize(priority) => format!("priority {priority:?}"),
            Step::Retry(job) => format!("retry {job}"),
            Step::Discard(job) => format!("discard {job}"),
        }
    }
}

fn describe_note(note: &Note) -> String {
    match note {
        Note::Started(job, watch) => format!("claim {job} as {watch:?}"),
        Note::Released(job) => format!("release {job}"),
        Note::Suspected(job) => format!("suspect {job}"),
    }
}
