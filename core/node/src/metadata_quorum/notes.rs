//! Node-local state in the journal: the list of voters, the disk generations, and the on-disk copy of the metadata.
//!
//! These are stored as coordinator changes under the keys `council`, `stamps` and `recollection`. The first includes
//! the voters' addresses, so a node finds its cluster even if its configured seed node is gone.
//!
//! Version 0.1.0 (01b2313) stored all cluster metadata in one node's journal. Newer versions copy it into the metadata
//! log as the first snapshot, and delete the local entries once that is committed. After an interruption one of the two
//! copies is complete, and the next start continues from it.

use bytes::Bytes;
use waltz_cluster::coordinator::Coordinator;
use waltz_cluster::metadata::{DiskGeneration, Name};
use waltz_io::Context;
use waltz_io::journal::EntryHead;
use waltz_protocol::cluster::MetadataCopy;
use waltz_protocol::codec::encoding;
use waltz_protocol::coordinator::Snapshot;
use waltz_replica::journal;

use super::MetadataQuorum;

/// The journal key of the disk generations.
const DISK_GENERATIONS: &str = "stamps";
/// The journal key of the on-disk copy of the metadata.
const METADATA_COPY: &str = "recollection";

/// The disk generations that a node's journal has noted. None if a later program wrote them.
pub fn noted_stamps(notes: &Coordinator) -> Option<Vec<DiskGeneration>> {
    notes
        .value(DISK_GENERATIONS)
        .map_or(Some(Vec::new()), |entry| postcard::from_bytes(&entry.value).ok())
}

/// Reads the on-disk copy of the metadata from the journal's state.
pub(crate) fn noted_metadata_copy(notes: &Coordinator) -> Option<MetadataCopy> {
    postcard::from_bytes(&notes.value(METADATA_COPY)?.value).ok()
}

impl MetadataQuorum {
    /// Replaces the stored disk generations. They are durable once all journal writes so far are.
    pub fn note_stamps(&mut self, cx: &mut Context<'_>, generations: &[DiskGeneration]) {
        let value = encoding::encoded(generations);
        self.notes.put(DISK_GENERATIONS.to_owned(), Some(value.into()));
        self.write_notes(cx);
    }

    /// Returns the on-disk copy of the metadata.
    pub fn recollection(&self) -> Option<&MetadataCopy> {
        self.metadata_copy.as_ref()
    }

    /// Replaces the on-disk copy of the metadata.
    pub fn remember(&mut self, cx: &mut Context<'_>, copy: MetadataCopy) {
        if self.config.writes {
            let value = encoding::encoded(&copy);
            self.notes.put(METADATA_COPY.to_owned(), Some(value.into()));
            self.write_notes(cx);
            self.metadata_copy = Some(copy);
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

    /// The metadata as 0.1.0 (01b2313) has left it in this node's journal.
    pub(super) fn former(&self) -> Option<Snapshot> {
        let mut snapshot = self.notes.snapshot();
        snapshot.entries.remove(&Name::Council.key());
        snapshot.entries.remove(DISK_GENERATIONS);
        snapshot.entries.remove(METADATA_COPY);
        (!snapshot.entries.is_empty()).then_some(snapshot)
    }
}
