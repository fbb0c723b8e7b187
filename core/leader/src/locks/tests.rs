//! Tests each rule of the lock table. (`core/explorer/src/locks/` compares a server's answers with a scan of the log,
//! on random inputs.)

use waltz_protocol::id::{ClientId, Generation, PartitionId, ReqId};
use waltz_protocol::locks::LockKind;
use waltz_protocol::locks::LockKind::{Append, Read, Write};

use super::testing::Locks;
use super::*;

fn with<T>(locks: &Locks, on: impl FnOnce(&RecordView<'_>) -> T) -> T {
    let bytes = locks.encode(ReqId {
        client: ClientId(1),
        generation: Generation(1),
        partition: PartitionId(0),
        sequence: 0,
    });
    on(&RecordView::parse(&bytes).expect("just encoded").0)
}

fn check(table: &LockTable, locks: &Locks) -> Result<(), LockConflict> {
    with(locks, |record| table.check(record))
}

fn table_of(log: &[Locks], from: u64, window: LockWindow) -> LockTable {
    let mut table = LockTable::new(window, Mark::before(TransactionId(from)));
    for (id, locks) in (from..).zip(&log[from as usize..]) {
        with(locks, |record| table.note(TransactionId(id), record));
    }
    table
}

fn one(kind: LockKind, lock: u64, computed_at: u64) -> Locks {
    Locks { computed_at, ..some(kind, &[lock]) }
}

fn some(kind: LockKind, locks: &[u64]) -> Locks {
    let locks = locks.iter().map(|lock| (kind, LockId(*lock))).collect();
    Locks { locks, ..Locks::default() }
}

#[test]
fn write_and_read_locks_conflict_with_earlier_write_and_append_locks() {
    let cases = [
        (Write, Write, true),
        (Write, Read, true),
        (Write, Append, false),
        (Append, Write, true),
        (Append, Read, true),
        (Append, Append, false),
        (Read, Write, false),
        (Read, Read, false),
        (Read, Append, false),
    ];
    for (before, after, conflicts) in cases {
        let table = table_of(&[one(before, 7, 0)], 0, LockWindow::default());
        let same = check(&table, &one(after, 7, 0));
        let conflict = LockConflict { id: TransactionId(0), lock: LockId(7), exact: true };
        let expected = if conflicts { Err(conflict) } else { Ok(()) };
        assert_eq!(same, expected, "{after:?} after {before:?}");
        assert_eq!(check(&table, &one(after, 8, 0)), Ok(()), "another lock");
        assert_eq!(check(&table, &one(after, 7, 1)), Ok(()), "it was seen");
    }
}

#[test]
fn the_newest_conflict_is_reported() {
    let log = [one(Write, 1, 0), one(Append, 2, 0), one(Write, 1, 0), one(Write, 3, 0)];
    let table = table_of(&log, 0, LockWindow::default());
    let record = some(Read, &[1, 2]);
    let expected = LockConflict { id: TransactionId(2), lock: LockId(1), exact: true };
    assert_eq!(check(&table, &record), Err(expected));
}

#[test]
fn a_record_computed_below_the_floor_gets_an_inexact_conflict() {
    let log = [one(Write, 1, 0), Locks::default(), Locks::default(), one(Write, 2, 0)];
    let table = table_of(&log, 0, LockWindow { records: 2, locks: 100 });
    assert_eq!(table.floor(), TransactionId(1).mark());
    let false_positive = LockConflict { id: TransactionId(1), lock: LockId(9), exact: false };
    assert_eq!(check(&table, &one(Read, 9, 1)), Err(false_positive));
    assert_eq!(check(&table, &one(Append, 9, 1)), Ok(()), "checks nothing");
    assert_eq!(check(&table, &one(Read, 9, 2)), Ok(()), "at the floor");
    let exact = LockConflict { id: TransactionId(3), lock: LockId(2), exact: true };
    let both = Locks { computed_at: 1, ..some(Read, &[9, 2]) };
    assert_eq!(check(&table, &both), Err(exact), "newer than the floor");
}

#[test]
fn a_trimmed_table_answers_like_a_table_rebuilt_from_the_trimmed_log() {
    let log: Vec<_> = (0..20).map(|id| one(Write, id % 7, id)).collect();
    for start in [0, 5, 12, 20, 90] {
        let mut trimmed = table_of(&log, 0, LockWindow { records: 15, locks: 100 });
        trimmed.trim(Mark::before(TransactionId(start)));
        let from = start.clamp(5, 20);
        let rebuilt = table_of(&log, from, LockWindow { records: 15, locks: 100 });
        assert_eq!(trimmed.floor(), rebuilt.floor());
        for (lock, computed_at) in (0..8).flat_map(|lock| (0..=20).map(move |mark| (lock, mark))) {
            let record = one(Read, lock, computed_at);
            let answers = [&trimmed, &rebuilt].map(|table| check(table, &record));
            assert_eq!(answers[0], answers[1], "lock {lock} at {computed_at}, start {start}");
        }
    }
}

#[test]
fn the_window_shrinks_to_the_limit_on_lock_changes() {
    let window = LockWindow { records: 100, locks: 4 };
    let pair = some(Write, &[1, 2]);
    let mut table = table_of(&[pair.clone(), pair.clone(), pair.clone()], 0, window);
    assert_eq!(table.floor(), TransactionId(0).mark());
    let five = some(Append, &[1, 2, 3, 4, 5]);
    with(&five, |record| table.note(TransactionId(3), record));
    assert_eq!(table.floor(), TransactionId(3).mark(), "alone it is over the bound");
    assert_eq!(table.changes.count(), 0);
}

#[test]
#[should_panic(expected = "was noted after")]
fn noting_an_id_that_does_not_increase_panics() {
    let mut table = LockTable::new(LockWindow::default(), TransactionId(4).mark());
    with(&Locks::default(), |record| table.note(TransactionId(4), record));
}

#[test]
fn a_table_that_is_rebuilt_backwards_has_the_same_window_and_changes() {
    let log: Vec<_> = (0..40).map(|id| some(Write, &[id % 7, 7 + id % 3])).collect();
    for (records, locks) in [(100, 100), (25, 100), (100, 31), (25, 3)] {
        let window = LockWindow { records, locks };
        let oldest = LockTable::rebuild_from(Mark::before(TransactionId(40)), window);
        let note_up_to = |table: &mut LockTable, end: u64| {
            for id in table.last().count()..end {
                with(&log[id as usize], |record| table.note(TransactionId(id), record));
            }
        };
        let mut rebuilt = LockTable::new(window, Mark::before(TransactionId(37)))
            .with_window_start(Mark::before(oldest));
        note_up_to(&mut rebuilt, 40);
        let mut part = rebuilt.older_part();
        while !rebuilt.is_complete() {
            note_up_to(&mut part, rebuilt.floor().count());
            rebuilt.prepend(&mut part);
            rebuilt.assert_sound();
        }
        let whole = table_of(&log, 0, window);
        assert_eq!((rebuilt.floor(), rebuilt.changes()), (whole.floor(), whole.changes()));
        for (lock, computed_at) in (0..11).flat_map(|lock| (0..=40).map(move |mark| (lock, mark))) {
            let record = one(Read, lock, computed_at);
            assert_eq!(check(&rebuilt, &record), check(&whole, &record), "{window:?}");
        }
    }
}

#[test]
fn write_and_read_locks_make_a_record_checked() {
    let is_checked = |locks: &Locks| with(locks, LockTable::is_checked);
    let kinds = [Write, Read, Append].map(|kind| is_checked(&one(kind, 7, 0)));
    assert_eq!((kinds, is_checked(&Locks::default())), ([true, true, false], false));
}
