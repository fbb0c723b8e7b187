//! The form in which a resolved transaction passes through a database integration. It exists only in memory.
//!
//! A resolved transaction keeps its id, time, labels and group, so the integrations of all languages handle it like any
//! other. Its event and its data are replaced:
//!
//! - The event is `waltz-read-model`, followed by the ids of the repairs that the marks table has to record. The
//!   transaction's own id among them means that it is a repair, whose record has to exist already. A mere erasure has the
//!   event `waltz-read-model-erasure`. Mere changes of a kind that the read model lacks have the event `waltz-changes-of(KIND)`,
//!   which the database passes.
//! - The data is a batch of these records:
//!
//! | header | data |
//! |---|---|
//! | [`KEY`] plus the index of a kind | introduces an entity: the kind's number of partitions, `1` for strict decoding or `0`, and the key, with spaces in between |
//! | the number of an entity | a change |
//! | [`SUSPECT`] | the name of the next change, which has to be applied alone; see `stalls.rs` |
//! | [`ERASURE`] | the id of an erased person |
//! | [`UNREADABLE`] | an error |

use bytes::Bytes;
use serde::de::IgnoredAny;
use waltz_core_client::read_model::{RESOLVED, RESOLVED_ERASURE, event_of_kind};
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::record::RecordError;

use crate::entities::format::Name;
use crate::values::batch::{Batch, BatchRecord};
use crate::values::transaction::Transaction;

const KEY: u32 = 1 << 31;
const SUSPECT: u32 = u32::MAX - 2;
const ERASURE: u32 = u32::MAX - 1;
const UNREADABLE: u32 = u32::MAX;

/// A stall report has little room, and needs most of it for the application's error.
const KEY_CHARS_IN_NAME: usize = 60;

const NOT_RESOLVED: &str = "a read model has got a transaction that its client has not prepared, so it would miss \
    repairs. Give the read model directly to its database, and that database directly to the client. A read model can't \
    be used with trials or in the rehearsal of an import";

/// Where the log stores a change: in a transaction, which may be a repair, and at an index of its batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) id: TransactionId,
    pub(super) index: usize,
}

impl Place {
    fn name(self, Name { kind, key }: Name<'_>) -> String {
        let key = String::from_iter(key.chars().take(KEY_CHARS_IN_NAME));
        format!("change {} of transaction {} (the {kind} entity {key:?})", self.index, self.id)
    }

    /// Reads the place from a [`ChangeRun::suspect`].
    pub(super) fn of_name(name: &str) -> Option<Self> {
        let mut words = name.split(' ');
        let index = words.nth(1)?.parse().ok()?;
        Some(Self { id: TransactionId(words.nth(2)?.parse().ok()?), index })
    }
}

pub(super) struct StoredChange {
    /// Its position among the changes of all entities.
    pub(super) position: usize,
    pub(super) place: Place,
    pub(super) json: Bytes,
}

/// The changes of one entity in one transaction.
pub(super) struct EntityChanges<'a> {
    /// The index of its kind.
    pub(super) kind: usize,
    pub(super) name: Name<'a>,
    /// The number of partitions that the log records for its kind, if any.
    pub(super) partitions: Option<u32>,
    pub(super) is_strict: bool,
    pub(super) changes: Vec<StoredChange>,
}

/// What a read model has to get from one transaction.
pub(super) struct Resolved<'a> {
    /// An error takes the place of the changes. The application's code then raises it, so that it is reported and retried
    /// like any other failure of `apply`.
    pub(super) entities: Result<Vec<EntityChanges<'a>>, String>,
    pub(super) repairs: Vec<TransactionId>,
    pub(super) is_erasure: bool,
    /// The kind whose entities the transaction changes, if the read model lacks that kind.
    pub(super) other_kind: Option<&'a str>,
    /// Whether its changes have to be applied one at a time.
    pub(super) is_suspect: bool,
}

/// One call of a read model's functions.
#[derive(Debug, PartialEq, Eq)]
pub enum ReadModelStep {
    /// Apply these changes.
    Changes(ChangeRun),
    /// Erase the values of the person with this id.
    Erasure(String),
}

/// Consecutive changes of entities of one kind, in one partition.
#[derive(Debug, PartialEq, Eq)]
pub struct ChangeRun {
    /// The index of the kind among those of the read model.
    pub kind: usize,
    /// The partition that has the changes.
    pub partition: PartitionId,
    /// The number of partitions that the kind is spread over, if there are several and its home is not recorded. Another
    /// program may have appended a change to the wrong one, where its entity never reads it. Only the application knows a
    /// key's home then, so the caller has to leave out each change whose home belongs to another partition.
    pub partitions: Option<u32>,
    /// The changes.
    pub changes: Vec<ResolvedChange>,
    /// The name of the run's only change, if its transaction has failed before. The caller then has to send all statements
    /// for the change to the database before it goes on, and put the name in front of any error.
    pub suspect: Option<String>,
}

