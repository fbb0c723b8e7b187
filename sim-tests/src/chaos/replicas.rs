//! Destroys, damages or rolls back whole replicas, always leaving a majority of each replica set.

use std::io::ErrorKind;

use waltz_core::id::PartitionId;
use waltz_core::journal::{BLOCK_BYTES, segment_name};
use waltz_runtime_sim::Crash;

use super::Injector;
use crate::cluster::address;
use crate::copies::SECTOR_BYTES;

/// What is lost of a journal at once.
const SMEARED_BYTES: u32 = 16 << 10;
/// The share of a segment that its seals take, after its header.
const SEALS_SHARE: u32 = 8;

impl Injector {
    /// A disk is lost. Its node comes back with an empty one, and counts no more.
    pub(super) fn wipe(&mut self) {
        let Some(index) = self.spare_node() else { return };
        self.note(&[&address(index)], format_args!("its disk is lost"));
        self.cluster.replace_disk(index);
    }

    /// A node never comes back; others have to do its work. A node is left to serve.
    pub(super) fn bury(&mut self) {
        let Some(index) = self.spare_node().filter(|index| self.operator.can_serve_without(*index))
        else {
            return;
        };
        self.note(&[&address(index)], format_args!("it and its disk are lost"));
        self.cluster.bury(index);
    }

    /// A node comes back and can't read part of its journal, which more was written after: neither
    /// the entries nor the seals that would name them.
    pub(super) fn smear(&mut self) {
        let Some(index) = self.spare_node() else { return };
        let (host, Some(disk)) = (address(index), self.cluster.disk(index)) else { return };
        let Some(place) = self.cluster.old_place(index, SMEARED_BYTES.into()) else { return };
        let file = segment_name(place.segment);
        let offset = place.offset;
        self.note(&[&host], format_args!("{SMEARED_BYTES} bytes at {offset} of {file} are lost"));
        self.cluster.suspect(disk);
        self.cluster.crash(index, Crash::Power);
        let seals = BLOCK_BYTES..BLOCK_BYTES + self.operator.plan.segment_bytes / SEALS_SHARE;
        let first = offset - offset % SECTOR_BYTES;
        let batches = first..first + SMEARED_BYTES;
        let sectors = seals.step_by(SECTOR_BYTES as usize);
        for sector in sectors.chain(batches.step_by(SECTOR_BYTES as usize)) {
            match self.world.disks().misdirect(&host, &file, 0, sector.into()) {
                // A short segment ends sooner.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof && sector > first => {}
                lost => lost.expect("the segment has the place"),
            }
        }
        self.cluster.boot(index);
    }

    /// Restarts a node with its disk rolled back to before its last start. Voters are exempt: the cluster metadata is
    /// what detects rolled-back disks, and must not lose voters to this fault.
    pub(super) async fn set_back(&mut self) {
        let operator = self.operator.clone();
        let cluster = self.cluster.clone();
        let keeps_record = |index| {
            let record = operator.committed(PartitionId::RECORD);
            cluster.disk(index).is_none_or(|disk| record.is_none_or(|set| set.contains(disk)))
        };
        let is_spare = |index| {
            (operator.plan.outside || !keeps_record(index)) && operator.can_do_without(index)
        };
        let Some(index) = Some(self.index()).filter(|index| is_spare(*index)) else { return };
        let Some(copy) = self.cluster.copy_disk(index) else { return };
        self.wait(500, 4_000).await;
        if self.cluster.disk(index) == Some(copy.disk) && is_spare(index) {
            self.note(&[&address(index)], format_args!("its disk is set back"));
            self.cluster.set_back(index, copy);
        }
    }

    /// A node whose disk the cluster can do without.
    fn spare_node(&mut self) -> Option<u32> {
        let index = self.index();
        self.operator.can_do_without(index).then_some(index)
    }
}
