//! Parks, retries and discards jobs, and upgrades workers. No process of the worker needs to run.

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;
use waltz_workers::queue::format::Step;
use waltz_workers::queue::reason;

use super::convert::append_request;
use super::status::Inspected;
use super::store::Store;
use super::{JobState, Timer, WorkerError, WorkerOptions};
use crate::connection::client::Client;
use crate::values::context::AppendRequest;
use crate::values::error::AppendError;

const STEPS_PER_RECORD: usize = 256;

/// What to do with parked jobs. Either way, the later jobs of their keys go on afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unpark {
    /// Runs them again, with all their attempts.
    Retry,
    /// Finishes them without a result.
    Discard,
}

pub(super) fn unknown(worker: &str) -> WorkerError {
    WorkerError::NotFound(format!(
        "this log has no worker {worker:?}; `waltz worker list` shows its workers"
    ))
}

fn parking(job: TransactionId) -> Step {
    Step::Failed { job, retry_after: None, error: reason::stored("an operator has parked it") }
}

impl Inspected<'_> {
    /// Appends an operator's record. Returns its mark, or `None` if the state has changed after `mark`.
    async fn append(
        &self,
        request: AppendRequest,
        mark: Mark,
    ) -> Result<Option<Mark>, WorkerError> {
        let Store { client, partition, name, .. } = &self.store;
        let request = request.append_lock(name.parked_lock()).retries(u32::MAX);
        match client
            .append_unless(*partition, request, &Query::new().lock(name.parked_lock()), mark)
            .await
        {
            Err(AppendError::Conflict { .. }) => Ok(None),
            appended => Ok(Some(appended?.mark())),
        }
    }

    fn record(&self, steps: Vec<Step>) -> Result<AppendRequest, WorkerError> {
        if !self.has_started {
            return Err(
                self.refusal("has never started; start it, or remove it with all its messages")
            );
        }
        Ok(append_request(self.store.name.progress(None, steps)))
    }

    fn refusal(&self, reason: &str) -> WorkerError {
        WorkerError::Invalid(format!("worker {:?} {reason}", self.store.name.text))
    }

    fn destination_of(&self, message: TransactionId) -> Option<PartitionId> {
        self.queue.outbox.iter().find(|(_, ids)| ids.contains(&message)).map(|(to, _)| *to)
    }

    fn is_pending_timer(&self, id: TransactionId) -> bool {
        self.queue.deadlines().any(|(_, timer)| timer == id)
    }

    async fn discarding(&self, id: TransactionId) -> Result<AppendRequest, WorkerError> {
        let job = self.job(id).await?;
        if let Some(key) = job.key.filter(|_| self.is_pending_timer(id)) {
            return Ok(Timer::new(&self.store.name.text, key).cancel());
        }
        self.record(match self.destination_of(id) {
            Some(to) if self.queue.outbox[&to].first() == Some(&id) => {
                vec![Step::Delivered { to, last: id }]
            }
            Some(to) => {
                vec![Step::Divert { message: id, to, key: 0 }, parking(id), Step::Discard(id)]
            }
            None => vec![parking(id), Step::Discard(id)],
        })
    }

    fn retrying(&self, id: TransactionId) -> Result<AppendRequest, WorkerError> {
        let partition = self.store.partition.0;
        if self.queue.backlog.is_parked(id) {
            return self.record(vec![Step::Retry(id)]);
        }
        Err(
            match self.queue.misaddressed(self.store.client.partitions()).find(|(_, it)| *it == id)
            {
                Some((to, _)) => self.refusal(&format!(
                    "will deliver {partition}/{id} once the log has a partition {}",
                    to.0
                )),
                None => WorkerError::NotFound(format!(
                    "worker {:?} has no parked job {partition}/{id}",
                    self.store.name.text
                )),
            },
        )
    }

    /// The steps for all parked jobs, each with the number of jobs that it covers.
    fn unparking(&self, action: Unpark) -> Vec<(Step, usize)> {
        let step = if action == Unpark::Retry { Step::Retry } else { Step::Discard };
        let mut steps: Vec<_> = self.queue.backlog.parked().map(|id| (step(id), 1)).collect();
        if action == Unpark::Discard {
            let missing = self.queue.outbox.range(PartitionId(self.store.client.partitions())..);
            steps.extend(missing.filter_map(|(&to, ids)| {
                Some((Step::Delivered { to, last: *ids.last()? }, ids.len()))
            }));
        }
        steps
    }
}

