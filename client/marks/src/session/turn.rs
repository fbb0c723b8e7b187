//! Orders the trials and batches of all partitions on PostgreSQL, with locks on the marks table.
//!
//! Batches and trials are serializable, so the rows are those of a serial order in any case. But PostgreSQL may find a
//! conflict as late as at the commit, when a trial has appended already. A trial therefore takes its *turn* before its
//! snapshot, and then runs alone:
//!
//! | lock | taken by | waits for |
//! |---|---|---|
//! | `SHARE UPDATE EXCLUSIVE` | a trial | other trials |
//! | `SHARE ROW EXCLUSIVE` | the same trial, afterwards | all batches, because each updates the table |
//! | `ROW EXCLUSIVE` | a batch | a trial. Otherwise its snapshot would miss that trial, and it might be repeated |
//!
//! A batch can be stuck for any time, and must not hold up the other partitions. So a trial waits only briefly for its
//! second lock. After that, the instance's trials do without it until no batch is running. In the rare case that
//! PostgreSQL then refuses a trial's commit, its records are applied from the log.
//!
//! MySQL locks every row that a serializable transaction reads, and SQLite has one writer. Neither needs turns.

use std::time::Duration;

use waltz_core_client::TrialRequest;
use waltz_protocol::id::PartitionId;

use crate::dialect::Dialect;
use crate::failure::Severity;
use crate::planted::MarksBug;
use crate::session::claim::LOCK_MARK;
use crate::session::{Session, Setback};
use crate::settings::{LOCK_TIMEOUT, postgres};

/// How long a trial waits for running batches.
const WAIT_FOR_BATCHES: Duration = Duration::from_millis(500);

/// A mode of `LOCK`, and how long it is waited for.
pub(super) type TableLock = (&'static str, Duration);

const AFTER_TRIALS: TableLock = ("SHARE UPDATE EXCLUSIVE", LOCK_TIMEOUT);
const AFTER_BATCHES: TableLock = ("SHARE ROW EXCLUSIVE", WAIT_FOR_BATCHES);
pub(super) const BETWEEN_TRIALS: TableLock = ("ROW EXCLUSIVE", LOCK_TIMEOUT);
/// The lock of a batch after repeated [collisions](crate::collisions).
pub(super) const ALONE: TableLock = ("SHARE ROW EXCLUSIVE", LOCK_TIMEOUT);

impl<E> Session<E> {
    /// Whether this instance has trials, and they take turns.
    pub(super) fn takes_turns(&self) -> bool {
        self.options().dialect == Dialect::Postgres
            && self.instance.has_trials
            && !self.instance.has_independent_partitions
    }

    /// Waits for a trial's turn, or has the next statement do so.
    pub(super) async fn take_turn(&mut self, partition: PartitionId) -> Result<(), Setback<E>> {
        if self.options().planted.has(MarksBug::TryWithoutTurn) {
            return Ok(());
        }
        self.passes_batches = self.instance.known().has_stuck_batch;
        self.awaits_turn = true;
        let locks: &[TableLock] =
            if self.passes_batches { &[AFTER_TRIALS] } else { &[AFTER_TRIALS, AFTER_BATCHES] };
        let restore = self.lock_table(locks).await?;
        // Calls that arrive during the wait can only join the trial if the snapshot is taken in a later round trip. That
        // round trip holds up all other trials, so it is saved while calls come one at a time.
        if !self.instance.known().shared_trials.contains(&partition) {
            return self.send_with_next(LOCK_MARK, restore).await;
        }
        self.query(LOCK_MARK, restore).await?;
        self.awaits_turn = false;
        // The client lets only those calls join that it had before this request.
        self.port.ask_client(TrialRequest::HasNext).await;
        Ok(())
    }

    /// Has later trials pass batches, if this one has failed because it has waited for one.
    pub(super) fn note_stuck_batch(&mut self, setback: &Setback<E>) {
        // The first lock has the longer timeout.
        if std::mem::take(&mut self.awaits_turn)
            && matches!(setback, Setback::Transient { severity: Severity::Contention, .. })
            && (WAIT_FOR_BATCHES..LOCK_TIMEOUT).contains(&self.port.longest_step())
            && !self.options().planted.has(MarksBug::AwaitStuckBatch)
        {
            self.instance.known().has_stuck_batch = true;
        }
    }

    /// Locks the marks table without fixing the snapshot, so none of the statements is a query. Returns the statement that
    /// has to follow, which restores the application's lock timeout.
    pub(super) async fn lock_table(&mut self, locks: &[TableLock]) -> Result<String, Setback<E>> {
        let shown = self.query(LOCK_MARK, "SHOW lock_timeout").await?;
        let own_timeout = shown.text(0).filter(|text| text.chars().all(char::is_alphanumeric));
        let idle_timeout = self.backend.lock().idle_timeout;
        self.send_with_next(LOCK_MARK, postgres::set_idle_timeout(idle_timeout)).await?;
        for (mode, timeout) in locks {
            let limit = format!("SET LOCAL lock_timeout = {}", timeout.as_millis());
            let lock = format!("LOCK {} IN {mode} MODE", self.options().table);
            self.send_with_next(LOCK_MARK, limit).await?;
            self.send_with_next(LOCK_MARK, lock).await?;
        }
        Ok(format!("SET LOCAL lock_timeout = '{}'", own_timeout.unwrap_or("0")))
    }

    /// Lets later trials wait for batches again, if the stuck one has ended.
    pub(super) async fn look_for_stuck_batch(&mut self) -> Result<(), Setback<E>> {
        if self.passes_batches
            && !self.has_other_lock("granted AND mode = 'RowExclusiveLock'").await?
        {
            self.instance.known().has_stuck_batch = false;
        }
        Ok(())
    }

    /// Whether a trial that waits for the log has to give up its turn, because another session waits for it.
    pub(super) async fn holds_up_others(&mut self) -> bool {
        self.takes_turns()
            && self.discard.is_some()
            && !self.options().planted.has(MarksBug::HoldTurnWithoutLog)
            // After a failure, the trial can't commit anyway.
            && self.has_other_lock("NOT granted").await.unwrap_or(true)
    }

    /// Whether another session has, or waits for, a lock on the marks table that meets the condition.
    async fn has_other_lock(&mut self, condition: &str) -> Result<bool, Setback<E>> {
        let sql = format!(
            "SELECT 1 FROM pg_lock_status() WHERE {condition} AND pid <> pg_backend_pid() AND relation = '{}'::regclass \
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database())",
            self.options().table
        );
        Ok(self.query("look for other sessions", sql).await?.count > 0)
    }
}
