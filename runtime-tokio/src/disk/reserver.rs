//! Preallocates the space of new files.
//!
//! An in-memory file system (tmpfs) zeroes each page that it allocates, which costs many milliseconds of CPU per file.
//! A low-priority thread does that work, so that appends go first. If the thread falls behind the demand for files, the
//! rest is done at normal priority, because a busy journal would otherwise wait for its next segment.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use crate::platform::is_in_memory;
use crate::priority::lower_priority;

const ZEROS_PER_WRITE: usize = 1 << 20;
/// How much of an in-memory file is allocated at a time. With less, spares are late for a busy journal.
const CLEARED_AT_ONCE: u64 = 256 << 10;
/// A thread of this niceness gives way to appends. It still ends its step soon on a machine without idle time.
const NICENESS: i32 = 10;
/// No file gets more time than this: after a rest, the next one may be needed much sooner than the last.
const LONGEST_PERIOD: Duration = Duration::from_millis(600);

/// Reserves space for one file after another.
#[derive(Debug, Clone, Default)]
pub(super) struct Reserver {
    /// When the last file in memory was begun.
    begun: Option<Instant>,
}

impl Reserver {
    /// Makes a new file this long. It reads as zeros.
    pub(super) fn reserve(&mut self, mut file: &File, length: u64) -> io::Result<()> {
        match self.allocate(file, length) {
            Ok(()) => {}
            Err(Errno::NOSPC | Errno::DQUOT | Errno::FBIG) if length > 0 => {
                return Err(ErrorKind::StorageFull.into());
            }
            // Not every file system can reserve space. Writing takes it, too.
            Err(_) => {
                let zeros = vec![0; ZEROS_PER_WRITE];
                let mut left = length;
                while left > 0 {
                    let next = left.min(ZEROS_PER_WRITE as u64);
                    file.write_all(&zeros[..next as usize])?;
                    left -= next;
                }
            }
        }
        file.sync_all()
    }

    fn allocate(&mut self, file: &File, length: u64) -> Result<(), Errno> {
        if !is_in_memory(file) {
            // On macOS, rustix implements this with `F_PREALLOCATE` and `ftruncate`.
            return fallocate(file, FallocateFlags::empty(), 0, length);
        }
        let now = Instant::now();
        let period = self.begun.replace(now).map(|begun| LONGEST_PERIOD.min(now - begun));
        let from = period.map_or(0, |period| clear_when_idle(file, length, period));
        clear(file, from, length, |_| true).map(drop)
    }
}

/// Clears pages at a low priority, and tells how far it came. The caller meets any error again.
fn clear_when_idle(file: &File, length: u64, period: Duration) -> u64 {
    let begun = Instant::now();
    let work = || {
        lower_priority(NICENESS);
        clear(file, 0, length, |at| begun.elapsed() < due(at, length, period)).ok()
    };
    let cleared = thread::scope(|scope| {
        let thread = thread::Builder::new().name("journal-zeros".into()).spawn_scoped(scope, work);
        thread.ok()?.join().ok()?
    });
    cleared.unwrap_or(0)
}

/// When so much of a file is to be cleared, if one is needed in each period. A quarter of that is left over.
fn due(at: u64, length: u64, period: Duration) -> Duration {
    period.mul_f64(0.05 + 0.7 * at as f64 / length as f64)
}

/// Takes pages step by step while it is to go on, and tells how far it came. Other threads get their turns in between.
fn clear(file: &File, mut at: u64, to: u64, goes_on: impl Fn(u64) -> bool) -> Result<u64, Errno> {
    while at < to && goes_on(at) {
        let step = (to - at).min(CLEARED_AT_ONCE);
        fallocate(file, FallocateFlags::empty(), at, step)?;
        at += step;
        thread::yield_now();
    }
    Ok(at)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn a_file_in_memory_has_all_its_pages_however_soon_it_is_needed() {
        const LENGTH: u64 = 40 * CLEARED_AT_ONCE + 4096;
        let priority = getpriority_process(None);
        for period_us in [0, 1000, 3000, 10_000, 1_000_000] {
            let file = tempfile::tempfile_in("/dev/shm").expect("there is room");
            let begun = Instant::now().checked_sub(Duration::from_micros(period_us));
            Reserver { begun }.reserve(&file, LENGTH).expect("there is room");
            let made = file.metadata().expect("it is open");
            assert_eq!(made.len(), LENGTH);
            assert!(made.blocks() * 512 >= LENGTH, "{} blocks in {period_us} µs", made.blocks());
        }
        assert_eq!(getpriority_process(None), priority, "the caller may be the journal's writer");
    }

    #[test]
    fn the_thread_of_low_priority_goes_on_only_while_it_is_in_time() {
        let cleared = |period| {
            let file = tempfile::tempfile_in("/dev/shm").expect("there is room");
            let cleared = clear_when_idle(&file, 4 * CLEARED_AT_ONCE, period);
            assert_eq!(file.metadata().expect("it is open").len(), cleared);
            cleared
        };
        assert_eq!(cleared(Duration::ZERO), 0);
        assert_eq!(cleared(Duration::from_secs(86_400)), 4 * CLEARED_AT_ONCE);
    }
}