/// What an operator does to one job.
#[derive(Clone, Copy)]
enum Action {
    Park,
    Unpark(Unpark),
}

impl Client {
    /// Retries a parked job, or discards any unfinished job, timer or message. Without a job, it retries or discards all
    /// parked ones. Returns their number. Their partitions must be mounted.
    ///
    /// A running handler is not interrupted, and its result is refused unless it was committed first.
    ///
    /// # Errors
    /// [`WorkerError::NotFound`] if there is no such worker or job.
    pub async fn unpark(
        &self,
        worker: &str,
        job: Option<(PartitionId, TransactionId)>,
        action: Unpark,
    ) -> Result<usize, WorkerError> {
        if let Some((partition, id)) = job {
            return self
                .change_job(worker, partition, id, Action::Unpark(action))
                .await
                .map(|()| 1);
        }
        let options = WorkerOptions::new(worker);
        let mut total = None;
        for partition in self.all_partitions().await? {
            'read: while let Some(inspected) = Inspected::read(self, &options, partition).await? {
                let count = total.get_or_insert(0);
                let mut mark = inspected.queue.mark;
                for steps in inspected.unparking(action).chunks(STEPS_PER_RECORD) {
                    let record =
                        inspected.record(steps.iter().map(|(step, _)| step.clone()).collect())?;
                    let Some(appended) = inspected.append(record, mark).await? else {
                        continue 'read;
                    };
                    mark = appended;
                    *count += steps.iter().map(|(_, jobs)| jobs).sum::<usize>();
                }
                break;
            }
        }
        total.ok_or_else(|| unknown(worker))
    }

    /// Parks an unfinished job, so that it gets no further attempt. A running attempt can still complete it. The partition
    /// must be mounted.
    ///
    /// # Errors
    /// When there is no such worker or job, the job is a timer that has not fired or an undelivered message, or the
    /// worker needs [an upgrade](Self::upgrade_worker).
    pub async fn park(
        &self,
        worker: &str,
        partition: PartitionId,
        id: TransactionId,
    ) -> Result<(), WorkerError> {
        self.change_job(worker, partition, id, Action::Park).await
    }

    async fn change_job(
        &self,
        worker: &str,
        partition: PartitionId,
        id: TransactionId,
        action: Action,
    ) -> Result<(), WorkerError> {
        let options = WorkerOptions::new(worker);
        loop {
            let inspected =
                Inspected::read(self, &options, partition).await?.ok_or_else(|| unknown(worker))?;
            let request = match action {
                Action::Unpark(Unpark::Retry) => inspected.retrying(id)?,
                Action::Unpark(Unpark::Discard) => inspected.discarding(id).await?,
                Action::Park if inspected.job(id).await?.state == JobState::Parked => return Ok(()),
                Action::Park
                    if inspected.is_pending_timer(id) || inspected.destination_of(id).is_some() =>
                {
                    let reason = "can't park a timer before it fires, or a message before it is delivered; it can discard them";
                    return Err(inspected.refusal(reason));
                }
                Action::Park => inspected.record(vec![parking(id)])?,
            };
            if inspected.append(request, inspected.queue.mark).await?.is_some() {
                return Ok(());
            }
        }
    }

    /// Upgrades a worker from the format that 0.1.2 wrote, and returns whether that was necessary. [`Self::worker`] does the
    /// same, so only a worker that it has not opened needs this call. Existing jobs keep
    /// their ids and keys. All partitions must be mounted.
    ///
    /// # Errors
    /// When there is no such worker, or its state can't be read or changed.
    pub async fn upgrade_worker(&self, worker: &str) -> Result<bool, WorkerError> {
        let options = WorkerOptions::new(worker);
        let mut was_needed = None;
        for partition in self.all_partitions().await? {
            let store = Store::new(self, &options, partition);
            while let Some(queue) = store.load().await? {
                *was_needed.get_or_insert(false) |= !queue.definitions.is_upgraded();
                if queue.definitions.is_upgraded() {
                    break;
                }
                store.upgrade(&queue).await?;
            }
        }
        was_needed.ok_or_else(|| unknown(worker))
    }
}
