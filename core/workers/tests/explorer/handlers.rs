//! The model of an application's threads. Each asks for a job, runs its handler, and returns the outcome.

use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::query::Query;
use waltz_workers::parts::{self, Part};
use waltz_workers::results::{AttemptError, Outcome, Output, ResultPart, Verdict, job_id};
use waltz_workers::{
    Append, AppendOutcome, Assignment, AttemptId, AttemptInput, Input, Record, Reply, Request,
    Start,
};

use crate::log::OVERSIZED;
use crate::oracle::{
    Behaviour, CHANGES_SEEN, FROM_STALE_DATABASE, GIVEN_UP, INVALID, Kind, PART, PARTS,
    PRIVATE_ERROR, RESULT, number_of,
};
use crate::world::{Event, LEASE, ProcessId, World};

/// The time between two looks of a thread that waits for an isolation to begin or end.
const ISOLATION_INTERVAL: Duration = Duration::from_millis(20);
const RESTART_WAIT: Duration = Duration::from_millis(50);
/// The event that the result of a job which always conflicts depends on.
const RIVAL: &str = "rival";

fn entity_lock() -> LockId {
    LockId::new("entity", 0)
}

#[derive(Debug)]
pub(crate) enum Thread {
    /// It is about to ask for a job, or has ended.
    Free,
    WaitsForJob,
    /// It has put its job back, and waits for an isolation to end.
    Excluded,
    /// Its job runs alone, and waits for all other attempts to end.
    WaitsForOthers(AttemptId, Assignment),
    WaitsToProceed(AttemptId, Assignment),
    MayProceed(AttemptId, Assignment),
    /// The handler runs, and will end with this outcome. Without one, it will kill the process.
    Runs {
        attempt: AttemptId,
        job: Record,
        outcome: Option<Outcome>,
    },
}

impl World {
    fn step_attempt(
        &mut self,
        process: ProcessId,
        attempt: AttemptId,
        input: AttemptInput,
    ) -> Option<Reply> {
        self.step(process, Input::Attempt(attempt, input))
    }

    /// Gives a thread a state, in which it continues after a delay.
    fn resume(&mut self, process: ProcessId, thread: usize, delay: Duration, state: Thread) {
        self.processes[process].threads[thread] = state;
        self.after(delay, process, Event::Thread(thread));
    }

    fn free(&mut self, process: ProcessId, thread: usize) {
        self.resume(process, thread, Duration::ZERO, Thread::Free);
    }

    pub(crate) fn on_thread(&mut self, process: ProcessId, thread: usize) {
        let is_closing = self.processes[process].machine.is_closing();
        match std::mem::replace(&mut self.processes[process].threads[thread], Thread::Free) {
            Thread::Runs { attempt, outcome: Some(outcome), .. } => {
                self.finish(process, attempt, outcome);
                self.free(process, thread);
            }
            Thread::Runs { outcome: None, .. } => {
                self.tell_of(process, || "is killed by its job".to_owned());
                self.kill(process);
                self.after(RESTART_WAIT, process, Event::Restart);
            }
            Thread::WaitsForOthers(attempt, _) if is_closing => self.put_back(process, attempt),
            Thread::WaitsForOthers(attempt, job) => self.admit(process, thread, attempt, job),
            Thread::MayProceed(attempt, job) => self.begin(process, thread, attempt, job),
            Thread::Excluded if self.processes[process].isolated.is_some() => {
                self.resume(process, thread, ISOLATION_INTERVAL, Thread::Excluded);
            }
            Thread::Free | Thread::Excluded if is_closing => {}
            Thread::Free | Thread::Excluded => self.take(process, thread),
            waiting => panic!("{waiting:?} continues without being woken"),
        }
    }

    pub(crate) fn wake_one_thread(&mut self, process: ProcessId) {
        let threads = &self.processes[process].threads;
        if let Some(thread) = threads.iter().position(|it| matches!(it, Thread::WaitsForJob)) {
            self.step(process, Input::CallerLeft);
            self.free(process, thread);
        }
    }

