//! Checks that readers reach every record where trimmed records are archived first.
//!
//! The archive is never asked for records that it does not have. The last consumer to come begins
//! with the first record. Once the faults have stopped, it has been shown each trimmed one. Promise
//! 9 says that it was shown the rest, and promise 1 that all of them are the log's.

use waltz_core::id::{Mark, PartitionId, TransactionId};

use super::Evidence;

pub(super) fn check(evidence: &Evidence) -> Vec<String> {
    let Some(used) = evidence.archive else { return Vec::new() };
    let mut broken = Vec::new();
    if used.lacking > 0 {
        broken.push(format!("{} reads were of what is not there", used.lacking));
    }
    if !evidence.unfinished.is_empty() {
        // The last one may not have come; promise 9 is broken then.
        return broken;
    }
    for partition in (0..evidence.plan.shape.partitions).map(PartitionId) {
        let shown = evidence.late.get(&partition);
        let dense = shown.into_iter().flatten().zip((0..).map(TransactionId));
        let count = dense.take_while(|(id, expected)| *id == expected).count() as u64;
        let mut trimmed = evidence.start(partition);
        if evidence.plan.archiving {
            // Servers go on to trim what is appended after the last one has left.
            trimmed =
                trimmed.min(shown.and_then(|ids| ids.last()).map_or(Mark::NONE, |id| id.mark()));
        }
        if count < trimmed.count() {
            broken.push(format!(
                "who came last was shown {count} records of {partition}, trimmed up to {trimmed}"
            ));
        }
    }
    broken
}
