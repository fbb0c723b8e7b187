//! Recollections: the record's logs as nodes remember them, should the record be lost or set back.
//!
//! Every node notes on its disk which logs there are, their names and settings, and which were deleted.
//! After the record was [restored](crate::cluster::OperatorRequest::RestoreCluster) or recovered by force, the
//! newest of these notes tells what it lacks. Until an operator has seen to the settings, nothing of the
//! logs is trimmed by itself, as the newest settings may still be unknown.

use serde::{Deserialize, Serialize};

use crate::cluster::{HoldsChange, Log, Logs, RetentionHolds};
use crate::coordinator::Revision;
use crate::id::LogId;

/// How often the record had lost something, and the revisions of its logs and of their terms. Of two, the
/// greater one is newer.
pub(crate) type MetadataCopyAge = (u32, Revision, Revision);

/// The record's logs as one node saw them last.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MetadataCopy {
    /// When that was.
    pub age: MetadataCopyAge,
    /// The logs.
    pub logs: Logs,
    /// The terms on which they are kept.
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
        let terms = HoldsChange::Recall { terms: other.terms.clone() };
        self.terms.change(&terms).expect("terms can always be recalled");
        self
    }

    /// Adds the logs that `earlier` has and that this one neither has nor knows as deleted. The record lost them,
    /// and may change in other ways before an operator gives them back.
    #[must_use]
    pub(crate) fn with_lost_logs_of(mut self, earlier: &Self) -> Self {
        self.logs.add_missing(&earlier.logs);
        self
    }

    /// Whether a record with these logs and terms has all that is remembered. The terms tell of deleted logs,
    /// too: these gave up their names.
    pub fn is_in(&self, known: &[(LogId, Log)], terms: &RetentionHolds) -> bool {
        let recorded = Self { terms: terms.clone(), ..Self::default() };
        recorded.with(self).terms == *terms
            && self.logs.iter().all(|(id, log)| {
                known.iter().any(|(other, named)| *other == id && named.name == log.name)
            })
    }

    /// Whether a log was deleted, as far as is remembered.
    pub fn is_deleted(&self, log: LogId) -> bool {
        self.logs.is_deleted(log)
    }
}
