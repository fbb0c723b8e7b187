//! Reads the labels of timers and messages. The client's `workers/format.rs` describes them.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use waltz_client::{EventKind, PartitionId, PartitionLocalLock, Query, Transaction};

use crate::workers::JobId;

const DELIVERY: &str = "waltz-delivery";

/// A timer, cancellation, message or delivery.
pub(super) struct Envelope {
    pub(super) worker: String,
    pub(super) key: String,
    pub(super) purpose: Purpose,
}

#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// Sets a timer to this deadline.
    Timer(SystemTime),
    Cancellation,
    /// Sends a message to this partition.
    Message(PartitionId),
    /// Delivers this message.
    Delivery(JobId),
}

impl Envelope {
    /// `None` for other and for malformed transactions. A cancellation names its worker only by a lock, which is
    /// looked up among `workers`.
    pub(super) fn of(transaction: &Transaction, workers: &BTreeSet<String>) -> Option<Self> {
        let micros = |name| transaction.label(name)?.parse().ok().map(Duration::from_micros);
        let purpose = match transaction
            .event()
            .filter(|_| transaction.event_kind() == EventKind::Envelope)?
        {
            "waltz-timer-cancelled" => Purpose::Cancellation,
            DELIVERY => {
                let from = transaction.label("from")?;
                Purpose::Delivery(from[..from.match_indices('/').nth(1)?.0].parse().ok()?)
            }
            "waltz-message" => {
                Purpose::Message(PartitionId(transaction.label("to")?.parse().ok()?))
            }
            _ => Purpose::Timer(match micros("at") {
                Some(at) => SystemTime::UNIX_EPOCH.checked_add(at)?,
                None => transaction.time()?.checked_add(micros("after")?)?,
            }),
        };
        let mut names =
            transaction.label("worker").into_iter().chain(workers.iter().map(String::as_str));
        let worker = names.find(|name| transaction.has_lock(worker_lock(name)))?.to_owned();
        Some(Self { worker, key: transaction.label("key")?.to_owned(), purpose })
    }

    /// Matches the transactions that set, cancel or complete this timer.
    pub(super) fn timer_query(&self) -> Query {
        let key = format!("{}/{}", self.worker, self.key);
        Query::new().lock(PartitionLocalLock::keyed("waltz-timer", key))
    }

    /// Matches the deliveries to this worker.
    pub(super) fn delivery_query(&self) -> Query {
        Query::new().lock(worker_lock(&self.worker)).event(DELIVERY)
    }
}

fn worker_lock(name: &str) -> PartitionLocalLock {
    PartitionLocalLock::keyed("waltz-worker", name)
}
