//! The metrics of a node's reads from the archive, and of its writes.

use super::Snapshot;
use super::metric::Metric;

pub(super) fn metrics(snapshot: &Snapshot<'_>) -> Vec<Metric> {
    let archive = snapshot.archive;
    vec![
        Metric::counter(
            "waltz_archive_reads",
            "Reads from the archive, including cache hits.",
        )
        .value(archive.map(|archive| archive.reads())),
        Metric::counter(
            "waltz_archive_failed_reads",
            "Archive reads that failed because the archive was unreachable or an object was damaged.",
        )
        .value(archive.map(|archive| archive.failed_reads())),
        Metric::counter(
            "waltz_archive_objects",
            "Objects or parts of objects fetched from the archive on cache misses.",
        )
        .value(archive.map(|archive| archive.objects())),
        Metric::counter(
            "waltz_archive_bytes",
            "Bytes of the objects that were read from the archive.",
        )
        .value(archive.map(|archive| archive.bytes())),
        Metric::counter(
            "waltz_archive_written_objects",
            "Objects that were written to the archive.",
        )
        .value(archive.map(|archive| archive.written_objects())),
        Metric::counter("waltz_archive_written_bytes", "Compressed bytes written to the archive.")
            .value(archive.map(|archive| archive.written_bytes())),
        Metric::counter(
            "waltz_archive_failed_writes",
            "Attempts to write the archive that failed. The node's log says why.",
        )
        .value(archive.map(|archive| archive.failed_writes())),
        Metric::counter(
            "waltz_archive_stalled_requests",
            "Requests that the archive's store did not answer before their deadline. They are retried.",
        )
        .value(archive.map(|archive| archive.stalled_requests())),
        Metric::counter(
            "waltz_archive_write_requests",
            "PUT and LIST requests to the archive's store.",
        )
        .value(archive.map(|archive| archive.write_requests())),
        Metric::counter("waltz_archive_read_requests", "GET requests to the archive's store.")
            .value(archive.map(|archive| archive.read_requests())),
        Metric::counter(
            "waltz_archive_unindexed_searches",
            "Pages of searches that had to scan the archive, because its index was missing or damaged.",
        )
        .value(archive.map(|archive| archive.unindexed_searches())),
    ]
}