    /// A closing worker returns no job to the threads that wait for one.
    pub(crate) fn stop_waiting_threads(&mut self, process: ProcessId) {
        for thread in 0..self.processes[process].threads.len() {
            self.wake_one_thread(process);
            if let Thread::WaitsToProceed(attempt, _) = self.processes[process].threads[thread] {
                self.put_back(process, attempt);
            }
        }
    }

    fn put_back(&mut self, process: ProcessId, attempt: AttemptId) {
        self.step_attempt(process, attempt, AttemptInput::PutBack);
        self.end_isolation(process, attempt);
    }

    fn take(&mut self, process: ProcessId, thread: usize) {
        let mut reply = self.step(process, Input::Take(self.processes[process].options.policy));
        if reply.is_none() {
            self.step(process, Input::CallerWaits);
            self.processes[process].threads[thread] = Thread::WaitsForJob;
            return;
        }
        self.wake_one_thread(process);
        while let Some(Reply::Taken { attempt, job, start }) = reply.take() {
            self.processes[process].held.insert(attempt);
            match start {
                Start::Run(assignment) => return self.admit(process, thread, attempt, assignment),
                Start::Fetch => {
                    let record = self.log(attempt.partition).get(job).clone();
                    reply = self.step_attempt(process, attempt, AttemptInput::Fetched(record));
                }
                Start::DeliverLate(message) => {
                    let outcome = self.deliver_late(process, message);
                    self.finish(process, attempt, outcome);
                }
            }
        }
        self.free(process, thread);
    }

    fn deliver_late(&mut self, process: ProcessId, message: Record) -> Outcome {
        let to = PartitionId(message.label("to").unwrap().parse().unwrap());
        let Ok(delivery) = self.processes[process].machine.delivery(to, &[message], true) else {
            return Outcome::Aborted("the destination is not loaded".to_owned());
        };
        match delivery.map(|delivery| self.append_unreliably(process, to, &delivery)) {
            None | Some(AppendOutcome::Committed(_)) => Outcome::Done(Box::default()),
            Some(AppendOutcome::Unfit(reason)) => Outcome::Hopeless(reason),
            Some(_) => Outcome::Aborted("the message was not delivered".to_owned()),
        }
    }

    /// Keeps an isolated job apart from all others, as the client's permits do.
    fn admit(&mut self, process: ProcessId, thread: usize, attempt: AttemptId, job: Assignment) {
        let state = &mut self.processes[process];
        if job.runs_alone {
            let is_next = *state.isolated.get_or_insert(attempt) == attempt;
            let is_alone = is_next && state.permits.is_empty();
            self.step(process, Input::Isolation(true));
            if !is_alone {
                return self.resume(
                    process,
                    thread,
                    ISOLATION_INTERVAL,
                    Thread::WaitsForOthers(attempt, job),
                );
            }
        } else if state.isolated.is_some() {
            self.step_attempt(process, attempt, AttemptInput::Excluded);
            let is_kept = self.processes[process].held.contains(&attempt);
            assert!(!is_kept, "a process keeps a job that it can't start during an isolation");
            return self.resume(process, thread, ISOLATION_INTERVAL, Thread::Excluded);
        }
        self.begin(process, thread, attempt, job);
    }

    fn end_isolation(&mut self, process: ProcessId, attempt: AttemptId) {
        if self.processes[process].isolated.take_if(|it| *it == attempt).is_some() {
            self.step(process, Input::Isolation(false));
        }
    }

    fn begin(&mut self, process: ProcessId, thread: usize, attempt: AttemptId, job: Assignment) {
        let application = self.application(process, attempt.partition);
        let Some(reply) = self.step_attempt(process, attempt, AttemptInput::Begin(application))
        else {
            self.put_back(process, attempt);
            return self.free(process, thread);
        };
        self.processes[process].permits.insert(attempt);
        let Reply::Begun(mark) = reply else {
            self.processes[process].threads[thread] = Thread::WaitsToProceed(attempt, job);
            return;
        };
        self.tell_of(process, || {
            let alone = if job.runs_alone { ", alone" } else { "" };
            format!(
                "starts {}/{}, attempt {}{alone}",
                attempt.partition,
                job.record.id(),
                job.number
            )
        });
        let (duration, outcome) = if self.processes[process].scheduler.is_some() {
            let request = Some(self.fire_schedule(process, &job.record));
            let returned = ResultPart { request, ..ResultPart::default() };
            (self.delay(), Some(self.done(&job.record, mark, returned, ResultPart::default())))
        } else {
            self.check_start(process, &job, application.applied.expect("a job has begun"));
            let duration = self.oracle.jobs[number_of(&job.record)].duration;
            match job.exhausted {
                Some(_) => (self.delay(), Some(self.give_up(&job, mark))),
                None => (duration, self.handle(process, &job, mark)),
            }
        };
        self.resume(process, thread, duration, Thread::Runs { attempt, job: job.record, outcome });
    }

