//! Appends several transactions from one HTTP request. Each is committed or refused independently, unless the request
//! is `atomic`.

use axum::http::request::Parts;
use axum::response::Response;
use serde::{Deserialize, Deserializer, Serialize};
use tokio::time::Instant;
use waltz_client::{ConditionalAppend, PartitionId};

use super::answer::json;
use super::append_request::{Posted, Wanted};
use super::attempt::{Attempt, InLog, TIMEOUT};
use super::bounds::TRANSACTIONS;
use super::callers::Caller;
use super::lists::for_each_item;
use super::parse::parse_json;
use super::query::Query;
use super::refusal::{Body, Refusal};
use super::request_names::{RequestName, idempotency_key};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope {
    transactions: Transactions,
    #[serde(default)]
    atomic: bool,
}

/// The most alternatives, events and locks in all conditions of one request, which bounds its memory.
const CONDITION_PARTS: usize = 128 * TRANSACTIONS;

/// A transaction, or the members of an atomic group.
pub(super) type Unit = (PartitionId, Vec<Wanted>);

/// The field `transactions`, or why the request is refused.
struct Transactions(Result<Vec<(PartitionId, Wanted)>, Refusal>);

impl<'de> Deserialize<'de> for Transactions {
    /// Keeps no transaction once the request is sure to be refused, so that takes no more memory than a valid one.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut kept = Vec::new();
        let mut first_refusal = None;
        let mut index = 0;
        let mut parts = 0;
        for_each_item(deserializer, TRANSACTIONS, |posted: Posted| {
            match Wanted::among_many(posted) {
                Ok((partition, wanted)) => {
                    parts += wanted.unless.as_ref().map_or(0, |(_, query)| query.parts);
                    if first_refusal.is_none() && parts <= CONDITION_PARTS {
                        kept.push((partition, wanted));
                    }
                }
                Err(mut refusal) => {
                    refusal.body.error = format!("transactions[{index}]: {}", refusal.body.error);
                    first_refusal.get_or_insert(refusal);
                }
            }
            index += 1;
            Ok(())
        })?;
        Ok(Self(match first_refusal {
            Some(refusal) => Err(refusal),
            None if parts > CONDITION_PARTS => Err(Refusal::too_large(format_args!(
                "the conditions have {parts} alternatives, events and locks in all; the limit is {CONDITION_PARTS}"
            ))),
            None => Ok(kept),
        }))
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
    let Envelope { transactions, atomic } = parse_json(body).map_err(|error| {
        Refusal::wrong(format_args!("the body is not a valid JSON list of `transactions`: {error}"))
    })?;
    let mut units: Vec<Unit> = Vec::new();
    for (partition, wanted) in transactions.0? {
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
