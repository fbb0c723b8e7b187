//! The notes that a node's journal keeps beside its replicas: who keeps the record, the disk's stamps, and which
//! logs the record had.
//!
//! They are coordinator's changes in the journal, with the keys `council`, `stamps` and `recollection`. `council` has
//! the addresses of the nodes that keep the record, so a node finds the cluster even if the address that it was
//! started with is a lost node's.
//!
//! The first release kept the whole record in one node's journal. A newer program copies it into the record's log as
//! the first snapshot, and deletes it here once that is committed. If it is interrupted, one of the two is whole, and
//! the next start goes on with it. A node that is held back to an older version keeps the record here.

use bytes::Bytes;

use super::MetadataQuorum;
use crate::cluster::{DiskGeneration, MetadataCopy, Name};
use crate::codec::encoding;
use crate::coordinator::{Coordinator, Snapshot};
use crate::io::Context;
use crate::journal::{self, EntryHead};

/// Where a node's journal notes its disk's stamps.
const STAMPS: &str = "stamps";
/// Where it notes which logs the record has.
const RECOLLECTION: &str = "recollection";

/// The stamps that a node's journal has noted. None if a later program wrote them.
pub fn noted_stamps(notes: &Coordinator) -> Option<Vec<DiskGeneration>> {
    notes.value(STAMPS).map_or(Some(Vec::new()), |entry| postcard::from_bytes(&entry.value).ok())
}

/// Which logs the record had when this node saw them last, as its journal has noted.
pub(crate) fn noted_recollection(notes: &Coordinator) -> Option<MetadataCopy> {
    postcard::from_bytes(&notes.value(RECOLLECTION)?.value).ok()
}

impl MetadataQuorum {
    /// Notes these stamps instead of others. They are durable when all is that the journal was given.
    pub fn note_stamps(&mut self, cx: &mut Context<'_>, stamps: &[DiskGeneration]) {
        let value = encoding::encoded(stamps);
        self.notes.put(STAMPS.to_owned(), Some(value.into()));
        self.write_notes(cx);
    }

    /// Which logs the record had when this node saw them last.
    pub fn recollection(&self) -> Option<&MetadataCopy> {
        self.recollection.as_ref()
    }

    /// Notes which logs the record has now.
    pub fn remember(&mut self, cx: &mut Context<'_>, recollection: MetadataCopy) {
        if self.config.writes {
            let value = encoding::encoded(&recollection);
            self.notes.put(RECOLLECTION.to_owned(), Some(value.into()));
            self.write_notes(cx);
            self.recollection = Some(recollection);
        }
    }

    pub(super) fn write_notes(&mut self, cx: &mut Context<'_>) {
        for change in self.notes.take_changes() {
            let head = EntryHead::Coordinator(change);
            cx.append(journal::Entry { head, body: Bytes::new() });
        }
        // Nobody waits for it.
        self.notes.on_recorded(self.notes.revision(), &mut Vec::new());
    }

    /// The record as a former version has left it in this node's journal.
    pub(super) fn former(&self) -> Option<Snapshot> {
        let mut snapshot = self.notes.snapshot();
        snapshot.entries.remove(&Name::Council.key());
        snapshot.entries.remove(STAMPS);
        snapshot.entries.remove(RECOLLECTION);
        (!snapshot.entries.is_empty()).then_some(snapshot)
    }
}
