//! Workers over HTTP. The node joins a worker as one process on behalf of its callers, and keeps each job that it has
//! handed out under a receipt. A receipt is therefore valid only at that node.

mod hosting;
mod receipts;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use hosting::{HostedWorker, Hosting};
use receipts::{Receipts, RunningJob};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use waltz_admin::json::push_object;
use waltz_admin::values::parse_moment;
use waltz_admin::workers::{self, JobChoice, JobId};
use waltz_client::workers::{
    Completion, FinalFailure, Job, JobError, JobState, Unpark, WorkerError, WorkerOptions,
    WorkerStart,
};
use waltz_client::{AppendRequest, PartitionId, Query as LogQuery};
use waltz_core::text::duration::parse_duration;

use super::answer::json;
use super::bounds::ADDRESS_BYTES;
use super::callers::Caller;
use super::history::PartitionReader;
use super::many;
use super::query::Query;
use super::reading::read_wait;
use super::refusal::Refusal;
use super::transaction_json::{Form, write_transaction};
use crate::endpoint::Shutdown;

const EVENTS: usize = 64;
const NAME_BYTES: usize = 256;
/// The most jobs that one request takes, and the size of their data at which the response ends.
const JOBS: usize = 100;
const JOB_BYTES: usize = 1 << 20;
/// The most jobs of a listing.
const LISTED_JOBS: usize = 1000;
const DEFAULT_WAIT: Duration = Duration::from_secs(1);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a response waits for each further job.
const LINGER: Duration = Duration::from_millis(1);
/// Even with `wait=0`, the worker gets this long to hand out a job that is ready.
const SHORTEST_WAIT: Duration = Duration::from_millis(10);
/// How long the outcome of a job may take to commit. After that, the caller is told that it is in doubt.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a waiting request checks that its token has not been revoked.
const ACCESS_INTERVAL: Duration = Duration::from_millis(100);

type Answer = Result<Response, Refusal>;

/// The workers that this node runs, and the jobs that it has handed out. They don't depend on callers' connections.
#[derive(Debug)]
pub(super) struct Workers {
    hosting: Arc<Hosting>,
    receipts: Receipts,
}

/// The parameters of a request for jobs.
struct TakeRequest {
    /// The definition and the start, for opening the worker.
    worker: WorkerOptions,
    /// The same with this request's attempts, backoff and timeout.
    attempt: WorkerOptions,
    timeout: Duration,
    wait: Duration,
    limit: usize,
}

impl TakeRequest {
    fn read(name: String, request: &Parts) -> Result<Self, Refusal> {
        let read_start = |text: &str| match text {
            "beginning" => Ok(WorkerStart::Beginning),
            "end" => Ok(WorkerStart::End),
            time => parse_moment(time).map(WorkerStart::Time),
        };
        let mut query = Query::of(&request.uri);
        let events = query.all("event", EVENTS, NAME_BYTES)?;
        let key = query.text("key", NAME_BYTES, str::parse::<String>)?;
        let version = query.one("version", str::parse)?.unwrap_or_default();
        let start = query.one("start", read_start)?;
        let attempts = query.one("attempts", str::parse)?;
        let backoff = query.one("backoff", parse_duration)?;
        let timeout = query.one("timeout", parse_duration)?.unwrap_or(DEFAULT_TIMEOUT);
        let wait = query.one("wait", read_wait)?.unwrap_or(DEFAULT_WAIT).max(SHORTEST_WAIT);
        let limit = read_limit(&mut query, JOBS)?.unwrap_or(1);
        query.end()?;
        let worker = events.into_iter().fold(WorkerOptions::new(name), WorkerOptions::event);
        let worker = key.into_iter().fold(worker, WorkerOptions::key).version(version);
        let worker = start.into_iter().fold(worker, WorkerOptions::start);
        let attempt = attempts.into_iter().fold(worker.clone(), WorkerOptions::attempts);
        let attempt = backoff.into_iter().fold(attempt, WorkerOptions::backoff).timeout(timeout);
        attempt.check()?;
        Ok(Self { worker, attempt, timeout, wait, limit })
    }
}

fn read_limit(query: &mut Query<'_>, most: usize) -> Result<Option<usize>, Refusal> {
    query.one("limit", |text| {
        let limit = text.parse().ok().filter(|limit| (1..=most).contains(limit));
        limit.ok_or_else(|| format!("write a number from 1 to {most}"))
    })
}

impl Workers {
    pub(super) fn start() -> Self {
        Self { hosting: Hosting::start(), receipts: Receipts::default() }
    }

