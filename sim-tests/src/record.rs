//! Checks that all coordinators agree on the cluster metadata: the change at a revision never differs. Metadata that
//! was recovered by force counts as a new history.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use waltz_core::cluster::{MetadataEntry, Name};
use waltz_core::coordinator::{Coordinator, Key, Revision, Versioned};
use waltz_core::id::CreationId;

/// Changes by the log and the revision that they were recorded at.
type Changes = BTreeMap<(CreationId, Revision), (Key, Versioned)>;

/// What any coordinator has recorded; clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecordHistory {
    changes: Arc<Mutex<Changes>>,
}

impl RecordHistory {
    /// Takes in what a coordinator has recorded after a revision. Before there is a cluster, nothing that it
    /// says has to last.
    ///
    /// # Panics
    /// When something else was recorded in its place.
    pub(crate) fn take(&self, coordinator: &Coordinator, after: Revision) {
        let cluster = coordinator.value(&Name::Cluster.key());
        if cluster.is_none_or(|cluster| cluster.revision > coordinator.recorded()) {
            return;
        }
        let log = log_of(coordinator);
        let mut changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        for (key, entry) in coordinator.recorded_since(after) {
            let change = (key.clone(), entry.clone());
            let before = changes.entry((log, entry.revision)).or_insert_with(|| change.clone());
            let revision = entry.revision.0;
            assert_eq!(*before, change, "change {revision} of the cluster metadata was rewritten");
        }
    }
}

/// The log that stores the cluster metadata, if the coordinator is embedded.
fn log_of(coordinator: &Coordinator) -> CreationId {
    let value = coordinator.value(&Name::Council.key());
    match value.and_then(|entry| MetadataEntry::decode(Name::Council, &entry.value).ok()) {
        Some(MetadataEntry::Council(voters)) => voters.log.forked(voters.version.fork()),
        _ => CreationId(0),
    }
}
