//! The metrics of a node's replicas, journal and disk.

use waltz_core::diagnostics::measure::{Histogram, StoredReplica};

use super::Snapshot;
use super::metric::{MICROSECOND, Metric, PARTITION, Value, labels_of};

pub(super) fn metrics(snapshot: &Snapshot<'_>) -> Vec<Metric> {
    let mut metrics = replicas(snapshot);
    metrics.extend(journal(snapshot));
    metrics.extend(disk(snapshot));
    metrics
}

fn replicas(snapshot: &Snapshot<'_>) -> Vec<Metric> {
    let node = snapshot.measurements;
    let each = |metric: Metric, figure: fn(&StoredReplica) -> u64| {
        let samples = node.into_iter().flat_map(|node| {
            let labels = |stored: &StoredReplica| labels_of(stored.partition, &node.names);
            node.replicas.iter().map(move |stored| (labels(stored), figure(stored)))
        });
        metric.by(&PARTITION).samples(samples)
    };
    let last = Metric::gauge(
        "waltz_stored_records",
        "Transactions in the local replica, including trimmed ones.",
    );
    let low_water = Metric::gauge(
        "waltz_stored_committed_records",
        "Transactions that the local replica knows to be committed, including trimmed ones.",
    );
    let damaged =
        Metric::gauge("waltz_stored_damaged_records", "Unreadable records in the local replica.");
    let stored_bytes = Metric::gauge(
        "waltz_stored_bytes",
        "Bytes of records in the local replica that count towards the partition's quota.",
    );
    let over_quota = Metric::gauge(
        "waltz_stored_over_quota",
        "1 if the local replica has reached the partition's quota and refuses appends.",
    );
    let suspect = Metric::gauge(
        "waltz_journal_suspect",
        "1 if the journal has lost entries. Local replicas then only supply the records that they still have.",
    );
    let moved = Metric::counter(
        "waltz_moved_bytes",
        "Bytes of records rewritten by journal compaction to free old segments.",
    );
    let full = Metric::gauge(
        "waltz_storage_full",
        "1 if the node refuses records because the disk has no space for another journal segment.",
    );
    let index = Metric::gauge(
        "waltz_index_bytes",
        "Memory used by the indexes of locks and events, in bytes.",
    );
    let histories = Metric::gauge(
        "waltz_history_bytes",
        "Memory used by the cache of recently read histories, in bytes.",
    );
    let checkpoints = Metric::counter(
        "waltz_checkpoints",
        "Checkpoints started over the lifetime of the journal.",
    );
    let rounds = Metric::counter("waltz_scrub_rounds", "Scrub passes over all records.");
    let bytes = Metric::counter("waltz_scrub_bytes", "Bytes that the scrub has read.");
    vec![
        each(last, |stored| stored.last.count()),
        each(low_water, |stored| stored.low_water.count()),
        each(damaged, |stored| stored.damaged),
        each(stored_bytes, |stored| stored.bytes),
        each(over_quota, |stored| stored.is_over_quota.into()),
        suspect.value(node.map(|node| node.is_suspect)),
        moved.value(node.map(|node| node.storage.moved_bytes)),
        full.value(node.map(|node| node.storage.is_full)),
        index.value(node.map(|node| node.storage.index_bytes)),
        histories.value(node.map(|node| node.storage.history_bytes)),
        checkpoints.value(node.map(|node| node.storage.checkpoints)),
        rounds.value(node.map(|node| node.storage.scrub_rounds)),
        bytes.value(node.map(|node| node.storage.scrub_bytes)),
    ]
}

fn journal(snapshot: &Snapshot<'_>) -> Vec<Metric> {
    let journal = snapshot.journal;
    let distribution = |histogram: Histogram, unit| Some(Value::Distribution(histogram, unit));
    vec![
        Metric::histogram(
            "waltz_journal_sync_seconds",
            "Time to write and sync a journal batch, in seconds.",
        )
        .value(distribution(journal.sync_micros(), MICROSECOND)),
        Metric::histogram("waltz_journal_batch_bytes", "Bytes of records per journal batch.")
            .value(distribution(journal.batch_bytes(), 1.0)),
        Metric::histogram(
            "waltz_journal_batch_entries",
            "Entries per journal batch (group commit).",
        )
        .value(distribution(journal.batch_entries(), 1.0)),
        Metric::gauge("waltz_journal_segments", "Journal segments, excluding spares.")
            .value(Some(journal.segments())),
    ]
}

fn disk(snapshot: &Snapshot<'_>) -> Vec<Metric> {
    let disk = rustix::fs::statvfs(snapshot.data).ok();
    let bytes = |blocks: u64, size: u64| blocks.saturating_mul(size);
    vec![
        Metric::gauge(
            "waltz_disk_free_bytes",
            "Bytes available to the node on the file system of its data directory.",
        )
        .value(disk.as_ref().map(|disk| bytes(disk.f_bavail, disk.f_frsize))),
        Metric::gauge(
            "waltz_disk_size_bytes",
            "Size of the file system of the data directory, in bytes.",
        )
        .value(disk.as_ref().map(|disk| bytes(disk.f_blocks, disk.f_frsize))),
    ]
}
