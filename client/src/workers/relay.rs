//! Delivers a batch of messages to another partition, exactly once.
//!
//! The destination's state has the newest message that it has received from each partition. A batch leaves out
//! everything up to that message, and is conditional on no other delivery from the same partition since.
//!
//! A message that is too large to deliver is diverted, and so are later ones with its key: they become jobs of the
//! source, where the first is parked. Each of these jobs delivers its message late, which the destination tracks by key.

use futures_util::TryStreamExt;
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::query::Query;

use super::WorkerError;
use super::engine::Engine;
use super::format::route_of;
use super::member::{BATCH_BYTES, PAUSE, is_unfit};
use super::queue::Queue;
use super::store::Store;
use crate::values::context::AppendRequest;
use crate::values::error::AppendError;
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;

#[derive(Debug, Clone, Copy)]
pub(super) enum Relayed {
    /// The destination has the messages up to this one.
    Upto(TransactionId),
    /// The first message has to be diverted, under this route.
    Divert(TransactionId, u64),
}

/// Delivers the first of these messages, and as many more as fit.
pub(super) async fn deliver(
    engine: &Engine,
    source: &Store<'_>,
    to: PartitionId,
    ids: Vec<TransactionId>,
) -> Result<Relayed, WorkerError> {
    read(engine, to, |_| ())?;
    let mut fetches = source.fetch_all(ids);
    let mut messages = Vec::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES
        && let Some(message) = fetches.try_next().await?
    {
        bytes += message.fed_bytes();
        messages.push(message);
    }
    let first = messages.first().expect("a batch has a message");
    let divert = Relayed::Divert(first.id(), route_of(to, first));
    // The destination's position also passes diverted messages, but only through messages that follow them.
    let received = read(engine, to, |queue| {
        messages.iter().take_while(|message| queue.has_received(message, false)).count()
    })?;
    let (is_upgraded, free) = read(engine, source.partition, |queue| {
        let is_free = |message: &&Transaction| !queue.backlog.has_key(route_of(to, message));
        (queue.definitions.is_upgraded(), messages[received..].iter().take_while(is_free).count())
    })?;
    messages.truncate(received + free);
    while let Some(last) = messages.last() {
        match send(engine, to, &messages, false).await {
            Ok(()) => return Ok(Relayed::Upto(last.id())),
            Err(error) if is_unfit(&error) && (is_upgraded || messages.len() > 1) => {
                messages.truncate(messages.len() / 2);
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(divert)
}

/// Delivers a diverted message.
pub(super) async fn deliver_late(engine: &Engine, message: Transaction) -> Result<(), AppendError> {
    let to = message
        .label("to")
        .and_then(|to| to.parse().ok())
        .map_or(PartitionId(u32::MAX), PartitionId);
    // Version 0.1.2 does not know late deliveries, and the partitions of a worker are upgraded one by one.
    if !read(engine, to, |queue| queue.definitions.is_upgraded())? {
        return Err(AppendError::NotMounted(to));
    }
    send(engine, to, &[message], true).await
}

fn read<T>(
    engine: &Engine,
    partition: PartitionId,
    read: impl FnOnce(&Queue) -> T,
) -> Result<T, AppendError> {
    engine.with_queue(partition, read).ok_or(AppendError::NotMounted(partition))
}

/// Appends those of the messages that the destination lacks.
async fn send(
    engine: &Engine,
    to: PartitionId,
    messages: &[Transaction],
    is_late: bool,
) -> Result<(), AppendError> {
    let client = &engine.log;
    let repeats = engine.log.planted.has(ClientBug::DeliverMessageTwice);
    loop {
        let (new, mark) = read(engine, to, |queue| {
            let is_new = |message: &&Transaction| repeats || !queue.has_received(message, is_late);
            (messages.iter().filter(is_new).collect::<Vec<_>>(), queue.mark)
        })?;
        let deliveries = new.iter().map(|message| engine.name.delivery(message, is_late));
        let Some(group) = deliveries.reduce(AppendRequest::followed_by) else { return Ok(()) };
        let lock = engine.name.inbox_lock(messages[0].partition());
        let group = group.append_lock(lock).retries(u32::MAX);
        match client.append_unless(to, group, &Query::new().lock(lock), mark).await {
            Err(AppendError::Conflict { .. }) => client.clock().sleep(PAUSE / 10).await,
            appended => return appended.map(drop),
        }
    }
}
