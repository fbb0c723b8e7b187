//! The stored form of a [`Queue`](super::Queue).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::time::WallTime;

use super::backlog::{Entry, Failure, OtherKeys};
use super::claims::Claims;
use super::definitions::{Definition, Definitions, Selection};
use super::format::{self, CheckpointHead, Format, KeyHash, MemberId, Sent};
use super::reason;
use super::roster::{Priority, Roster};
use crate::planted::WorkerBug;

#[derive(Debug, PartialEq, Eq, Default)]
pub struct Checkpoint {
    pub base: Base,
    pub extension: Extension,
    /// Only format 3 has it, between the two parts.
    pub exact_keys_after: Option<Mark>,
    /// The optional third part, which 0.3 added. Older releases ignore it, and order each job by one key.
    pub other_keys: OtherKeys,
}

/// The first part of a checkpoint. Release 0.1.2 wrote only this part.
#[derive(Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Base {
    pub original: Selection,
    pub mark: Mark,
    pub scanned: Mark,
    pub roster: Roster,
    pub jobs: Vec<(TransactionId, Entry)>,
    pub failures: BTreeMap<TransactionId, Failure>,
    pub finished_ahead: BTreeSet<TransactionId>,
    pub pending: Vec<((WallTime, TransactionId), KeyHash)>,
    pub outbox: BTreeMap<PartitionId, BTreeSet<TransactionId>>,
    pub inbox: BTreeMap<PartitionId, Sent>,
}

/// The optional second part, which 0.1.3 added. In format 1 it has only claims.
#[derive(Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Extension {
    pub claims: Claims,
    pub original_version: u32,
    pub changes: Vec<(Mark, Definition)>,
    pub priorities: BTreeMap<MemberId, Priority>,
    pub late_inbox: BTreeMap<(PartitionId, KeyHash), Sent>,
}

impl Checkpoint {
    /// The state of a new worker. Its jobs are the events after `scanned`, and the timers and messages after `mark`.
    pub fn empty(definitions: Definitions, mark: Mark, scanned: Mark) -> Self {
        let Definitions { original: Definition { selection, version }, changes, exact_keys_after } =
            definitions;
        Self {
            base: Base { original: selection, mark, scanned, ..Base::default() },
            extension: Extension { original_version: version, changes, ..Extension::default() },
            exact_keys_after,
            other_keys: OtherKeys::new(),
        }
    }

    pub fn encode(&self) -> Bytes {
        let Self { base, extension, exact_keys_after, other_keys } = self;
        let encoded = match exact_keys_after {
            Some(mark) => format::encode(Format::ExactKeys, &(base, mark), extension),
            None if extension.changes.is_empty() => {
                return format::encode(Format::First, base, extension);
            }
            None => format::encode(Format::Definitions, base, extension),
        };
        if other_keys.is_empty() || *extension == Extension::default() {
            return encoded;
        }
        postcard::to_extend(other_keys, Vec::from(encoded)).expect("a map can be encoded").into()
    }

    pub fn decode(data: &[u8]) -> Result<Self, String> {
        let (base, exact_keys_after, extension, rest) = match data.first() {
            Some(format) if *format == Format::ExactKeys as u8 => {
                let ((base, mark), extension, rest) = format::decode_start(data)?;
                (base, Some(mark), extension, rest)
            }
            _ => format::decode_start(data).map(|(base, it, rest)| (base, None, it, rest))?,
        };
        let (other_keys, _) = format::take_optional(rest)?;
        Ok(Self { base, extension, exact_keys_after, other_keys })
    }

    /// Leaves out the applications' errors that releases up to 0.1.5 have stored.
    #[must_use]
    pub(crate) fn without_error_texts(mut self) -> Self {
        self.base.failures.values_mut().for_each(|it| reason::remove_text(&mut it.error));
        self
    }

    /// Returns the checkpoint's head, still without parts.
    pub fn head(&self, partitions: u32, planted: Planted) -> CheckpointHead {
        let Base { jobs, pending, outbox, mark, scanned, .. } = &self.base;
        let ids = jobs.iter().map(|(id, _)| id).chain(pending.iter().map(|((_, id), _)| id));
        let oldest = ids.chain(outbox.values().filter_map(BTreeSet::first)).min();
        let oldest = oldest.filter(|_| !planted.has(WorkerBug::TrimUnfinishedJobs));
        // Retention has to keep each job that the checkpoint refers to, and all events that it has not scanned.
        let hold = oldest.map_or(*mark, |id| Mark::before(*id)).min(*scanned);
        CheckpointHead { parts: Vec::new(), scanned: *scanned, hold, partitions }
    }
}
