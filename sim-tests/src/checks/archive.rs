//! Checks that readers can read every record when records are archived before they are trimmed.
//!
//! The archive must never be asked for records that it lacks. The last consumer to start reads from the first record,
//! and must have received every trimmed one once the faults have stopped. Promise 9 checks that it received the rest,
//! and promise 1 that all of them match the log.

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
