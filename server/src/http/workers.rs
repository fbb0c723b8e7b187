//! Workers over HTTP. The node joins a worker as one process on behalf of its callers, and keeps each job that it has
//! handed out under a receipt. A receipt is therefore valid only at that node, and with the same token.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tokio::sync::OnceCell;
use tokio::time::timeout;
use waltz_admin::values::parse_moment;
use waltz_admin::workers::{self, JobChoice};
use waltz_client::workers::{
    Completion, Job, JobError, Unpark, Worker, WorkerError, WorkerOptions, WorkerStart,
};
use waltz_client::{
    AppendRequest, Client, ClientConfig, FeedMode, NoDatabase, OperateError, PartitionId,
    Partitions, Query as LogQuery,
};
use waltz_core::text::duration::parse_duration;
use waltz_core::time::Time;

use super::answer::json;
use super::attempt::TIMEOUT;
use super::bounds::ADDRESS_BYTES;
use super::callers::Caller;
use super::history::PartitionReader;
use super::many;
use super::query::Query;
use super::reading::read_wait;
use super::refusal::Refusal;
use super::transaction_json::{Form, Shown};

/// How many workers a node runs for one token and log. The least recently used one makes room.
const WORKERS: usize = 32;
const EVENTS: usize = 64;
const NAME_BYTES: usize = 256;
/// The most jobs of one response, and the size of their data at which it ends.
const JOBS: usize = 100;
const JOB_BYTES: usize = 1 << 20;
const DEFAULT_WAIT: Duration = Duration::from_secs(1);
/// How long a response waits for each further job.
const LINGER: Duration = Duration::from_millis(1);

type Answer = Result<Response, Refusal>;

/// The workers of one token and log.
#[derive(Debug)]
pub(super) struct Hosted {
    config: ClientConfig,
    /// Unlike the caller's client, it mounts all partitions and receives their data.
    client: OnceCell<Client>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The most recently used one is last.
    workers: Vec<(WorkerOptions, Worker)>,
    /// By receipt. A receipt begins with its deadline, so the expired ones come first.
    jobs: BTreeMap<String, Job>,
    serial: u64,
}

