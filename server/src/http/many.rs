//! Appends several transactions from one HTTP request. Each is committed or refused independently, unless the request
//! is `atomic`.

use axum::http::request::Parts;
use axum::response::Response;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use waltz_client::{ConditionalAppend, PartitionId};

use super::answer::json;
use super::append_request::{Posted, Wanted};
use super::attempt::{Attempt, InLog, TIMEOUT};
use super::bounds::TRANSACTIONS;
use super::callers::Caller;
use super::lists::List;
use super::query::Query;
use super::refusal::{Body, Refusal};
use super::request_names::{RequestName, idempotency_key};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope<T> {
    transactions: List<T, TRANSACTIONS>,
    #[serde(default)]
    atomic: bool,
}

/// The most alternatives, events and locks in all conditions of one request, which bounds its memory.
const CONDITION_PARTS: usize = 128 * TRANSACTIONS;

/// A transaction, or the members of an atomic group.
pub(super) type Unit = (PartitionId, Vec<Wanted>);

/// Whether a transaction is well-formed, and the size of its condition. Nothing else of it is kept.
#[derive(Deserialize)]
#[serde(from = "Posted")]
struct Checked(Result<usize, Refusal>);

impl From<Posted> for Checked {
    fn from(posted: Posted) -> Self {
        Self(
            Wanted::among_many(posted)
                .map(|(_, wanted)| wanted.unless.map_or(0, |(_, query)| query.parts)),
        )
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
pub(super) fn read(request: &Parts, body: &[u8]) -> Result<Vec<Unit>, Refusal> {
    Query::of(&request.uri).end()?;
    let mut units = read_body(body)?;
    for (index, (_, members)) in units.iter_mut().enumerate() {
        if members[0].request.is_none() {
            let key = idempotency_key(&request.headers)?;
            members[0].request = key.map(|key| RequestName::of_position(key, index));
        }
    }
    Ok(units)
}

/// Like [`read`], for a request whose parameters the caller reads.
pub(super) fn read_body(body: &[u8]) -> Result<Vec<Unit>, Refusal> {
    // The first pass holds one transaction at a time, so refusing a malformed request takes little memory.
    let mut parts = 0;
    for (index, Checked(checked)) in parse(body)?.transactions.0.into_iter().enumerate() {
        parts += checked.map_err(|mut refusal| {
            refusal.body.error = format!("transactions[{index}]: {}", refusal.body.error);
            refusal
        })?;
    }
    if parts > CONDITION_PARTS {
        return Err(Refusal::too_large(format_args!(
            "the conditions have {parts} alternatives, events and locks in all; the limit is {CONDITION_PARTS}"
        )));
    }
    let Envelope { transactions: List(transactions), atomic } = parse(body)?;
    let mut units: Vec<Unit> = Vec::new();
    for posted in transactions {
        let (partition, wanted) = Wanted::among_many(posted)?;
        match units.last_mut().filter(|_| atomic) {
            None => units.push((partition, vec![wanted])),
            Some((first, _)) if *first != partition => {
                return Err(Refusal::wrong(
                    "the transactions of an atomic request must have the same partition",
                ));
            }
            Some(_) if wanted.request.is_some() => {
                return Err(Refusal::wrong(
                    "an atomic request has one name: set `request` only in its first transaction",
                ));
            }
            Some((_, members)) => members.push(wanted),
        }
    }
    Ok(units)
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<Envelope<T>, Refusal> {
    serde_json::from_slice(body).map_err(|error| {
        Refusal::wrong(format_args!("the body is not a valid JSON list of `transactions`: {error}"))
    })
}

/// Sends them together, in their order.
pub(super) async fn append(caller: &Caller, all: &[Unit]) -> Response {
    let until = Instant::now() + TIMEOUT;
    let mut attempts = Vec::with_capacity(all.len());
    let mut appends = Vec::with_capacity(all.len());
    for (partition, wanted) in all {
        let prepared = Attempt::prepare(caller, *partition, wanted, until).await;
        attempts.push(prepared.map(|(attempt, append)| {
            appends.push(append);
            attempt
        }));
    }
    let mut outcomes = ConditionalAppend::run_together(appends).await.into_iter();
    let mut results = Vec::with_capacity(all.len());
    for (attempt, (_, members)) in attempts.into_iter().zip(all) {
        let settled = match attempt {
            Ok(attempt) => attempt.settle_members(outcomes.next().expect("each append ends")).await,
            Err(refusal) => Err(refusal),
        };
        match settled {
            Ok(appended) => results.extend(appended.into_iter().map(|member| Ended {
                status: 201,
                appended: Some(member),
                refused: None,
            })),
            Err(Refusal { status, body, .. }) => results.extend(members.iter().map(|_| Ended {
                status: status.as_u16(),
                appended: None,
                refused: Some(body.clone()),
            })),
        }
    }
    json(&Answered { results })
}
