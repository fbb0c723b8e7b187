//! The entry format of the metadata log, and the replay that rebuilds the coordinator's state from it.
//!
//! ```text
//!  … changes │ part 0 │ part 1 │ … │ last part │ changes …
//!              └────── a snapshot ───────────┘
//! ```
//!
//! The log starts with a snapshot, and everything before a later snapshot is trimmed. The parts of a snapshot are
//! appended together; a snapshot left incomplete by the end of its session is ignored. A new snapshot is written when
//! the changes exceed both 1 MiB and twice the size of the state.
//!
//! An entry is the data of a record without locks, with header 0 and client 0: a version byte, 1, and an `Entry` in
//! postcard encoding.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use waltz_cluster::coordinator::{Coordinator, ReplayError};
use waltz_protocol::codec::encoding;
use waltz_protocol::coordinator::{Change, Key, Revision, Snapshot, Versioned};
use waltz_protocol::id::{ClientId, Generation, Mark, PartitionId, ReqId};
use waltz_protocol::limits::Limits;
use waltz_protocol::record::{Labels, NewRecord};

/// The version of the entries' encoding.
const VERSION: u8 = 1;

/// What one record says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Entry {
    /// The coordinator's next change.
    Change(Change),
    /// A part of its whole state.
    Part {
        /// The last change in the state.
        revision: Revision,
        /// Which part this is, counted from 0.
        part: u32,
        /// How many there are.
        parts: u32,
        /// Keys that no other part has.
        entries: Vec<(Key, Versioned)>,
    },
}

/// Why a record of the log can't be read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EntryError {
    /// A later program wrote it.
    #[error("an entry of version {0}; this program reads version {VERSION}: upgrade this node")]
    Version(u8),
    /// It is no entry of its version.
    #[error("an entry that can't be decoded: {0}")]
    Malformed(String),
    /// A change is missing before it.
    #[error(transparent)]
    Order(#[from] ReplayError),
}

impl Entry {
    /// The parts that a snapshot is written in, of about so many bytes each; at least one.
    pub(super) fn parts(snapshot: Snapshot, part_bytes: usize) -> Vec<Self> {
        let Snapshot { revision, entries } = snapshot;
        let mut parts = Vec::new();
        let mut part = Vec::new();
        let mut bytes = 0;
        for (key, versioned) in entries {
            bytes += key.len() + versioned.value.len();
            part.push((key, versioned));
            if bytes >= part_bytes {
                parts.push(std::mem::take(&mut part));
                bytes = 0;
            }
        }
        if !part.is_empty() || parts.is_empty() {
            parts.push(part);
        }
        let count = parts.len() as u32;
        let numbered = (0..).zip(parts);
        numbered
            .map(|(part, entries)| Self::Part { revision, part, parts: count, entries })
            .collect()
    }

    /// As a record for the sequencer; `sequence` is another one for each.
    pub(super) fn record(&self, sequence: u64) -> Bytes {
        let data = encoding::versioned(VERSION, self);
        let client = ClientId(0);
        let generation = Generation(0);
        let partition = PartitionId::RECORD;
        let record = NewRecord {
            req_id: ReqId { client, generation, partition, sequence },
            header: 0,
            computed_at: Mark::NONE,
            locks: &[],
            labels: Labels::NONE,
            data: &data,
        };
        let mut bytes = BytesMut::new();
        let limits = Limits { record: u32::MAX, ..Limits::default() };
        record.encode(&limits, &mut bytes).expect("the coordinator's limits are far below");
        bytes.freeze()
    }

    fn decode(data: &[u8]) -> Result<Self, EntryError> {
        match data.split_first() {
            Some((&VERSION, body)) => {
                postcard::from_bytes(body).map_err(|error| EntryError::Malformed(error.to_string()))
            }
            Some((&version, _)) => Err(EntryError::Version(version)),
            None => Err(EntryError::Malformed("it is empty".to_owned())),
        }
    }
}

/// What a record of the log says of the coordinator's keys, for tools and tests.
///
/// # Errors
/// When it says nothing that this program understands.
pub fn changes_in(record: &[u8]) -> Result<Vec<Change>, EntryError> {
    Ok(match Entry::decode(record)? {
        Entry::Change(change) => vec![change],
        Entry::Part { entries, .. } => {
            let change = |(key, Versioned { revision, value, lease })| Change {
                revision,
                key,
                value: Some((value, lease)),
            };
            entries.into_iter().map(change).collect()
        }
    })
}

/// The coordinator's state, while the log is read.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Fold {
    state: Option<Coordinator>,
    /// A snapshot of which more parts have to come, and how many came.
    unfinished: Option<(Snapshot, u32)>,
}

impl Fold {
    /// Takes in the next record's data.
    ///
    /// # Errors
    /// When it says nothing, or does not follow from what came before.
    pub(super) fn take(&mut self, data: &[u8]) -> Result<(), EntryError> {
        match Entry::decode(data)? {
            Entry::Change(change) => {
                self.unfinished = None;
                // Before the first whole snapshot there is no state to change.
                if let Some(state) = &mut self.state {
                    state.replay(&change)?;
                }
            }
            Entry::Part { revision, part, parts, entries } => {
                let begun = match part {
                    0 => Some((Snapshot { revision, entries: BTreeMap::new() }, 0)),
                    _ => self.unfinished.take(),
                };
                // The rest of one whose beginning is not here says nothing.
                let Some((mut snapshot, _)) = begun.filter(|(_, came)| *came == part) else {
                    return Ok(());
                };
                snapshot.entries.extend(entries);
                match part + 1 < parts {
                    true => self.unfinished = Some((snapshot, part + 1)),
                    false => self.state = Some(Coordinator::restored(snapshot)),
                }
            }
        }
        Ok(())
    }

    /// What all records said together; none if there is no whole snapshot among them.
    pub(super) fn finish(self) -> Option<Coordinator> {
        self.state
    }
}
