//! Lists workers and their jobs, from the log. No process of the worker needs to run.

use std::fmt;
use std::str::FromStr;
use std::time::SystemTime;

use futures_util::{StreamExt, stream};
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::time::WallTime;
use waltz_workers::queue::Queue;
use waltz_workers::queue::backlog::Source;
use waltz_workers::queue::definitions::{Definition, Definitions, Selection};
use waltz_workers::queue::format::NEVER;

use super::admin::unknown;
use super::liveness::dead_members;
use super::store::Store;
use super::subscription::has_only_other_changes;
use super::{WorkerError, WorkerOptions};
use crate::connection::client::Client;
use crate::values::error::FeedError;
use crate::values::transaction::{Transaction, system_time_of};

/// A status lists at most so many parked jobs.
const LISTED: usize = 1000;
/// A status fetches at most so many transactions to look at their changes. Any further ones count as jobs.
const MOST_FETCHED: usize = 2000;

/// A worker's state in all partitions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct WorkerStatus {
    /// The event names of its jobs.
    pub events: Vec<String>,
    /// The label, tag or JSON field that orders its events.
    pub key: Option<String>,
    /// The version of its definition.
    pub version: u32,
    /// Whether a process has ever opened it. If not, only timers or messages for it exist.
    pub has_started: bool,
    /// Whether it still has the format that 0.1.2 wrote; see [`Client::upgrade_worker`].
    pub needs_upgrade: bool,
    /// The number of its processes. A process without a connection does not count, unless the nodes are too old to tell.
    pub processes: usize,
    /// Unfinished jobs, overdue timers and undelivered messages, including parked jobs.
    pub backlog: usize,
    /// Whether the backlog is too long to count, so that `backlog` is a lower bound.
    pub has_more: bool,
    /// When the oldest job of the backlog became due.
    pub oldest: Option<SystemTime>,
    /// Jobs that have been running for over a second.
    pub running: usize,
    /// Jobs that have failed and will run again.
    pub retrying: usize,
    /// Unfinished events that lack the key, and therefore share one.
    pub without_key: usize,
    /// Timers whose deadline has not passed. The placeholder of a paused schedule does not count.
    pub timers: usize,
    /// Timers whose deadline has passed, and that wait for their first attempt.
    pub overdue_timers: usize,
    /// When the oldest overdue timer became due.
    pub oldest_overdue_timer: Option<SystemTime>,
    /// The number of parked jobs, without the later jobs that wait for them.
    pub parked: usize,
    /// The first 1,000 parked jobs.
    pub parked_jobs: Vec<ParkedJob>,
}

impl WorkerStatus {
    /// Returns the key that the worker's current definition gives to an event, timer or message.
    #[doc(hidden)]
    pub fn key_of(&self, job: &Transaction) -> Option<String> {
        let selection = Selection { events: Vec::new(), key: self.key.clone() };
        Definitions::new(Definition { selection, version: self.version })
            .with_exact_keys()
            .key_of(&job.view())
            .map(String::from)
    }
}

/// A job that waits for an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ParkedJob {
    /// The job's partition.
    pub partition: PartitionId,
    /// The job's transaction.
    pub id: TransactionId,
    /// The key whose later jobs wait.
    pub key: Option<String>,
    /// The number of failed attempts.
    pub attempts: u32,
    /// The last attempt's error, as in [`JobStatus::error`].
    pub error: String,
}

/// An unfinished job, pending timer or undelivered message.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobStatus {
    /// The job's partition.
    pub partition: PartitionId,
    /// The job's transaction.
    pub id: TransactionId,
    /// The event name of that transaction, unless it was trimmed.
    pub event: Option<String>,
    /// The key that orders the job.
    pub key: Option<String>,
    /// What the job waits for.
    pub state: JobState,
    /// The number of failed attempts.
    pub attempts: u32,
    /// When its backoff ends, or the deadline of a timer that has not fired.
    pub next: Option<SystemTime>,
    /// The last attempt's error. Only admins get the application's text, and only while the partition's server has it
    /// in memory. Otherwise this is a fixed reason.
    pub error: Option<String>,
}

/// What a job waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum JobState {
    /// It waits for an operator.
    Parked,
    /// Its handler has been running for over a second.
    Running,
    /// An attempt has failed, and another will follow.
    Retrying,
    /// It waits for a free handler, or has only just started.
    Ready,
    /// It waits for an earlier job of its key.
    Waiting,
    /// It is a message that has not reached its destination.
    Undelivered,
    /// It is a timer whose deadline has not passed.
    Scheduled,
}

