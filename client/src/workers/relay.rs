//! Fetches a batch of messages and appends it to their destination. The machine decides which of them are still to be
//! delivered, so that each arrives exactly once.

use std::time::Duration;

use futures_util::TryStreamExt;
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_workers::queue::format::route_of;
use waltz_workers::{BATCH_BYTES, NotLoaded, Record, Relayed};

use super::WorkerError;
use super::convert::is_unfit;
use super::engine::Engine;
use super::store::{Store, append};
use crate::values::error::AppendError;

/// The time that the destination's queue gets to see a rival's delivery.
const CONFLICT_WAIT: Duration = Duration::from_millis(10);

fn not_mounted(NotLoaded(partition): NotLoaded) -> AppendError {
    AppendError::NotMounted(partition)
}

/// Delivers the first of these messages, and as many more as fit.
pub(super) async fn deliver(
    engine: &Engine,
    source: &Store<'_>,
    to: PartitionId,
    ids: Vec<TransactionId>,
) -> Result<Relayed, WorkerError> {
    // The fetches would be wasted while the destination is unavailable.
    engine.with_queue(to, |_| ()).ok_or(AppendError::NotMounted(to))?;
    let mut fetches = source.fetch_all(ids);
    let mut messages = Vec::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES
        && let Some(message) = fetches.try_next().await?
    {
        bytes += message.fed_bytes();
        messages.push(message.into_record());
    }
    let first = messages.first().expect("a batch has a message");
    let divert = Relayed::Divert { message: first.id(), route: route_of(to, first) };
    let deliverable = engine.state().machine().deliverable(source.partition, to, &messages);
    messages.truncate(deliverable.map_err(not_mounted)?);
    while let Some(last) = messages.last() {
        match send(engine, to, &messages, false).await {
            Ok(()) => return Ok(Relayed::Upto(last.id())),
            Err(error) if is_unfit(&error) => messages.truncate(messages.len() / 2),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(divert)
}

/// Delivers a diverted message.
pub(super) async fn deliver_late(engine: &Engine, message: Record) -> Result<(), AppendError> {
    let to = message.label("to").and_then(|to| to.parse().ok()).unwrap_or(u32::MAX);
    send(engine, PartitionId(to), &[message], true).await
}

/// Appends the messages that the destination lacks.
async fn send(
    engine: &Engine,
    to: PartitionId,
    messages: &[Record],
    is_late: bool,
) -> Result<(), AppendError> {
    loop {
        let delivery = engine.state().machine().delivery(to, messages, is_late);
        let Some(delivery) = delivery.map_err(not_mounted)? else { return Ok(()) };
        match append(&engine.log, to, delivery).await {
            Err(AppendError::Conflict { .. }) => engine.log.clock().sleep(CONFLICT_WAIT).await,
            appended => return appended.map(drop),
        }
    }
}
