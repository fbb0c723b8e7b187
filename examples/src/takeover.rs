//! A worker that relays transfers to another log, and takes over from the carriers of release 0.1.5.
//!
//! A carrier left three things behind:
//!
//! - Each of its deliveries has an *origin* in its data: the source transaction, as the text `LOG/PARTITION/ID`. The
//!   target's database stores the newest origin for each pair of a target partition and a source partition.
//! - Each delivery writes the lock `waltz-carrier`, whose key is the log id of the source partition.
//! - A consumer in the source log has its position. That position can be ten seconds behind the deliveries.
//!
//! The worker checks and writes the origin and the lock as a carrier did, and keeps the order of each source partition.
//! So it does not matter how far the carriers got, or whether one of them still runs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use waltz_client::errors::{CallbackError, NotYetKnown, OutcomeError};
use waltz_client::operator::Lineage;
use waltz_client::workers::{Job, WorkerOptions, WorkerStart};
use waltz_client::{
    Client, ClientCallbacks, CreationId, Json, Mark, Marks, PartitionId, PartitionLocalLock,
    RequestName, Transaction, TransactionId,
};

/// The data of the event `sent` in the source log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The partition of the target log that gets the money.
    pub to: PartitionId,
    /// The amount.
    pub cents: u64,
}

/// The data of the event `received` in the target log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Credit {
    /// The amount.
    pub cents: u64,
    /// The transaction in the source log, as `LOG/PARTITION/ID`.
    pub origin: String,
}

/// Parses an origin. The log's id is hexadecimal, and the other two numbers are decimal.
fn parse_origin(text: &str) -> Option<(CreationId, PartitionId, TransactionId)> {
    let (log, rest) = text.split_once('/')?;
    let (partition, id) = rest.split_once('/')?;
    let log = CreationId(u64::from_str_radix(log, 16).ok()?);
    Some((log, PartitionId(partition.parse().ok()?), TransactionId(id.parse().ok()?)))
}

/// The database of the target log, in memory. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Ledger(Arc<Mutex<Tables>>);

#[derive(Debug, Default)]
struct Tables {
    applied: BTreeMap<PartitionId, Mark>,
    /// The newest origin, by target partition and source partition.
    received: BTreeMap<(PartitionId, PartitionId), (CreationId, TransactionId)>,
}

impl Ledger {
    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The newest source transaction that the target partition `at` has received from the source partition `from`.
    pub fn last_received(
        &self,
        at: PartitionId,
        from: PartitionId,
    ) -> Option<(CreationId, TransactionId)> {
        self.tables().received.get(&(at, from)).copied()
    }
}

impl ClientCallbacks for Ledger {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        Ok(self.tables().applied.get(&partition).copied().unwrap_or_default())
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let at = transaction.partition();
        if transaction.event() == Some("received") {
            let credit: Credit = transaction.data(&Json).await.map_err(NotYetKnown::new)?;
            let (log, from, id) = parse_origin(&credit.origin).ok_or("its origin is malformed")?;
            self.tables().received.insert((at, from), (log, id));
        }
        self.tables().applied.insert(at, transaction.id().mark());
        Ok(())
    }
}

/// The options of the worker, which runs in the source log.
pub fn options() -> WorkerOptions {
    // No transfer has this key, so all transfers of a partition share one key, and run in order.
    WorkerOptions::new("relay")
        .event("sent")
        .key("no-such-key")
        .attempts(u32::MAX)
        .start(WorkerStart::Beginning)
}

/// What the worker's handler needs.
#[derive(Debug)]
pub struct Takeover {
    /// A client of the source log.
    pub source: Client,
    /// The position of the carriers' consumer, from [`Client::consumer_marks`].
    pub carried: Marks,
    /// A client of the target log, which applies that log to `ledger`.
    pub target: Client,
    /// The target's database.
    pub ledger: Ledger,
}

impl Takeover {
    /// Handles a job: delivers its transfer, unless a carrier or an earlier attempt has done that.
    ///
    /// # Errors
    /// When a log is unavailable, or the target has received a transfer that the source log lacks.
    pub async fn relay(&self, job: &Job) -> Result<(), CallbackError> {
        let (from, id) = (job.transaction().partition(), job.transaction().id());
        if self.carried.log(from).is_none() && self.carried.mark(from).includes(id) {
            return Ok(());
        }
        // A log gets a new id when it is restored. Its lineage has the current id and the earlier ones.
        let mut lineages = self.source.lineages(Some(from)).await?.partitions;
        let (_, lineage) = lineages.pop().ok_or("the node does not know the source partition")?;
        self.deliver(job, lineage).await
    }

    /// The part of [`Self::relay`] that works in the target log.
    ///
    /// # Errors
    /// As for [`Self::relay`].
    pub async fn deliver(&self, job: &Job, lineage: Lineage) -> Result<(), CallbackError> {
        let (from, id) = (job.transaction().partition(), job.transaction().id());
        let Transfer { to, cents } = job.json()?;
        let name = RequestName::new(&job.id());
        let ledger = self.ledger.clone();
        let decided = self.target.submit_fn(to, move |mut builder| {
            let (ledger, lineage) = (ledger.clone(), lineage.clone());
            async move {
                builder.once(name);
                match ledger.last_received(to, from) {
                    Some((log, last)) if !lineage.has(log, last) => {
                        return Err(format!("the source log lacks {log}/{}/{last}", from.0).into());
                    }
                    Some((_, last)) if last >= id => return Ok(builder.decline(())),
                    _ => {}
                }
                // This conflicts with any delivery that `ledger` has not applied yet.
                for (log, _) in lineage.names() {
                    let lock = PartitionLocalLock::keyed("waltz-carrier", log.0.to_be_bytes());
                    builder.write_lock(lock);
                }
                let origin = format!("{}/{}/{id}", lineage.log(), from.0);
                builder.event("received").data(&Json, &Credit { cents, origin })?;
                Ok(builder.commit(()))
            }
        });
        match decided.await {
            Err(OutcomeError::Failed(error)) if error.repeated().is_some() => Ok(()),
            decided => Ok(decided.map(drop)?),
        }
    }
}
