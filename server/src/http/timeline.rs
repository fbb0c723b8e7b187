//! `GET /v1/history`: the same timeline that `waltz history` prints.

use std::time::Duration;

use axum::http::request::Parts;
use axum::response::Response;
use tokio::time::timeout;
use waltz_admin::timeline::{DEFAULT_SCAN, DEFAULT_TRANSACTIONS, Limits, Subject, timeline};
use waltz_client::PartitionId;
use waltz_client::errors::FetchError;

use super::answer::json;
use super::bounds::ADDRESS_BYTES;
use super::callers::Caller;
use super::query::Query;
use super::refusal::Refusal;

const TIME_LIMIT: Duration = Duration::from_secs(30);

/// Answers with the timeline of the parameter `subject`.
///
/// # Errors
/// When the request is invalid, or the log can't be read in time.
pub(super) async fn tell(caller: &Caller, request: &Parts) -> Result<Response, Refusal> {
    let mut query = Query::of(&request.uri);
    let subject = query.text("subject", ADDRESS_BYTES, str::parse::<Subject>)?;
    let partition = query.one("partition", str::parse)?.map(PartitionId);
    let before = query.one("before", str::parse)?;
    query.end()?;
    let subject = subject.ok_or_else(|| Refusal::wrong("the parameter `subject` is missing"))?;
    let limits =
        Limits { partition, scan: DEFAULT_SCAN, transactions: DEFAULT_TRANSACTIONS, before };
    let search = async {
        let _turn = caller.timeline_turn.lock().await;
        timeline(&caller.client, &subject, limits).await
    };
    match timeout(TIME_LIMIT, search).await {
        Ok(Ok(found)) => Ok(json(&found)),
        Ok(Err(error)) => {
            Err(error.downcast::<FetchError>().map_or_else(Refusal::from, Refusal::from))
        }
        Err(_) => Err(Refusal::later(
            "the search took too long; name a partition, or run `waltz history`",
        )),
    }
}
