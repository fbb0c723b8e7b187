//! Delivers a batch of messages to another partition, exactly once.
//!
//! The destination's state has the newest message that it has received from each partition. A batch leaves out
//! everything up to that message, and is conditional on no other delivery from the same partition since.

use futures_util::TryStreamExt;
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::planted::PlantedBug;
use waltz_protocol::query::Query;

use super::WorkerError;
use super::engine::Engine;
use super::format::Sent;
use super::member::{BATCH_BYTES, PAUSE, is_unfit};
use super::store::Store;
use crate::context::AppendRequest;
use crate::error::AppendError;

/// Delivers the first of these messages, and as many more as fit. Returns the last one that the destination now has.
pub(super) async fn deliver(
    engine: &Engine,
    source: &Store<'_>,
    to: PartitionId,
    ids: Vec<TransactionId>,
) -> Result<TransactionId, WorkerError> {
    let (client, from) = (source.client, source.partition);
    let (mut fetches, mut messages, mut bytes) = (source.fetch_all(ids), Vec::new(), 0);
    while bytes < BATCH_BYTES
        && let Some(message) = fetches.try_next().await?
    {
        bytes += message.fed_bytes();
        messages.push(message);
    }
    let lock = source.name.inbox_lock(from);
    loop {
        let last = messages.last().expect("a batch has a message").id();
        let inbox = engine.with_queue(to, |queue| (queue.inbox.get(&from).copied(), queue.mark));
        let (received, mark) = inbox.ok_or(AppendError::NotMounted(to))?;
        let received = received.filter(|_| !client.planted.has(PlantedBug::DeliverMessageTwice));
        let new = messages
            .iter()
            .filter(|message| !received.is_some_and(|it| it.includes(Sent::of(message))));
        let Some(group) =
            new.map(|message| source.name.delivery(message)).reduce(AppendRequest::followed_by)
        else {
            return Ok(last);
        };
        let group = group.append_lock(lock).retries(u32::MAX);
        match client.append_unless(to, group, &Query::new().lock(lock), mark).await {
            Ok(_) => return Ok(last),
            Err(AppendError::Conflict { .. }) => client.clock().sleep(PAUSE / 10).await,
            Err(error) if is_unfit(&error) && messages.len() > 1 => {
                messages.truncate(messages.len() / 2)
            }
            Err(error) => return Err(error.into()),
        }
    }
}
