//! `Job`, one attempt at a job as its handler sees it.

use std::borrow::Cow;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tracing::Span;
use waltz_core_client::gate::Entrance;
use waltz_protocol::id::Mark;
use waltz_protocol::query::Query;
use waltz_workers::Request;
use waltz_workers::queue::definitions::Definitions;
use waltz_workers::results::{
    AttemptError, Discard, Outcome, Output, ResultPart, check_result, job_id,
};

use super::error::is_unreadable;
use super::handle::AttemptHandle;
use super::submission::{self, Decide, FinalDecision};
use super::subscription::Changes;
use super::{Exhaustion, FinalFailure, JobError, convert};
use crate::connection::channel::call::Call;
use crate::connection::channel::queue::CallSender;
use crate::connection::taps::locked;
use crate::entities::format::json_of;
use crate::entities::staging::{OpenStaging, Staging};
use crate::entities::{Entities, Entity};
use crate::values::context::{
    AppendRequest, EmptyCondition, TransactionBuilder, TransactionContext,
};
use crate::values::error::{self, CallbackError, SubmitError};
use crate::values::gate::{Facts, Handler};
use crate::values::request_name::RequestName;
use crate::values::stall::{StaleSnapshot, is_caused_by};
use crate::values::transaction::Transaction;
use crate::writing::closure::{Closure, Decision};

/// One attempt at a job. End it with [`Self::complete`] or [`Self::fail`]; dropping it counts as a failure.
pub struct Job {
    pub(super) handle: AttemptHandle,
    pub(super) transaction: Transaction,
    pub(super) definitions: Arc<Definitions>,
    pub(super) attempt: u32,
    pub(super) conflicts: u32,
    pub(super) mark: Mark,
    pub(super) additions: Mutex<Additions>,
    pub(super) changes: Changes,
    pub(super) exhaustion: Option<Exhaustion>,
    pub(super) handler: Handler,
}

/// What a handler has added to its result through a shared reference.
#[derive(Default)]
pub(super) struct Additions {
    names: Vec<RequestName>,
    conditions: Vec<Query>,
    has_read_database: bool,
    staging: Option<OpenStaging>,
    /// More than one final decision fails the attempt.
    decisions: Vec<Box<dyn Decide>>,
    /// Gets the outcome of the final decision.
    listener: Option<oneshot::Sender<error::Outcome>>,
}

impl<E: Entity> Entities<E> {
    /// Returns a handle whose decisions are committed together with a job's completion, exactly once. They return at
    /// once, and their values count only if the job completes. If an entity changes before that, the job runs again.
    /// This client's other calls on the entities wait for the completion, at first for up to 0.1 s.
    ///
    /// The entities must be in the job's partition, and a job can't use an entity again after it has changed it.
    #[must_use]
    pub fn within(&self, job: &Job) -> Self {
        let mut entities = self.clone();
        entities.staging = Some(job.staging());
        entities
    }
}

impl Job {
    /// The idempotency key for calls to other systems. It is the same in every attempt and after a restore. It differs
    /// between workers, between the changes of one transaction, and between transactions that have the same id in
    /// different logs or forks.
    pub fn id(&self) -> String {
        let engine = &self.handle.engine;
        let id = job_id(
            &engine.name,
            self.handle.partition(),
            &self.transaction.view(),
            &self.definitions,
            engine.client.planted,
        );
        match &self.changes.chosen {
            Some((part, _)) => part.id(id),
            None => id,
        }
    }

    /// The event, timer or delivered message that caused the job.
    pub fn transaction(&self) -> &Transaction {
        &self.transaction
    }

    /// The data of that transaction.
    pub fn data(&self) -> &[u8] {
        self.transaction.loaded_bytes().expect("a job's transaction is loaded")
    }

