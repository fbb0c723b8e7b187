//! The router of the HTTP API, with its handlers and the limits on request bodies and feeds.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_LENGTH, LOCATION};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post, put};
use bytes::Bytes;
use futures_util::StreamExt;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use waltz_admin::status::StatusReport;
use waltz_client::operator::NodeId;
use waltz_client::tools::survey::Survey;
use waltz_client::workers::Unpark;
use waltz_core::cluster::{ALL_LOGS, DEFAULT_LOG};

use super::answer::{JSON, bytes, json, with_care};
use super::append_request::Wanted;
use super::bounds::OPERATION_BYTES;
use super::callers::{Caller, Callers};
use super::feed::Plan;
use super::guard::{self, Guard};
use super::operations::OperationRequest;
use super::path_params::{Place, log_of};
use super::query::Query;
use super::refusal::Refusal;
use super::workers::Workers;
use super::{
    attempt, console, consumers, credit, entities, hot_locks, many, overview, reading,
    request_names, search, timeline, trend, workers,
};
use crate::endpoint::Shutdown;

/// The description of this interface for programs; tests compare the two.
const DESCRIPTION: &str = include_str!("openapi.json");

/// How many KiB of requests are held at once.
const BODY_PERMITS: u32 = 64 << 10;
/// How long a request may wait for the memory that its body needs.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long its body may then take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// What requests are answered with.
pub(super) struct Front {
    node: NodeId,
    pub(super) callers: Callers,
    pub(super) guard: Guard,
    workers: Workers,
    /// The longest body that appends, in bytes.
    longest: usize,
    /// For requests that append, in KiB.
    body_permits: Arc<Semaphore>,
    /// For the partitions of feeds. There are more connections, so that feeds leave some to others.
    feeds: Arc<Semaphore>,
    most_feeds: usize,
    shutdown: Shutdown,
}

type Answer = Result<Response, Refusal>;
type Shared = State<Arc<Front>>;

impl Front {
    pub(super) fn new(
        node: NodeId,
        callers: Callers,
        guard: Guard,
        longest: usize,
        most_feeds: usize,
        shutdown: Shutdown,
    ) -> Self {
        let permits = Semaphore::new(BODY_PERMITS as usize);
        let feeds = Semaphore::new(most_feeds);
        let body_permits = Arc::new(permits);
        let feeds = Arc::new(feeds);
        let workers = Workers::start();
        Self { node, callers, guard, workers, longest, body_permits, feeds, most_feeds, shutdown }
    }

    /// The client of who asks about a log.
    async fn caller(&self, request: &Parts, log: &str) -> Result<Arc<Caller>, Refusal> {
        self.callers.of(guard::token(request)?, log).await
    }

    /// Reads a body of up to `longest` bytes, once memory permits are available.
    async fn body(&self, request: &Parts, body: Body, longest: usize) -> Result<Bytes, Refusal> {
        let too_long =
            || Refusal::too_large(format_args!("the request is longer than {longest} bytes"));
        let said =
            request.headers.get(CONTENT_LENGTH).and_then(|said| said.to_str().ok()?.parse().ok());
        let length = said.unwrap_or(longest);
        if length > longest {
            return Err(too_long());
        }
        let permits =
            u32::try_from(length >> 10).unwrap_or(BODY_PERMITS).saturating_add(1).min(BODY_PERMITS);
        let Ok(Ok(_permit)) =
            timeout(PERMIT_TIMEOUT, self.body_permits.acquire_many(permits)).await
        else {
            return Err(Refusal::busy("too many requests are in flight; try again"));
        };
        let read = async {
            // Chunks are copied as they come: a list of many tiny ones would be several times their size.
            let mut chunks = body.into_data_stream();
            let mut all = Vec::with_capacity(said.unwrap_or_default());
            while let Some(chunk) = chunks.next().await {
                let chunk = chunk.map_err(|error| {
                    Refusal::wrong(format_args!("the request was cut off: {error}"))
                })?;
                if all.len() + chunk.len() > longest {
                    return Err(too_long());
                }
                all.extend_from_slice(&chunk);
            }
            Ok(all.into())
        };
        timeout(BODY_TIMEOUT, read).await.unwrap_or_else(|_| {
            Err(Refusal::new(StatusCode::REQUEST_TIMEOUT, "timed out reading the request body"))
        })
    }
}

/// Where paths of a log begin: those of the log `default`, and those of any.
const OF_A_LOG: [&str; 2] = ["/v1", "/v1/logs/{log}"];

