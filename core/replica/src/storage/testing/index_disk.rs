//! The index files of the storage test harness, in memory.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use waltz_io::index::{IndexEvent, IndexJob, TableFile};

use crate::index::{IndexFiles, IndexWorker};

/// The files, and the jobs that wait. A test that runs no job has a node whose index stays in memory.
#[derive(Debug, Clone, Default)]
pub struct IndexDisk {
    pub files: MemoryFiles,
    pub jobs: VecDeque<IndexJob>,
    worker: IndexWorker,
}

impl IndexDisk {
    /// Runs the oldest job in the lane of the `nth` one.
    pub(super) fn run(&mut self, nth: usize) -> Option<IndexEvent> {
        let lane = self.jobs[nth].lane();
        let job = self.jobs.remove(self.jobs.iter().position(|job| job.lane() == lane)?)?;
        self.worker.run(job, &mut self.files)
    }

    pub(super) fn crash(&mut self) {
        (self.jobs, self.worker) = Default::default();
    }
}

#[derive(Debug, Clone, Default)]
pub struct MemoryFiles {
    pub all: BTreeMap<TableFile, Bytes>,
    pub is_full: bool,
}

impl MemoryFiles {
    pub fn flip(&mut self, file: TableFile, bit: usize) {
        let mut bytes = self.all[&file].to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        self.all.insert(file, bytes.into());
    }
}

impl IndexFiles for MemoryFiles {
    fn list(&mut self) -> Vec<TableFile> {
        self.all.keys().copied().collect()
    }

    fn read(&mut self, file: TableFile, range: Option<Range<u64>>) -> Result<Bytes, String> {
        let bytes = self.all.get(&file).ok_or("no such file")?;
        let range = range.map_or(0..bytes.len(), |range| range.start as usize..range.end as usize);
        Ok(bytes.slice_ref(bytes.get(range).ok_or("the file is too short")?))
    }

    fn write(&mut self, file: TableFile, bytes: Bytes) -> Result<(), String> {
        if self.is_full {
            return Err("the disk is full".to_owned());
        }
        self.all.insert(file, bytes);
        Ok(())
    }

    fn remove(&mut self, file: TableFile) {
        self.all.remove(&file);
    }

    fn close(&mut self) {}
}