    pub(super) async fn take(
        &self,
        caller: &Caller,
        name: String,
        request: &Parts,
        shutdown: &Shutdown,
    ) -> Answer {
        let take = TakeRequest::read(name, request)?;
        let hosted = self.hosting.worker(caller, &take.worker).await?;
        if !self.receipts.has_room(&caller.name) {
            return Err(Refusal::busy(
                "this node has handed out its limit of jobs; complete or fail some of them first",
            ));
        }
        let mut jobs = Vec::new();
        let mut bytes = 0;
        let mut next = shutdown.cut_wait(self.first_job(caller, &hosted, &take)).await?;
        while let Some(job) = next.take() {
            bytes += job.data().len();
            let running = RunningJob { job, hosted: hosted.clone() };
            jobs.push(self.hand_out(caller, running, take.timeout).await?);
            if jobs.len() < take.limit && bytes < JOB_BYTES && self.receipts.has_room(&caller.name)
            {
                next = timeout(LINGER, hosted.worker.next_with(&take.attempt)).await.ok().flatten();
            }
        }
        let problems = problems(&hosted);
        if jobs.is_empty() {
            require_working(&hosted, &problems)?;
        }
        let mut answer = json!({});
        answer["jobs"] = jobs.into();
        if !problems.is_empty() {
            answer["problems"] = problems
                .into_iter()
                .map(|(partition, error)| json!({ "partition": partition.0, "error": error }))
                .collect();
        }
        Ok(json(&answer))
    }