impl Hosted {
    pub(super) fn new(config: ClientConfig) -> Self {
        let config = config.partitions(Partitions::All).feed(FeedMode::Records);
        Self { config, client: OnceCell::new(), state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn forget_expired(&self, now: Time) {
        let jobs = &mut self.state().jobs;
        *jobs = jobs.split_off(&format!("{:016x}", now.0));
    }

    fn find(&self, options: &WorkerOptions) -> Option<Worker> {
        let workers = &mut self.state().workers;
        let index = workers.iter().position(|(own, _)| own == options)?;
        workers[index..].rotate_left(1);
        workers.last().map(|(_, worker)| worker.clone())
    }
}

/// Returns the client for workers, if the caller is a writer.
async fn writer(caller: &Caller) -> Result<&Client, Refusal> {
    let connect = async {
        // No consumer has the empty name, so this request only checks the role.
        match caller.client.remove_consumer(PartitionId(0), "").await {
            Ok(()) | Err(OperateError::Refused(_)) => {}
            Err(error) => return Err(Refusal::from(error)),
        }
        Ok(Client::connect(caller.workers.config.clone(), NoDatabase::newest()).await?)
    };
    caller.workers.client.get_or_try_init(|| connect).await
}

async fn open(caller: &Caller, options: WorkerOptions) -> Result<Worker, Refusal> {
    if let Some(worker) = caller.workers.find(&options) {
        return Ok(worker);
    }
    let opened = writer(caller).await?.worker(options.clone()).await?;
    // Another request may have opened it meanwhile.
    Ok(caller.workers.find(&options).unwrap_or_else(|| {
        let workers = &mut caller.workers.state().workers;
        workers.push((options, opened.clone()));
        workers.drain(..workers.len().saturating_sub(WORKERS));
        opened
    }))
}

fn read_options(name: String, query: &mut Query<'_>) -> Result<WorkerOptions, Refusal> {
    let start = |text: &str| match text {
        "beginning" => Ok(WorkerStart::Beginning),
        "end" => Ok(WorkerStart::End),
        time => parse_moment(time).map(WorkerStart::Time),
    };
    let mut options = query
        .all("event", EVENTS, NAME_BYTES)?
        .into_iter()
        .fold(WorkerOptions::new(name), WorkerOptions::event);
    options = query
        .text("key", NAME_BYTES, str::parse::<String>)?
        .into_iter()
        .fold(options, WorkerOptions::key);
    options = query.one("start", start)?.into_iter().fold(options, WorkerOptions::start);
    options = query.one("attempts", str::parse)?.into_iter().fold(options, WorkerOptions::attempts);
    options =
        query.one("backoff", parse_duration)?.into_iter().fold(options, WorkerOptions::backoff);
    Ok(query.one("timeout", parse_duration)?.into_iter().fold(options, WorkerOptions::timeout))
}

pub(super) async fn take(caller: &Caller, name: String, request: &Parts) -> Answer {
    let mut query = Query::of(&request.uri);
    let options = read_options(name, &mut query)?;
    let mut wait = query.one("wait", read_wait)?.unwrap_or(DEFAULT_WAIT).max(10 * LINGER);
    let in_range = |text: &str| {
        text.parse()
            .ok()
            .filter(|limit| (1..=JOBS).contains(limit))
            .ok_or("write a number from 1 to 100")
    };
    let limit = query.one("limit", in_range)?.unwrap_or(1);
    query.end()?;
    let worker = open(caller, options).await?;
    caller.workers.forget_expired(caller.client.clock().now());
    let (mut jobs, mut bytes) = (Vec::new(), 0);
    while jobs.len() < limit
        && bytes < JOB_BYTES
        && let Ok(job) = timeout(wait, worker.next()).await
    {
        let job = job.ok_or_else(|| Refusal::later("the node's worker has stopped; ask again"))?;
        (wait, bytes) = (LINGER, bytes + job.data().len());
        jobs.push(hand_out(caller, job, worker.timeout()).await?);
    }
    match worker.problems().into_values().next() {
        // A new client replaces the caller's after a status of 500 or more, which a log that has forked needs.
        Some(problem) if jobs.is_empty() && caller.workers.state().jobs.is_empty() => {
            Err(Refusal::later(problem))
        }
        _ => Ok(json(&json!({ "jobs": jobs }))),
    }
}

async fn hand_out(caller: &Caller, job: Job, timeout: Duration) -> Result<Value, Refusal> {
    let (data, now) = (job.transaction().bytes().await?, caller.client.clock().now());
    let mut state = caller.workers.state();
    state.serial += 1;
    let receipt =
        format!("{:016x}{:016x}{:x}", (now + timeout).0, caller.client.id().0, state.serial);
    let shown = json!({
        "receipt": receipt,
        "id": job.id(),
        "key": job.key(),
        "attempt": job.attempt(),
        "transaction": Shown::new(job.transaction(), &data, Form::Readable),
    });
    state.jobs.insert(receipt, job);
    Ok(shown)
}

fn lost() -> Refusal {
    let error = "this node has no running job with this receipt: it has ended or timed out, or another node handed it out";
    Refusal::new(StatusCode::CONFLICT, error)
}

async fn read_receipt(caller: &Caller, mut query: Query<'_>) -> Result<String, Refusal> {
    let receipt = query.one("receipt", str::parse)?;
    query.end()?;
    writer(caller).await?;
    receipt.ok_or_else(|| Refusal::wrong("the parameter `receipt` is required"))
}

pub(super) async fn complete(caller: &Caller, request: &Parts, body: &[u8]) -> Answer {
    let receipt = read_receipt(caller, Query::of(&request.uri)).await?;
    let units = if body.is_empty() { Vec::new() } else { many::read_body(body)? };
    let partition =
        caller.workers.state().jobs.get(&receipt).ok_or_else(lost)?.transaction().partition();
    let (mut requests, mut conditions) = (Vec::new(), Vec::new());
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
                    wanted
                        .to_request()
                        .at(PartitionReader::new(caller, partition, log, false).take(at).await?)
                }
                None => wanted.to_request(),
            });
            conditions.extend(wanted.unless.map(|(query, _)| query));
        }
    }
    let job = caller.workers.state().jobs.remove(&receipt).ok_or_else(lost)?;
    outcome(
        match (
            requests.into_iter().reduce(AppendRequest::followed_by),
            conditions.into_iter().reduce(LogQuery::or),
        ) {
            (Some(result), Some(unless)) => job.complete_unless(result, unless),
            (result, _) => job.complete(result),
        },
    )
    .await
}

pub(super) async fn fail(caller: &Caller, request: &Parts) -> Answer {
    let mut query = Query::of(&request.uri);
    let error = query.text("error", ADDRESS_BYTES, str::parse::<String>)?;
    let receipt = read_receipt(caller, query).await?;
    let job = caller.workers.state().jobs.remove(&receipt).ok_or_else(lost)?;
    outcome(job.fail(error.as_deref().unwrap_or("the handler gave no reason"))).await
}

async fn outcome(completion: Completion) -> Answer {
    let Err(error) = timeout(TIMEOUT, completion).await.unwrap_or(Err(JobError::InDoubt)) else {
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

pub(super) async fn unpark(caller: &Caller, name: &str, action: Unpark, request: &Parts) -> Answer {
    let mut query = Query::of(&request.uri);
    let job = query.one("job", str::parse::<JobChoice>)?;
    query.end()?;
    let JobChoice(job) = job.ok_or_else(|| {
        Refusal::wrong("the parameter `job` is required, as in ?job=0/17 or ?job=all")
    })?;
    Ok(json(&json!({ "jobs": writer(caller).await?.unpark(name, job, action).await? })))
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
