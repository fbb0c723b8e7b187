//! Takes the framing off any transaction, for all views that show one: the commands, HTTP and the console.

use std::fmt;

use bytes::Bytes;
use serde::Serialize;
use waltz_protocol::query::Query;

use crate::entities::format::{self, CHANGES, CLAIM, LAYOUT, Name, REPAIR, REPLACEMENT, SNAPSHOT};
use crate::values::batch::Batch;
use crate::values::transaction::Transaction;

/// An entity that a label `key.N` names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Owner {
    /// `None` if the transaction has the kind only in the hash of a lock, as the repairs of 0.1.5 have.
    pub kind: Option<String>,
    /// Its key.
    pub key: String,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.kind.as_deref().unwrap_or("key"), self.key)
    }
}

/// One record of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnedRecord {
    /// The record's header.
    pub header: u32,
    /// Its data, whole.
    pub data: Bytes,
    /// The entity whose change it is.
    pub owner: Option<Owner>,
    /// Whether it is the reason of a repair.
    pub is_note: bool,
}

/// What a transaction holds, without Waltz's framing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents {
    /// `None` unless the data is a batch.
    pub records: Option<Vec<OwnedRecord>>,
    /// The entities that the transaction names, including those that it only reads.
    pub entities: Vec<Owner>,
    /// A claim, layout, snapshot or repair in words.
    pub summary: Option<String>,
}

impl Contents {
    /// `likely_kind` is tried for the keys whose kind the transaction does not spell out.
    pub fn of(transaction: &Transaction, data: &Bytes, likely_kind: Option<&str>) -> Self {
        let named = named_entities(transaction, likely_kind);
        let is_repair = transaction.event() == Some(REPAIR);
        let owner_of = |header: u32| {
            let label = if is_repair { (header == REPLACEMENT).then_some(0)? } else { header };
            named.iter().find(|(its, _)| *its == label).map(|(_, owner)| owner.clone())
        };
        let records = Batch::read(data).ok().map(|records| {
            Vec::from_iter(records.into_iter().map(|record| OwnedRecord {
                header: record.header,
                data: record.data,
                owner: owner_of(record.header),
                is_note: is_repair && record.header != REPLACEMENT,
            }))
        });
        let entities = named.into_iter().map(|(_, owner)| owner).collect();
        Self { records, entities, summary: summary(transaction) }
    }
}

/// The entities in a transaction's labels, each with the header of its records, in the order of those.
pub(super) fn named_entities(
    transaction: &Transaction,
    likely_kind: Option<&str>,
) -> Vec<(u32, Owner)> {
    if format::keys(transaction).next().is_none() {
        return Vec::new();
    }
    let only = transaction.label(CHANGES);
    let tagged = transaction.tags().filter_map(|tag| Some(tag.split_once('=')?.0));
    let stated = [only, transaction.event(), transaction.label("kind"), likely_kind];
    let mut kinds = Vec::from_iter(stated.into_iter().flatten().chain(tagged));
    kinds.retain(|kind| format::may_change(kind, only));
    let mut named = Vec::from_iter(format::keys(transaction).filter_map(|(header, key)| {
        let has_lock =
            |kind: &str| transaction.matches(&Query::new().lock(Name { kind, key }.exact_lock()));
        let kind = kinds.iter().find(|kind| has_lock(kind)).map(|kind| (*kind).to_owned());
        (kind.is_some() || only.is_none()).then(|| (header, Owner { kind, key: key.to_owned() }))
    }));
    named.sort_by_key(|(header, _)| *header);
    named
}

fn summary(transaction: &Transaction) -> Option<String> {
    let label = |name| transaction.label(name).unwrap_or_default();
    Some(match transaction.event()? {
        CLAIM if transaction.label("partition").is_some() => {
            format!(
                "{}={} is placed in partition {}",
                label("kind"),
                label("of"),
                label("partition")
            )
        }
        CLAIM if label("lease") == "0" => "a writer gives up its turn at busy entities".to_owned(),
        CLAIM => "a writer asks for the next turn at busy entities".to_owned(),
        LAYOUT => format!("the layout of the entities of the kind {}", label("kind")),
        SNAPSHOT => "a snapshot of an entity's state".to_owned(),
        REPAIR => format!("a repair of transaction {}", label("replaces")),
        _ => return None,
    })
}
