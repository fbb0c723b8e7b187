//! What must hold for jobs. The oracle knows each job from its creation, and sees every commit and every start of a
//! handler. It does not use the machine's fold of the log. A broken rule panics.

use std::collections::BTreeSet;
use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::time::WallTime;
use waltz_workers::Record;
use waltz_workers::queue::Queue;
use waltz_workers::queue::format::{DELIVERY, KeyHash, MemberId, Progress, Step};
use waltz_workers::queue::reason;

use crate::log::Log;

/// The event of a job's result. Its data is the job's number, as in the job's own transaction.
pub(crate) const RESULT: &str = "result";
/// The worker's key. It orders an event by the key of its second entity too.
pub(crate) const KEY_LABEL: &str = "key.0";
/// The event that only release 2 of the worker has. Release 1 has `order`.
pub(crate) const NEW_EVENT: &str = "refund";
/// A result with this label has changed the one entity, which had so many changes when the handler read it.
pub(crate) const CHANGES_SEEN: &str = "changes-seen";
/// A result with this label was computed from a database that had lost the job's transaction.
pub(crate) const FROM_STALE_DATABASE: &str = "stale-database";
/// The database refuses a result with this label in its trial.
pub(crate) const INVALID: &str = "invalid";
/// A result with this label is that of the function that ends an exhausted job.
pub(crate) const GIVEN_UP: &str = "given-up";
/// A result with this label is that of the part with this index.
pub(crate) const PART: &str = "part";
/// The indices of the subscribed changes of a job that has parts.
pub(crate) const PARTS: [usize; 3] = [1, 2, 4];
/// The error of a handler, which must stay out of the log.
pub(crate) const PRIVATE_ERROR: &str = "no mailbox for ada@example.com";

/// Two deaths isolate a job, and each of its attempts costs one more.
const MOST_DEATHS: u32 = 8;
/// A checkpoint may have this many bytes, plus so many for each record and finished job since the previous one.
const CHECKPOINT_BASE_BYTES: usize = 400;
const CHECKPOINT_BYTES_PER_RECORD: usize = 64;
/// From this many joins into a large roster on, it is no accident if nearly all of them call the roll.
const SIGNIFICANT_JOINS: usize = 12;

/// What a job's handler does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Behaviour {
    Succeeds,
    /// Its first attempt fails.
    Flaky,
    /// Its first run reads a stale snapshot.
    Stale,
    /// It changes the entity by a decision, which has a condition.
    ChangesEntity,
    /// It changes the entity under a write lock of its own.
    LocksEntity,
    Fails,
    FailsFinally,
    /// It ignores its timeout.
    Hangs,
    KillsProcess,
    /// Its result has a conflict every time.
    Conflicts,
    Invalid,
    Oversized,
    /// It meets a change that only an upgraded process can read.
    NeedsUpgrade,
    /// It runs once for each of the [`PARTS`], and the first attempt of each fails.
    HasParts,
}

impl Behaviour {
    fn can_succeed(self) -> bool {
        matches!(
            self,
            Self::Succeeds
                | Self::Flaky
                | Self::Stale
                | Self::ChangesEntity
                | Self::LocksEntity
                | Self::NeedsUpgrade
                | Self::HasParts
        )
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Event,
    Timer { deadline: WallTime },
    Message { to: PartitionId },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Unfinished,
    Done(TransactionId),
    Parked,
    Cancelled,
    /// An imported event, or one that the worker did not have when it was appended.
    NoJob,
}

#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) kind: Kind,
    /// The place of the event, timer or message.
    pub(crate) partition: PartitionId,
    pub(crate) id: TransactionId,
    pub(crate) key: String,
    pub(crate) other_key: Option<String>,
    pub(crate) behaviour: Behaviour,
    pub(crate) duration: Duration,
    pub(crate) state: State,
    pub(crate) runs: u32,
    pub(crate) is_delivered: bool,
    pub(crate) finished_parts: usize,
    /// The recorded failures since the last finished part.
    pub(crate) failures: u32,
    /// Whether the log says that its attempts are used up.
    pub(crate) is_used_up: bool,
    /// Whether the function that ends an exhausted job has started.
    pub(crate) is_exhausted: bool,
}

impl Job {
    fn keys(&self) -> impl Iterator<Item = &String> {
        [&self.key].into_iter().chain(&self.other_key)
    }
}

/// The number of the job that an event, timer, message, delivery or result belongs to.
pub(crate) fn number_of(record: &Record) -> usize {
    str::from_utf8(record.view().data()).unwrap().parse().unwrap()
}

#[derive(Debug, Clone, Default)]
struct Partition {
    has_new_event: bool,
    members: BTreeSet<MemberId>,
    entity_changes: usize,
    /// The records and finished jobs since the last checkpoint.
    work: usize,
    large_joins: usize,
    joins_with_roll_call: usize,
}

