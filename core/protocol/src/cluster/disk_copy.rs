//! Each node's on-disk copy of the metadata about logs, for use if the cluster metadata is lost or rolled back.
//!
//! The copy lists the logs with their names, settings and retention holds, and the deleted logs. After the metadata is
//! [restored](crate::cluster::OperatorRequest::RestoreCluster) or recovered by force, the newest copy supplies what is
//! missing. Even that copy may be outdated, so automatic trimming is suspended until an operator confirms the settings.

use serde::{Deserialize, Serialize};

use crate::cluster::{HoldsChange, Log, Logs, RetentionHolds};
use crate::coordinator::Revision;
use crate::id::LogId;

/// The number of metadata losses, then the revisions of the logs and of the retention holds. Greater is newer.
pub type MetadataCopyAge = (u32, Revision, Revision);

/// A node's on-disk copy of the metadata about logs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MetadataCopy {
    /// When that was.
    pub age: MetadataCopyAge,
    /// The logs.
    pub logs: Logs,
    /// The retention holds.
    pub terms: RetentionHolds,
}

impl MetadataCopy {
    /// What several nodes remember together. Where they contradict each other, the newest is right.
    pub fn of_all(mut known: Vec<Self>) -> Self {
        known.sort_by_key(|known| std::cmp::Reverse(known.age));
        let mut known = known.into_iter();
        let newest = known.next().unwrap_or_default();
        known.fold(newest, |all, older| all.with(&older))
    }

    /// With what an older one, or another node's, has and this one lacks.
    #[must_use]
    pub fn with(mut self, other: &Self) -> Self {
        self.logs.recall(&other.logs);
        let change = HoldsChange::Merge { holds: other.terms.clone() };
        self.terms.change(&change).expect("merging retention holds never fails");
        self
    }

    /// Adds the logs that `earlier` has and that this one neither has nor knows as deleted. The metadata lost them, and
    /// may change in other ways before an operator gives them back.
    #[must_use]
    #[doc(hidden)]
    pub fn with_lost_logs_of(mut self, earlier: &Self) -> Self {
        self.logs.add_missing(&earlier.logs);
        self
    }

    /// Whether metadata with these logs and holds contains everything in this copy. The holds also cover deleted logs,
    /// whose names they list as released.
    pub fn is_in(&self, known: &[(LogId, Log)], holds: &RetentionHolds) -> bool {
        let recorded = Self { terms: holds.clone(), ..Self::default() };
        recorded.with(self).terms == *holds
            && self.logs.iter().all(|(id, log)| {
                known.iter().any(|(other, named)| *other == id && named.name == log.name)
            })
    }

    /// Whether a log was deleted, as far as is remembered.
    pub fn is_deleted(&self, log: LogId) -> bool {
        self.logs.is_deleted(log)
    }
}