impl JobState {
    /// All states, in the order in which jobs are listed.
    pub const ALL: &[Self] = &[
        Self::Parked,
        Self::Running,
        Self::Retrying,
        Self::Ready,
        Self::Waiting,
        Self::Undelivered,
        Self::Scheduled,
    ];
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}

impl FromStr for JobState {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL.iter().copied().find(|state| state.to_string() == text).ok_or_else(|| {
            format!(
                "write one of {}",
                Self::ALL.iter().map(Self::to_string).collect::<Vec<_>>().join(", ")
            )
        })
    }
}

/// A worker's state in one partition. Its roster has only the members that are alive.
pub(super) struct Inspected<'a> {
    pub(super) store: Store<'a>,
    pub(super) queue: Queue,
    pub(super) has_started: bool,
    now: WallTime,
}

impl<'a> Inspected<'a> {
    /// Returns `None` if the worker has nothing in this partition.
    pub(super) async fn read(
        client: &'a Client,
        options: &'a WorkerOptions,
        partition: PartitionId,
    ) -> Result<Option<Self>, WorkerError> {
        let store = Store::new(client, options, partition);
        let (mut queue, has_started) = match store.load().await? {
            Some(queue) => (queue, true),
            None => match store.load_unstarted().await? {
                Some(queue) if queue.size() > 0 => (queue, false),
                _ => return Ok(None),
            },
        };
        while let Some(scan) = queue.next_scan() {
            let page = store.event_page(scan).await?;
            queue.scan(page.records, page.upto);
        }
        leave_out_other_changes(&store, &mut queue).await?;
        for member in dead_members(&store, &queue.roster).await? {
            queue.roster.members.remove(&member);
        }
        let now = client.clock().wall_time().max(queue.time);
        Ok(Some(Self { store, queue, has_started, now }))
    }

    fn status_of(&self, id: TransactionId, state: JobState) -> JobStatus {
        let failure = self.queue.backlog.failures().get(&id);
        JobStatus {
            partition: self.store.partition,
            id,
            event: None,
            key: None,
            state,
            attempts: failure.map_or(0, |it| it.attempts),
            next: failure
                .and_then(|it| it.retry_at)
                .filter(|_| state == JobState::Retrying)
                .map(system_time_of),
            error: failure.map(|it| it.error.clone()),
        }
    }

    fn state_of(&self, id: TransactionId) -> JobState {
        let Queue { backlog, claims, roster, .. } = &self.queue;
        let claimant = claims.get(&id).and_then(|claim| claim.member);
        let is_behind_barrier = self
            .queue
            .barrier()
            .zip(backlog.entry(id))
            .is_some_and(|(barrier, it)| !barrier.includes(it.due_at));
        if backlog.is_parked(id) {
            JobState::Parked
        } else if claimant.is_some_and(|member| roster.members.contains_key(&member)) {
            JobState::Running
        } else if backlog.attempts(id) > 0 {
            JobState::Retrying
        } else if backlog.is_first_of_its_keys(id) && !is_behind_barrier {
            JobState::Ready
        } else {
            JobState::Waiting
        }
    }

    /// All that is unfinished and in memory, still without events and keys, and with the stored form of errors.
    pub(super) fn jobs(&self) -> impl Iterator<Item = JobStatus> {
        let queue = &self.queue;
        let partitions = self.store.client.partitions();
        let unscanned =
            queue.backlog.failures().keys().copied().filter(|id| !queue.backlog.contains(*id));
        let jobs = queue.backlog.jobs().map(|(id, _)| id).chain(unscanned);
        let timers = queue.deadlines().map(|(deadline, id)| {
            let state = if deadline <= self.now { JobState::Ready } else { JobState::Scheduled };
            JobStatus { next: Some(system_time_of(deadline)), ..self.status_of(id, state) }
        });
        let undelivered = queue.outbox.range(..PartitionId(partitions)).flat_map(|(_, ids)| ids);
        let misaddressed = queue.misaddressed(partitions).map(|(to, id)| JobStatus {
            error: Some(format!(
                "the log has no partition {}; add it, or discard this message",
                to.0
            )),
            ..self.status_of(id, JobState::Parked)
        });
        jobs.map(|id| self.status_of(id, self.state_of(id)))
            .chain(timers)
            .chain(undelivered.map(|id| self.status_of(*id, JobState::Undelivered)))
            .chain(misaddressed)
    }

