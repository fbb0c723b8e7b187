//! Implements `Disk` for one directory on a real file system.
//!
//! A lock on the file `lock` gives one process exclusive use of the directory. The operating system releases the lock
//! however the process exits.
//!
//! Writes go through the page cache, and large writes don't stay in it. `O_DIRECT` and `io_uring` are no faster:
//! `docs/performance.md` has the figures.

mod descriptor;
mod entries;
mod read_only;
mod reserver;
mod uncached;

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, IoSlice};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use descriptor::with_descriptor;
use entries::{Entries, create_directory};
pub use read_only::ReadOnlyDisk;
use reserver::Reserver;
use rustix::buffer::spare_capacity;
use rustix::fs::{StatVfs, statvfs};
use rustix::io::Errno;
use thiserror::Error;
use uncached::Uncached;
use waltz_runtime::disk::{Disk, FileAttributes, ReadDisk};

const LOCK: &str = "lock";
/// What a file is called until it is durable as a whole.
const UNFINISHED: &str = ".unfinished";
/// The most slices the operating system takes in one write (`IOV_MAX`).
const SLICES_PER_WRITE: usize = 1024;

/// Why a directory can't be used.
#[derive(Debug, Error)]
pub enum DiskError {
    /// Another process has it.
    #[error("directory {} is in use by another process: stop that one or choose another directory", .0.display())]
    Locked(PathBuf),
    /// The operating system refuses.
    #[error("directory {}: {action} failed: {source}", .directory.display())]
    Io {
        /// Which directory.
        directory: PathBuf,
        /// What was tried.
        action: &'static str,
        /// What the system says.
        source: io::Error,
    },
}

/// The files of a directory. Clones share the lock, which lasts as long as any of them; each may
/// be used by a thread of its own.
#[derive(Debug, Clone)]
pub struct FileDisk {
    directory: Arc<Directory>,
    uncached: Uncached,
    reserver: Reserver,
    /// It is nearly full while its file system has less room, in bytes.
    least_free: u64,
}

#[derive(Debug)]
struct Directory {
    entries: Entries,
    /// Holds the lock while it is open.
    _lock: File,
    /// Whether the file system counts the links of a file. Some FUSE and network file systems always report zero.
    counts_links: bool,
}

impl FileDisk {
    /// Opens a directory for this process alone, and creates it if need be.
    ///
    /// # Errors
    /// When another process has it, or the operating system refuses.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, DiskError> {
        let path = path.into();
        let failed = |action| {
            let directory = path.clone();
            move |source| DiskError::Io { directory, action, source }
        };
        create_directory(&path).map_err(failed("creating it"))?;
        let entries = Entries::open(&path).map_err(failed("opening it"))?;
        let lock = File::options().create(true).truncate(false).write(true).open(path.join(LOCK));
        let lock = lock.map_err(failed("opening its lock file"))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(DiskError::Locked(path)),
            Err(TryLockError::Error(source)) => return Err(failed("locking it")(source)),
        }
        remove_unfinished(&entries).map_err(failed("removing unfinished files"))?;
        let counts_links = lock.metadata().is_ok_and(|lock| lock.nlink() > 0);
        let directory = Arc::new(Directory { entries, _lock: lock, counts_links });
        let (uncached, reserver) = Default::default();
        Ok(Self { directory, uncached, reserver, least_free: 0 })
    }

    /// The same, which [is nearly full](Disk::is_nearly_full) while its file system has less room than this.
    #[must_use]
    pub fn keeping_free(self, bytes: u64) -> Self {
        Self { least_free: bytes, ..self }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        self.directory.entries.path()
    }
}

impl ReadDisk for FileDisk {
    type File = File;

    fn list(&mut self) -> io::Result<Vec<String>> {
        with_descriptor(|| list_files(self.path()))
    }

    fn open(&mut self, name: &str) -> io::Result<(File, u64)> {
        let entries = &self.directory.entries;
        entries.assert_settled(name);
        let path = entries.at(name);
        let file = with_descriptor(|| File::options().read(true).write(true).open(&path))?;
        let length = file.metadata()?.len();
        Ok((file, length))
    }

