//! Recognizes rows that are meant as changes of an entity, which that entity would never read.

use std::collections::BTreeMap;

use waltz_protocol::id::PartitionId;
use waltz_protocol::locks::LockId;
use waltz_protocol::query::Query;

use super::format::{Doubt, Prepared};
use crate::connection::client::Client;
use crate::entities::format::{CHANGES, LAYOUT, Layout, may_change};
use crate::reading::history::HistoryOptions;
use crate::values::error::FeedError;
use crate::values::partitioning::partition_of;

#[derive(Debug)]
struct Placement {
    partitions: u32,
    /// Whether the layout's example key is its own home. Only the application knows any other `home` function.
    is_by_key: bool,
}

/// The kinds of entities whose layouts the log records.
#[derive(Debug)]
pub(super) struct EntityKinds(BTreeMap<String, Placement>);

impl EntityKinds {
    pub(super) async fn read(client: &Client) -> Result<Self, FeedError> {
        let query = Query::new().event(LAYOUT);
        let history =
            client.retained_history(PartitionId(0), &query, HistoryOptions::new()).await?;
        let kinds = history.transactions.iter().filter_map(|record| {
            let Layout { partitions, example } =
                Layout::read(record).filter(|it| it.partitions > 0)?;
            let is_by_key = example.is_some_and(|(key, home)| key == home);
            Some((record.label("kind")?.to_owned(), Placement { partitions, is_by_key }))
        });
        Ok(Self(kinds.collect()))
    }

    /// Explains why the row's entity would not find it. Locks are hashes, so the entity's key is taken from the label
    /// `key.0`, or else from the row's own key.
    pub(super) fn doubt(&self, row: &Prepared) -> Option<Doubt> {
        let draft = &row.request.draft;
        let event = draft.labels.event();
        let labelled = draft.labels.get("key.0");
        let key = labelled.unwrap_or(&row.key);
        let has_lock = |lock| draft.locks.iter().any(|(_, own)| *own == lock);
        // The import has added two locks.
        let has_no_locks = draft.locks.len() == 2;
        let kinds = self.0.keys().map(String::as_str).chain(labelled.and(event));
        kinds.filter(|kind| may_change(kind, draft.labels.get(CHANGES))).find_map(|kind| {
            let reason = if has_lock(LockId::keyed(kind, key.as_bytes())) {
                self.0.get(kind)?.objection(key, row.partition)?
            } else if key.parse().is_ok_and(|number| has_lock(LockId::new(kind, number))) {
                format!("its lock has the number {key}, and the keys of entities are texts")
            } else if event == Some(kind) && has_no_locks {
                "it lacks the entity's lock".to_owned()
            } else {
                return None;
            };
            let reason = format!("the {kind} entity {key:?} would never read it, because {reason}");
            // A row that is meant only for a database may use the same name for its lock.
            Some(Doubt { reason, may_be_intended: event != Some(kind) && labelled.is_none() })
        })
    }
}

impl Placement {
    fn objection(&self, key: &str, PartitionId(named): PartitionId) -> Option<String> {
        let partitions = self.partitions;
        let PartitionId(home) = partition_of(key, self.partitions);
        (named >= partitions || self.is_by_key && named != home).then(|| {
            format!("it names partition {named} instead of `partition_of(home, {partitions})`")
        })
    }
}
