//! Appends many transactions of one request. Each is committed or refused by itself.

use axum::http::request::Parts;
use axum::response::Response;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::time::Instant;
use waltz_client::PartitionId;

use super::answer::json;
use super::attempt::{Attempt, InLog, PATIENCE, Sent};
use super::callers::Caller;
use super::query::Query;
use super::refusal::{Body, Refusal};
use super::wanted::Wanted;
use super::words;

/// Most transactions of one request.
const MOST: usize = 1000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Posted {
    transactions: Vec<Map<String, Value>>,
}

#[derive(Serialize)]
struct Answered {
    results: Vec<Ended>,
}

/// What a request of that transaction alone would have been answered with.
#[derive(Serialize)]
struct Ended {
    status: u16,
    #[serde(flatten)]
    appended: Option<InLog>,
    #[serde(flatten)]
    refused: Option<Box<Body>>,
}

/// Reads all transactions before any is appended.
///
/// # Errors
/// What is wrong with the request, or with the first one that is wrong.
pub(super) fn read(request: &Parts, body: &[u8]) -> Result<Vec<(PartitionId, Wanted)>, Refusal> {
    Query::of(&request.uri).end()?;
    let Posted { transactions } = serde_json::from_slice(body).map_err(|error| {
        Refusal::wrong(format_args!("the body is no list of `transactions` as JSON: {error}"))
    })?;
    if transactions.len() > MOST {
        let count = transactions.len();
        return Err(Refusal::wrong(format_args!("{count} transactions: a request takes {MOST}")));
    }
    let read = |(index, fields)| {
        read_one(fields).map_err(|mut refusal| {
            refusal.body.error = format!("transactions[{index}]: {}", refusal.body.error);
            refusal
        })
    };
    transactions.into_iter().enumerate().map(read).collect()
}

fn read_one(mut fields: Map<String, Value>) -> Result<(PartitionId, Wanted), Refusal> {
    let partition =
        fields.remove("partition").ok_or_else(|| Refusal::wrong("name its `partition`"))?;
    Ok((words::partition(&partition.to_string())?, Wanted::of_json(fields.into())?))
}

/// Sends them together, in their order. What has to search the log does so one at a time.
pub(super) async fn append(caller: &Caller, all: &[(PartitionId, Wanted)]) -> Response {
    let until = Instant::now() + PATIENCE;
    let mut attempts = Vec::with_capacity(all.len());
    for (partition, wanted) in all {
        attempts.push(Attempt::prepare(caller, *partition, wanted, until).await);
    }
    let sent = join_all(attempts.iter().map(send).collect::<Vec<_>>()).await;
    let mut results = Vec::with_capacity(all.len());
    for (attempt, sent) in attempts.into_iter().zip(sent) {
        results.push(match async { attempt?.settle(sent?).await }.await {
            Ok(appended) => Ended { status: 201, appended: Some(appended), refused: None },
            Err(Refusal { status, body, .. }) => {
                Ended { status: status.as_u16(), appended: None, refused: Some(body) }
            }
        });
    }
    json(&Answered { results })
}

async fn send(attempt: &Result<Attempt<'_>, Refusal>) -> Result<Sent, Refusal> {
    attempt.as_ref().map_err(Refusal::clone)?.send().await
}
