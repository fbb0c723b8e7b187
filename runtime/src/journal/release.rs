//! Removes the files of released segments.

use std::io;

use waltz_core::journal::segment_name;

use crate::disk::Disk;

/// A released segment whose file still exists. The release is durable, so the next recovery removes a leftover file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Released {
    segment: u32,
}

impl Released {
    pub(super) fn new(segment: u32) -> Self {
        Self { segment }
    }

    /// The file's name.
    pub(super) fn file(&self) -> String {
        segment_name(self.segment)
    }

    /// Removes the file; meant for another thread.
    ///
    /// # Errors
    /// When the disk fails. That harms nothing but the space.
    pub fn remove<D: Disk>(&self, disk: &mut D) -> io::Result<()> {
        disk.remove(&self.file())
    }
}
