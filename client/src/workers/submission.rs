//! Commits a job's result as a decision of the application's client. That is how a result gets its trial, and how a
//! handler's final decision is repeated after a conflict. The machine appends all other outcomes itself.
//!
//! A final decision that uses entities takes two submissions: the first one runs it, and the second one appends what it
//! has decided. With only one, it would fare badly on a busy entity:
//!
//! - A submission's mark is from before its execution, and so from before the wait for the entity. The result would
//!   conflict with the very jobs that it has waited for.
//! - A context keeps its turn on its locks while it is executed again. It would wait for the job that keeps the entity,
//!   and that job's result would wait for the turn, until a lease has passed.
//!
//! Entities are read from the client's feed, which stands still during a trial. So with trials, a final decision that asks
//! for an entity runs again outside of its trial, like a handler, and only its result is tried.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use thiserror::Error;
use tokio::sync::{Mutex, oneshot};
use waltz_core_client::Conflict;
use waltz_core_client::gate::{BrokenRule, Entrance};
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::query::Query;
use waltz_protocol::time::Time;
use waltz_protocol::wire::AppendRefusal;
use waltz_workers::AppendOutcome;
use waltz_workers::results::{self, Output, Verdict, check_result};

use super::convert::append_request;
use super::error::is_unreadable;
use super::handle::AttemptHandle;
use super::{Completion, FinalFailure, JobError};
use crate::connection::watches::FeedPlace;
use crate::entities::staging::OpenStaging;
use crate::values::classify::{Classify, ErrorKind};
use crate::values::context::{
    AppendRequest, Built, SubmitOptions, TransactionBuilder, TransactionContext, compute,
};
use crate::values::error::{CallbackError, OnceError, Outcome, SubmitError};
use crate::values::gate::Facts;
use crate::values::request_name::RequestName;
use crate::values::stall::{DatabaseWentBack, StaleSnapshot, is_caused_by};

/// A submission gets the job's timeout anew, but at least this time, so that it outlasts a failover.
pub(super) const SHORTEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The wait before a result is submitted again, after the cluster was unavailable or busy.
const RESUBMIT_WAIT: Duration = Duration::from_millis(100);

/// [`TransactionContext::execute`] as a trait object.
pub(super) trait Decide: Send {
    fn decide<'a>(
        &'a mut self,
        builder: &'a mut TransactionBuilder,
    ) -> BoxFuture<'a, Result<bool, CallbackError>>;
}

impl<C: TransactionContext> Decide for C {
    fn decide<'a>(
        &'a mut self,
        builder: &'a mut TransactionBuilder,
    ) -> BoxFuture<'a, Result<bool, CallbackError>> {
        Box::pin(self.execute(builder))
    }
}

/// The decision with which a handler has ended.
pub(super) struct FinalDecision {
    pub(super) code: Mutex<Box<dyn Decide>>,
    pub(super) names: Vec<RequestName>,
    pub(super) staging: Option<OpenStaging>,
}

/// Why an execution has failed although the application's code has not.
#[derive(Debug, Error)]
enum Aborted {
    #[error("the attempt has lost its job")]
    Lost,
    #[error("{0}")]
    Invalid(&'static str),
    #[error(transparent)]
    BrokeRule(BrokenRule),
}

/// What a final decision that has used entities wants to append.
#[derive(Debug)]
struct Decided {
    result: Option<AppendRequest>,
    unless: Option<Query>,
    names: Vec<RequestName>,
    /// Nothing up to this mark outdates it.
    at: Mark,
    /// The submitting client's feed before the decision ran. If it starts again, the decision may have read lost rows.
    feed: FeedPlace,
}

/// Ends a submission, and asks for another one. Without a result, that one runs the final decision again.
#[derive(Debug, Error)]
#[error("the job's result is submitted again")]
struct Resubmit(Option<Box<Decided>>);

impl Resubmit {
    /// After a [`SubmitError`], a client ends a submission at once. It takes any other error for a refusal, and confirms it.
    fn into_error(self) -> CallbackError {
        SubmitError::Context(self.into()).into()
    }

