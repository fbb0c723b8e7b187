//! Workers for Python and Java.
//!
//! A binding asks its [`Worker`] for [`Runner`]s, and starts a thread or task for each. That thread fetches a job with
//! `next`, runs the handler, and answers like a decision: with `append`, `done` or `fail`. For a final decision it
//! calls `submit` instead, and drives the result like a client's submission. The thread ends when `next` returns
//! nothing. So this module alone decides how many threads a worker has.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use futures_util::future::{poll_fn, select};
use tokio::sync::watch;
use tracing::dispatcher::{self, WeakDispatch};
use waltz_client::Client;
use waltz_client::errors::AppendError;
use waltz_client::gate::Handler;
use waltz_client::workers::{
    self, FailedJob, JobError, JobFailures, JobState, WorkerOptions, WorkerStart,
};
use waltz_marks::Guard;

use crate::asking::take_error;
use crate::draft::{Draft, take_request_name};
use crate::engine::{Listener, locked};
use crate::marks::Running;
use crate::running_jobs::{Listed, RunningJobs};
use crate::submitted::Submitted;
use crate::value::call::{Call, Ended};
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

/// How many stuck runners of a worker are replaced. Further ones count towards its concurrency.
const MOST_REPLACED: usize = 64;

struct Worker {
    inner: workers::Worker,
    concurrency: usize,
    /// The number of runners, including the stuck ones.
    runners: watch::Sender<usize>,
    jobs: RunningJobs,
    closing: Listener,
    log: Log,
}

/// Takes the name, events, key, version, start, attempts, backoff, longest backoff, timeout, lease and concurrency,
/// the kind of the subscribed entities, whether exhausted jobs are handed out, and whether the handlers read rows.
/// Returns the worker and its timeout. It has to run on the client's thread.
pub(crate) async fn open(
    client: Client,
    jobs: RunningJobs,
    closing: Listener,
    mut given: Arguments,
) -> Result<Value, Fault> {
    let mut options = WorkerOptions::new(given.text("the worker's name")?);
    options = given
        .each("events", |it| it.text("the name of an event"))?
        .into_iter()
        .fold(options, WorkerOptions::event);
    options =
        given.optional(|it| it.text("the key"))?.into_iter().fold(options, WorkerOptions::key);
    options = given
        .optional(|it| it.number("the version"))?
        .into_iter()
        .fold(options, WorkerOptions::version);
    options = given.optional(take_start)?.into_iter().fold(options, WorkerOptions::start);
    options = given
        .optional(|it| it.number("attempts"))?
        .into_iter()
        .fold(options, WorkerOptions::attempts);
    for set in [
        WorkerOptions::backoff,
        WorkerOptions::max_backoff,
        WorkerOptions::timeout,
        WorkerOptions::lease,
    ] {
        options = given.optional(|it| it.duration("a duration"))?.into_iter().fold(options, set);
    }
    let concurrency = given.number("the concurrency")?;
    let kind = given.optional(|it| it.text("the kind"))?;
    let changes = given.each("changes", |it| it.text("the name of a change"))?;
    options = kind.into_iter().fold(options, |it, kind| it.changes_of_kind(kind, &changes));
    if given.flag("whether exhausted jobs are handed out")? {
        options = options.hand_out_exhausted();
    }
    if !given.flag("whether the handlers read rows")? {
        options = options.reads_no_rows();
    }
    let inner = client.worker(options).await?;
    let timeout = inner.timeout().as_micros() as u64;
    let runners = watch::Sender::new(0);
    let log = Log::of_this_thread();
    Ok(list![Arc::new(Worker { inner, concurrency, runners, jobs, closing, log }), timeout])
}

fn take_start(given: &mut Arguments) -> Result<WorkerStart, Fault> {
    match given.value() {
        Value::Text(word) if word == "beginning" => Ok(WorkerStart::Beginning),
        Value::Text(word) if word == "end" => Ok(WorkerStart::End),
        Value::Number(micros) => Ok(WorkerStart::Time(
            SystemTime::UNIX_EPOCH + Duration::from_micros(micros.max(0).cast_unsigned()),
        )),
        _ => Err(Fault::invalid("`start` has to be \"beginning\", \"end\" or a time")),
    }
}

/// Takes how failures are treated, waits for the jobs that are due, and returns the failed jobs.
pub(crate) async fn wait(
    client: &Client,
    timeout: Duration,
    mut given: Arguments,
) -> Result<Value, Fault> {
    let failures = match &*given.text("`failures`")?.to_ascii_lowercase() {
        "raise" => JobFailures::Raise,
        "return" => JobFailures::Return,
        "retry" => JobFailures::Retry,
        _ => return Err(Fault::invalid("`failures` has to be \"raise\", \"return\" or \"retry\"")),
    };
    let describe = |FailedJob { worker, job, .. }| {
        let is_parked = job.state == JobState::Parked;
        list![worker, job.partition, job.id, job.key, job.attempts, is_parked, job.error]
    };
    Ok(client.wait_for_jobs_with(timeout, failures).await?.into_iter().map(describe).collect())
}

