//! The locks of the simulated database: on the row of a partition, on the whole marks table, and on an account.

use madsim::time::Instant;
use waltz_client::PartitionId;
use waltz_marks::Failure;

use super::{Connection, Database, ROUND_TRIP, Session, error};

/// A mode of PostgreSQL's `LOCK` on the marks table. MySQL's lock on all rows is like the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::enum_variant_names, reason = "these are PostgreSQL's names")]
pub(super) enum TableLock {
    RowExclusive,
    ShareUpdateExclusive,
    ShareRowExclusive,
}

impl TableLock {
    /// The lock that a statement takes on the whole table, if any.
    pub(super) fn of(sql: &str) -> Option<Self> {
        match sql.strip_prefix("LOCK waltz_marks IN ") {
            Some("ROW EXCLUSIVE MODE") => Some(Self::RowExclusive),
            Some("SHARE UPDATE EXCLUSIVE MODE") => Some(Self::ShareUpdateExclusive),
            Some("SHARE ROW EXCLUSIVE MODE") => Some(Self::ShareRowExclusive),
            Some(mode) => panic!("the lock mode {mode} is not simulated"),
            None => sql.ends_with("FOR UPDATE").then_some(Self::ShareRowExclusive),
        }
    }

    fn is_blocked_by(self, other: &Session) -> bool {
        match self {
            Self::RowExclusive => other.table_lock == Some(Self::ShareRowExclusive),
            Self::ShareUpdateExclusive => other.table_lock >= Some(Self::ShareUpdateExclusive),
            Self::ShareRowExclusive => other.table_lock.is_some() || other.locked.is_some(),
        }
    }
}

impl Session {
    fn has_locked(&self, partition: PartitionId) -> bool {
        self.locked.as_ref().is_some_and(|(locked, _)| *locked == partition)
            || self.records.contains_key(&partition)
    }
}

impl Database {
    /// Has a session of another program lock an account, or release it.
    pub(crate) fn lock_account(&self, account: Option<(PartitionId, usize)>) {
        self.lock().locked_account = account;
    }
}

impl Connection {
    pub(super) async fn lock_table(&self, lock: TableLock) -> Result<(), Failure> {
        self.await_sessions(true, |other| lock.is_blocked_by(other)).await?;
        let mut state = self.database.lock();
        let session = state.session(self.number)?;
        session.table_lock = session.table_lock.max(Some(lock));
        Ok(())
    }

    /// Waits until no other session keeps this one from writing the partition's row.
    pub(super) async fn await_mark(&self, partition: PartitionId) -> Result<(), Failure> {
        self.await_sessions(true, |other| TableLock::RowExclusive.is_blocked_by(other)).await?;
        let blocks = |other: &Session| {
            other.has_locked(partition) || TableLock::RowExclusive.is_blocked_by(other)
        };
        self.await_sessions(false, blocks).await
    }

    /// Waits without a limit, as the application's statements do.
    pub(super) async fn await_account(
        &self,
        partition: PartitionId,
        account: usize,
    ) -> Result<(), Failure> {
        while self.database.lock().locked_account == Some((partition, account)) {
            self.work_for(10 * ROUND_TRIP).await?;
        }
        Ok(())
    }

    /// Answers a query for other sessions that wait for the marks table, or that write it.
    pub(super) fn sees_other_lock(&self, sql: &str) -> bool {
        let state = self.database.lock();
        let mut others = state.sessions.iter().filter(|(number, _)| **number != self.number);
        others.any(|(_, other)| match sql.contains("NOT granted") {
            true => other.awaits_table,
            false => other.locked.is_some() || other.table_lock == Some(TableLock::RowExclusive),
        })
    }

    async fn await_sessions(
        &self,
        is_for_table: bool,
        blocks: impl Fn(&Session) -> bool,
    ) -> Result<(), Failure> {
        let began = Instant::now();
        loop {
            {
                let mut state = self.database.lock();
                let mut others =
                    state.sessions.iter().filter(|(number, _)| **number != self.number);
                let is_blocked = others.any(|(_, other)| blocks(other));
                let session = state.session(self.number)?;
                let is_overdue = began.elapsed() >= session.lock_timeout;
                session.awaits_table = is_for_table && is_blocked && !is_overdue;
                if !is_blocked {
                    return Ok(());
                }
                if is_overdue {
                    // The instance stops taking turns now, so its batches may collide again.
                    state.collisions.clear();
                    return state.abort(self.number, error("55P03", 1205, "lock timeout"));
                }
            }
            self.work_for(ROUND_TRIP.max(began.elapsed() / 20)).await?;
        }
    }
}
