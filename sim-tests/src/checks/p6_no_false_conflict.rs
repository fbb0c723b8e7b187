//! Promise 6: no false conflict inside the lock window, across failovers too.
//!
//! An exact conflict must name a record of the final log that follows the attempt's mark and changed that lock or
//! matches the condition.
//!
//! An inexact, possibly false-positive conflict is allowed only below the lock table's window. The window's floor is at
//! most that of the whole log (allowing for in-flight records that were later truncated), or the start of a trimmed
//! log. An append looks up evicted locks, and may get an inexact conflict only if the log was trimmed or unreadable.

use std::collections::BTreeMap;

use waltz_client::{Mark, TransactionId};
use waltz_core::locks::LockWindow;

use super::Evidence;
use super::histories::matches;
use crate::disk_log::Stored;
use crate::operations::Met;
use crate::plan::FaultKind;
use crate::workloads::groups::MOST_MEMBERS;

/// More appends than clients have in flight in one partition.
const IN_FLIGHT: u64 = 32;

pub(super) fn check(evidence: &Evidence) -> Vec<String> {
    if !evidence.unfinished.is_empty() {
        // What the log lacks may still come; promise 9 is broken then.
        return Vec::new();
    }
    let logs = evidence.longest_logs();
    let mut floors = BTreeMap::new();
    let false_ones = evidence.clients.met.iter().filter_map(|met| {
        let log = logs.get(&met.partition).copied().unwrap_or_default();
        let floor = *floors.entry(met.partition).or_insert_with(|| {
            let window = highest_floor(
                log,
                evidence.plan.locks,
                IN_FLIGHT * if evidence.plan.groups { MOST_MEMBERS } else { 1 },
            );
            window.max(evidence.start(met.partition))
        });
        let is_lacking = evidence.start(met.partition) > met.computed_at
            || evidence.plan.corrupts_disks()
            || evidence.plan.faults.contains_key(&FaultKind::FailingRead);
        judge(met, log, if met.looks_up && !is_lacking { Mark::NONE } else { floor })
    });
    false_ones.collect()
}

/// What is wrong with a conflict, if anything.
fn judge(met: &Met, log: &[Stored], floor: Mark) -> Option<String> {
    let Met { partition, computed_at, conflict, unless, .. } = met;
    if computed_at.includes(conflict.id) {
        return Some(format!("{partition}: {conflict}, which {computed_at} includes"));
    }
    if !conflict.exact {
        let below = floor.includes(conflict.id);
        return (!below)
            .then(|| format!("{partition}: {conflict}, and the window reaches down to {floor}"));
    }
    let named = log.get(conflict.id.0 as usize).map(Stored::record);
    let changed = named.is_some_and(|record| match unless {
        Some(query) => matches(&query.into(), &record, false),
        None => record.locks().any(|(kind, lock)| lock == conflict.lock && kind.changes()),
    });
    (!changed).then(|| format!("{partition}: {conflict}, which is not so"))
}

/// The highest mark below which a lock table of this log may know nothing.
fn highest_floor(log: &[Stored], window: LockWindow, in_flight: u64) -> Mark {
    let last = log.len() as u64 + in_flight;
    let by_records = last.saturating_sub(window.records);
    // A record in flight changes a few locks; the table forgets as many older changes.
    let mut changes = in_flight as usize * LOCKS_IN_FLIGHT;
    let mut by_locks = 0;
    for (id, stored) in log.iter().enumerate().rev() {
        changes += stored.record().locks().filter(|(kind, _)| kind.changes()).count();
        if changes > window.locks {
            by_locks = id as u64 + 1;
            break;
        }
    }
    Mark::before(TransactionId(by_records.max(by_locks)))
}

/// The most locks that a record of any workload changes.
const LOCKS_IN_FLIGHT: usize = 3;
