//! The application's callers, and a model of the worker that runs its jobs.

use std::collections::BTreeSet;
use std::time::Duration;

use waltz_entities::{Answer, Call, CallId, Entity, Input, Job, JobId, LONGEST_LEASE, Outcome};
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::time::Time;

use crate::bank::{Decision, Error, Key, Run};
use crate::log::Group;
use crate::world::{Event, Instance, InstanceId, World};

const FIRST_JOB_LEASE: Duration = Duration::from_millis(100);
/// A worker fails an attempt after so many conflicts in a row.
const MOST_CONFLICTS: u32 = 16;
/// A worker's pause after a conflict doubles up to this time.
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

/// Makes one call at a time.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) instance: InstanceId,
    pub(crate) handle: u64,
    /// Only a job has more than one. They have different keys.
    pub(crate) decisions: Vec<Decision>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) cancel_after: Option<Duration>,
    /// The pause after which it calls again.
    pub(crate) repeat: Option<Duration>,
    pub(crate) job: Option<JobRun>,
    pub(crate) is_done: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct JobRun {
    /// The time from each decision to the job's next step.
    pub(crate) takes: Duration,
    pub(crate) conflicts: u32,
    /// How many decisions the current attempt has made.
    pub(crate) decided: usize,
    pub(crate) staged: Group,
    /// The entities that the machine has to keep for it, at least until `kept_until`.
    pub(crate) kept: BTreeSet<Key>,
    pub(crate) kept_until: Time,
}

impl JobRun {
    /// Notes a decision with changes. The lease doubles with each conflict.
    pub(crate) fn keep(&mut self, keys: &[Key], now: Time) {
        self.kept.retain(|_| now < self.kept_until);
        self.kept.extend(keys);
        self.kept_until = now + (FIRST_JOB_LEASE * (1 << self.conflicts.min(8))).min(LONGEST_LEASE);
    }
}

/// What the oracle and the driver know of a call.
#[derive(Debug)]
pub(crate) struct CallRecord {
    pub(crate) instance: InstanceId,
    pub(crate) caller: usize,
    pub(crate) decision: Decision,
    pub(crate) job: Option<Job>,
    pub(crate) deadline: Option<Time>,
    pub(crate) started: Time,
    /// The log's end at its start.
    pub(crate) first_mark: Mark,
    /// The latest run of its decision.
    pub(crate) run: Option<Run>,
    pub(crate) runs: usize,
    /// Whether it is in an append that is not known to have failed.
    pub(crate) is_sent: bool,
    pub(crate) is_cancelled: bool,
    pub(crate) committed: Option<TransactionId>,
    pub(crate) answer: Option<Answer<Error>>,
    pub(crate) ended: Time,
    /// The marks that explain its answer.
    pub(crate) marks: Vec<Mark>,
}

pub(crate) fn key_of(entity: &Entity) -> Key {
    Key(usize::from(entity.key.as_bytes()[0] - b'a'))
}

impl World {
    pub(crate) fn add_caller(&mut self, caller: Caller) {
        self.callers.push(caller);
        self.resume(self.callers.len() - 1);
    }

    /// Makes a caller's next call, or sends a job's result.
    pub(crate) fn resume(&mut self, index: usize) {
        let caller = &mut self.callers[index];
        let Caller { instance, handle, timeout, cancel_after, .. } = *caller;
        if !self.instances[instance].is_alive || self.is_draining && caller.repeat.is_some() {
            caller.is_done = true;
            return;
        }
        let next = caller.job.as_ref().map_or(0, |job| job.decided);
        let Some(mut decision) = caller.decisions.get(next).cloned() else {
            let delay = self.trip(instance);
            return self.after(delay, instance, Event::Complete(index));
        };
        let job =
            caller.job.as_ref().map(|it| Job { id: JobId(index as u64), conflicts: it.conflicts });
        decision.unless = decision.unless.map(|(key, _)| (key, self.log.end()));
        let has_its_entities = caller.job.as_ref().is_some_and(|job| {
            self.now < job.kept_until && decision.keys.iter().all(|key| job.kept.contains(key))
        });
        let entity = |key: &Key| Entity { lock: key.lock(), handle, key: key.to_string().into() };
        let entities = decision.keys.iter().map(entity).collect();
        let deadline = timeout.map(|timeout| self.now + timeout);
        let number = self.calls.len();
        self.calls.push(CallRecord {
            instance,
            caller: index,
            decision,
            job,
            deadline,
            started: self.now,
            first_mark: self.log.end(),
            run: None,
            runs: 0,
            is_sent: false,
            is_cancelled: false,
            committed: None,
            answer: None,
            ended: self.now,
            marks: Vec::new(),
        });
        self.instances[instance].unanswered += 1;
        let earlier_rounds = self.instances[instance].started_rounds;
        self.step(instance, Input::Call(CallId(number as u64), Call { entities, deadline, job }));
        let Instance { unanswered, options, started_rounds, .. } = &self.instances[instance];
        let is_waiting = *started_rounds == earlier_rounds && self.calls[number].answer.is_none();
        assert!(!(has_its_entities && is_waiting), "a job waits for its own entities");
        assert!(*unanswered <= options.max_calls, "call {number} waits beyond the limit");
        if let Some(delay) = cancel_after {
            self.after(delay, instance, Event::Cancel(number));
        }
    }