    fn find(outcome: &mut Outcome) -> Option<&mut Self> {
        let Outcome::Failed(SubmitError::Context(cause)) = outcome else { return None };
        let SubmitError::Context(cause) = cause.downcast_mut::<SubmitError>()? else { return None };
        cause.downcast_mut()
    }
}

struct ResultSubmission {
    handle: AttemptHandle,
    /// It has no request if there is a final decision.
    output: Output,
    decision: Option<FinalDecision>,
    deadline: Time,
}

/// Ends an attempt, and submits its result once the machine allows that. `listener` gets the submission's outcome, unless
/// the worker itself has given the result up.
pub(super) fn start(
    mut handle: AttemptHandle,
    output: Output,
    decision: Option<FinalDecision>,
    listener: Option<oneshot::Sender<Outcome>>,
) -> Completion {
    let engine = handle.engine.clone();
    let output = Output { is_submitted: true, ..output };
    let deadline = engine.client.clock().now() + handle.submission_timeout();
    let allowed = handle.finish(results::Outcome::Done(Box::new(output.clone())));
    let submission = Arc::new(ResultSubmission { handle, output, decision, deadline });
    let commit = async move {
        allowed.await?;
        let outcome = submission.submit().await;
        let completion = submission.handle.submitted(verdict_of(&outcome));
        if let Some(listener) = listener.filter(|_| aborted(&outcome).is_none()) {
            let _ = listener.send(outcome);
        }
        // This frees the job's entities. Until the worker has seen the result, the next one would get an older mark.
        let ended = completion.await;
        drop(submission);
        ended
    };
    let (sender, receiver) = oneshot::channel::<Result<(), JobError>>();
    engine.spawn(async move { _ = sender.send(commit.await) });
    Completion(Ok(receiver))
}

impl ResultSubmission {
    /// Submits the result until it is decided or its time is over. A submission that has failed is not in the log.
    async fn submit(self: &Arc<Self>) -> Outcome {
        let client = self.handle.engine.submitter();
        // Only the handler can compute such a result again.
        let fails_on_conflict = self.output.is_conditional();
        let mut decided = None;
        loop {
            let left = self.deadline.since(client.clock().now());
            let options = SubmitOptions::internal().timeout(left).timeout_covers_apply();
            let options = if fails_on_conflict { options.retries(0) } else { options };
            let stage = decided.take().map_or(Stage::Open, Stage::Decided);
            let is_untried = matches!(stage, Stage::Open) && self.avoids_trials();
            let context = ResultContext { submission: self.clone(), stage };
            let mut outcome = match is_untried {
                true => Box::pin(self.run_untried(context, left)).await,
                false => client.submit_with(context, options).await,
            };
            if let Some(Resubmit(result)) = Resubmit::find(&mut outcome) {
                decided = result.take();
                continue;
            }
            match outcome {
                Outcome::Failed(error)
                    if is_transient(&error)
                        && client.clock().now() + RESUBMIT_WAIT < self.deadline => {}
                outcome => return outcome,
            }
            client.clock().sleep(RESUBMIT_WAIT).await;
        }
    }

    /// Whether the final decision has asked for an entity in a trial.
    fn avoids_trials(&self) -> bool {
        let staging = self.decision.as_ref().and_then(|decision| decision.staging.as_ref());
        staging.is_some_and(OpenStaging::was_used_in_trial)
    }

    /// Runs the final decision once. It ends with [`Resubmit`], unless it fails.
    async fn run_untried(&self, mut context: ResultContext, left: Duration) -> Outcome {
        let (client, partition) = (self.handle.engine.submitter(), self.handle.partition());
        let Some(mark) = client.high_water_mark(partition) else {
            return Outcome::Failed(SubmitError::NotMounted(partition));
        };
        let mut builder = TransactionBuilder::new(partition, mark);
        builder.time_left = Some(left);
        let error = match client.clock().timeout(left, compute(&mut context, builder)).await {
            Some((Err(error), _)) => error,
            Some((Ok(_), _)) => unreachable!("an untried decision submits its result again"),
            None => return Outcome::Failed(SubmitError::Deadline),
        };
        if is_caused_by::<StaleSnapshot>(&error) || is_caused_by::<DatabaseWentBack>(&error) {
            client.clock().sleep(RESUBMIT_WAIT).await;
            return Outcome::Failed(SubmitError::Context(Resubmit(None).into_error()));
        }
        Outcome::Failed(SubmitError::Context(error))
    }

