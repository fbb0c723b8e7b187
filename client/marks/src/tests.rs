//! Tests of how batches are split, with a driver that only records what it commits.

use std::num::NonZeroUsize;
use std::ops::Range;
use std::time::Duration;

use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::time::Time;

use crate::Dialect::{MySql, Other, Postgres, Sqlite};
use crate::{
    Applied, Cell, Dialect, Error, Failure, FailureKind, Guard, Loaded, Marks, Next, Options,
    Purpose, Reply, Rows, Step,
};

/// The most transactions that the database accepts in one database transaction.
const CAPACITY: usize = 5;

struct Driver {
    marks: Marks,
    group_size: usize,
    /// How long each step takes.
    latency: Duration,
    commits: Vec<Range<usize>>,
}

impl Driver {
    fn new(dialect: Dialect) -> Self {
        let marks = Marks::new(Options::new(dialect));
        Self { marks, group_size: 1, latency: Duration::ZERO, commits: Vec::new() }
    }

    fn next_id(&self) -> usize {
        self.commits.last().map_or(0, |commit| commit.end)
    }

    /// Applies `count` more transactions. `fails` gets each step, and the ids in the database transaction.
    fn apply(
        &mut self,
        count: usize,
        fails: impl Fn(&Step, &Range<usize>, &Guard) -> Option<Failure>,
    ) -> Applied<()> {
        let first = self.next_id();
        let count = NonZeroUsize::new(count).unwrap();
        let mut operation = self.marks.apply(PartitionId(0), TransactionId(first as u64), count);
        let mut now = Time::ZERO;
        let mut reply = Reply::Done;
        let mut open = 0..0;
        let mut mark = 0;
        loop {
            now = now + self.latency;
            let step = match operation.resume(now, reply) {
                Next::Step(step) => step,
                Next::End(applied) => return applied,
            };
            match &step {
                Step::Begin { .. } => open = self.next_id()..self.next_id(),
                Step::Apply(index) => {
                    assert_eq!(first + index, open.end);
                    open.end += 1;
                }
                Step::Sleep(pause) => now = now + *pause,
                _ => {}
            }
            if let Some(failure) = fails(&step, &open, operation.guard()) {
                operation.guard().statement_failed(&failure);
                reply = Reply::Failed(failure, ());
                continue;
            }
            reply = match step {
                Step::Load(range) => {
                    let continues =
                        |index: usize| !(first + index + 1).is_multiple_of(self.group_size);
                    let loaded = |index| Loaded { bytes: 1, group_continues: continues(index) };
                    Reply::Loaded(range.map(loaded).collect())
                }
                Step::Execute(statement) => {
                    if let Purpose::Finish { to, .. } = statement.purpose {
                        mark = to;
                    }
                    Reply::Rows(Rows { count: 1, first: vec![Cell::Number(self.next_id() as i64)] })
                }
                Step::Commit => {
                    assert_eq!(mark, open.end as i64);
                    self.commits.push(open.clone());
                    Reply::Done
                }
                _ => Reply::Done,
            };
        }
    }
}

#[test]
fn an_observer_does_not_wait_for_a_transaction_that_is_hurried() {
    let mut driver = Driver::new(Postgres);
    driver.marks.hurry(PartitionId(0), TransactionId(0).mark());
    let mut count_pauses = || {
        driver.marks.instance.known().observed.insert(PartitionId(0));
        let pauses = std::cell::Cell::new(0);
        let applied = driver.apply(1, |step, _, _| {
            pauses.set(pauses.get() + u32::from(matches!(step, Step::Sleep(it) if !it.is_zero())));
            None
        });
        assert_eq!(applied.count, 1);
        pauses.get()
    };
    assert_eq!(count_pauses(), 0);
    assert!(count_pauses() > 0, "nobody waits for the second transaction");
}

fn error(sqlstate: &str, code: i64) -> Failure {
    let sqlstate = Some(sqlstate.to_owned());
    let code = Some(code);
    Failure { sqlstate, code, ..Failure::new(FailureKind::Database, "too much") }
}

fn out_of_locks(_: &Step, open: &Range<usize>, _: &Guard) -> Option<Failure> {
    (open.len() > CAPACITY).then(|| error("53200", 0))
}

#[test]
fn no_error_of_a_large_batch_is_reported_if_smaller_batches_succeed() {
    let failures = [
        (Postgres, error("53200", 0)),
        (Postgres, error("54000", 0)),
        (Postgres, error("57014", 0)),
        (Postgres, error("40001", 0)),
        (Postgres, Failure::new(FailureKind::Connection, "the server process was killed")),
        (MySql, error("HY000", 1197)),
        (MySql, error("HY000", 1206)),
        (MySql, error("HY000", 3100)),
        (Sqlite, error("", 13)),
        (Other, error("53200", 0)),
    ];
    let places: [fn(&Step) -> bool; 3] = [
        |step| matches!(step, Step::Apply(_)),
        |step| matches!(step, Step::Execute(it) if matches!(it.purpose, Purpose::Finish { .. })),
        |step| *step == Step::Commit,
    ];
    for (dialect, failure) in failures {
        for (place, is_place) in places.iter().enumerate() {
            let applied = Driver::new(dialect).apply(64, |step, open, _| {
                (open.len() > CAPACITY && is_place(step)).then(|| failure.clone())
            });
            assert!(applied.error.is_none(), "{failure:?} at {place}: {applied:?}");
            assert_eq!(applied.count, 64);
        }
    }
}

#[test]
fn attempts_that_take_longer_than_the_timeout_are_split_too() {
    let mut driver = Driver { latency: Duration::from_secs(60), ..Driver::new(Postgres) };
    assert_eq!(driver.apply(64, out_of_locks).count, 64);
}

#[test]
fn the_smaller_size_is_remembered_and_grows_again() {
    let mut driver = Driver::new(Postgres);
    driver.apply(8, out_of_locks);
    driver.apply(8, |_, _, _| None);
    assert_eq!(driver.commits, [0..4, 4..8, 8..12, 12..16]);
    for _ in 0..20 {
        driver.apply(256, |_, _, _| None);
    }
    assert_eq!(driver.commits.last().unwrap().len(), 256);
}

#[test]
fn an_atomic_group_that_is_too_large_is_reported_and_not_split() {
    let mut driver = Driver { group_size: CAPACITY + 1, ..Driver::new(Postgres) };
    let applied = driver.apply(4 * driver.group_size, out_of_locks);
    assert!(matches!(applied, Applied { count: 0, error: Some(Error::Unavailable { .. }) }));
}

#[test]
fn a_refused_commit_is_tracked_down_to_one_transaction() {
    let applied = Driver::new(Postgres).apply(16, |step, open, _| {
        (*step == Step::Commit && open.contains(&11)).then(|| error("23505", 0))
    });
    assert!(matches!(applied, Applied { count: 11, error: Some(Error::Database { .. }) }));
}

#[test]
fn a_requested_commit_follows_the_atomic_group() {
    let mut driver = Driver { group_size: 2, ..Driver::new(Postgres) };
    driver.apply(8, |step, _, guard| {
        if matches!(step, Step::Apply(0 | 5)) {
            guard.request_commit();
        }
        None
    });
    assert_eq!(driver.commits, [0..2, 2..6, 6..8]);
}
