//! The form in which a resolved transaction passes through a database integration. It exists only in memory.
//!
//! A resolved transaction keeps its id, time, labels and group, so the integrations of all languages handle it like any
//! other. Its event and its data are replaced:
//!
//! - The event is `waltz-read-model`, followed by the ids of the repairs that the marks table has to record. The
//!   transaction's own id among them means that it is a repair, whose record has to exist already.
//! - The data is a batch. A record with the header [`KEY`] plus the index of a kind introduces an entity: it has
//!   the kind's number of partitions, a space and the key. The changes follow, each with the number of its entity as its
//!   header. A record with the header [`UNREADABLE`] has an error.

use bytes::Bytes;
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::record::RecordError;

use crate::values::batch::{Batch, BatchRecord};
use crate::values::transaction::Transaction;

const EVENT: &str = "waltz-read-model";
const KEY: u32 = 1 << 31;
const UNREADABLE: u32 = u32::MAX;

const NOT_RESOLVED: &str = "a read model has got a transaction that its client has not prepared, so it would miss \
    repairs. Give the read model directly to its database, and that database directly to the client. A read model can't \
    be used with trials or in the rehearsal of an import";

/// The changes of one entity in one transaction.
pub(super) struct EntityChanges<'a> {
    /// The index of its kind.
    pub(super) kind: usize,
    /// The number of partitions that the log records for its kind, if any.
    pub(super) partitions: Option<u32>,
    pub(super) key: &'a str,
    /// Each with its position among the changes of all entities.
    pub(super) changes: Vec<(usize, Bytes)>,
}

/// Consecutive changes of entities of one kind, in one partition.
#[derive(Debug, PartialEq, Eq)]
pub struct ChangeRun {
    /// The index of the kind among those of the read model.
    pub kind: usize,
    /// The partition that has the changes.
    pub partition: PartitionId,
    /// The number of partitions that the kind is spread over, if there are several. Another program may have appended a
    /// change to the wrong one, where its entity never reads it. Only the application knows a key's home, so the caller
    /// has to leave out each change whose home belongs to another partition.
    pub partitions: Option<u32>,
    /// The key and the JSON of each change.
    pub changes: Vec<(String, Bytes)>,
}

/// An error takes the place of the changes. The application's code then raises it, so that it is reported and retried
/// like any other failure of `apply`.
pub(super) fn rewrite(
    transaction: &Transaction,
    entities: Result<Vec<EntityChanges<'_>>, String>,
    repairs: &[TransactionId],
) -> Result<Transaction, RecordError> {
    let mut batch = Batch::new();
    match entities {
        Ok(entities) => {
            let mut changes = Vec::new();
            for (number, entity) in (0_u32..).zip(entities) {
                let partitions = entity.partitions.unwrap_or(1);
                batch.push(KEY + entity.kind as u32, format!("{partitions} {}", entity.key));
                changes.extend(
                    entity.changes.into_iter().map(|(position, data)| (position, number, data)),
                );
            }
            changes.sort_by_key(|(position, ..)| *position);
            changes.iter().for_each(|(_, number, data)| _ = batch.push(*number, data));
        }
        Err(reason) => {
            let id = transaction.id();
            let partition = transaction.partition();
            let error = format!(
                "transaction {id} of partition {partition} has changes that can't be read: {reason}. The read model \
                 continues once `repair` has replaced them"
            );
            batch.push(UNREADABLE, error);
        }
    }
    let event = repairs.iter().fold(EVENT.to_owned(), |event, id| format!("{event} {}", id.0));
    transaction.with_content(event, &Bytes::from(batch))
}

/// Takes the events of a batch. Returns the repairs that they name, each with the offset of its transaction.
pub fn repairs_of_resolved<'a>(
    events: impl IntoIterator<Item = Option<&'a str>>,
) -> Vec<(usize, TransactionId)> {
    let mut repairs = Vec::new();
    for (offset, event) in events.into_iter().enumerate() {
        let ids = event.and_then(|event| event.strip_prefix(EVENT)).unwrap_or_default();
        let ids = ids.split_whitespace().filter_map(|id| id.parse().ok());
        repairs.extend(ids.map(|id| (offset, TransactionId(id))));
    }
    repairs
}

/// Takes the partition, the event and the data of resolved transactions, and returns their changes in order.
///
/// # Errors
/// When a transaction is not resolved, or has changes that can't be read.
pub fn changes_of_resolved<'a>(
    transactions: impl IntoIterator<Item = (PartitionId, Option<&'a str>, Bytes)>,
) -> Result<Vec<ChangeRun>, String> {
    let mut runs: Vec<ChangeRun> = Vec::new();
    for (partition, event, data) in transactions {
        if !event.is_some_and(|event| event.starts_with(EVENT)) {
            return Err(NOT_RESOLVED.to_owned());
        }
        let mut entities: Vec<(usize, String)> = Vec::new();
        for BatchRecord { header, data } in Batch::read(&data).map_err(|_| NOT_RESOLVED)? {
            let text = || String::from_utf8_lossy(&data).into_owned();
            match header {
                UNREADABLE => return Err(text()),
                KEY.. => entities.push(((header - KEY) as usize, text())),
                number => {
                    let &(kind, ref entity) = entities.get(number as usize).ok_or(NOT_RESOLVED)?;
                    let (partitions, key) = entity.split_once(' ').ok_or(NOT_RESOLVED)?;
                    let partitions = partitions.parse().ok().filter(|partitions| *partitions > 1);
                    let change = (key.to_owned(), data);
                    match runs
                        .last_mut()
                        .filter(|run| (run.kind, run.partition) == (kind, partition))
                    {
                        Some(run) => run.changes.push(change),
                        None => runs.push(ChangeRun {
                            kind,
                            partition,
                            partitions,
                            changes: vec![change],
                        }),
                    }
                }
            }
        }
    }
    Ok(runs)
}
