//! Promise 5: a committed transaction conflicts with nothing between the high-water mark it was
//! computed at and its own id.
//!
//! Judged from the log alone: each record carries the mark, the locks and the condition.

use std::collections::BTreeMap;

use waltz_core::id::TransactionId;
use waltz_core::locks::LockId;
use waltz_core::query::Condition;

use super::Evidence;
use super::histories::matches;
use crate::disk_log::Stored;

pub(super) fn check(evidence: &Evidence) -> Vec<String> {
    let mut broken = Vec::new();
    for (partition, log) in evidence.longest_logs() {
        let mut changed: BTreeMap<LockId, TransactionId> = BTreeMap::new();
        for stored in log {
            let record = stored.record();
            // The members of a group don't conflict with each other.
            let first = record.group().map_or(record.id(), |group| group.first);
            for (kind, lock) in record.locks() {
                let latest = changed.get(&lock).filter(|_| kind.checks());
                if let Some(latest) = latest.filter(|id| !record.computed_at().includes(**id)) {
                    broken.push(format!(
                        "{partition} {} was computed at {} and depends on lock {lock}, which \
                         {latest} changed",
                        record.id(),
                        record.computed_at()
                    ));
                }
            }
            if let Some(condition) = record.labels().condition() {
                let condition = Condition::parse(condition).expect("a server has read it");
                let id = record.id();
                let computed_at = record.computed_at();
                let unseen = log[..first.0 as usize].iter().skip(computed_at.count() as usize);
                let matched =
                    unseen.map(Stored::record).find(|one| matches(&condition, one, false));
                broken.extend(matched.map(|matched| {
                    let matched = matched.id();
                    format!("{partition} {id} was computed at {computed_at}, and {matched} matches its condition")
                }));
            }
            if record.group_continues() {
                continue;
            }
            for record in log[first.0 as usize..=record.id().0 as usize].iter().map(Stored::record)
            {
                let changes = record.locks().filter(|(kind, _)| kind.changes());
                changed.extend(changes.map(|(_, lock)| (lock, record.id())));
            }
        }
    }
    broken
}
