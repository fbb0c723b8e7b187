//! The implementation for Linux.

use std::fs::File;
use std::io::IoSlice;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use rustix::fs::{FsWord, fstatfs};
use rustix::io::{Errno, ReadWriteFlags, pwritev2};
use rustix::net::sockopt::set_tcp_user_timeout;
use rustix::process::{getpriority_process, setpriority_process};

/// The soft limit on open files may be as high as the hard limit.
pub(super) fn max_open_files(hard_limit: u64) -> u64 {
    hard_limit
}

/// Whether the file is on tmpfs.
pub(crate) fn is_in_memory(file: &File) -> bool {
    const TMPFS_MAGIC: FsWord = 0x0102_1994;
    fstatfs(file).is_ok_and(|it| it.f_type == TMPFS_MAGIC)
}

/// Writes at an offset with `RWF_DONTCACHE`, which exists since Linux 6.14.
pub(crate) fn write_uncached(file: &File, slices: &[IoSlice<'_>], at: u64) -> Result<usize, Errno> {
    const DONT_CACHE: ReadWriteFlags = ReadWriteFlags::from_bits_retain(0x80);
    pwritev2(file, slices, at, DONT_CACHE)
}

/// On Linux each thread has its own niceness, so `setpriority` affects only the caller.
pub(crate) fn lower_thread_priority(niceness: i32) -> Result<(), Errno> {
    setpriority_process(None, getpriority_process(None)?.max(niceness))
}

pub(super) fn set_unacknowledged_timeout(
    socket: BorrowedFd<'_>,
    timeout: Duration,
) -> Result<(), Errno> {
    set_tcp_user_timeout(socket, u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX))
}
