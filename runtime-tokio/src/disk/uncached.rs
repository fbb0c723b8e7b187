//! Keeps large writes from filling the page cache, with `RWF_DONTCACHE` where it is supported.
//!
//! The newest records are in memory anyway, so the journal's pages are rarely read. Freeing them right after writeback
//! lets the next write reuse them, and avoids evicting the pages of other programs.

use std::fs::File;
use std::io::IoSlice;

use rustix::io::{Errno, pwritev};

use crate::platform::write_uncached;

/// Writes that are as long leave nothing in the cache. Shorter ones gain nothing by it.
const LONG_BYTES: usize = 256 << 10;

/// Whether the system can do that, as far as it was tried.
#[derive(Debug, Clone, Default)]
pub(super) struct Uncached {
    is_refused: bool,
}

impl Uncached {
    /// Writes at an offset, as a part of a write of so many bytes; returns how many were written.
    pub(super) fn write(
        &mut self,
        file: &File,
        slices: &[IoSlice<'_>],
        at: u64,
        whole_bytes: usize,
    ) -> Result<usize, Errno> {
        if whole_bytes >= LONG_BYTES && !self.is_refused {
            match write_uncached(file, slices, at) {
                // The kernel or the file system does not know the flag.
                Err(Errno::OPNOTSUPP | Errno::INVAL | Errno::NOSYS) => self.is_refused = true,
                written => return written,
            }
        }
        pwritev(file, slices, at)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use waltz_runtime::disk::{Disk as _, ReadDisk as _};

    use crate::disk::FileDisk;

    /// A file system in memory does not know the flag.
    #[test]
    fn long_writes_are_whole_whether_the_file_system_knows_them_or_not() {
        let usual = std::env::temp_dir();
        let memory = std::path::PathBuf::from("/dev/shm");
        for place in [usual, memory].iter().filter(|place| place.exists()) {
            let directory = tempfile::tempdir_in(place).expect("there is room");
            let mut disk = FileDisk::open(directory.path()).expect("nobody else has it");
            let file = disk.create_zeroed("file", 4 << 20).expect("there is room");
            let slices: Vec<_> = (0..2000_u32).map(|n| Bytes::from(vec![n as u8; 999])).collect();
            for at in [4096, 2 << 20] {
                disk.write_at(&file, at, &slices).expect("there is room");
                disk.sync(&file).expect("the disk works");
                let written = disk.read_at(&file, at, 2000 * 999).expect("it was written");
                assert!(written == slices.concat(), "in {}", place.display());
            }
        }
    }
}