impl Worker {
    fn wanted_runners(&self) -> usize {
        self.concurrency + self.inner.stuck().min(MOST_REPLACED)
    }

    fn is_stopped(&self) -> bool {
        self.inner.more_stuck_than(usize::MAX).now_or_never().is_some()
    }

    /// Waits until the worker needs another runner. Returns `None` once it has been stopped and has finished closing.
    async fn next_runner(self: Arc<Self>) -> Option<Runner> {
        let mut runners = self.runners.subscribe();
        while !self.is_stopped() {
            let count = *runners.borrow_and_update();
            if count < self.wanted_runners() {
                self.runners.send_modify(|count| *count += 1);
                return Some(Runner { worker: self, has_retired: AtomicBool::new(false) });
            }
            let replaced = count - self.concurrency;
            let covered = if replaced < MOST_REPLACED { replaced } else { usize::MAX };
            select(pin!(self.inner.more_stuck_than(covered)), pin!(runners.changed())).await;
        }
        self.inner.close().await;
        None
    }
}

impl Target for Worker {
    fn call(self: Arc<Self>, name: &str, given: Arguments) -> Result<Call, Fault> {
        let log = self.log.clone();
        Ok(match name {
            "next_runner" => {
                log.polled(async move { Ok(self.next_runner().await.map(Arc::new).into()) })
            }
            _ => control(self.inner.clone(), log, name, given)?,
        })
    }
}

/// The calls that workers and schedules have in common.
pub(crate) fn control(
    worker: workers::Worker,
    log: Log,
    name: &str,
    mut given: Arguments,
) -> Result<Call, Fault> {
    Ok(match name {
        "problems" => {
            let problems = worker.problems().into_iter();
            Call::answer(Value::from_iter(problems.map(|(one, why)| list![one, why.to_string()])))
        }
        "stop" => {
            log.during(|| worker.stop());
            Call::answer(())
        }
        // Returns whether all jobs have ended in time. Withdrawing this call stops the worker at once.
        "close" => {
            let timeout = given.optional(|it| it.duration("a timeout"))?;
            log.polled(async move {
                Ok(Value::from(worker.close_within(timeout.unwrap_or(Duration::MAX)).await))
            })
        }
        _ => return Err(Fault::unknown(name)),
    })
}

/// One thread or task that runs handlers. If it is dropped before it has retired, the worker asks for another.
struct Runner {
    worker: Arc<Worker>,
    has_retired: AtomicBool,
}

impl Runner {
    /// Retires this runner if the worker has too many, because a stuck handler has returned.
    fn retire_if_surplus(&self) -> bool {
        let worker = &self.worker;
        worker.runners.send_if_modified(|count| {
            let is_surplus = *count > worker.concurrency && *count > worker.wanted_runners();
            if is_surplus {
                *count -= 1;
                self.has_retired.store(true, Ordering::Relaxed);
            }
            is_surplus
        })
    }
}

impl Target for Runner {
    fn call(self: Arc<Self>, name: &str, _: Arguments) -> Result<Call, Fault> {
        if name != "next" {
            return Err(Fault::unknown(name));
        }
        if self.retire_if_surplus() {
            return Ok(Call::answer(()));
        }
        let worker = self.worker.clone();
        Ok(self.worker.log.clone().polled(async move {
            let described = worker.inner.next().await.map(|job| {
                let transaction = vec![job.transaction().clone()];
                let key = job.key().map(String::from);
                let exhaustion = job.exhaustion().map(|it| list![it.attempts, it.reason.clone()]);
                let has_changes = job.has_changes();
                list![
                    transaction,
                    job.mark(),
                    job.id(),
                    key,
                    job.attempt(),
                    Arc::new(Job::new(job, &worker)),
                    exhaustion,
                    has_changes
                ]
            });
            Ok(described.into())
        }))
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        if !*self.has_retired.get_mut() {
            self.worker.runners.send_modify(|count| *count -= 1);
        }
    }
}

/// Takes the job whose handler makes a call, if one does.
pub(crate) fn take_handler(given: &mut Arguments) -> Result<Option<Handler>, Fault> {
    given.optional(|it| Ok(it.object::<Job>("a job")?.handler.clone()))
}

struct Job {
    inner: Mutex<Option<workers::Job>>,
    handler: Handler,
    /// The guards of the handler's snapshots.
    snapshots: Mutex<Vec<Guard>>,
    jobs: RunningJobs,
    listed: OnceLock<Listed>,
    closing: Listener,
    log: Log,
}

impl Job {
    fn new(job: workers::Job, worker: &Worker) -> Self {
        let jobs = worker.jobs.clone();
        let closing = worker.closing.clone();
        let log = worker.log.clone();
        let (handler, snapshots) = (job.handler().clone(), Mutex::default());
        Self {
            inner: Mutex::new(Some(job)),
            handler,
            snapshots,
            jobs,
            listed: OnceLock::new(),
            closing,
            log,
        }
    }

