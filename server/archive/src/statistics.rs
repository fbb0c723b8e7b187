//! Counters of archive reads and writes, which other threads read for metrics.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Counters since the node began to use an archive. Each is exact, but they are not read as one atomic snapshot.
#[derive(Debug, Default)]
pub struct ArchiveStatistics {
    reads: AtomicU64,
    failed_reads: AtomicU64,
    objects: AtomicU64,
    bytes: AtomicU64,
    written_objects: AtomicU64,
    written_bytes: AtomicU64,
    failed_writes: AtomicU64,
    stalled_requests: AtomicU64,
    write_requests: AtomicU64,
    read_requests: AtomicU64,
    unindexed_searches: AtomicU64,
}

impl ArchiveStatistics {
    /// Reads that the node asked for.
    pub fn reads(&self) -> u64 {
        self.reads.load(Relaxed)
    }

    /// Those of them that failed: not those of what the archive does not have.
    pub fn failed_reads(&self) -> u64 {
        self.failed_reads.load(Relaxed)
    }

    /// Objects, or parts of them, that were read from the store and were valid. Other reads found theirs in memory.
    pub fn objects(&self) -> u64 {
        self.objects.load(Relaxed)
    }

    /// Bytes of these objects.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Objects that the node has written and read back.
    pub fn written_objects(&self) -> u64 {
        self.written_objects.load(Relaxed)
    }

    /// Their bytes.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Relaxed)
    }

    /// How often the node could not write what the archive lacks.
    pub fn failed_writes(&self) -> u64 {
        self.failed_writes.load(Relaxed)
    }

    /// Counts one more of those.
    pub fn write_failed(&self) {
        self.failed_writes.fetch_add(1, Relaxed);
    }

    /// Requests that the store did not answer before their deadline.
    pub fn stalled_requests(&self) -> u64 {
        self.stalled_requests.load(Relaxed)
    }

    /// PUT and LIST requests, which stores bill alike. A listing counts once, however many pages it has.
    pub fn write_requests(&self) -> u64 {
        self.write_requests.load(Relaxed)
    }

    /// GET requests.
    pub fn read_requests(&self) -> u64 {
        self.read_requests.load(Relaxed)
    }

    /// Pages of searches that a client had to scan, because their index was missing or damaged.
    pub fn unindexed_searches(&self) -> u64 {
        self.unindexed_searches.load(Relaxed)
    }

    pub(crate) fn searched_unindexed(&self) {
        self.unindexed_searches.fetch_add(1, Relaxed);
    }

    pub(crate) fn requested(&self, action: &str) {
        match action {
            "write" | "list" => _ = self.write_requests.fetch_add(1, Relaxed),
            "read" => _ = self.read_requests.fetch_add(1, Relaxed),
            _ => {}
        }
    }

    pub(crate) fn stalled(&self) {
        self.stalled_requests.fetch_add(1, Relaxed);
    }

    pub(crate) fn written(&self, bytes: usize) {
        self.written_objects.fetch_add(1, Relaxed);
        self.written_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn asked(&self) {
        self.reads.fetch_add(1, Relaxed);
    }

    pub(crate) fn failed(&self) {
        self.failed_reads.fetch_add(1, Relaxed);
    }

    pub(crate) fn loaded(&self, bytes: usize) {
        self.objects.fetch_add(1, Relaxed);
        self.bytes.fetch_add(bytes as u64, Relaxed);
    }
}
