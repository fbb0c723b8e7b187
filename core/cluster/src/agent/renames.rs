//! Repeats the renames that an unsafe recovery of the cluster metadata has lost, and that this node's disk knows.
//!
//! Without them a name would lead to the wrong log. The recovery records which revision of the logs survived
//! ([`Survived`]). A node whose on-disk copy has a later revision renames the logs, and then advances that key, so that
//! no other node repeats the renames later. A log whose settings an operator has confirmed keeps its name.

use waltz_protocol::cluster::{MetadataCopy, Rename, placeholder};

use super::Agent;
use crate::metadata::{Directory, Edit, MetadataEntry, Survived};

impl Agent {
    /// Returns whether renames are pending. Until they are recorded, the node must keep `known` on its disk.
    pub fn repeat_lost_renames(&mut self, known: &MetadataCopy) -> bool {
        let directory = self.directory();
        let own = Survived { fork: known.terms.metadata_fork(), revision: known.age.1 };
        let is_behind =
            |survived: &Survived| survived.fork == own.fork && survived.revision < own.revision;
        if !self.is_synced() || !directory.entries.survived.get(&()).is_some_and(is_behind) {
            return false;
        }
        let renames = lost_renames(directory, known);
        let mut renamed = directory.logs().clone();
        renamed.rename_all(&renames);
        let is_pending = renamed != *directory.logs();
        let edit = if is_pending {
            Edit::RepeatRenames(renames)
        } else {
            Edit::Restore(MetadataEntry::Survived(own))
        };
        // If the queue is full, the next change of the metadata brings another attempt.
        let is_queued = self.edits.has(&edit) || self.edit(edit, None).is_ok();
        is_pending || !is_queued
    }
}

fn lost_renames(directory: &Directory, known: &MetadataCopy) -> Vec<Rename> {
    let is_unconfirmed = |log| directory.terms().of(log).is_some_and(|holds| holds.is_unconfirmed);
    let outdated = directory.logs().iter().filter(|(id, log)| {
        is_unconfirmed(*id) && (log.is_staging() || known.terms.has_released_name(*id, &log.name))
    });
    let renames = outdated.filter_map(|(id, log)| {
        let to = match known.logs.get(id) {
            Some(newer) => newer.name.clone(),
            // A deleted log makes way for the log that has its name now. The recovery command deletes it again.
            None => known.logs.find(&log.name).map(|_| placeholder(id))?,
        };
        (to != log.name).then(|| Rename { log: id, from: log.name.clone(), to })
    });
    renames.collect()
}
