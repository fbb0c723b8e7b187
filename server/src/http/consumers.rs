//! The HTTP handlers that register, advance and remove consumers.

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use waltz_admin::values::log_mark::LogMark;
use waltz_client::{Mark, PartitionId};
use waltz_core::cluster::is_system_hold;

use super::callers::Caller;
use super::query::Query;
use super::refusal::Refusal;

/// Notes how much of a log a consumer has applied.
///
/// # Errors
/// What is wrong with the request, or why it can't be noted.
pub(super) async fn advance(
    caller: &Caller,
    partition: PartitionId,
    name: String,
    request: &Parts,
) -> Result<Response, Refusal> {
    let mut query = Query::of(&request.uri);
    let applied = query.one("applied", str::parse::<LogMark>)?;
    query.end()?;
    let Some(applied) = applied else {
        return Err(Refusal::wrong("the parameter `applied` is required, as in ?applied=17"));
    };
    let LogMark { mark, log } = caller.certain(applied)?;
    if mark != Mark::NONE {
        refuse_system_hold(&name)?;
    }
    match log {
        Some(log) => caller.client.advance_consumer_of(partition, log, name, mark).await?,
        None => caller.client.advance_consumer(partition, name, mark).await?,
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Waits for a consumer no more.
///
/// # Errors
/// When there is none of this name, or it can't be removed now.
pub(super) async fn remove(
    caller: &Caller,
    partition: PartitionId,
    name: String,
    request: &Parts,
) -> Result<Response, Refusal> {
    refuse_system_hold(&name)?;
    Query::of(&request.uri).end()?;
    caller.client.remove_consumer(partition, name).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// HTTP can't ask for a confirmation.
fn refuse_system_hold(name: &str) -> Result<(), Refusal> {
    match is_system_hold(name) {
        true => Err(Refusal::wrong(format_args!(
            "{name:?} keeps data from being trimmed, and was not changed; only the command `waltz consumer` changes it, \
             after a confirmation"
        ))),
        false => Ok(()),
    }
}