/// Every path with what it answers.
fn routes() -> Vec<(String, MethodRouter<Arc<Front>>)> {
    let of_a_log = |begin: &str| {
        [
            ("/status", get(tell_status)),
            ("/history", get(tell_history)),
            ("/feed", get(feed_several)),
            ("/transactions", post(append_many)),
            ("/partitions/{partition}/feed", get(feed_one)),
            ("/partitions/{partition}/transactions", get(read_page).post(append)),
            ("/partitions/{partition}/requests", get(find_request)),
            ("/partitions/{partition}/search", get(search_backwards)),
            ("/partitions/{partition}/transactions/{id}", get(read_one)),
            ("/partitions/{partition}/transactions/{id}/data", get(read_data)),
            ("/partitions/{partition}/consumers/{name}", put(advance).delete(remove)),
            ("/entities", get(list_kinds)),
            ("/entities/keys", get(list_keys)),
            ("/entities/changes", get(read_changes).post(append_changes)),
            ("/entities/jobs", get(list_entity_jobs)),
            ("/entities/decisions", post(append_decision)),
            ("/entities/repairs", post(append_repair)),
            ("/workers", get(list_workers)),
            ("/workers/{name}/jobs", get(list_jobs)),
            ("/workers/{name}/take", post(take_jobs)),
            ("/workers/{name}/park", post(park_job)),
            ("/workers/{name}/upgrade", post(upgrade_worker)),
            (
                "/workers/{name}/retry",
                post(|front, place, request| unpark(front, place, request, Unpark::Retry)),
            ),
            (
                "/workers/{name}/discard",
                post(|front, place, request| unpark(front, place, request, Unpark::Discard)),
            ),
            ("/jobs/complete", post(complete_job)),
            ("/jobs/fail", post(fail_job)),
        ]
        .map(|(path, answer)| (format!("{begin}{path}"), answer))
    };
    let of_all = [
        ("/v1/openapi.json", get(describe)),
        ("/v1/cluster", get(tell_cluster)),
        ("/v1/hot-locks", get(tell_hot_locks)),
        ("/v1/trend", get(tell_trend)),
        ("/v1/logs", get(tell_logs)),
        ("/v1/operations", post(operate)),
    ];
    let of_all = of_all.map(|(path, answer)| (path.to_owned(), answer));
    OF_A_LOG.into_iter().flat_map(of_a_log).chain(of_all).collect()
}

/// All of them, behind the guard.
pub(super) fn router(front: Arc<Front>) -> Router {
    let routes = routes().into_iter();
    let router = routes.fold(Router::new(), |router, (path, answer)| router.route(&path, answer));
    let router = console::files().fold(router, |router, (path, answer)| router.route(path, answer));
    router
        .fallback(async || {
            Refusal::new(StatusCode::NOT_FOUND, "unknown path; /v1/openapi.json lists all paths")
        })
        .method_not_allowed_fallback(async || {
            let error = "method not allowed; the Allow header lists the methods of this path";
            Refusal::new(StatusCode::METHOD_NOT_ALLOWED, error)
        })
        .layer(middleware::from_fn_with_state(front.clone(), async |front, request, next| {
            with_care(pass(front, request, next).await.into_response())
        }))
        .with_state(front)
}

async fn pass(State(front): Shared, request: Request, next: Next) -> Answer {
    let (parts, body) = request.into_parts();
    front.guard.check(&parts)?;
    let token = guard::token(&parts)?;
    let log = log_of(parts.uri.path()).to_owned();
    let is_read = parts.method.is_safe();
    let answer = next.run(Request::from_parts(parts, body));
    let answer = match is_read {
        true => answer.await.map(|body| front.shutdown.cut_stream(body)),
        false => front.shutdown.bound_change(answer).await?,
    };
    if answer.status().is_server_error() {
        let was_spent = front.callers.forget(token.clone(), log.clone());
        // The token was revoked or the log deleted during the request, and a new connection tells which. A write
        // keeps its answer, which may say that its outcome is not known.
        if was_spent
            && is_read
            && let Err(refusal) = front.callers.of(token, &log).await
        {
            return Err(refusal);
        }
    }
    Ok(answer)
}

async fn describe() -> Response {
    bytes(JSON, Bytes::from_static(DESCRIPTION.as_bytes()))
}

async fn tell_status(State(front): Shared, place: Place, request: Request) -> Answer {
    let (request, _) = request.into_parts();
    let caller = front.caller(&request, place.log()?).await?;
    let survey = Survey::take(&caller.client).await?;
    Ok(json(&StatusReport::gather(&caller.client, &survey).await?))
}

async fn tell_history(State(front): Shared, place: Place, request: Parts) -> Answer {
    timeline::tell(&*front.caller(&request, place.log()?).await?, &request).await
}