#[derive(Debug, Clone)]
pub(crate) struct Oracle {
    pub(crate) jobs: Vec<Job>,
    partitions: Vec<Partition>,
    /// Whether any process has been killed or paused, or has lost contact with the log.
    pub(crate) has_had_fault: bool,
    /// Whether the processes have a function that ends exhausted jobs.
    pub(crate) ends_exhausted: bool,
}

impl Oracle {
    pub(crate) fn new(partitions: usize) -> Self {
        Self {
            jobs: Vec::new(),
            partitions: vec![Partition::default(); partitions],
            has_had_fault: false,
            ends_exhausted: false,
        }
    }

    pub(crate) fn has_new_event(&self, partition: PartitionId) -> bool {
        self.partitions[partition.0 as usize].has_new_event
    }

    pub(crate) fn work_since_checkpoint(&self) -> usize {
        self.partitions.iter().map(|it| it.work).sum()
    }

    pub(crate) fn first_unfinished(&self) -> Option<usize> {
        self.unfinished().next()
    }

    /// The jobs that are neither done nor parked, and wait for no operator.
    pub(crate) fn unfinished(&self) -> impl Iterator<Item = usize> {
        // A kill can park an exhausted job, and with it the later jobs of its key.
        let waits_for_operator = |number| {
            self.ends_exhausted && self.predecessors(number).any(|it| it.state == State::Parked)
        };
        let is_unfinished = |number: &usize| self.jobs[*number].state == State::Unfinished;
        (0..self.jobs.len())
            .filter(is_unfinished)
            .filter(move |number| !waits_for_operator(*number))
    }

    /// The earlier jobs with one of the same keys.
    fn predecessors(&self, number: usize) -> impl Iterator<Item = &Job> {
        let job = &self.jobs[number];
        let earlier = self.jobs[..number].iter();
        let shares_key = |it: &Job| it.keys().any(|key| job.keys().any(|own| own == key));
        earlier.filter(move |it| {
            it.kind == job.kind && it.partition == job.partition && shares_key(it)
        })
    }

    /// A handler starts, in a process whose application has applied `applied`.
    pub(crate) fn on_start(&mut self, record: &Record, applied: Mark, now: WallTime) {
        let number = number_of(record);
        self.jobs[number].runs += 1;
        let job = &self.jobs[number];
        assert_ne!(job.state, State::NoJob, "event {number} runs although it is no job");
        assert!(applied.includes(record.id()), "job {number} starts before it is applied");
        if let Kind::Timer { deadline } = job.kind {
            assert!(deadline <= now, "timer {number} fires before its deadline");
        }
        for earlier in self.predecessors(number) {
            match earlier.state {
                State::Done(result) => assert!(
                    applied.includes(result),
                    "job {number} starts before the result of its predecessor is applied"
                ),
                State::NoJob | State::Cancelled => {}
                State::Unfinished | State::Parked => {
                    panic!("job {number} overtakes an earlier job")
                }
            }
        }
        let is_poison = job.behaviour == Behaviour::KillsProcess;
        assert!(
            !is_poison || job.is_exhausted || job.runs <= MOST_DEATHS,
            "job {number} keeps killing processes"
        );
    }

    /// `progress` is the content of a progress record.
    pub(crate) fn on_commit(&mut self, record: &Record, progress: Option<&Progress>, log: &Log) {
        self.partitions[record.partition().0 as usize].work += 1;
        match (record.event(), progress) {
            (_, Some(progress)) => self.on_progress(record.partition(), progress, log),
            (Some(RESULT), _) => self.on_result(record),
            (Some(DELIVERY), _) => {
                let number = number_of(record);
                let was_delivered = std::mem::replace(&mut self.jobs[number].is_delivered, true);
                assert!(!was_delivered, "message {number} is delivered twice");
            }
            _ => {}
        }
    }

    fn on_result(&mut self, result: &Record) {
        let number = number_of(result);
        let job = &mut self.jobs[number];
        let is_given_up = result.label(GIVEN_UP).is_some();
        assert!(
            !is_given_up || !job.behaviour.can_succeed(),
            "job {number} is given up although it can succeed"
        );
        if let Some(part) = result.label(PART) {
            let expected = PARTS.get(job.finished_parts).map(usize::to_string);
            assert_eq!(Some(part), expected.as_deref(), "job {number} repeats or skips a part");
            job.finished_parts += 1;
            job.failures = 0;
            if job.finished_parts < PARTS.len() {
                return;
            }
        }
        let state = std::mem::replace(&mut job.state, State::Done(result.id()));
        assert!(!matches!(state, State::Done(_)), "job {number} has two results");
        assert_ne!(state, State::Cancelled, "timer {number} has a result although it is cancelled");
        assert!(result.label(INVALID).is_none(), "the database refuses the result of job {number}");
        assert!(
            result.label(FROM_STALE_DATABASE).is_none(),
            "the result of job {number} comes from a database that had gone back"
        );
        if let Some(seen) = result.label(CHANGES_SEEN) {
            let changes = &mut self.partitions[result.partition().0 as usize].entity_changes;
            assert_eq!(seen, changes.to_string(), "job {number} overwrites a change of the entity");
            *changes += 1;
        }
    }

