//! `Job`, one attempt at a job as its handler sees it.

use std::borrow::Cow;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::oneshot;
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::query::Query;

use super::engine::{Engine, Loaded};
use super::format::TIMER;
use super::member::{Assignment, Output, PAUSE, Ticket};
use super::store::Store;
use super::{JobError, WorkerError};
use crate::context::{AppendRequest, EmptyCondition};
use crate::error::FeedError;
use crate::transaction::Transaction;

/// One attempt at a job. End it with [`Self::complete`] or [`Self::fail`]; dropping it counts as a failure.
pub struct Job {
    claim: Claim,
    transaction: Transaction,
    attempt: u32,
    mark: Mark,
}

/// Holds an attempt's ticket, and returns it to the member when dropped.
struct Claim {
    engine: Arc<Engine>,
    partition: PartitionId,
    tap: u64,
    ticket: Option<Ticket>,
    has_started: bool,
}

impl Claim {
    fn end<T>(&mut self, end: impl FnOnce(&mut Loaded, Ticket) -> Option<T>) -> Option<T> {
        let ticket = self.ticket.take()?;
        let mut state = self.engine.state();
        let loaded =
            state.partitions.get_mut(&self.partition).filter(|it| it.tap.number == self.tap)?;
        loaded.tap.wake.notify_one();
        end(loaded, ticket)
    }

    fn finish(&mut self, result: Result<Output, String>) -> Completion {
        Completion(self.end(|loaded, ticket| {
            let (sender, receiver) = loaded.member.finish(ticket, result).then(oneshot::channel)?;
            loaded.waiters.insert(ticket, sender);
            Some(receiver)
        }))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let has_started = self.has_started;
        self.end(|Loaded { member, .. }, ticket| {
            match has_started {
                true => {
                    _ = member.finish(ticket, Err("the handler ended without a result".to_owned()))
                }
                false => member.put_back(ticket),
            }
            Some(())
        });
    }
}

impl Job {
    /// Loads the transaction of an assignment. If that fails, the assignment is given back.
    pub(super) async fn start(
        engine: &Arc<Engine>,
        (partition, tap, assignment): (PartitionId, u64, Assignment),
    ) -> Option<Self> {
        let (client, Assignment { ticket, job, attempt, cached }) = (&engine.client, assignment);
        let mut claim = Claim {
            engine: engine.clone(),
            partition,
            tap,
            ticket: Some(ticket),
            has_started: false,
        };
        let transaction = match cached {
            Some(transaction) => Ok(transaction),
            None => Box::pin(Store::new(client, &engine.options, partition).fetch(job)).await,
        };
        match transaction {
            Ok(transaction) => {
                claim.has_started = true;
                let mark = client.high_water_mark(partition).unwrap_or_default();
                return Some(Self { claim, transaction, attempt, mark });
            }
            Err(error @ WorkerError::Read(FeedError::Trimmed { .. })) => {
                drop(claim.finish(Err(error.to_string())))
            }
            Err(error) => {
                engine.report(partition, error);
                if client.pause(PAUSE).await.is_err() {
                    engine.begin_to_close();
                }
            }
        }
        None
    }

    /// The idempotency key for calls to other systems. It is the same in every attempt and after a restore. It differs
    /// between workers, and between transactions that have the same id in different logs or forks.
    pub fn id(&self) -> String {
        let (transaction, worker) = (&self.transaction, &self.claim.engine.name.text);
        let salt = transaction.req_id().client.0 ^ transaction.wall_time().unwrap_or_default().0;
        format!("{worker}-{}-{}-{salt:016x}", self.claim.partition.0, transaction.id().0)
    }

    /// The event, timer or delivered message that caused the job.
    pub fn transaction(&self) -> &Transaction {
        &self.transaction
    }

    /// The data of that transaction.
    pub fn data(&self) -> &[u8] {
        self.transaction.loaded_bytes().expect("a job's transaction is loaded")
    }

    /// The key that orders the job, or `None` for an event of a worker without a key.
    pub fn key(&self) -> Option<Cow<'_, str>> {
        self.claim.engine.options.definition.key_of(&self.transaction)
    }

    /// One more than the number of recorded failures. Attempts that ended with their process don't count.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// The mark that the client had applied when this attempt began.
    pub fn mark(&self) -> Mark {
        self.mark
    }

    /// Finishes the job, and atomically appends a transaction or group to its partition. The result's locks are checked
    /// against [`Self::mark`], or [its own mark](AppendRequest::at) if that is older. A conflict runs the job again.
    pub fn complete(self, result: Option<AppendRequest>) -> Completion {
        self.submit(result, None)
    }

    /// Like [`Self::complete`], with a condition as in [`Client::append_unless`](crate::Client::append_unless). An empty
    /// condition fails the attempt.
    pub fn complete_unless(self, result: AppendRequest, query: Query) -> Completion {
        match EmptyCondition::check(&query) {
            Ok(()) => self.submit(Some(result), Some(query)),
            Err(error) => self.fail(error),
        }
    }

    fn submit(mut self, request: Option<AppendRequest>, unless: Option<Query>) -> Completion {
        let read_at =
            request.as_ref().and_then(|it| it.at).map_or(self.mark, |at| at.min(self.mark));
        let timer =
            self.transaction.label("key").filter(|_| self.transaction.event() == Some(TIMER));
        let timer = timer.map(|key| self.claim.engine.name.timer_lock(key).id());
        self.claim.finish(Ok(Output { request, unless, read_at, timer }))
    }

    /// Records a failure, after which the job is retried or parked. The log stores the first 500 bytes of the error
    /// permanently, so keep secrets and personal data out of it.
    pub fn fail(mut self, error: impl fmt::Display) -> Completion {
        self.claim.finish(Err(error.to_string()))
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job")
            .field("id", &self.id())
            .field("attempt", &self.attempt)
            .finish_non_exhaustive()
    }
}

/// Resolves once an attempt's result or failure is committed. The commit goes on if this is dropped.
#[derive(Debug)]
pub struct Completion(Option<oneshot::Receiver<Result<(), JobError>>>);

impl Future for Completion {
    type Output = Result<(), JobError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Some(receiver) => {
                Pin::new(receiver).poll(cx).map(|ended| ended.unwrap_or(Err(JobError::InDoubt)))
            }
            None => Poll::Ready(Err(JobError::Lost)),
        }
    }
}
