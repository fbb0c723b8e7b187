//! Tombstones, which name the transactions that were pruned from each partition's folder.
//!
//! ```text
//! PREFIX/pruned/partition-3.creation-00000000000000c5.199   the transactions up to 199 were pruned
//! ```
//!
//! Nothing fences a compaction, so it can write transactions again while a command prunes them. The command stores its
//! tombstones and then lists the objects. The compaction stores its objects and then lists the tombstones. So at least
//! one of them sees what the other has written, and removes the objects.

use std::collections::BTreeMap;

use bytes::Bytes;
use waltz_core::id::TransactionId;

use super::Archive;
use crate::{ArchiveError, LogName};

const FOLDER: &str = "pruned";

/// The last pruned transaction of each folder.
pub(crate) type Tombstones = BTreeMap<LogName, TransactionId>;

impl Archive {
    pub(crate) async fn add_tombstones(&self, tombstones: &Tombstones) -> Result<(), ArchiveError> {
        for (folder, TransactionId(last)) in tombstones {
            let [partition, creation] = folder.folders();
            let name = format!("{FOLDER}/{partition}.{creation}.{last}");
            self.put_note(&name, Bytes::from_static(b"\n")).await?;
        }
        Ok(())
    }

    pub(crate) async fn tombstones(&self) -> Result<Tombstones, ArchiveError> {
        Ok(highest(self.notes(FOLDER).await?.iter().filter_map(|name| parse(name))))
    }
}

/// Keeps the highest transaction of each folder.
pub(crate) fn highest(ids: impl Iterator<Item = (LogName, TransactionId)>) -> Tombstones {
    let mut tombstones = Tombstones::new();
    for (folder, id) in ids {
        tombstones.entry(folder).and_modify(|last| *last = id.max(*last)).or_insert(id);
    }
    tombstones
}

fn parse(name: &str) -> Option<(LogName, TransactionId)> {
    let (partition, rest) = name.split_once('.')?;
    let (creation, last) = rest.split_once('.')?;
    let last = last.parse().ok().filter(|last| *last < u64::MAX)?;
    Some((LogName::parse(partition, creation)?, TransactionId(last)))
}