    /// The key that orders the job, or `None` for an event of a worker without a key. For a
    /// [change](Self::change), it is the key of the changed entity.
    pub fn key(&self) -> Option<Cow<'_, str>> {
        match &self.changes.chosen {
            Some((_, key)) => Some(key.into()),
            None => self.definitions.key_of(&self.transaction.view()),
        }
    }

    /// Set if the job's attempts are used up, so that the handler must not run. Only a worker with
    /// [`WorkerOptions::hand_out_exhausted`](super::WorkerOptions::hand_out_exhausted) returns such jobs.
    pub fn exhaustion(&self) -> Option<&Exhaustion> {
        self.exhaustion.as_ref()
    }

    /// One more than the number of recorded failures. An attempt that ends with its process counts only if it ran alone.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// The mark that the client had applied when this attempt began.
    pub fn mark(&self) -> Mark {
        self.mark
    }

    /// Creates the span `waltz.job` for this attempt. [`Worker::run`](super::Worker::run) runs each handler in one.
    pub fn span(&self) -> Span {
        tracing::debug_span!(
            "waltz.job",
            worker = self.handle.engine.name.text,
            partition = %self.handle.partition(),
            transaction = self.transaction.id().0,
            attempt = self.attempt
        )
    }

    /// Parses the data as JSON. A transaction of an entity can have several changes, so it is read as an array of
    /// `{"key": KEY, "change": CHANGE}`. Any other batch is an array of its records.
    ///
    /// # Errors
    /// When the data is not JSON, or does not fit the type.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, CallbackError> {
        let text = json_of(&self.transaction.data_at_hand(), |name| self.transaction.label(name))?;
        Ok(serde_json::from_slice(&text)?)
    }

    /// Names the job's result, so that it is committed at most once even if several jobs produce it. If the name is
    /// already in the partition, the job completes without its result and its decisions on entities.
    pub fn once(&self, name: RequestName) {
        locked(&self.additions).names.push(name);
    }

    /// Adds a condition to the job's result, as in [`Client::append_unless`](crate::Client::append_unless). A match runs
    /// the job again, and an empty condition fails the attempt.
    pub fn unless(&self, query: Query) {
        locked(&self.additions).conditions.push(query);
    }

    /// Sets the job's final decision, a closure as for [`Client::submit_fn`](crate::Client::submit_fn). It runs once
    /// the handler has completed the job with `None`, and its transaction is the job's result. After a conflict only
    /// the closure runs again, so it can record a call to another system whatever has happened meanwhile.
    ///
    /// If the closure declines, the job completes without a result. The attempt fails if the closure fails, or if the
    /// handler also has a result, a condition, a decision on entities or another final decision.
    pub fn finish_with<F, Fut>(&self, decide: F)
    where
        F: FnMut(TransactionBuilder) -> Fut + Send + 'static,
        Fut: Future<Output = Result<Decision<()>, CallbackError>> + Send,
    {
        let (context, _) = Closure::<F, ()>::new(self.handle.partition(), decide);
        locked(&self.additions).decisions.push(Box::new(context));
    }

    /// Completes the job with a context's `execute` as its final decision. The outcome is
    /// [`SubmitError::Cancelled`] if the worker has given the decision up, and has logged why.
    #[doc(hidden)]
    pub fn submit<C: TransactionContext>(
        self,
        context: C,
    ) -> impl Future<Output = error::Outcome> + Send {
        let (listener, outcome) = oneshot::channel();
        {
            let mut additions = locked(&self.additions);
            additions.decisions.push(Box::new(context));
            additions.listener = Some(listener);
        }
        drop(self.complete(None));
        async { outcome.await.unwrap_or(error::Outcome::Failed(SubmitError::Cancelled)) }
    }

    /// Returns how long the final decision may take, with all its executions.
    #[doc(hidden)]
    pub fn decision_timeout(&self) -> Duration {
        self.handle.submission_timeout()
    }

    /// Returns what tells the gate that a call comes from this job's handler.
    #[doc(hidden)]
    pub fn handler(&self) -> &Handler {
        &self.handler
    }

    /// Notes that the handler has read the client's database, so that its result has to name a lock.
    #[doc(hidden)]
    pub fn note_database_read(&self) {
        locked(&self.additions).has_read_database = true;
    }

    /// Returns what holds the job's decisions on entities.
    #[doc(hidden)]
    pub fn staging(&self) -> Arc<Staging> {
        let new = || {
            OpenStaging::new(
                &self.handle.engine.client,
                &self.transaction,
                &self.id(),
                self.conflicts,
            )
        };
        locked(&self.additions).staging.get_or_insert_with(new).0.clone()
    }

    /// Finishes the job, and atomically appends [its decisions on entities](Entities::within) and a transaction or
    /// group to its partition. The result's locks are checked against [`Self::mark`], or
    /// [its own mark](AppendRequest::at) if that is older. A conflict runs the job again. A result that
    /// [breaks a rule](crate::errors::BrokenRule) parks the job. One with a timer or message that could never run fails
    /// the attempt, and so does one that the database refuses in its trial.
    pub fn complete(mut self, result: Option<AppendRequest>) -> Completion {
        if let Some(refusal) = self.changes.refusal.take() {
            return self.handle.finish(refusal);
        }
        let mut additions = std::mem::take(&mut *locked(&self.additions));
        if let Err(error) = additions.conditions.iter().try_for_each(EmptyCondition::check) {
            self.handle.report_discard(Discard::Error(AttemptError::Refused(error.to_string())));
            return self.fail(error);
        }
        let has_read = additions.has_read_database && additions.conditions.is_empty();
        let facts = Facts { has_read, ..Facts::default() };
        if let Some(AppendRequest { draft, entrance, .. }) = &result
            && *entrance != Entrance::Forwarded
            && let Err(broken) =
                self.handle.engine.client.shared.gate().check(Entrance::JobResult, draft, facts)
        {
            return self.end_refused(broken.to_string(), Outcome::Hopeless);
        }
        let output = self.output(result, &mut additions);
        let staging = additions.staging.take();
        if let Some(code) = additions.decisions.pop() {
            if output.request.is_some()
                || output.unless.is_some()
                || !additions.decisions.is_empty()
            {
                let reason = "the handler has a final decision, and also a result, a condition, a decision on entities or a second final decision; move all of that into one final decision";
                return self.refuse(reason.to_owned());
            }
            let names = std::mem::take(&mut additions.names);
            let decision = FinalDecision { code: code.into(), names, staging };
            return submission::start(
                self.handle,
                output,
                Some(decision),
                additions.listener.take(),
            );
        }
        let now = || self.handle.engine.client.clock().wall_time();
        if let Some(request) = &output.request
            && let Err(reason) = check_result(&request.draft, now)
        {
            return self.refuse(reason.to_owned());
        }
        let calls = self.handle.engine.client.calls.clone();
        if !additions.names.is_empty() && output.request.is_some() {
            return Completion::spawn(&calls, self.finish_once(output, additions.names), staging);
        }
        let completion = self.commit(output);
        if staging.is_some() { Completion::spawn(&calls, completion, staging) } else { completion }
    }

    /// Like [`Self::complete`] after [`Self::unless`].
    pub fn complete_unless(self, result: AppendRequest, query: Query) -> Completion {
        self.unless(query);
        self.complete(Some(result))
    }

    fn output(&self, result: Option<AppendRequest>, additions: &mut Additions) -> Output {
        let engine = &self.handle.engine;
        let staged = additions.staging.as_ref().map(OpenStaging::close).unwrap_or_default();
        let returned = ResultPart {
            at: result.as_ref().and_then(|it| it.at),
            request: result.map(convert::request),
            unless: additions.conditions.drain(..).reduce(Query::or),
        };
        let entities = ResultPart {
            request: staged.request.map(convert::request),
            unless: staged.unless,
            at: staged.at,
        };
        let output = Output::new(
            &engine.name,
            &self.transaction.view(),
            self.mark,
            returned,
            entities,
            engine.client.planted,
        );
        Output {
            next_part: self.changes.chosen.as_ref().and_then(|(part, _)| part.next()),
            ..output
        }
    }

    /// Finishes with the output, or without it if one of the request names is in the log.
    async fn finish_once(
        self,
        mut output: Output,
        names: Vec<RequestName>,
    ) -> Result<(), JobError> {
        let client = self.handle.engine.applier().clone();
        let partition = self.handle.partition();
        match client.earlier_attempt(partition, &names).await {
            Ok(None) => {
                let named =
                    |request| names.iter().map(|name| name.lock).fold(request, Request::write_lock);
                output.request = output.request.map(named);
            }
            Ok(Some(_)) => {
                self.handle.report_discard(Discard::Repeated);
                output.request = None;
                output.unless = None;
            }
            Err(error) => return self.refuse(error.to_string()).await,
        }
        self.commit(output).await
    }

    fn commit(mut self, output: Output) -> Completion {
        let client = &self.handle.engine.client;
        if client.has_trials() && output.needs_trial(client.planted) {
            return submission::start(self.handle, output, None, None);
        }
        self.handle.finish(Outcome::Done(Box::new(output)))
    }

    /// Fails the attempt because of its result.
    fn refuse(self, reason: String) -> Completion {
        self.end_refused(reason, Outcome::Failed)
    }

    fn end_refused(mut self, reason: String, outcome: fn(String) -> Outcome) -> Completion {
        let refused = JobError::Refused(reason.clone());
        tracing::warn!(job = self.id(), error = %refused, "a job has failed");
        self.handle.report_discard(Discard::Error(AttemptError::Refused(reason)));
        drop(self.handle.finish(outcome(refused.to_string())));
        Completion(Err(refused))
    }

    /// Records a failure, after which the job is retried or parked. The error stays out of the log. Nodes keep its
    /// first 500 bytes in memory, and show them only to admins.
    pub fn fail(mut self, error: impl fmt::Display) -> Completion {
        self.handle.finish(match self.handler.broken_rule() {
            // Another attempt would repeat the handler's calls to other systems, and be refused again.
            Some(broken) => Outcome::Hopeless(broken.to_string()),
            None => Outcome::Failed(error.to_string()),
        })
    }

    /// Like [`Self::fail`], except that a [`StaleSnapshot`] runs the job again as a conflict does, and a
    /// [`FinalFailure`] uses up its attempts. After [`EntityError::Unreadable`](crate::errors::EntityError::Unreadable),
    /// the job uses no attempt, and waits for a process that can read the change.
    pub fn fail_with(mut self, error: CallbackError) -> Completion {
        if is_caused_by::<StaleSnapshot>(&error) {
            self.handle.finish(Outcome::Stale(error.to_string()))
        } else if is_caused_by::<FinalFailure>(&error) {
            self.handle.finish(Outcome::FinalFailure(error.to_string()))
        } else if is_unreadable(&error) {
            self.handle.finish(Outcome::Unreadable(error.to_string()))
        } else {
            self.fail(error)
        }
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

impl Completion {
    /// Goes on with a commit whether or not anybody waits for it, and keeps the job's entities until it has ended.
    fn spawn(
        calls: &CallSender,
        commit: impl Future<Output = Result<(), JobError>> + Send + 'static,
        staging: Option<OpenStaging>,
    ) -> Self {
        let (sender, receiver) = oneshot::channel();
        let task = async move {
            let ended = commit.await;
            match staging {
                // Otherwise this client's other calls would go first again, and end the job's claim.
                Some(staging) if matches!(ended, Err(JobError::Conflict(_))) => {
                    staging.keep_entities()
                }
                staging => drop(staging),
            }
            // The caller may have stopped waiting.
            let _ = sender.send(ended);
        };
        // A closed client drops the task, and with it the attempt.
        let _ = calls.send(Call::Spawn(Box::pin(task)));
        Self(Ok(receiver))
    }
}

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