    fn number(&self) -> Result<u64, Fault> {
        if let Some(listed) = self.listed.get() {
            return Ok(listed.number);
        }
        let staging = self.while_running(workers::Job::staging)?;
        Ok(self.listed.get_or_init(|| self.jobs.list(staging)).number)
    }

    /// The next change that the binding has to decode, or nothing.
    fn next_change(&self) -> Result<Value, Fault> {
        self.while_running(|job| job.next_change().into())
    }

    /// Takes the stored name of that change, or nothing if it is subscribed. Returns the next change.
    fn classify_change(&self, mut given: Arguments) -> Result<Value, Fault> {
        let name = given.optional(|it| it.text("the name of a change"))?;
        locked(&self.inner).as_mut().ok_or_else(has_ended)?.classify_change(name);
        self.next_change()
    }

    /// Returns the id and key of the job for the first subscribed change, or nothing if the attempt has none.
    fn choose_change(&self) -> Result<Value, Fault> {
        let mut job = locked(&self.inner);
        let job = job.as_mut().ok_or_else(has_ended)?;
        Ok(job.choose_change().then(|| list![job.id(), job.key().map(String::from)]).into())
    }

    fn while_running<T>(&self, work: impl FnOnce(&workers::Job) -> T) -> Result<T, Fault> {
        locked(&self.inner).as_ref().map(work).ok_or_else(has_ended)
    }
}

fn has_ended() -> Fault {
    Fault::invalid("the job has ended")
}

impl Target for Job {
    /// `number` returns what entities know the job by. `fail` returns whether the attempt still had its job, which it
    /// has not after a timeout or after `submit`.
    fn call(self: Arc<Self>, name: &str, mut given: Arguments) -> Result<Call, Fault> {
        let job = || locked(&self.inner).take().ok_or_else(has_ended);
        // The binding does not wait for the commit, so that results are batched.
        self.log.during(|| {
            drop(match name {
                "once" => {
                    let name = take_request_name(&mut given)?;
                    return self.while_running(|job| job.once(name)).map(Call::answer);
                }
                "reads_through" => {
                    let guard = given.object::<Running>("a snapshot")?.session.guard.clone();
                    locked(&self.snapshots).push(guard);
                    return Ok(Call::answer(()));
                }
                // It precedes each append without a request name that the handler makes through a client.
                "before_append" => {
                    return Ok(Call::answer(
                        self.handler.check_append().map_err(AppendError::from)?,
                    ));
                }
                "number" => return self.number().map(Call::answer),
                "next_change" => return self.next_change().map(Call::answer),
                "classify_change" => return self.classify_change(given).map(Call::answer),
                "choose_change" => return self.choose_change().map(Call::answer),
                "decision_timeout" => {
                    let timeout = self.while_running(workers::Job::decision_timeout)?;
                    return Ok(Call::answer(timeout.as_micros() as u64));
                }
                "submit" => {
                    // The final decision may use entities.
                    self.number()?;
                    let partition = given.partition()?;
                    let closing = self.closing.clone();
                    let job = job()?;
                    let submitted = Submitted::start(partition, closing, None, |it| job.submit(it));
                    return Ok(Call::answer(Arc::new(submitted)));
                }
                "done" => job()?.complete(None),
                "append" => {
                    let at = given.mark()?;
                    let mut draft = Draft::take(&mut given)?;
                    if locked(&self.snapshots).iter().any(Guard::has_read) {
                        self.while_running(workers::Job::note_database_read)?;
                    }
                    match (draft.unless.take(), draft.into_request().at(at)) {
                        (Some(unless), result) => job()?.complete_unless(result, unless),
                        (None, result) => job()?.complete(Some(result)),
                    }
                }
                "fail" => {
                    let error = take_error(&mut given)?;
                    let Ok(job) = job() else { return Ok(Call::answer(false)) };
                    let outcome = job.fail_with(error).now_or_never();
                    return Ok(Call::answer(outcome != Some(Err(JobError::Lost))));
                }
                _ => return Err(Fault::unknown(name)),
            });
            Ok(Call::answer(()))
        })
    }
}

/// Passes what the client logs on a thread of the binding to the language's logger.
///
/// The reference is weak, because the binding's callback threads end only when the subscriber is dropped.
#[derive(Clone)]
pub(crate) struct Log(WeakDispatch);

impl Log {
    pub(crate) fn of_this_thread() -> Self {
        Self(dispatcher::get_default(dispatcher::Dispatch::downgrade))
    }

    fn during<T>(&self, work: impl FnOnce() -> T) -> T {
        match self.0.upgrade() {
            Some(subscriber) => dispatcher::with_default(&subscriber, work),
            None => work(),
        }
    }

    pub(crate) fn polled(self, call: impl Future<Output = Ended> + Send + 'static) -> Call {
        Call::polled(async move {
            let mut call = pin!(call);
            poll_fn(|cx| self.during(|| call.as_mut().poll(cx))).await
        })
    }
}
