//! Appends several transactions from one HTTP request. Each is committed or refused independently.

use axum::http::request::Parts;
use axum::response::Response;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use waltz_client::PartitionId;

use super::answer::json;
use super::append_request::{Posted, Wanted};
use super::attempt::{Attempt, InLog, PATIENCE, Sent};
use super::bounds::TRANSACTIONS;
use super::callers::Caller;
use super::lists::List;
use super::query::Query;
use super::refusal::{Body, Refusal};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope<T> {
    transactions: List<T, TRANSACTIONS>,
}

/// Whether a transaction is well-formed. Nothing else of it is kept.
#[derive(Deserialize)]
#[serde(from = "Posted")]
struct Checked(Result<(), Refusal>);

impl From<Posted> for Checked {
    fn from(posted: Posted) -> Self {
        Self(Wanted::among_many(posted).map(drop))
    }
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
    // The first pass holds one transaction at a time, so refusing a malformed request takes little memory.
    for (index, Checked(checked)) in parse(body)?.into_iter().enumerate() {
        checked.map_err(|mut refusal| {
            refusal.body.error = format!("transactions[{index}]: {}", refusal.body.error);
            refusal
        })?;
    }
    parse(body)?.into_iter().map(Wanted::among_many).collect()
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<Vec<T>, Refusal> {
    match serde_json::from_slice(body) {
        Ok(Envelope { transactions: List(transactions) }) => Ok(transactions),
        Err(error) => Err(Refusal::wrong(format_args!(
            "the body is not a valid JSON list of `transactions`: {error}"
        ))),
    }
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