    fn read_at(&mut self, file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
        read_exactly(Vec::new(), file, offset, length)
    }

    fn read_over(
        &mut self,
        memory: Vec<u8>,
        file: &File,
        offset: u64,
        length: usize,
    ) -> io::Result<Bytes> {
        read_exactly(memory, file, offset, length)
    }
}

impl Disk for FileDisk {
    fn is_nearly_full(&self) -> bool {
        let is_short = |it: StatVfs| it.f_bavail.saturating_mul(it.f_frsize) < self.least_free;
        self.least_free > 0 && statvfs(self.path()).is_ok_and(is_short)
    }

    fn create_zeroed(&mut self, name: &str, length: u64) -> io::Result<File> {
        let entries = &self.directory.entries;
        let unfinished = format!("{name}{UNFINISHED}");
        let created = entries.create(&unfinished).and_then(|file| {
            self.reserver.reserve(&file, length)?;
            entries.rename(&unfinished, name)?;
            Ok(file)
        });
        let file = created.inspect_err(|_| {
            // A full disk gets its space back at once; the next start would see to it too.
            let _ = entries.remove(&unfinished);
        })?;
        entries.settle()?;
        entries.assert_settled(name);
        Ok(file)
    }

    fn check_in_place(
        &mut self,
        name: &str,
        open: Option<&File>,
    ) -> io::Result<Option<FileAttributes>> {
        let named = fs::metadata(self.directory.entries.at(name))?;
        // An overlay keeps the name of a file that was removed from its upper layer, until it is mounted again.
        if named.nlink() == 0 && self.directory.counts_links {
            return Err(io::Error::new(ErrorKind::NotFound, "the file was removed"));
        }
        if let Some(open) = open.map(File::metadata).transpose()?
            && (open.dev(), open.ino()) != (named.dev(), named.ino())
        {
            return Err(io::Error::new(ErrorKind::NotFound, "another file has its name"));
        }
        let modified = (named.mtime(), named.mtime_nsec());
        Ok(Some(FileAttributes { length: named.len(), modified }))
    }

    fn directory(&self) -> Option<&Path> {
        Some(self.path())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let entries = &self.directory.entries;
        entries.rename(from, to)?;
        entries.settle()?;
        [from, to].into_iter().for_each(|name| entries.assert_settled(name));
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        let entries = &self.directory.entries;
        entries.remove(name)?;
        entries.settle()?;
        entries.assert_settled(name);
        Ok(())
    }

    fn write_at(&mut self, file: &File, offset: u64, slices: &[Bytes]) -> io::Result<()> {
        let bytes = slices.iter().map(Bytes::len).sum();
        let mut write = |slices: &[IoSlice<'_>], at| self.uncached.write(file, slices, at, bytes);
        let mut at = offset;
        for slices in slices.chunks(SLICES_PER_WRITE) {
            at = write_slices(&mut write, at, slices)?;
        }
        Ok(())
    }

    fn sync(&mut self, file: &File) -> io::Result<()> {
        file.sync_data()
    }
}

/// The names of the files that are a journal's business.
fn list_files(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // What no journal can have written is not a journal's business.
        let Ok(name) = entry.file_name().into_string() else { continue };
        if name != LOCK && !name.ends_with(UNFINISHED) && entry.file_type()?.is_file() {
            names.push(name);
        }
    }
    Ok(names)
}

