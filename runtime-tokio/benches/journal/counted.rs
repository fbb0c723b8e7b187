//! A disk that counts syncs.

use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use waltz_runtime::disk::Disk;
use waltz_test_disks::{InterceptedDisk, Interceptor, Operation};

/// Files whose syncs are counted. Clones share the count.
pub(crate) type Counted<D> = InterceptedDisk<D, SyncCounter>;

#[derive(Debug, Default)]
pub(crate) struct SyncCounter(AtomicU64);

impl SyncCounter {
    pub(crate) fn syncs(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

impl<D: Disk> Interceptor<D> for SyncCounter {
    fn before(&self, operation: Operation) -> io::Result<()> {
        if operation == Operation::Sync {
            self.0.fetch_add(1, Relaxed);
        }
        Ok(())
    }
}
