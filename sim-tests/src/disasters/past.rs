//! The cluster's initial state in the disaster scenario, such as new, created by the previous release, or ten years old.

use std::future::poll_fn;
use std::time::Duration;

use bytes::Bytes;
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::id::{Epoch, Mark, SessionId, TransactionId};
use waltz_core::io::Ticket;
use waltz_core::journal::{Entry, EntryHead};
use waltz_core::log::LogSummary;
use waltz_core::storage::Replica;
use waltz_runtime::{JournalEvent, JournalPort};

/// After ten years, ids and epochs are about to need more than 32 bits.
const AGED: u64 = (1 << 32) - 5;

/// What a cluster has behind it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Past {
    /// Nothing.
    Young,
    /// Some of its processes have got two shards.
    Sharded,
    /// The previous release has created it. Its nodes are upgraded one by one.
    Previous,
    /// Ten years: billions of transactions were trimmed, sessions were as many, and clocks have run since.
    Aged,
}

impl Past {
    pub(crate) fn of(seed: u64) -> Self {
        [Self::Young, Self::Aged, Self::Previous, Self::Sharded][(seed % 4) as usize]
    }

    /// What services have applied of a log when they begin.
    pub(super) fn origin(self, log: &str) -> Mark {
        match (self, log) {
            (Self::Aged, DEFAULT_LOG) => Mark::before(TransactionId(AGED)),
            _ => Mark::NONE,
        }
    }

    /// How long a machine has run when its node starts.
    pub(crate) fn uptime(self) -> Duration {
        Duration::from_secs(if self == Self::Aged { 10 * 365 * 24 * 3600 } else { 0 })
    }
}

/// Writes into a journal what ten years would have left of an empty replica.
pub(super) async fn age(mut journal: impl JournalPort, replica: &Replica) {
    assert_eq!(replica.last(), Mark::NONE, "no service has begun");
    let partition = replica.partition();
    let start = Past::Aged.origin(DEFAULT_LOG);
    let joined = replica.normal().expect("the cluster was whole");
    let sessions = vec![(joined, TransactionId::FIRST)];
    let sets = vec![replica.summary().set().clone()];
    let base = LogSummary { start, sessions, sets, last: start };
    let session = SessionId { epoch: Epoch(AGED), ..joined };
    let entry = |head| Entry { head, body: Bytes::new() };
    journal.append(entry(EntryHead::Reset { partition, base }), Ticket(1));
    journal.append(entry(EntryHead::Promise { partition, session }), Ticket(2));
    journal.flush();
    let mut events = Vec::new();
    while !events
        .iter()
        .any(|event| matches!(event, JournalEvent::Durable { up_to: Ticket(2), .. }))
    {
        poll_fn(|cx| journal.poll(cx, &mut events)).await;
    }
}