    /// Waits for a job. The request's `wait` begins once the worker is open, so that an empty response means that the
    /// worker exists. A job of a loaded partition does not wait for the others.
    async fn first_job(
        &self,
        caller: &Caller,
        hosted: &Arc<HostedWorker>,
        take: &TakeRequest,
    ) -> Result<Option<Job>, Refusal> {
        let waited = async {
            hosted.opened().await.inspect_err(|_| self.hosting.remove(caller, hosted))?;
            sleep(take.wait).await;
            Ok(None)
        };
        let access_lost = async {
            while !caller.client.is_spent() {
                sleep(ACCESS_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = access_lost => Err(Refusal::later("the token was revoked, or the log was deleted or renamed")),
            waited = waited => waited,
            job = hosted.worker.next_with(&take.attempt) => match job {
                Some(job) => Ok(Some(job)),
                None => Err(Refusal::later("the node is replacing its worker; ask again")),
            },
        }
    }

    async fn hand_out(
        &self,
        caller: &Caller,
        running: RunningJob,
        timeout: Duration,
    ) -> Result<Value, Refusal> {
        let job = &running.job;
        let data = job.transaction().bytes().await?;
        let mut transaction = Vec::new();
        push_object(&mut transaction, |shown| {
            write_transaction(shown, job.transaction(), &data, Form::Readable);
        });
        let mut shown = json!({
            "id": job.id(),
            "key": job.key(),
            "attempt": job.attempt(),
            "transaction": serde_json::from_slice::<Value>(&transaction).expect("it is JSON"),
        });
        shown["receipt"] = self.receipts.insert(&caller.name, running, timeout).into();
        Ok(shown)
    }

    /// Uses up a receipt. A worker whose client has lost its token or its log could not commit the outcome.
    fn redeem(&self, caller: &Caller, receipt: &str) -> Result<RunningJob, Refusal> {
        let running = self.receipts.remove(&caller.name, receipt);
        running.filter(|running| !running.hosted.client.is_spent()).ok_or_else(lost)
    }

    pub(super) async fn complete(&self, caller: &Caller, request: &Parts, body: &[u8]) -> Answer {
        let receipt = read_receipt(caller, Query::of(&request.uri)).await?;
        let units = if body.is_empty() { Vec::new() } else { many::read_body(body)? };
        let partition = self.receipts.partition(&caller.name, &receipt).ok_or_else(lost)?;
        let mut requests = Vec::new();
        let mut conditions = Vec::new();
        for (named, members) in units {
            for wanted in members {
                if named != partition || wanted.request.is_some() {
                    return Err(Refusal::wrong(format_args!(
                        "a result needs the job's partition, {}, and has no `request`",
                        partition.0
                    )));
                }
                wanted.check_size(caller.record_limit)?;
                requests.push(match wanted.at {
                    Some(at) => {
                        let (log, _) = caller.follow(partition).await?;
                        let mut reader = PartitionReader::new(caller, partition, log, false);
                        wanted.to_request().at(reader.take(at).await?)
                    }
                    None => wanted.to_request(),
                });
                conditions.extend(wanted.unless.map(|(query, _)| query));
            }
        }
        let result = requests.into_iter().reduce(AppendRequest::followed_by);
        let RunningJob { job, hosted: _keep_open } = self.redeem(caller, &receipt)?;
        outcome(match (result, conditions.into_iter().reduce(LogQuery::or)) {
            (Some(result), Some(unless)) => job.complete_unless(result, unless),
            (result, _) => job.complete(result),
        })
        .await
    }

    pub(super) async fn fail(&self, caller: &Caller, request: &Parts) -> Answer {
        let mut query = Query::of(&request.uri);
        let error = query.text("error", ADDRESS_BYTES, str::parse::<String>)?;
        let is_final = query.one("final", str::parse::<bool>)?.unwrap_or(false);
        let receipt = read_receipt(caller, query).await?;
        let RunningJob { job, hosted: _keep_open } = self.redeem(caller, &receipt)?;
        let error = error.as_deref().unwrap_or("the handler gave no reason");
        outcome(if is_final {
            job.fail_with(FinalFailure::new(error).into())
        } else {
            job.fail(error)
        })
        .await
    }

    pub(super) async fn unpark(
        &self,
        caller: &Caller,
        name: &str,
        action: Unpark,
        request: &Parts,
    ) -> Answer {
        let mut query = Query::of(&request.uri);
        let job = query.one("job", str::parse::<JobChoice>)?;
        query.end()?;
        let JobChoice(job) = job.ok_or_else(|| {
            Refusal::wrong("the parameter `job` is required, as in ?job=0/17 or ?job=all")
        })?;
        let jobs = self.hosting.client(caller).await?.unpark(name, job, action).await?;
        Ok(json(&json!({ "jobs": jobs })))
    }

    pub(super) async fn park(&self, caller: &Caller, name: &str, request: &Parts) -> Answer {
        let mut query = Query::of(&request.uri);
        let job = query.one("job", str::parse::<JobId>)?;
        query.end()?;
        let JobId(partition, id) =
            job.ok_or_else(|| Refusal::wrong("the parameter `job` is required, as in ?job=0/17"))?;
        self.hosting.client(caller).await?.park(name, partition, id).await?;
        Ok(json(&json!({ "jobs": 1 })))
    }

    pub(super) async fn upgrade(&self, caller: &Caller, name: &str, request: &Parts) -> Answer {
        Query::of(&request.uri).end()?;
        let upgraded = self.hosting.client(caller).await?.upgrade_worker(name).await?;
        Ok(json(&json!({ "upgraded": upgraded })))
    }
}

/// What holds the worker up, by partition. The client notices an outage before the worker does.
fn problems(hosted: &HostedWorker) -> BTreeMap<PartitionId, String> {
    let of_client = hosted.client.health().partitions.into_iter();
    let of_client = of_client.filter_map(|(partition, health)| Some((partition, health.problem?)));
    let of_worker = hosted.worker.problems().into_iter();
    of_client.chain(of_worker.map(|(partition, error)| (partition, error.to_string()))).collect()
}

/// Refuses the request if no partition works, so that the caller tries another node.
fn require_working(
    hosted: &HostedWorker,
    problems: &BTreeMap<PartitionId, String>,
) -> Result<(), Refusal> {
    let is_loaded = hosted.worker.loaded_partitions() > 0;
    if is_loaded && problems.len() < hosted.client.partitions() as usize {
        return Ok(());
    }
    Err(match (hosted.worker.problems().into_values().next(), problems.values().next()) {
        (Some(error), _) if !is_loaded => error.into(),
        (_, Some(problem)) => Refusal::later(problem),
        (_, None) => Refusal::later("the node is still loading the worker; ask again"),
    })
}

fn lost() -> Refusal {
    let error = "this node has no running job with this receipt: it has ended or timed out, or another node handed it out";
    Refusal::new(StatusCode::CONFLICT, error)
}

async fn read_receipt(caller: &Caller, mut query: Query<'_>) -> Result<String, Refusal> {
    let receipt = query.one("receipt", str::parse)?;
    query.end()?;
    caller.require_writer().await?;
    receipt.ok_or_else(|| Refusal::wrong("the parameter `receipt` is required"))
}

async fn outcome(completion: Completion) -> Answer {
    let Err(error) =
        timeout(COMPLETION_TIMEOUT, completion).await.unwrap_or(Err(JobError::InDoubt))
    else {
        return Ok(StatusCode::NO_CONTENT.into_response());
    };
    let status = match error {
        JobError::Lost | JobError::Conflict(_) => StatusCode::CONFLICT,
        JobError::Refused(_) => StatusCode::UNPROCESSABLE_ENTITY,
        _ => StatusCode::GATEWAY_TIMEOUT,
    };
    Err(Refusal::new(status, error))
}

pub(super) async fn list(caller: &Caller, request: &Parts) -> Answer {
    Query::of(&request.uri).end()?;
    Ok(json(&json!({ "workers": workers::list(&caller.client).await? })))
}

pub(super) async fn list_jobs(caller: &Caller, name: &str, request: &Parts) -> Answer {
    let mut query = Query::of(&request.uri);
    let state = query.one("state", str::parse::<JobState>)?;
    let limit = read_limit(&mut query, LISTED_JOBS)?.unwrap_or(workers::DEFAULT_JOB_LIMIT);
    query.end()?;
    Ok(json(&workers::jobs(&caller.client, name, state, limit).await?))
}

impl From<WorkerError> for Refusal {
    fn from(error: WorkerError) -> Self {
        match error {
            WorkerError::Invalid(_) => Self::wrong(error),
            WorkerError::NotFound(_) => Self::new(StatusCode::NOT_FOUND, error),
            WorkerError::Read(cause) => cause.into(),
            WorkerError::Fetch(cause) => cause.into(),
            WorkerError::Append(cause) => cause.into(),
            WorkerError::Hold(cause) => cause.into(),
            WorkerError::Cluster(cause) => cause.into(),
            _ => Self::new(StatusCode::UNPROCESSABLE_ENTITY, error),
        }
    }
}