async fn tell_cluster(State(front): Shared, request: Request) -> Answer {
    let (request, _) = request.into_parts();
    Query::of(&request.uri).end()?;
    overview::tell(&*front.caller(&request, ALL_LOGS).await?, front.node).await
}

async fn tell_hot_locks(State(front): Shared, request: Request) -> Answer {
    let (request, _) = request.into_parts();
    hot_locks::tell(&*front.caller(&request, ALL_LOGS).await?, &request).await
}

async fn tell_trend(State(front): Shared, request: Request) -> Answer {
    let (request, _) = request.into_parts();
    Query::of(&request.uri).end()?;
    trend::tell(&*front.caller(&request, ALL_LOGS).await?).await
}

async fn tell_logs(State(front): Shared, request: Request) -> Answer {
    let (request, _) = request.into_parts();
    Query::of(&request.uri).end()?;
    overview::logs(&*front.caller(&request, DEFAULT_LOG).await?).await
}

async fn operate(State(front): Shared, request: Request) -> Answer {
    let (request, body) = request.into_parts();
    // Authenticate first, because reading the body uses memory permits.
    let token = guard::token(&request)?;
    front.callers.of(token.clone(), DEFAULT_LOG).await?;
    let body = front.body(&request, body, OPERATION_BYTES).await?;
    let order = OperationRequest::read(&request, &body)?;
    order.carry_out(&*front.callers.of(token, order.log()?).await?).await
}

async fn append(State(front): Shared, place: Place, request: Request) -> Answer {
    let (request, body) = request.into_parts();
    let partition = place.partition()?;
    let caller = front.caller(&request, place.log()?).await?;
    let body = front.body(&request, body, front.longest).await?;
    let wanted = Wanted::read(&request.uri, &request.headers, body)?;
    let appended = attempt::append(&caller, partition, &wanted).await?;
    let answer = json(&appended);
    let at = format!("{}/{}", request.uri.path(), appended.id);
    let at = HeaderValue::from_str(&at).expect("a path is text");
    Ok((StatusCode::CREATED, [(LOCATION, at)], answer).into_response())
}

async fn append_many(State(front): Shared, place: Place, request: Request) -> Answer {
    let (request, body) = request.into_parts();
    let caller = front.caller(&request, place.log()?).await?;
    let body = front.body(&request, body, front.longest).await?;
    Ok(many::append(&caller, &many::read(&request, &body)?).await)
}

async fn read_page(State(front): Shared, place: Place, request: Request) -> Answer {
    let (request, _) = request.into_parts();
    let caller = front.caller(&request, place.log()?).await?;
    front.shutdown.cut_wait(reading::page(&caller, place.partition()?, &request)).await
}

async fn find_request(State(front): Shared, place: Place, request: Parts) -> Answer {
    let caller = front.caller(&request, place.log()?).await?;
    request_names::look_up(&caller, place.partition()?, &request).await
}

async fn search_backwards(State(front): Shared, place: Place, request: Request) -> Answer {
    let (request, _) = request.into_parts();
    let caller = front.caller(&request, place.log()?).await?;
    search::backwards(&caller, place.partition()?, &request).await
}

async fn read_one(State(front): Shared, place: Place, request: Request) -> Answer {
    let (request, _) = request.into_parts();
    let partition = place.partition()?;
    let id = place.transaction()?;
    reading::one(&*front.caller(&request, place.log()?).await?, partition, id, &request).await
}

async fn read_data(State(front): Shared, place: Place, request: Request) -> Answer {
    let (request, _) = request.into_parts();
    let partition = place.partition()?;
    let id = place.transaction()?;
    reading::data(&*front.caller(&request, place.log()?).await?, partition, id, &request).await
}

async fn advance(State(front): Shared, place: Place, request: Request) -> Answer {
    let (request, _) = request.into_parts();
    let caller = front.caller(&request, place.log()?).await?;
    consumers::advance(&caller, place.partition()?, place.name, &request).await
}

async fn remove(State(front): Shared, place: Place, request: Request) -> Answer {
    let (request, _) = request.into_parts();
    let caller = front.caller(&request, place.log()?).await?;
    consumers::remove(&caller, place.partition()?, place.name, &request).await
}

async fn list_kinds(State(front): Shared, place: Place, request: Parts) -> Answer {
    let caller = front.caller(&request, place.log()?).await?;
    front.shutdown.cut_wait(entities::reading::kinds(&caller, &request)).await
}