    fn check_start(&mut self, process: ProcessId, assignment: &Assignment, applied: Mark) {
        let Assignment { record, definitions, .. } = assignment;
        let number = number_of(record);
        self.oracle.on_start(record, applied, self.date());
        let id = job_id(&self.name, record.partition(), &record.view(), definitions, self.planted);
        let first = self.job_ids.entry(number).or_insert_with(|| id.clone());
        assert_eq!(*first, id, "the idempotency key of job {number} has changed");
        // After an eviction a job may overlap with attempts that have not timed out. The limit is for retries.
        let is_same_job = |it: &&Thread| matches!(it, Thread::Runs { job, .. } if job == record);
        let overlaps = self.processes[process].threads.iter().filter(is_same_job).count();
        let is_exhausted = assignment.exhausted.is_some();
        assert!(
            assignment.number == 1 || is_exhausted || overlaps < 2,
            "job {number} hangs in ever more threads"
        );
        // A paused process may start an attempt that it has lost meanwhile.
        let job = &self.oracle.jobs[number];
        assert!(
            is_exhausted || !job.is_exhausted || assignment.number <= job.failures,
            "the handler of job {number} runs after its attempts were used up"
        );
    }

    /// Runs the function that ends an exhausted job. It fails at its first run.
    fn give_up(&mut self, assignment: &Assignment, mark: Mark) -> Outcome {
        let number = number_of(&assignment.record);
        if !std::mem::replace(&mut self.oracle.jobs[number].is_exhausted, true) {
            return Outcome::Failed(PRIVATE_ERROR.to_owned());
        }
        let result = Request::new(number.to_string()).event(RESULT).label(GIVEN_UP, "yes");
        let returned = ResultPart { request: Some(result), ..ResultPart::default() };
        self.done(&assignment.record, mark, returned, ResultPart::default())
    }

    /// Runs the handler for the first unfinished part of a job.
    fn handle_part(
        &self,
        process: ProcessId,
        assignment: &Assignment,
        result: Request,
        mark: Mark,
    ) -> Outcome {
        let Assignment { record, number, parts_upto, definitions, .. } = assignment;
        let job = &self.oracle.jobs[number_of(record)];
        assert!(
            *number <= job.failures + 1 || self.oracle.has_had_fault,
            "a part has the failures of an earlier one"
        );
        if *number == 1 {
            return Outcome::Failed("not yet".to_owned());
        }
        let query = parts::query(&self.name, record.id());
        let newest = self.log(record.partition()).newest(&query, *parts_upto);
        let first = newest.map_or(0, |it| parts::first_unfinished(&it.view()).unwrap());
        let (own, others) =
            PARTS.split_at(self.processes[process].options.changes.unwrap_or(PARTS.len()));
        let others = Vec::from_iter(others.iter().map(|index| (*index, index.to_string())));
        let (job, own) = ((record.id(), "order"), own.iter().copied());
        let part = match Part::choose(job, definitions, first, own, &others, self.planted) {
            Ok(part) => part.expect("the last part finishes the job"),
            Err(refusal) => return refusal,
        };
        let request = Some(result.label(PART, part.index.to_string()));
        let returned = ResultPart { request, ..ResultPart::default() };
        let output = Output::new(
            &self.name,
            &record.view(),
            mark,
            returned,
            ResultPart::default(),
            self.planted,
        );
        Outcome::Done(Box::new(Output { next_part: part.next(), ..output }))
    }

