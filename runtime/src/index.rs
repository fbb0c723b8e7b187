//! Runs the jobs of the stored index on the files in a journal's directory.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use waltz_core::index::jobs::{IndexEvent, IndexFiles, IndexJob, IndexWorker};
use waltz_core::index::{LONGEST_FILE, TableFile};

use crate::disk::Disk;

const OPEN_FILES: usize = 8;
/// The file number under which a root is written until it is durable.
const UNFINISHED_ROOT: u32 = u32::MAX;

/// Runs index jobs on one thread.
pub struct IndexRunner<D: Disk> {
    worker: IndexWorker,
    files: Files<D>,
}

impl<D: Disk> IndexRunner<D> {
    /// Once `is_stopping` is set, writes fail, so that a long merge does not delay a shutdown.
    pub fn new(disk: D, is_stopping: Arc<AtomicBool>) -> Self {
        Self {
            worker: IndexWorker::default(),
            files: Files { disk, open: Vec::new(), is_stopping },
        }
    }

    /// Blocks until the job is done, and returns its answer if it has one.
    pub fn run(&mut self, job: IndexJob) -> Option<IndexEvent> {
        self.worker.run(job, &mut self.files)
    }
}

struct Files<D: Disk> {
    disk: D,
    /// With their lengths; the most recently used is last.
    open: Vec<(TableFile, (D::File, u64))>,
    is_stopping: Arc<AtomicBool>,
}

impl<D: Disk> Files<D> {
    fn read_file(&mut self, name: TableFile, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let (file, length) = match self.open.iter().position(|(open, _)| *open == name) {
            Some(index) => self.open.remove(index).1,
            None => self.disk.open(&name.to_string())?,
        };
        let Range { start, end } = range.clone().unwrap_or(0..length);
        if end > length.min(LONGEST_FILE) {
            return Err(io::Error::other(format!("it has the wrong length, {length} bytes")));
        }
        let bytes = self.disk.read_at(&file, start, (end - start) as usize)?;
        if range.is_some() {
            self.open.drain(..self.open.len().saturating_sub(OPEN_FILES - 1));
            self.open.push((name, (file, length)));
        }
        Ok(bytes)
    }

    fn write_file(&mut self, name: TableFile, bytes: Bytes) -> io::Result<()> {
        if self.is_stopping.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        if self.disk.is_nearly_full() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let written =
            name.root_of().map_or(name, |table| TableFile { table, number: UNFINISHED_ROOT });
        let file = self.disk.create_zeroed(&written.to_string(), bytes.len() as u64)?;
        self.disk.write_at(&file, 0, &[bytes])?;
        self.disk.sync(&file)?;
        if written != name {
            self.disk.rename(&written.to_string(), &name.to_string())?;
        }
        Ok(())
    }
}

impl<D: Disk> IndexFiles for Files<D> {
    fn list(&mut self) -> Vec<TableFile> {
        self.disk
            .list()
            .unwrap_or_default()
            .iter()
            .filter_map(|name| TableFile::parse(name))
            .collect()
    }

    fn read(&mut self, file: TableFile, range: Option<Range<u64>>) -> Result<Bytes, String> {
        self.read_file(file, range).map_err(|error| error.to_string())
    }

    fn write(&mut self, file: TableFile, bytes: Bytes) -> Result<(), String> {
        self.write_file(file, bytes).map_err(|error| error.to_string())
    }

    fn remove(&mut self, file: TableFile) {
        // The next start tries again.
        let _ = self.disk.remove(&file.to_string());
    }

    fn close(&mut self) {
        self.open.clear();
    }
}