    pub(crate) fn cancel(&mut self, number: usize) {
        self.calls[number].is_cancelled = true;
        self.step(self.calls[number].instance, Input::Cancel(CallId(number as u64)));
    }

    pub(crate) fn on_answer(&mut self, number: usize, answer: Answer<Error>) {
        let CallRecord { instance, caller: index, .. } = self.calls[number];
        self.tell(|world| {
            let name = &world.instances[instance].options.name;
            format!("{name} answers call {number}: {}", describe(&world.calls[number], &answer))
        });
        self.calls[number].marks = self.check_answer(number, &answer);
        self.coverage.extend(rarity(&answer));
        let is_final = answer == Answer::Final;
        self.calls[number].answer = Some(answer);
        self.calls[number].ended = self.now;
        self.instances[instance].unanswered -= 1;
        let caller = &mut self.callers[index];
        let pause = match &mut caller.job {
            Some(job) if is_final => {
                job.decided += 1;
                Some(job.takes)
            }
            Some(_) => {
                let ended = Input::JobEnded(JobId(index as u64));
                self.after(Duration::ZERO, instance, Event::Input(ended));
                None
            }
            None => caller.repeat.filter(|_| !self.instances[instance].is_closed),
        };
        match pause.map(|pause| self.vary(pause)) {
            Some(pause) => self.after(pause, instance, Event::Resume(index)),
            None => self.callers[index].is_done = true,
        }
    }

    /// Commits a job's result. After a conflict, the job keeps its entities and runs again.
    pub(crate) fn complete(&mut self, index: usize) {
        let Caller { instance, job: Some(job), .. } = &mut self.callers[index] else {
            panic!("only a job has a result");
        };
        let instance = *instance;
        let staged = std::mem::take(&mut job.staged);
        let has_conflict = matches!(self.log.refusal(&staged), Some(Outcome::Conflict { .. }));
        job.decided = 0;
        job.conflicts += u32::from(has_conflict);
        let conflicts = job.conflicts;
        let delay = self.trip(instance);
        if has_conflict {
            let is_disturbed = self.disturbed_at > Time::ZERO;
            assert!(conflicts < MOST_CONFLICTS || is_disturbed, "a job does not get its turn");
            let pause = Duration::from_millis((1 << conflicts.min(10)) / 4).min(LONGEST_PAUSE);
            let delay = delay + self.vary(pause);
            self.coverage.insert("a job's conflict");
            self.tell_of(instance, || "discards a job's result after a conflict".to_owned());
            self.after(delay, instance, Event::Resume(index));
        } else {
            self.commit(Some(instance), &staged.contents);
            self.after(delay, instance, Event::Input(Input::JobEnded(JobId(index as u64))));
            self.callers[index].is_done = true;
        }
    }
}

fn describe(call: &CallRecord, answer: &Answer<Error>) -> String {
    let result = match (answer, &call.run) {
        (Answer::Final, Some(run)) => {
            format!("it saw {:?}", Vec::from_iter(run.seen.iter().map(|it| it.balance)))
        }
        (Answer::Repeated(earlier), _) => format!("a repeat of #{}", earlier.id),
        (Answer::Reused(id), _) => format!("#{id} has its name"),
        (Answer::Failed(Error::Blocked(key)), _) => format!("{key} is blocked"),
        (Answer::Failed(Error::Unavailable(_)), _) => "Unavailable".to_owned(),
        (Answer::Failed(Error::InDoubt(_) | Error::Expired(_)), _) => "InDoubt".to_owned(),
        (Answer::Failed(error), _) => format!("{error:?}"),
        (other, _) => format!("{other:?}"),
    };
    format!("{result}; runs: {}", call.runs)
}

fn rarity(answer: &Answer<Error>) -> Option<&'static str> {
    Some(match answer {
        Answer::Repeated(_) => "a repeat",
        Answer::Reused(_) => "a reused name",
        Answer::Contended { .. } => "a call that gives up",
        Answer::Overloaded(_) => "an overload",
        Answer::TimedOut => "a timeout",
        Answer::InDoubt => "a timeout in doubt",
        Answer::Cancelled => "a cancellation",
        Answer::Closed => "a close",
        Answer::Failed(Error::Overdraft) => "a rejection",
        Answer::Failed(Error::Uncopyable) => "an uncopyable result",
        Answer::Failed(Error::Blocked(_)) => "a blocked entity",
        Answer::Failed(Error::ConditionFailed) => "a failed condition",
        Answer::Failed(Error::TooLong) => "a decision over the limit",
        Answer::Failed(Error::Forbidden) => "a refused append",
        Answer::Failed(Error::Unregistered) => "a refused type",
        Answer::Failed(Error::InDoubt(_)) => "an append in doubt",
        Answer::Failed(Error::Unavailable(_)) => "an outage",
        Answer::Final | Answer::Failed(Error::Unwritable | Error::Expired(_)) => return None,
    })
}