    /// Runs a handler, which began with the application at `mark`. Returns `None` if it kills the process.
    fn handle(
        &mut self,
        process: ProcessId,
        assignment: &Assignment,
        mark: Mark,
    ) -> Option<Outcome> {
        let record = &assignment.record;
        let partition = record.partition();
        let number = number_of(record);
        let job = &self.oracle.jobs[number];
        let behaviour = job.behaviour;
        let is_first_run = job.runs == 1;
        let mut result = Request::new(number.to_string()).event(RESULT);
        if self.processes[process].options.database_lag.is_some()
            && !self.mount(process, partition).stored.includes(record.id())
        {
            result = result.label(FROM_STALE_DATABASE, "yes");
        }
        let mut returned = ResultPart::default();
        let mut entities = ResultPart::default();
        match behaviour {
            _ if self.processes[process].options.is_broken => {
                return Some(Outcome::Failed("this process is broken".to_owned()));
            }
            Behaviour::KillsProcess => return None,
            Behaviour::Fails => return Some(Outcome::Failed(PRIVATE_ERROR.to_owned())),
            Behaviour::FailsFinally => {
                return Some(Outcome::FinalFailure(PRIVATE_ERROR.to_owned()));
            }
            Behaviour::Flaky if assignment.number == 1 => {
                return Some(Outcome::Failed("not yet".to_owned()));
            }
            Behaviour::Stale if is_first_run => {
                return Some(Outcome::Stale("a replica lags".to_owned()));
            }
            Behaviour::NeedsUpgrade if !self.processes[process].options.is_upgraded => {
                return Some(Outcome::Unreadable("it has a new field".to_owned()));
            }
            Behaviour::HasParts => {
                return Some(self.handle_part(process, assignment, result, mark));
            }
            Behaviour::Succeeds
            | Behaviour::Flaky
            | Behaviour::Stale
            | Behaviour::Hangs
            | Behaviour::NeedsUpgrade => {
                returned.request = Some(result);
            }
            Behaviour::Invalid => returned.request = Some(result.label(INVALID, "yes")),
            Behaviour::Oversized => returned.request = Some(result.label(OVERSIZED, "yes")),
            Behaviour::Conflicts => {
                self.commit(partition, &Request::new("").event(RIVAL));
                returned.request = Some(result);
                returned.unless = Some(Query::new().event(RIVAL));
            }
            Behaviour::LocksEntity => {
                returned.request =
                    Some(self.change_entity(result, partition, mark).write_lock(entity_lock()));
            }
            Behaviour::ChangesEntity => {
                entities.request =
                    Some(self.change_entity(result, partition, mark).append_lock(entity_lock()));
                entities.unless = Some(Query::new().lock(entity_lock()));
                entities.at = Some(mark);
            }
        }
        Some(self.done(record, mark, returned, entities))
    }

    /// Makes a result a change of the entity as it was at `mark`.
    fn change_entity(&self, result: Request, partition: PartitionId, mark: Mark) -> Request {
        let visible = &self.log(partition).after(Mark::NONE)[..mark.count() as usize];
        let changes = visible.iter().filter(|it| it.label(CHANGES_SEEN).is_some()).count();
        result.label(CHANGES_SEEN, changes.to_string())
    }

    fn done(
        &self,
        job: &Record,
        mark: Mark,
        returned: ResultPart,
        entities: ResultPart,
    ) -> Outcome {
        let output = Output::new(&self.name, &job.view(), mark, returned, entities, self.planted);
        Outcome::Done(Box::new(output))
    }

    fn finish(&mut self, process: ProcessId, attempt: AttemptId, mut outcome: Outcome) {
        if let Outcome::Done(output) = &mut outcome
            && self.processes[process].options.trial_time.is_some()
            && output.needs_trial(self.planted)
        {
            output.is_submitted = true;
            self.processes[process].submissions.insert(attempt, Output::clone(output));
        }
        if self.step_attempt(process, attempt, AttemptInput::Finish(outcome)).is_none() {
            self.processes[process].submissions.remove(&attempt);
        }
    }

    /// The thread that waits until this attempt may begin.
    fn thread_waiting_for(&self, process: ProcessId, attempt: AttemptId) -> Option<usize> {
        let waits = |it: &Thread| matches!(it, Thread::WaitsToProceed(own, _) if *own == attempt);
        self.processes[process].threads.iter().position(waits)
    }