    fn feed(&self) -> FeedPlace {
        self.handle.engine.submitter().shared.watches.place(self.handle.partition())
    }

    /// Adds the checks of the handler's result to the builder, and returns its records.
    fn handler_result(&self, builder: &mut TransactionBuilder) -> Option<AppendRequest> {
        let Self { output, handle, .. } = self;
        if let Some(mark) = output.declared_mark(handle.engine.client.planted) {
            builder.computed_at(mark);
        }
        output.request.clone().map(append_request)
    }

    /// Runs the final decision, and returns its records. It fails with [`Resubmit`] if the decision has used entities.
    async fn decide(
        &self,
        FinalDecision { code, names, staging }: &FinalDecision,
        builder: &mut TransactionBuilder,
    ) -> Result<Option<AppendRequest>, CallbackError> {
        let client = &self.handle.engine.client;
        let feed = self.feed();
        let mut code = code.lock().await;
        let (is_tried, is_untried) = (builder.trial.is_some(), self.avoids_trials());
        let staging = staging.as_ref();
        staging.into_iter().for_each(|staging| staging.reopen(is_tried));
        let running = self.handle.count_as_handler(self.deadline);
        let appends = code.decide(builder).await;
        drop(running);
        let staged = staging.map(OpenStaging::close).unwrap_or_default();
        if is_tried && self.avoids_trials() {
            builder.names.clear();
            return Err(Resubmit(None).into_error());
        }
        names.iter().for_each(|name| _ = builder.once(*name));
        let draft = std::mem::take(&mut builder.draft);
        let own = appends?.then(|| AppendRequest { draft, ..AppendRequest::default() });
        for request in staged.request.iter().chain(&own) {
            check_result(&request.draft, || client.clock().wall_time())
                .map_err(Aborted::Invalid)?;
        }
        if let Some(own) = &own {
            let facts = Facts { has_read: builder.has_read_database, ..Facts::default() };
            let checked = client.shared.gate().check(Entrance::FinalDecision, &own.draft, facts);
            checked.map_err(Aborted::BrokeRule)?;
        }
        if staged.at.is_none() && !is_untried {
            return Ok(own);
        }
        let names = std::mem::take(&mut builder.names);
        let empty = builder.for_closure();
        let Built { computed_at, unless, .. } = std::mem::replace(builder, empty).finish()?;
        let read_at = computed_at.into_iter().fold(builder.high_water_mark(), Mark::min);
        let mut at = staged.at.unwrap_or(read_at);
        let unless = staged.unless.into_iter().chain(unless).reduce(Query::or);
        if let Some(own) = &own
            && read_at < at
            && self.may_conflict(own, read_at, at).await
        {
            at = read_at;
        }
        let result = staged.request.into_iter().chain(own).reduce(AppendRequest::followed_by);
        let decided = Decided { result, unless, names, at, feed };
        Err(Resubmit(Some(Box::new(decided))).into_error())
    }

    /// Whether a transaction between two marks may outdate what a final decision appends beside its entities' changes.
    async fn may_conflict(&self, own: &AppendRequest, after: Mark, upto: Mark) -> bool {
        let AppendRequest { draft, .. } = own;
        let log = &self.handle.engine.log;
        // A draft has only the hashes of its conditions, which can't be searched for.
        draft.members().any(|member| member.labels.has_condition())
            || draft.checked_locks().next().is_some()
                && log.has_conflict(self.handle.partition(), draft, None, after, upto).await
                    != Ok(false)
    }

