//! Checks that each query result (history) equals a scan of the final log, in order and up to its limit.
//! `client_history` checks that it reaches the end of the log.

use waltz_core::locks::LockId;
use waltz_core::query::{Condition, HashedAlternative, Order};
use waltz_core::record::RecordView;

use super::Evidence;
use crate::disk_log::Stored;
use crate::operations::Searched;

pub(super) fn check(evidence: &Evidence) -> Vec<String> {
    if !evidence.unfinished.is_empty() {
        // What the log lacks may still come; promise 9 is broken then.
        return Vec::new();
    }
    let logs = evidence.longest_logs();
    let judged = evidence.clients.searched.iter().filter_map(|searched| {
        judge(searched, logs.get(&searched.partition).copied().unwrap_or_default())
    });
    judged.collect()
}

/// What is wrong with a history, if anything.
fn judge(Searched { partition, search, found }: &Searched, log: &[Stored]) -> Option<String> {
    let condition = Condition::from(&search.query);
    let records = log.iter().map(Stored::record).filter(|record| {
        let is_searched = !search.after.includes(record.id()) && search.upto.includes(record.id());
        is_searched && matches(&condition, record, search.with_readers)
    });
    let mut expected: Vec<_> = records.map(|record| record.to_plain()).collect();
    if search.order == Order::NewestFirst {
        expected.reverse();
    }
    expected.truncate(search.limit.try_into().unwrap_or(usize::MAX));
    let ids = |records: &[bytes::Bytes]| -> Vec<_> {
        records.iter().flat_map(|one| RecordView::parse(one)).map(|(one, _)| one.id().0).collect()
    };
    (*found != expected).then(|| {
        format!(
            "{partition}: {search:?} found {:?}, and the log has {:?}",
            ids(found),
            ids(&expected)
        )
    })
}

/// Whether a record matches, by the definition.
pub(super) fn matches(condition: &Condition, record: &RecordView<'_>, with_readers: bool) -> bool {
    let named = record.locks().filter(|(kind, _)| with_readers || kind.changes());
    let named: Vec<_> = named.map(|(_, lock)| lock).collect();
    let event = record.labels().event().map(LockId::of_event);
    condition.0.iter().any(|HashedAlternative { events, locks }| {
        let has_event = events.is_empty() || event.is_some_and(|event| events.contains(&event));
        has_event && locks.iter().all(|lock| named.contains(lock))
    })
}
