//! Delivers messages to another partition exactly once. The driver asks these questions while it performs an
//! [`Io::Relay`](crate::Io::Relay), or a [`Start::DeliverLate`](crate::Start::DeliverLate).
//!
//! The destination's queue has the newest message that it has received from each partition. A delivery leaves out
//! everything up to that message, and is conditional on no other delivery from the same partition since.
//!
//! A message that is too large to deliver is diverted, and so are later ones with its key: they become jobs of the
//! source, where the first is parked. Each of these jobs delivers its message late, which the destination tracks by key.

use waltz_protocol::id::PartitionId;
use waltz_protocol::query::Query;

use super::WorkerMachine;
use crate::planted::WorkerBug;
use crate::queue::format::route_of;
use crate::record::{Append, Record, Request};

/// The answer needs the state of this partition, which the process has not loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotLoaded(pub PartitionId);

impl WorkerMachine {
    /// How many of the next messages may be delivered in sequence. If none may, the first has to be diverted.
    ///
    /// # Errors
    /// When one of the partitions is not loaded.
    pub fn deliverable(
        &self,
        from: PartitionId,
        to: PartitionId,
        messages: &[Record],
    ) -> Result<usize, NotLoaded> {
        let destination = self.queue(to).ok_or(NotLoaded(to))?;
        let source = self.queue(from).ok_or(NotLoaded(from))?;
        // A message that has arrived must not be diverted too, even if an earlier one with its key was.
        let received = messages.iter().take_while(|it| destination.has_received(it, false)).count();
        let is_free = |message: &&Record| !source.backlog.has_key(route_of(to, message));
        Ok(received + messages[received..].iter().take_while(is_free).count())
    }

    /// The append of the messages that their destination lacks, or `None` if it has all. After a conflict, ask again.
    ///
    /// # Errors
    /// When the destination is not loaded.
    pub fn delivery(
        &self,
        to: PartitionId,
        messages: &[Record],
        is_late: bool,
    ) -> Result<Option<Append>, NotLoaded> {
        let queue = self.queue(to).ok_or(NotLoaded(to))?;
        let repeats = self.config.planted.has(WorkerBug::DeliverMessageTwice);
        let new = messages.iter().filter(|it| repeats || !queue.has_received(it, is_late));
        let deliveries = new.map(|message| queue.name.delivery(message, is_late));
        Ok(deliveries.reduce(Request::followed_by).map(|group| {
            let lock = queue.name.inbox_lock(messages[0].partition());
            Append {
                request: group.append_lock(lock),
                unless: Query::new().lock(lock),
                at: queue.mark,
            }
        }))
    }
}