fn read_exactly(memory: Vec<u8>, file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
    let mut bytes = memory;
    bytes.clear();
    bytes.reserve_exact(length);
    while bytes.len() < length {
        let at = offset + bytes.len() as u64;
        match rustix::io::pread(file, spare_capacity(&mut bytes), at) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    // The allocator may have given more room than asked for.
    bytes.truncate(length);
    Ok(bytes.into())
}

/// Writes all slices, and tells where the last one ends.
fn write_slices(
    write: &mut impl FnMut(&[IoSlice<'_>], u64) -> Result<usize, Errno>,
    mut at: u64,
    slices: &[Bytes],
) -> io::Result<u64> {
    let mut slices: Vec<IoSlice<'_>> = slices.iter().map(|slice| IoSlice::new(slice)).collect();
    let mut left = slices.as_mut_slice();
    // Empty slices at the front would make a write of nothing look like a full disk.
    IoSlice::advance_slices(&mut left, 0);
    while !left.is_empty() {
        match write(left, at) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => {
                IoSlice::advance_slices(&mut left, written);
                at += written as u64;
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(at)
}

fn remove_unfinished(entries: &Entries) -> io::Result<()> {
    for entry in fs::read_dir(entries.path())? {
        // What no journal can have written is not a journal's business.
        let Ok(name) = entry?.file_name().into_string() else { continue };
        if name.ends_with(UNFINISHED) {
            entries.remove(&name)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk() -> (tempfile::TempDir, FileDisk) {
        let directory = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(directory.path().join("new/nested")).unwrap();
        (directory, disk)
    }

    #[test]
    fn what_was_written_at_an_offset_is_read_back() {
        let (_directory, mut disk) = disk();
        let file = disk.create_zeroed("a", 1 << 21).unwrap();
        let slices: Vec<Bytes> =
            (0..3000_u32).map(|n| Bytes::from(vec![n as u8; (n % 7) as usize])).collect();
        disk.write_at(&file, 4096, &slices).unwrap();
        disk.write_at(&file, 0, &[Bytes::new(), Bytes::new()]).unwrap();
        disk.sync(&file).unwrap();
        let expected: Vec<u8> = slices.concat();
        let (file, length) = disk.open("a").unwrap();
        assert_eq!(length, 1 << 21);
        assert_eq!(disk.read_at(&file, 4096, expected.len()).unwrap(), expected);
        assert_eq!(disk.read_at(&file, 0, 4096).unwrap(), vec![0; 4096]);
    }

    #[test]
    fn reading_past_the_end_is_an_error() {
        let (_directory, mut disk) = disk();
        let file = disk.create_zeroed("a", 10).unwrap();
        assert_eq!(disk.read_at(&file, 5, 6).unwrap_err().kind(), ErrorKind::UnexpectedEof);
    }

    #[test]
    fn creating_replaces_and_renaming_and_removing_show_in_the_list() {
        let (_directory, mut disk) = disk();
        let file = disk.create_zeroed("a", 10).unwrap();
        disk.write_at(&file, 0, &[Bytes::from_static(b"old")]).unwrap();
        let file = disk.create_zeroed("a", 5).unwrap();
        assert_eq!(disk.read_at(&file, 0, 5).unwrap(), vec![0; 5]);
        disk.rename("a", "b").unwrap();
        assert_eq!(disk.list().unwrap(), ["b"]);
        disk.remove("b").unwrap();
        assert!(disk.list().unwrap().is_empty());
        assert_eq!(disk.open("b").unwrap_err().kind(), ErrorKind::NotFound);
    }

    #[test]
    fn a_directory_belongs_to_one_opening_until_its_last_clone_is_gone() {
        let (_directory, disk) = disk();
        let clone = disk.clone();
        let path = disk.path().to_owned();
        drop(disk);
        let error = FileDisk::open(&path).unwrap_err();
        assert!(matches!(&error, DiskError::Locked(locked) if *locked == path));
        assert!(error.to_string().contains(&path.display().to_string()));
        drop(clone);
        FileDisk::open(&path).unwrap();
    }

    #[test]
    fn a_file_whose_zeros_were_not_finished_is_gone_at_the_next_opening() {
        let (_directory, mut disk) = disk();
        let path = disk.path().to_owned();
        let leftover = path.join(format!("a{UNFINISHED}"));
        fs::write(&leftover, b"half").unwrap();
        assert!(disk.list().unwrap().is_empty());
        drop(disk);
        FileDisk::open(&path).unwrap();
        assert!(!leftover.exists());
    }

    #[test]
    fn a_file_in_place_of_the_directory_is_an_error_that_names_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, b"").unwrap();
        let error = FileDisk::open(&path).unwrap_err();
        assert!(error.to_string().contains("file"), "{error}");
    }
}
