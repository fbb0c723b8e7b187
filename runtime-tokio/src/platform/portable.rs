//! The implementation for macOS and other Unix systems. It reports Linux's extensions as unsupported, and callers do
//! without them.

use std::fs::File;
use std::io::IoSlice;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use rustix::io::Errno;

/// At most `OPEN_MAX` of macOS. Its hard limit on open files is usually infinite, but it rejects an infinite soft limit.
pub(super) fn max_open_files(hard_limit: u64) -> u64 {
    hard_limit.min(10_240)
}

/// There is no portable way to recognize an in-memory file system, so it is treated like a disk.
pub(crate) fn is_in_memory(_: &File) -> bool {
    false
}

pub(crate) fn write_uncached(_: &File, _: &[IoSlice<'_>], _: u64) -> Result<usize, Errno> {
    Err(Errno::OPNOTSUPP)
}

/// POSIX's `setpriority` would lower the priority of the whole process.
pub(crate) fn lower_thread_priority(_: i32) -> Result<(), Errno> {
    Err(Errno::OPNOTSUPP)
}

pub(super) fn set_unacknowledged_timeout(_: BorrowedFd<'_>, _: Duration) -> Result<(), Errno> {
    Err(Errno::OPNOTSUPP)
}
