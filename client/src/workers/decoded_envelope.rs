//! Decodes timers and messages for tools that show them to people.

use std::collections::BTreeSet;
use std::time::SystemTime;

use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::query::Query;
use waltz_workers::queue::format::{Control, DELIVERY, Name};

use crate::values::transaction::{Transaction, system_time_of};

/// A timer, cancellation, message or delivery, as its worker reads it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct DecodedEnvelope {
    /// The worker's name.
    pub worker: String,
    /// The key of the timer or message.
    pub key: String,
    /// The effect on the worker.
    pub purpose: EnvelopePurpose,
}

/// The effect of a [`DecodedEnvelope`] on its worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EnvelopePurpose {
    /// Sets a timer to this deadline, which is at most the end of the year 9999.
    Timer(SystemTime),
    /// Cancels a timer.
    Cancellation,
    /// Sends a message to this partition.
    Message(PartitionId),
    /// Delivers the message with this partition and id.
    Delivery(PartitionId, TransactionId),
}

impl DecodedEnvelope {
    /// Returns `None` for other and for malformed transactions. A cancellation names its worker only by a lock, which
    /// is looked up among `workers`.
    pub fn of(transaction: &Transaction, workers: &BTreeSet<String>) -> Option<Self> {
        let key = transaction.label("key")?;
        let mut names =
            transaction.label("worker").into_iter().chain(workers.iter().map(String::as_str));
        names.find_map(|worker| {
            let purpose = match Name::new(worker).control(&transaction.view()).ok()?? {
                Control::Timer(_, deadline) => EnvelopePurpose::Timer(system_time_of(deadline)),
                Control::Cancellation(_) => EnvelopePurpose::Cancellation,
                Control::Message(to) => EnvelopePurpose::Message(to),
                Control::Delivery(_, from) => {
                    EnvelopePurpose::Delivery(from.partition, from.sent.id)
                }
                Control::Progress(..) | Control::Malformed => return None,
            };
            Some(Self { worker: worker.to_owned(), key: key.to_owned(), purpose })
        })
    }

    /// Matches the transactions that set, cancel or complete this timer.
    pub fn timer_query(&self) -> Query {
        Query::new().lock(Name::new(&self.worker).timer_lock(&self.key))
    }

    /// Matches the deliveries to this worker.
    pub fn delivery_query(&self) -> Query {
        Name::new(&self.worker).query().event(DELIVERY)
    }
}