    fn on_progress(&mut self, partition: PartitionId, progress: &Progress, log: &Log) {
        let state = &mut self.partitions[partition.0 as usize];
        for step in &progress.steps {
            match step {
                Step::Done(job) => {
                    state.work += 1;
                    let order = Some(log.get(*job)).filter(|it| it.event() == Some("order"));
                    // The result of the last part follows this record.
                    let skips_part = order.map(|it| &self.jobs[number_of(it)]).is_some_and(|job| {
                        job.behaviour == Behaviour::HasParts && job.finished_parts + 1 < PARTS.len()
                    });
                    assert!(!skips_part, "transaction {job} is done without one of its parts");
                }
                // These two steps begin a job's next part.
                Step::Failed { job, .. } if progress.steps.contains(&Step::Retry(*job)) => {}
                Step::Failed { job, retry_after, error } => {
                    let number = number_of(log.get(*job));
                    assert!(
                        !error.contains(PRIVATE_ERROR),
                        "the log has the error of job {number}"
                    );
                    let is_final = error.contains("has failed finally");
                    assert!(
                        !is_final || retry_after.is_none() || self.ends_exhausted,
                        "the final failure of job {number} is retried"
                    );
                    let job = &mut self.jobs[number];
                    job.failures += 1;
                    assert!(
                        job.behaviour != Behaviour::NeedsUpgrade,
                        "job {number} uses an attempt while it waits for an upgrade"
                    );
                    // A function that kills its process parks the job. A kill from outside looks the same, even between
                    // the claim and the function's start.
                    let function_has_died = job.is_used_up && error.contains("the process ended");
                    job.is_used_up |= reason::of_exhausted(error).is_some();
                    assert!(
                        retry_after.is_some() || !self.ends_exhausted || function_has_died,
                        "job {number} is parked although a function would end it: {error}"
                    );
                    if retry_after.is_none() && job.state == State::Unfinished {
                        assert!(
                            !job.behaviour.can_succeed(),
                            "job {number} is parked although it can succeed: {error}"
                        );
                        job.state = State::Parked;
                    }
                }
                Step::Join => state.on_join(progress),
                Step::Leave => _ = progress.member.map(|member| state.members.remove(&member)),
                Step::Evict { member, .. } => {
                    assert!(self.has_had_fault, "a process is evicted although none has failed");
                    state.members.remove(member);
                }
                Step::Define(definition) => {
                    let has_new_event = definition.selection.has_event(NEW_EVENT);
                    assert!(
                        has_new_event || !state.has_new_event,
                        "an older release reverts the definition"
                    );
                    state.has_new_event = has_new_event;
                }
                Step::Checkpoint(head) => {
                    let bytes: usize =
                        head.parts.iter().map(|part| log.get(*part).data().len()).sum();
                    let work = std::mem::take(&mut state.work);
                    assert!(
                        bytes <= CHECKPOINT_BASE_BYTES + CHECKPOINT_BYTES_PER_RECORD * work,
                        "a checkpoint of {bytes} bytes outweighs the {work} records and jobs before it"
                    );
                }
                _ => {}
            }
        }
    }

    fn unfinished_in(&self, partition: PartitionId) -> impl Iterator<Item = (usize, &Job)> {
        self.jobs.iter().enumerate().filter(move |(_, job)| {
            let has_moved_on = matches!(job.kind, Kind::Message { .. }) && job.is_delivered;
            job.partition == partition && job.state == State::Unfinished && !has_moved_on
        })
    }

    /// The worker allows retention to trim up to `mark`.
    pub(crate) fn on_hold(&self, partition: PartitionId, mark: Mark) {
        for (number, job) in self.unfinished_in(partition) {
            assert!(!mark.includes(job.id), "retention may trim the unfinished job {number}");
        }
    }

    /// A process has read the state at the log's end.
    pub(crate) fn on_load(&self, partition: PartitionId, queue: &Queue) {
        for (number, job) in self.unfinished_in(partition) {
            let is_known = queue.timer(KeyHash::of(&job.key)) == Some(job.id);
            let is_timer = matches!(job.kind, Kind::Timer { .. });
            assert!(is_known || !is_timer, "the loaded state lacks timer {number}");
        }
    }
}

impl Partition {
    fn on_join(&mut self, progress: &Progress) {
        if self.members.len() > 3 {
            self.large_joins += 1;
            self.joins_with_roll_call += usize::from(progress.steps.contains(&Step::RollCall));
        }
        self.members.extend(progress.member);
        assert!(
            self.large_joins < SIGNIFICANT_JOINS
                || 4 * self.joins_with_roll_call <= 3 * self.large_joins,
            "a large roster answers nearly every join"
        );
    }
}
