//! A table whose rows all partitions share. `apply` looks a day up, and inserts it if it is missing.
//!
//! It has no unique key, so only isolation keeps a day from being inserted twice. MySQL's locking reads always do.
//! PostgreSQL aborts the later of two serializable transactions, and notices nothing if one of them is not serializable.

use waltz_marks::{Dialect, Failure};

use super::{Connection, Database, State, error};

/// Each day is one bit of a set.
const DAYS: usize = u64::BITS as usize;

/// The days that one committed transaction has inserted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Insertion {
    days: u64,
    was_serializable: bool,
}

impl Database {
    /// How many commits PostgreSQL has refused because of a conflict.
    pub(crate) fn refused_commits(&self) -> u64 {
        self.lock().refused_commits
    }
}

impl Connection {
    pub(crate) fn get_or_create_day(&self, day: usize) -> Result<(), Failure> {
        let day = 1 << (day % DAYS);
        let mut state = self.database.lock();
        let in_snapshot = state.session(self.number)?.insertions_in_snapshot;
        let exists = state.insertions[..in_snapshot].iter().any(|it| it.days & day != 0);
        if state.dialect == Dialect::Postgres && !exists {
            state.session(self.number)?.scope.inserted_days |= day;
        }
        state.refuse_conflict(self.number)
    }
}

impl State {
    /// Aborts a transaction that has inserted the same day as one that has committed since its snapshot.
    fn refuse_conflict(&mut self, number: u64) -> Result<(), Failure> {
        let session = self.session(number)?;
        let days = if session.is_serializable { session.scope.inserted_days } else { 0 };
        if self.insertions.iter().any(|other| other.was_serializable && other.days & days != 0) {
            return self.abort(number, error("40001", 0, "could not serialize access"));
        }
        Ok(())
    }

    pub(super) fn commit_days(&mut self, number: u64) -> Result<(), Failure> {
        self.refuse_conflict(number).inspect_err(|_| self.refused_commits += 1)?;
        let session = self.session(number)?;
        let days = session.scope.inserted_days;
        let was_serializable = session.is_serializable;
        if self.insertions.iter().any(|other| other.days & days != 0) {
            self.violations.push("serial order: two partitions have inserted one day".to_owned());
        }
        self.insertions.extend((days != 0).then_some(Insertion { days, was_serializable }));
        Ok(())
    }
}