/// A change as a read model gets it.
#[derive(Debug, PartialEq, Eq)]
pub struct ResolvedChange {
    /// Its entity's key.
    pub key: String,
    /// Its JSON.
    pub json: Bytes,
    /// Whether it has to be decoded strictly.
    pub is_strict: bool,
    /// The index of its transaction among those that were given.
    pub transaction: usize,
}

impl ResolvedChange {
    /// Whether it is JSON at all. If not, no newer version of the application can decode it either.
    pub fn is_json(&self) -> bool {
        serde_json::from_slice::<IgnoredAny>(&self.json).is_ok()
    }
}

impl Resolved<'_> {
    /// Returns the transaction with this content. An erasure needs its data.
    pub(super) fn rewrite(self, transaction: &Transaction) -> Result<Transaction, RecordError> {
        let Self { entities, repairs, is_erasure, other_kind, is_suspect } = self;
        let mut batch = Batch::new();
        match &entities {
            Ok(entities) => push_changes(&mut batch, entities, is_suspect),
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
        if is_erasure {
            batch.push(ERASURE, transaction.data_at_hand());
        }
        // A database may pass the first two events, so they must not hide anything else.
        let has_nothing_else = repairs.is_empty() && entities.is_ok_and(|it| it.is_empty());
        let event = match other_kind {
            _ if has_nothing_else && is_erasure => RESOLVED_ERASURE.to_owned(),
            Some(kind) if has_nothing_else => event_of_kind(kind),
            _ => repairs.iter().fold(RESOLVED.to_owned(), |event, id| format!("{event} {}", id.0)),
        };
        transaction.with_content(event, &Bytes::from(batch))
    }
}

fn push_changes(batch: &mut Batch, entities: &[EntityChanges<'_>], is_suspect: bool) {
    let mut changes = Vec::new();
    for (number, entity) in (0_u32..).zip(entities) {
        let partitions = entity.partitions.unwrap_or(1);
        let strict = u8::from(entity.is_strict);
        batch.push(KEY + entity.kind as u32, format!("{partitions} {strict} {}", entity.name.key));
        changes.extend(entity.changes.iter().map(|change| (number, entity.name, change)));
    }
    changes.sort_by_key(|(.., change)| change.position);
    for (number, name, change) in changes {
        if is_suspect {
            batch.push(SUSPECT, change.place.name(name));
        }
        batch.push(number, &change.json);
    }
}

/// Takes the events of a batch. Returns the repairs that they name, each with the offset of its transaction.
pub fn repairs_of_resolved<'a>(
    events: impl IntoIterator<Item = Option<&'a str>>,
) -> Vec<(usize, TransactionId)> {
    let mut repairs = Vec::new();
    for (offset, event) in events.into_iter().enumerate() {
        let ids = event.and_then(|event| event.strip_prefix(RESOLVED)).unwrap_or_default();
        let ids = ids.split_whitespace().filter_map(|id| id.parse().ok());
        repairs.extend(ids.map(|id| (offset, TransactionId(id))));
    }
    repairs
}

/// Takes the partition, the event and the data of resolved transactions, and returns their changes and erasures in order.
///
/// # Errors
/// When a transaction is not resolved, or has changes that can't be read.
pub fn steps_of_resolved<'a>(
    transactions: impl IntoIterator<Item = (PartitionId, Option<&'a str>, Bytes)>,
) -> Result<Vec<ReadModelStep>, String> {
    let mut steps = Vec::new();
    for (transaction, (partition, event, data)) in transactions.into_iter().enumerate() {
        if !event.is_some_and(|event| event.starts_with(RESOLVED)) {
            return Err(NOT_RESOLVED.to_owned());
        }
        let mut entities: Vec<(usize, String)> = Vec::new();
        let mut suspect = None;
        for BatchRecord { header, data } in Batch::read(&data).map_err(|_| NOT_RESOLVED)? {
            let text = || String::from_utf8_lossy(&data).into_owned();
            match header {
                UNREADABLE => return Err(text()),
                ERASURE => steps.push(ReadModelStep::Erasure(text())),
                SUSPECT => suspect = Some(text()),
                KEY.. => entities.push(((header - KEY) as usize, text())),
                number => {
                    let &(kind, ref entity) = entities.get(number as usize).ok_or(NOT_RESOLVED)?;
                    let (partitions, rest) = entity.split_once(' ').ok_or(NOT_RESOLVED)?;
                    let (strict, key) = rest.split_once(' ').ok_or(NOT_RESOLVED)?;
                    let is_strict = strict == "1";
                    let change =
                        ResolvedChange { key: key.to_owned(), json: data, is_strict, transaction };
                    match (steps.last_mut(), suspect.take()) {
                        (Some(ReadModelStep::Changes(run)), None)
                            if (run.kind, run.partition) == (kind, partition)
                                && run.suspect.is_none() =>
                        {
                            run.changes.push(change);
                        }
                        (_, suspect) => steps.push(ReadModelStep::Changes(ChangeRun {
                            kind,
                            partition,
                            partitions: partitions.parse().ok().filter(|count| *count > 1),
                            changes: vec![change],
                            suspect,
                        })),
                    }
                }
            }
        }
    }
    Ok(steps)
}