    /// Adds the events, the keys and the texts of errors.
    pub(super) async fn describe(&self, jobs: &mut [JobStatus]) -> Result<(), WorkerError> {
        let errors = jobs.iter_mut().filter_map(|job| job.error.as_mut()).collect();
        self.store.client.explain_failures(self.store.partition, errors).await;
        let mut fetches = self.store.fetch_all(jobs.iter().map(|job| job.id).collect());
        for job in jobs {
            if let Some(transaction) = fetches.next().await.map_or(Ok(None), unless_trimmed)? {
                job.event = transaction.event().map(str::to_owned);
                job.key = self.queue.definitions.key_of(&transaction.view()).map(String::from);
            }
        }
        Ok(())
    }

    pub(super) async fn job(&self, id: TransactionId) -> Result<JobStatus, WorkerError> {
        let mut job = self.jobs().find(|job| job.id == id);
        if job.is_none() && self.queue.mark.includes(id) && !self.queue.scanned.includes(id) {
            let is_job = self.queue.is_unscanned_job(&self.store.fetch(id).await?.view());
            job = is_job.then(|| self.status_of(id, JobState::Waiting));
        }
        let Store { name, partition, .. } = &self.store;
        let mut job = job.ok_or_else(|| {
            WorkerError::NotFound(format!(
                "worker {:?} has no unfinished job {}/{id}",
                name.text, partition.0
            ))
        })?;
        self.describe(std::slice::from_mut(&mut job)).await?;
        Ok(job)
    }

    async fn time_of(&self, id: Option<TransactionId>) -> Result<Option<SystemTime>, WorkerError> {
        let Some(id) = id else { return Ok(None) };
        Ok(unless_trimmed(self.store.fetch(id).await)?.and_then(|it| it.time()))
    }

    async fn add_to(&self, status: &mut WorkerStatus) -> Result<(), WorkerError> {
        let queue = &self.queue;
        let current = queue.definitions.current();
        if self.has_started {
            status.events.clone_from(&current.selection.events);
            status.key.clone_from(&current.selection.key);
            status.version = current.version;
            status.has_started = true;
            status.needs_upgrade |= !queue.definitions.is_upgraded();
        }
        status.processes = status.processes.max(queue.roster.members.len());
        status.has_more |= queue.scanned < queue.mark;
        status.without_key += queue.backlog.jobs().filter(|(_, entry)| entry.lacks_key()).count();
        let overdue = queue.next_timer().map(|(deadline, _)| deadline).filter(|it| *it <= self.now);
        let oldest = self.time_of(queue.oldest()).await?;
        let fired = queue.backlog.jobs().filter(|(id, entry)| {
            matches!(entry.source, Source::Timer(_)) && self.state_of(*id) == JobState::Ready
        });
        let fired: Vec<_> = fired.map(|(_, entry)| entry.due_at).collect();
        status.overdue_timers += fired.len()
            + queue.deadlines().take_while(|(deadline, _)| *deadline <= self.now).count();
        let first_fired = self.time_of(fired.into_iter().min()).await?;
        status.oldest_overdue_timer =
            [status.oldest_overdue_timer, first_fired, overdue.map(system_time_of)]
                .into_iter()
                .flatten()
                .min();
        status.oldest =
            [status.oldest, oldest, overdue.map(system_time_of)].into_iter().flatten().min();
        let mut parked = Vec::new();
        for job in self.jobs() {
            match job.state {
                JobState::Scheduled if job.next == Some(system_time_of(NEVER)) => {}
                JobState::Scheduled => status.timers += 1,
                _ => status.backlog += 1,
            }
            status.running += usize::from(job.state == JobState::Running);
            status.retrying += usize::from(job.state == JobState::Retrying);
            status.parked += usize::from(job.state == JobState::Parked);
            if job.state == JobState::Parked && status.parked <= LISTED {
                parked.push(job);
            }
        }
        self.describe(&mut parked).await?;
        status.parked_jobs.extend(parked.into_iter().map(|job| {
            let JobStatus { partition, id, key, attempts, error, .. } = job;
            ParkedJob { partition, id, key, attempts, error: error.unwrap_or_default() }
        }));
        Ok(())
    }
}