    async fn execute(
        &self,
        stage: &Stage,
        builder: &mut TransactionBuilder,
    ) -> Result<bool, CallbackError> {
        let has_restarted = |then: &FeedPlace| {
            let now = self.feed();
            (now.beginnings, now.rewinds) != (then.beginnings, then.rewinds)
        };
        let (result, unless) = match (&self.decision, stage) {
            (None, _) => (self.handler_result(builder), self.output.unless.clone()),
            (Some(decision), Stage::Open) => (self.decide(decision, builder).await?, None),
            (_, Stage::Decided(decided)) if !has_restarted(&decided.feed) => {
                decided.names.iter().for_each(|name| _ = builder.once(*name));
                builder.computed_at(decided.at);
                (decided.result.clone(), decided.unless.clone())
            }
            (_, Stage::Decided(_) | Stage::Outdated) => return Err(Resubmit(None).into_error()),
        };
        if result.is_none() && unless.is_none() {
            return Ok(false);
        }
        let (record, owned_at) = self.handle.completion_record().ok_or(Aborted::Lost)?;
        // A declared mark also has the locks checked against a trial's earlier decisions, which may cancel the timer.
        if owned_at < builder.high_water_mark() || self.output.timer.is_some() {
            builder.computed_at(owned_at);
        }
        builder.draft = record.draft;
        result.into_iter().for_each(|result| _ = builder.followed_by(result));
        unless.iter().for_each(|query| _ = builder.unless(query));
        Ok(true)
    }
}

/// What a submission has of the final decision.
enum Stage {
    /// Each execution runs the decision.
    Open,
    Decided(Box<Decided>),
    Outdated,
}

struct ResultContext {
    submission: Arc<ResultSubmission>,
    stage: Stage,
}

impl TransactionContext for ResultContext {
    fn partition(&self, _: u32) -> PartitionId {
        self.submission.handle.partition()
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        self.submission.execute(&self.stage, builder).await
    }

    fn on_lock_failure(&mut self, conflict: &Conflict) {
        // An earlier conflict only shows that the client or the worker was behind the entities.
        if matches!(&self.stage, Stage::Decided(decided) if !decided.at.includes(conflict.id)) {
            self.stage = Stage::Outdated;
        }
    }
}

/// Whether the error says nothing about the result, so that another submission may succeed.
fn is_transient(error: &SubmitError) -> bool {
    match error {
        SubmitError::MountTimeout { .. } => true,
        SubmitError::Refused(AppendRefusal::ReadOnly(_)) => true,
        // The search for a request name, or the registration of a hold, has got no answer.
        SubmitError::Context(cause)
            if cause.is::<OnceError>() && error.kind() == ErrorKind::TimedOut =>
        {
            true
        }
        error => matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Busy),
    }
}

fn aborted(outcome: &Outcome) -> Option<&Aborted> {
    let Outcome::Failed(SubmitError::Context(cause)) = outcome else { return None };
    cause.downcast_ref()
}

fn verdict_of(outcome: &Outcome) -> Verdict {
    match outcome {
        Outcome::Committed(id) => Verdict::Sent(AppendOutcome::Committed(*id)),
        Outcome::InDoubt(_) | Outcome::Abandoned => Verdict::Sent(AppendOutcome::InDoubt),
        Outcome::Ignored => Verdict::Declined,
        _ if matches!(aborted(outcome), Some(Aborted::Lost)) => Verdict::Lost,
        _ if let Some(Aborted::BrokeRule(broken)) = aborted(outcome) => {
            Verdict::BrokeRule(broken.to_string())
        }
        Outcome::Failed(error) if error.repeated().is_some() => Verdict::Repeated,
        Outcome::Failed(SubmitError::Conflict(Conflict { id, .. })) => {
            Verdict::Sent(AppendOutcome::Conflict(*id))
        }
        Outcome::Failed(SubmitError::Closed | SubmitError::NotMounted(_)) => Verdict::Lost,
        Outcome::Failed(SubmitError::Context(cause)) if is_caused_by::<FinalFailure>(cause) => {
            Verdict::Hopeless(cause.to_string())
        }
        Outcome::Failed(SubmitError::Context(cause)) if is_unreadable(cause) => {
            Verdict::Unreadable(cause.to_string())
        }
        Outcome::Failed(SubmitError::Context(cause)) => Verdict::Refused(cause.to_string()),
        Outcome::Failed(error) => Verdict::Refused(error.to_string()),
    }
}
