//! `Job`, one attempt at a job as its handler sees it.

use std::borrow::Cow;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::oneshot;
use waltz_protocol::id::Mark;
use waltz_protocol::planted::PlantedBug;
use waltz_protocol::query::Query;

use super::JobError;
use super::definitions::Definitions;
use super::format::{DELIVERY, Origin, Sent, TIMER, check_request};
use super::handle::AttemptHandle;
use super::member::{Outcome, Output};
use crate::context::{AppendRequest, EmptyCondition};
use crate::transaction::Transaction;

/// One attempt at a job. End it with [`Self::complete`] or [`Self::fail`]; dropping it counts as a failure.
pub struct Job {
    pub(super) handle: AttemptHandle,
    pub(super) transaction: Transaction,
    pub(super) definitions: Arc<Definitions>,
    pub(super) attempt: u32,
    pub(super) mark: Mark,
}

impl Job {
    /// The idempotency key for calls to other systems. It is the same in every attempt and after a restore. It differs
    /// between workers, and between transactions that have the same id in different logs or forks.
    pub fn id(&self) -> String {
        let (transaction, engine) = (&self.transaction, &self.handle.engine);
        // A restore can deliver a message again, as another transaction.
        let has_origin = transaction.event() == Some(DELIVERY)
            && self.definitions.is_upgraded_at(transaction.id())
            && !engine.client.planted.has(PlantedBug::MessageIdFromDelivery);
        let origin = transaction.label("from").filter(|_| has_origin).and_then(Origin::parse);
        let (partition, id, salt) = match origin {
            Some(Origin { partition, sent: Sent(id, time), .. }) => (partition, id, time.0),
            None => {
                let time = transaction.wall_time().unwrap_or_default();
                (self.handle.partition, transaction.id(), transaction.req_id().client.0 ^ time.0)
            }
        };
        format!("{}-{}-{}-{salt:016x}", engine.name.text, partition.0, id.0)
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
        self.definitions.key_of(&self.transaction)
    }

    /// One more than the number of recorded failures. An attempt that ends with its process counts only if it ran alone.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// The mark that the client had applied when this attempt began.
    pub fn mark(&self) -> Mark {
        self.mark
    }

    /// Finishes the job, and atomically appends a transaction or group to its partition. The result's locks are checked
    /// against [`Self::mark`], or [its own mark](AppendRequest::at) if that is older. A conflict runs the job again.
    /// A result with a timer or message that could never run fails the attempt.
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
        let mut members = request.iter().flat_map(|it| it.draft.members());
        let now = || self.handle.engine.client.clock().wall_time();
        if let Err(reason) = members.try_for_each(|member| check_request(&member.labels, now)) {
            let refused = JobError::Refused(reason.to_owned());
            tracing::warn!(job = self.id(), error = %refused, "a job has failed");
            drop(self.handle.finish(Outcome::Failed(refused.to_string())));
            return Completion(Err(refused));
        }
        drop(members);
        let read_at =
            request.as_ref().and_then(|it| it.at).map_or(self.mark, |at| at.min(self.mark));
        let timer =
            self.transaction.label("key").filter(|_| self.transaction.event() == Some(TIMER));
        let timer = timer.map(|key| self.handle.engine.name.timer_lock(key).id());
        self.handle.finish(Outcome::Done(Box::new(Output { request, unless, read_at, timer })))
    }

    /// Records a failure, after which the job is retried or parked. The log stores the first 500 bytes of the error
    /// permanently, so keep secrets and personal data out of it.
    pub fn fail(mut self, error: impl fmt::Display) -> Completion {
        self.handle.finish(Outcome::Failed(error.to_string()))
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
pub struct Completion(pub(super) Result<oneshot::Receiver<Result<(), JobError>>, JobError>);

impl Future for Completion {
    type Output = Result<(), JobError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Ok(receiver) => {
                Pin::new(receiver).poll(cx).map(|ended| ended.unwrap_or(Err(JobError::InDoubt)))
            }
            Err(error) => Poll::Ready(Err(error.clone())),
        }
    }
}