/// A subscribed worker queues every transaction of its kind, and finishes those without a subscribed change as it meets
/// them. They are no jobs for an operator, unless they have failed.
async fn leave_out_other_changes(store: &Store<'_>, queue: &mut Queue) -> Result<(), WorkerError> {
    let selection = &queue.definitions.current().selection;
    if !selection.events.iter().any(|event| selection.has_subscription(event)) {
        return Ok(());
    }
    let backlog = &queue.backlog;
    let events = backlog
        .jobs()
        .filter(|(id, it)| it.source == Source::Event && !backlog.failures().contains_key(id));
    let (mut cached, mut missing) = (Vec::new(), Vec::new());
    for (id, _) in events {
        match backlog.cached(id) {
            Some(record) => cached.push(Ok(Transaction::from_record(record))),
            None => missing.push(id),
        }
    }
    missing.truncate(MOST_FETCHED);
    let mut transactions = stream::iter(cached).chain(store.fetch_all(missing));
    while let Some(fetched) = transactions.next().await {
        let Some(job) = unless_trimmed(fetched)? else { continue };
        let definitions = queue.definitions.clone();
        if has_only_other_changes(definitions.at(job.id()).0, &job).await
            && has_only_other_changes(&definitions.current().selection, &job).await
        {
            queue.finish(job.id());
        }
    }
    Ok(())
}

/// A job whose transaction was trimmed must still be listed, so that it can be discarded.
pub(super) fn unless_trimmed(
    fetched: Result<Transaction, WorkerError>,
) -> Result<Option<Transaction>, WorkerError> {
    match fetched {
        Err(WorkerError::Read(FeedError::Trimmed { .. })) => Ok(None),
        fetched => fetched.map(Some),
    }
}

impl Client {
    /// Reads a worker's state from the log. The partitions need not be mounted.
    ///
    /// # Errors
    /// When there is no such worker, or its state can't be read.
    pub async fn worker_status(&self, worker: &str) -> Result<WorkerStatus, WorkerError> {
        let options = WorkerOptions::new(worker);
        let mut total = None::<WorkerStatus>;
        for partition in self.all_partitions().await? {
            if let Some(inspected) = Inspected::read(self, &options, partition).await? {
                inspected.add_to(total.get_or_insert_default()).await?;
            }
        }
        match total {
            Some(status) => Ok(status),
            None => self.expect_registered(worker).await.map(|()| WorkerStatus::default()),
        }
    }

    /// Like [`Self::worker_status`], for one partition. The status is empty if the worker has nothing there.
    #[doc(hidden)]
    pub async fn worker_status_in(
        &self,
        worker: &str,
        partition: PartitionId,
    ) -> Result<WorkerStatus, WorkerError> {
        let options = WorkerOptions::new(worker);
        let mut status = WorkerStatus::default();
        if let Some(inspected) = Inspected::read(self, &options, partition).await? {
            inspected.add_to(&mut status).await?;
        }
        Ok(status)
    }

    /// A worker that has never started stays registered after its timers are cancelled.
    async fn expect_registered(&self, worker: &str) -> Result<(), WorkerError> {
        if self.workers().await?.contains(worker) { Ok(()) } else { Err(unknown(worker)) }
    }

    /// Lists up to `limit` of a worker's unfinished jobs, timers and messages, or only those in one state. They are
    /// ordered by state, and then by partition and age. Events beyond [`WorkerStatus::has_more`] are left out.
    ///
    /// # Errors
    /// When there is no such worker, or its state can't be read.
    pub async fn worker_jobs(
        &self,
        worker: &str,
        state: Option<JobState>,
        limit: usize,
    ) -> Result<Vec<JobStatus>, WorkerError> {
        let options = WorkerOptions::new(worker);
        let mut all = Vec::<JobStatus>::new();
        let mut exists = false;
        for partition in self.all_partitions().await? {
            let Some(inspected) = Inspected::read(self, &options, partition).await? else {
                continue;
            };
            exists = true;
            all.extend(inspected.jobs().filter(|job| state.is_none_or(|state| job.state == state)));
            all.sort_by_key(|job| job.state);
            all.truncate(limit);
            for new in all.chunk_by_mut(|one, next| one.partition == next.partition) {
                if new[0].partition == partition {
                    inspected.describe(new).await?;
                }
            }
        }
        if !exists {
            self.expect_registered(worker).await?;
        }
        Ok(all)
    }

    /// Describes one unfinished job, timer or message.
    ///
    /// # Errors
    /// [`WorkerError::NotFound`] if there is no such worker or job, or the job is finished.
    pub async fn worker_job(
        &self,
        worker: &str,
        partition: PartitionId,
        id: TransactionId,
    ) -> Result<JobStatus, WorkerError> {
        let options = WorkerOptions::new(worker);
        Inspected::read(self, &options, partition)
            .await?
            .ok_or_else(|| unknown(worker))?
            .job(id)
            .await
    }
}
