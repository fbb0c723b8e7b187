//! The stored form of a [`Queue`](super::queue::Queue).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::time::WallTime;

use super::backlog::{Entry, Failure};
use super::claims::Claims;
use super::definitions::{Definition, Definitions, Selection};
use super::format::{self, CheckpointHead, KeyHash, MemberId, Sent};
use super::roster::{Priority, Roster};
use crate::values::planted::ClientBug;

#[derive(Debug, PartialEq, Eq, Default)]
pub(super) struct Checkpoint {
    pub(super) base: Base,
    pub(super) extension: Extension,
}

/// The part that version 0.1.2 reads and writes.
#[derive(Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Base {
    pub(super) original: Selection,
    pub(super) mark: Mark,
    pub(super) scanned: Mark,
    pub(super) roster: Roster,
    pub(super) jobs: Vec<(TransactionId, Entry)>,
    pub(super) failures: BTreeMap<TransactionId, Failure>,
    pub(super) finished_ahead: BTreeSet<TransactionId>,
    pub(super) pending: Vec<((WallTime, TransactionId), KeyHash)>,
    pub(super) outbox: BTreeMap<PartitionId, BTreeSet<TransactionId>>,
    pub(super) inbox: BTreeMap<PartitionId, Sent>,
}

/// In format 1 it has only claims, which may be lost.
#[derive(Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Extension {
    pub(super) claims: Claims,
    pub(super) original_version: u32,
    pub(super) changes: Vec<(Mark, Definition)>,
    pub(super) priorities: BTreeMap<MemberId, Priority>,
    pub(super) late_inbox: BTreeMap<(PartitionId, KeyHash), Sent>,
}

impl Checkpoint {
    /// The state of a new worker. Its jobs are the events after `scanned`, and the timers and messages after `mark`.
    pub(super) fn empty(definitions: Definitions, mark: Mark, scanned: Mark) -> Self {
        let Definitions { original: Definition { selection, version }, changes } = definitions;
        Self {
            base: Base { original: selection, mark, scanned, ..Base::default() },
            extension: Extension { original_version: version, changes, ..Extension::default() },
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        format::encode(!self.extension.changes.is_empty(), &self.base, &self.extension)
    }

    pub(super) fn decode(data: &[u8]) -> Result<Self, String> {
        format::decode(data).map(|(base, extension)| Self { base, extension })
    }

    /// Returns the checkpoint's head, still without parts.
    pub(super) fn head(&self, partitions: u32, planted: Planted) -> CheckpointHead {
        let Base { jobs, pending, outbox, mark, scanned, .. } = &self.base;
        let ids = jobs.iter().map(|(id, _)| id).chain(pending.iter().map(|((_, id), _)| id));
        let oldest = ids.chain(outbox.values().filter_map(BTreeSet::first)).min();
        let oldest = oldest.filter(|_| !planted.has(ClientBug::TrimUnfinishedJobs));
        let hold = oldest.map_or(*mark, |id| Mark::before(*id)).min(*scanned);
        CheckpointHead { parts: Vec::new(), scanned: *scanned, hold, partitions }
    }
}
