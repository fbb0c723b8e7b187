//! Lists kinds and keys, and reads an entity's changes and jobs. The JSON is that of `waltz entity --json`.

use std::time::Duration;

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use tokio::time::timeout;
use waltz_admin::entities::{ChangesJson, JobsJson, KeysJson, KindLine};
use waltz_admin::values::log_mark::LogMark;
use waltz_client::Mark;
use waltz_client::operator::entities::{Inspector, KeyOptions, PageOptions};

use super::preconditions::{Preconditions, etag};
use super::refusals::stale;
use super::{entity_of, only_entity_of, query_of, required_text};
use crate::http::answer::json;
use crate::http::bounds::ADDRESS_BYTES;
use crate::http::callers::Caller;
use crate::http::history::{PartitionReader, read_marks};
use crate::http::refusal::Refusal;

const TIME_LIMIT: Duration = Duration::from_secs(20);

#[derive(Serialize)]
struct Kinds {
    kinds: Vec<KindLine>,
}

/// Bounds the time of a read, which would otherwise wait for as long as a partition has no server.
pub(super) async fn in_time<T, E: Into<Refusal>>(
    read: impl Future<Output = Result<T, E>>,
) -> Result<T, Refusal> {
    match timeout(TIME_LIMIT, read).await {
        Ok(result) => result.map_err(Into::into),
        Err(_) => Err(Refusal::later("the log could not be read in time; try again")),
    }
}

/// `GET /v1/entities`
pub(in crate::http) async fn kinds(caller: &Caller, request: &Parts) -> Result<Response, Refusal> {
    query_of(&request.uri)?.end()?;
    let layouts = in_time(Inspector::new(&caller.client).kinds()).await?;
    let kinds = layouts.into_iter().map(|(kind, layout)| KindLine::new(kind, &layout)).collect();
    Ok(json(&Kinds { kinds }))
}

/// `GET /v1/entities/keys`
pub(in crate::http) async fn keys(caller: &Caller, request: &Parts) -> Result<Response, Refusal> {
    let mut query = query_of(&request.uri)?;
    let kind = required_text(&mut query, "kind")?;
    let options = KeyOptions {
        prefix: query.text("prefix", ADDRESS_BYTES, str::parse)?.unwrap_or_default(),
        limit: query.one("limit", str::parse)?.unwrap_or(KeyOptions::default().limit),
        cursor: query.one("cursor", str::parse)?,
    };
    query.end()?;
    let page = in_time(Inspector::new(&caller.client).keys(&kind, options)).await?;
    Ok(json(&KeysJson::new(page)))
}

/// `GET /v1/entities/changes`
pub(in crate::http) async fn changes(
    caller: &Caller,
    request: &Parts,
) -> Result<Response, Refusal> {
    let mut query = query_of(&request.uri)?;
    let entity = entity_of(&mut query)?;
    let newest_first = query.one("order", read_order)?.unwrap_or_default();
    let after = query.one("after", str::parse::<LogMark>)?.unwrap_or(Mark::NONE.into());
    let limit = query.one("limit", str::parse)?.unwrap_or(PageOptions::default().limit);
    let cursor = query.one("cursor", str::parse)?;
    let names_log = query.one("marks", read_marks)?.unwrap_or_default();
    query.end()?;
    let preconditions = Preconditions::of(&request.headers)?;

    let inspector = Inspector::new(&caller.client);
    let options = PageOptions { newest_first, limit, after: after.mark, cursor };
    let (page, version) = in_time(async {
        // A mark of another log is reported first, because it explains any other error.
        let mut log = None;
        let partition = inspector.locate(&entity).await?;
        if let Some(partition) = partition {
            let (id, _) = caller.follow(partition).await?;
            log.insert(PartitionReader::new(caller, partition, id, names_log)).take(after).await?;
        }
        let page = inspector.changes_in(partition, &entity, options).await?;
        let version = log.map_or_else(|| page.version.to_string(), |log| log.write(page.version));
        Ok::<_, Refusal>((page, version))
    })
    .await?;

    let exists = page.version != Mark::NONE;
    if !preconditions.is_matched(&version, exists) {
        return Err(stale(StatusCode::PRECONDITION_FAILED, entity, version));
    }
    let tag = etag(&version);
    if preconditions.is_cached(&version, exists) {
        return Ok((StatusCode::NOT_MODIFIED, tag).into_response());
    }
    let mut answer = ChangesJson::new(&entity, page);
    answer.version = version;
    Ok((tag, json(&answer)).into_response())
}

/// `GET /v1/entities/jobs`
pub(in crate::http) async fn jobs(caller: &Caller, request: &Parts) -> Result<Response, Refusal> {
    let entity = only_entity_of(&request.uri)?;
    let jobs = in_time(Inspector::new(&caller.client).jobs(&entity)).await?;
    Ok(json(&JobsJson::new(jobs)))
}

/// Reads the parameter `order`: whether the newest change comes first.
fn read_order(text: &str) -> Result<bool, &'static str> {
    match text {
        "oldest" => Ok(false),
        "newest" => Ok(true),
        _ => Err("write oldest or newest"),
    }
}