    pub(crate) fn on_proceed(&mut self, process: ProcessId, attempt: AttemptId) {
        if let Some(output) = self.processes[process].submissions.remove(&attempt) {
            let time =
                self.processes[process].options.trial_time.expect("it has submitted a result");
            return self.after(time, process, Event::Tried(attempt, output));
        }
        let thread =
            self.thread_waiting_for(process, attempt).expect("only a waiting attempt proceeds");
        let waiting = std::mem::replace(&mut self.processes[process].threads[thread], Thread::Free);
        let Thread::WaitsToProceed(_, job) = waiting else { unreachable!("it was just found") };
        self.resume(process, thread, Duration::ZERO, Thread::MayProceed(attempt, job));
    }

    pub(crate) fn on_answer(
        &mut self,
        process: ProcessId,
        attempt: AttemptId,
        answer: Result<(), AttemptError>,
    ) {
        let is_held = self.processes[process].held.contains(&attempt);
        assert!(answer.is_err() || !is_held, "an attempt is confirmed before it has ended");
        self.processes[process].submissions.remove(&attempt);
        if let Some(thread) = self.thread_waiting_for(process, attempt) {
            self.free(process, thread);
        }
    }

    pub(crate) fn on_released(&mut self, process: ProcessId, attempt: AttemptId) {
        self.processes[process].held.remove(&attempt);
        self.processes[process].permits.remove(&attempt);
        self.end_isolation(process, attempt);
    }

    /// The machine says nothing about the attempts of a partition that it unloads.
    pub(crate) fn forget_attempts(&mut self, process: ProcessId, partition: PartitionId) {
        for attempt in self.processes[process].held.clone() {
            if attempt.partition == partition {
                self.on_released(process, attempt);
                self.on_answer(process, attempt, Err(AttemptError::InDoubt));
            }
        }
    }

    /// Sends a result after its trial. The client's own mark is at least that of the completion record.
    pub(crate) fn on_tried(&mut self, process: ProcessId, attempt: AttemptId, output: Output) {
        let declared = output.declared_mark(self.planted);
        let result = output.request.expect("only a result with a request is tried");
        let verdict = match self.processes[process].machine.completion_record(attempt) {
            None => Verdict::Lost,
            Some(_) if result.draft.labels.get(INVALID).is_some() => {
                Verdict::Refused("it violates a constraint".to_owned())
            }
            Some((record, owned_at)) => {
                let append = Append {
                    request: record.followed_by(result),
                    unless: output.unless.unwrap_or_else(|| Query::from_iter([])),
                    at: declared.map_or(owned_at, |mark| mark.min(owned_at)),
                };
                self.disturb_results(process, &append);
                let delay = self.delay();
                return self.after(delay, process, Event::CommitTried(attempt, append));
            }
        };
        self.step_attempt(process, attempt, AttemptInput::Submitted(verdict));
    }

    pub(crate) fn commit_tried(&mut self, process: ProcessId, attempt: AttemptId, append: &Append) {
        let verdict = match self.append_unreliably(process, attempt.partition, append) {
            AppendOutcome::Unfit(reason) => Verdict::Refused(reason),
            AppendOutcome::Failed => Verdict::Lost,
            outcome => Verdict::Sent(outcome),
        };
        if self.processes[process].is_alive {
            self.step_attempt(process, attempt, AttemptInput::Submitted(verdict));
        }
    }

    /// Aims faults at the moment when results have left the machine and have not reached the log.
    pub(crate) fn disturb_results(&mut self, process: ProcessId, append: &Append) {
        for result in append.request.draft.members().filter(|it| it.labels.event() == Some(RESULT))
        {
            let number: usize = str::from_utf8(&result.data).unwrap().parse().unwrap();
            let is_timer = matches!(self.oracle.jobs[number].kind, Kind::Timer { .. });
            if is_timer && self.chance(self.faults.cancellations) {
                self.cancel(number);
            }
            if self.chance(self.faults.pauses) {
                self.tell_of(process, || "is paused as it sends a result".to_owned());
                self.pause(process, 3 * LEASE);
            }
        }
    }
}
