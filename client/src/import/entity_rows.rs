//! Recognizes rows that are meant as changes of an entity, which that entity would never read.

use std::collections::BTreeMap;

use waltz_protocol::id::PartitionId;
use waltz_protocol::locks::LockId;
use waltz_protocol::query::Query;

use super::format::{Doubt, Prepared};
use crate::connection::client::Client;
use crate::entities::format::{CHANGES, LAYOUT, may_change};
use crate::entities::layout::{RecordedLayout, newest_layouts};
use crate::reading::history::HistoryOptions;
use crate::values::error::FeedError;
use crate::values::partitioning::partition_of;

/// The kinds of entities whose layouts the log records.
#[derive(Debug)]
pub(super) struct EntityKinds(BTreeMap<String, RecordedLayout>);

impl EntityKinds {
    pub(super) async fn read(client: &Client) -> Result<Self, FeedError> {
        let query = Query::new().event(LAYOUT);
        let history =
            client.retained_history(PartitionId(0), &query, HistoryOptions::new()).await?;
        Ok(Self(newest_layouts(&history.transactions)))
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
                let layout = self.0.get(kind)?;
                if labelled.is_none() && event != Some(kind) && draft.labels.get(CHANGES).is_none() {
                    let reason = format!(
                        "it changes the lock of the {kind} entity {key:?} without saying what it is; give it the \
                         label `key.0` if it is a change, and otherwise `{CHANGES}=none`"
                    );
                    return Some(Doubt { reason, may_be_intended: false });
                }
                objection(layout, key, row.partition)?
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

fn objection(layout: &RecordedLayout, key: &str, named: PartitionId) -> Option<String> {
    let partitions = layout.partitions;
    // If the home is not recorded, it is taken to be the whole key if that holds for the example.
    let is_by_key = layout.example.as_ref().is_some_and(|(key, home)| key == home);
    let right = layout.partition_of(key).or(is_by_key.then(|| partition_of(key, partitions)));
    (named.0 >= partitions || right.is_some_and(|right| right != named)).then(|| {
        format!("it names partition {named} instead of `partition_of(home, {partitions})`")
    })
}