async fn list_keys(State(front): Shared, place: Place, request: Parts) -> Answer {
    let caller = front.caller(&request, place.log()?).await?;
    front.shutdown.cut_wait(entities::reading::keys(&caller, &request)).await
}

async fn read_changes(State(front): Shared, place: Place, request: Parts) -> Answer {
    let caller = front.caller(&request, place.log()?).await?;
    front.shutdown.cut_wait(entities::reading::changes(&caller, &request)).await
}

async fn list_entity_jobs(State(front): Shared, place: Place, request: Parts) -> Answer {
    let caller = front.caller(&request, place.log()?).await?;
    front.shutdown.cut_wait(entities::reading::jobs(&caller, &request)).await
}

async fn append_changes(State(front): Shared, place: Place, request: Parts, body: Body) -> Answer {
    let caller = front.caller(&request, place.log()?).await?;
    let body = front.body(&request, body, front.longest).await?;
    entities::writing::change(&caller, &request, &body).await
}

async fn append_decision(State(front): Shared, place: Place, request: Parts, body: Body) -> Answer {
    let caller = front.caller(&request, place.log()?).await?;
    let body = front.body(&request, body, front.longest).await?;
    entities::writing::decide(&caller, &request, &body).await
}

async fn append_repair(State(front): Shared, place: Place, request: Parts, body: Body) -> Answer {
    let caller = front.caller(&request, place.log()?).await?;
    let body = front.body(&request, body, front.longest).await?;
    entities::writing::repair(&caller, &request, &body).await
}

async fn list_workers(State(front): Shared, place: Place, request: Parts) -> Answer {
    workers::list(&*front.caller(&request, place.log()?).await?, &request).await
}

async fn take_jobs(State(front): Shared, place: Place, request: Parts) -> Answer {
    let caller = front.caller(&request, place.log()?).await?;
    front.workers.take(&caller, place.name, &request, &front.shutdown).await
}

async fn list_jobs(State(front): Shared, place: Place, request: Parts) -> Answer {
    workers::list_jobs(&*front.caller(&request, place.log()?).await?, &place.name, &request).await
}

async fn park_job(State(front): Shared, place: Place, request: Parts) -> Answer {
    let caller = front.caller(&request, place.log()?).await?;
    front.workers.park(&caller, &place.name, &request).await
}

async fn upgrade_worker(State(front): Shared, place: Place, request: Parts) -> Answer {
    let caller = front.caller(&request, place.log()?).await?;
    front.workers.upgrade(&caller, &place.name, &request).await
}

async fn unpark(State(front): Shared, place: Place, request: Parts, action: Unpark) -> Answer {
    let caller = front.caller(&request, place.log()?).await?;
    front.workers.unpark(&caller, &place.name, action, &request).await
}

async fn complete_job(State(front): Shared, place: Place, request: Parts, body: Body) -> Answer {
    let caller = front.caller(&request, place.log()?).await?;
    let body = front.body(&request, body, front.longest).await?;
    front.workers.complete(&caller, &request, &body).await
}

async fn fail_job(State(front): Shared, place: Place, request: Parts) -> Answer {
    front.workers.fail(&*front.caller(&request, place.log()?).await?, &request).await
}

async fn feed_one(State(front): Shared, place: Place, request: Request) -> Answer {
    let (request, _) = request.into_parts();
    let plan = Plan::read(&request, Some(place.partition()?))?;
    feed(&front, &request, place.log()?, plan).await
}

async fn feed_several(State(front): Shared, place: Place, request: Request) -> Answer {
    let (request, _) = request.into_parts();
    let plan = Plan::read(&request, None)?;
    feed(&front, &request, place.log()?, plan).await
}

async fn feed(front: &Front, request: &Parts, log: &str, plan: Plan) -> Answer {
    let caller = match front.caller(request, log).await {
        Err(refusal) if refusal.passes => return Ok(plan.put_off(&refusal)),
        caller => caller?,
    };
    let wanted = u32::try_from(plan.partitions()).unwrap_or(u32::MAX);
    match front.feeds.clone().try_acquire_many_owned(wanted) {
        Ok(places) => {
            let open = front.most_feeds - front.feeds.available_permits();
            plan.start(caller, places, credit::among(open)).await
        }
        Err(_) => Ok(plan.put_off(&Refusal::busy("this node has reached its limit of feeds"))),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_route_is_described() {
        let description: serde_json::Value = serde_json::from_str(DESCRIPTION).unwrap();
        let described = description["paths"].as_object().unwrap().keys().map(String::as_str);
        let routes = routes();
        let paths: BTreeSet<_> = routes.iter().map(|(path, _)| path.as_str()).collect();
        assert_eq!(paths, described.collect());
    }
}
