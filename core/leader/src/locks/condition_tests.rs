//! Tests the lock table's check of append conditions.

use bytes::{Bytes, BytesMut};
use proptest::collection::vec;
use proptest::prelude::*;
use waltz_protocol::id::{ClientId, Generation, Mark, PartitionId, ReqId, TransactionId};
use waltz_protocol::limits::Limits;
use waltz_protocol::locks::{LockId, LockKind};
use waltz_protocol::query::{Alternative, Query};
use waltz_protocol::record::{Labels, NewRecord, RecordView};

use super::{LockTable, LockWindow};

fn record(labels: &Labels, locks: &[(LockKind, LockId)], computed_at: u64) -> Bytes {
    let client = ClientId(1);
    let generation = Generation(1);
    let partition = PartitionId(0);
    let req_id = ReqId { client, generation, partition, sequence: 0 };
    let computed_at = Mark::before(TransactionId(computed_at));
    let mut bytes = BytesMut::new();
    let record = NewRecord { req_id, header: 0, computed_at, locks, labels, data: &[] };
    record.encode(&Limits::default(), &mut bytes).unwrap();
    bytes.freeze()
}

fn view(record: &Bytes) -> RecordView<'_> {
    RecordView::parse(record).unwrap().0
}

#[test]
fn a_condition_that_needs_too_many_lookups_gets_an_inexact_conflict() {
    let mut table = LockTable::new(LockWindow { records: 100, locks: 1000 }, Mark::NONE);
    for id in 0..100 {
        table.note(
            TransactionId(id),
            &view(&record(Labels::NONE, &[(LockKind::Append, LockId(id % 2))], 0)),
        );
    }
    let check = |alternatives, computed_at| {
        let mut labels = Labels::default();
        let both = Query::new().lock(LockId(0)).lock(LockId(1));
        (0..alternatives).for_each(|_| labels.add_condition(&both));
        table.check(&view(&record(&labels, &[], computed_at))).map_err(|conflict| conflict.exact)
    };
    assert_eq!([check(42, 0), check(2000, 0), check(2000, 98)], [Ok(()), Err(false), Ok(())]);
}

#[test]
fn a_condition_makes_a_record_checked_and_an_event_name_does_not() {
    let mut labels = Labels::default();
    labels.set_event("placed");
    assert!(!LockTable::is_checked(&view(&record(&labels, &[], 0))));
    labels.add_condition(&Query::new().lock(LockId(0)));
    assert!(LockTable::is_checked(&view(&record(&labels, &[], 0))));
}

fn alternative() -> impl Strategy<Value = Alternative> {
    let locks = vec((0..4_u64).prop_map(LockId), 0..3);
    (vec("[abc]", 0..3), locks).prop_map(|(events, locks)| Alternative { events, locks })
}

proptest! {
    #[test]
    fn a_condition_conflicts_with_the_newest_matching_record_in_the_window(
        log in vec(("[abc]?", vec((0..3_usize, 0..4_u64), 0..4)), 1..30),
        query in vec(alternative(), 1..3).prop_map(Query::from_iter),
        (window, behind) in (1..40_u64, 0..30_u64),
    ) {
        let mut table = LockTable::new(LockWindow { records: window, locks: 1000 }, Mark::NONE);
        let last = log.len() as u64;
        let mut newest = None;
        for (id, (event, locks)) in (0..).zip(log) {
            let mut labels = Labels::default();
            labels.set_event(event);
            let locks: Vec<_> = locks.iter().map(|(k, l)| (LockKind::ALL[*k], LockId(*l))).collect();
            let record = record(&labels, &locks, 0);
            table.note(TransactionId(id), &view(&record));
            newest = query.matches(&view(&record), false).then_some(id).or(newest);
        }
        table.assert_sound();
        let computed_at = last.saturating_sub(behind);
        let floor = last.saturating_sub(window);
        let expected = match newest.filter(|id| *id >= computed_at.max(floor)) {
            Some(id) => Err((id, true)),
            None if computed_at < floor => Err((floor - 1, false)),
            None => Ok(()),
        };
        let mut labels = Labels::default();
        labels.add_condition(&query);
        let answer = table.check(&view(&record(&labels, &[], computed_at)));
        prop_assert_eq!(answer.map_err(|conflict| (conflict.id.0, conflict.exact)), expected);
    }
}
