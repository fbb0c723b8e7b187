//! Decides which tombstone znodes can be removed: those of the partitions of deleted logs.
//!
//! Other deleted keys keep their znodes, because a recreated znode restarts at version 0 and a delayed write could hit
//! it. Log numbers are never reused, so nothing depends on the keys of a deleted log's partitions.

use waltz_core::cluster::{Logs, MetadataEntry, Name};

use super::view::{Current, View};

/// Tells the keys whose znodes may go.
pub(super) struct Remains(Logs);

impl Remains {
    /// By the logs that the view knows to be deleted.
    pub(super) fn of(view: &View) -> Self {
        let key = Name::Logs.key();
        let (entry, asked_at) = view.entry(&key);
        if let Current::Is(Some(logs)) = view.current(&key, entry, asked_at)
            && let Ok(MetadataEntry::Logs(logs)) = MetadataEntry::decode(Name::Logs, &logs.value)
        {
            return Self(logs);
        }
        Self(Logs::default())
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        Name::parse(key).and_then(Name::partition).is_some_and(|one| self.0.is_deleted(one.log()))
    }
}
