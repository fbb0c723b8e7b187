//! Keys in MySQL and MariaDB.
//!
//! A statement in autocommit mode takes its snapshot after the table's metadata lock, so migrations don't affect it.
//!
//! Whether a commit waits for the disk is a global setting. Where it does not, a write waits until InnoDB has flushed
//! its redo log. Other sessions can read the key before that, hence the warning.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::attempt::{Attempt, Kind, Outcome, Request};
use super::{KeyDriver, KeyFailure, KeyRules, LOCK_TIMEOUT, PAUSE};

const DURABILITY: &str = "SELECT CAST(@@innodb_flush_log_at_trx_commit AS CHAR), \
    CAST(@@innodb_flush_log_at_timeout AS CHAR), IF(@@log_bin AND @@sync_binlog <> 1, 'lazy', ''), VERSION()";
const LOCK_TIMEOUTS: &str =
    "SELECT CAST(@@lock_wait_timeout AS CHAR), CAST(@@innodb_lock_wait_timeout AS CHAR)";
/// The names of MariaDB 10.5 and later, and those of MySQL 8.0.30 and later.
const LOG_POSITIONS: &str = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Innodb_lsn_current', 'Innodb_lsn_flushed', \
    'Innodb_redo_log_current_lsn', 'Innodb_redo_log_flushed_to_disk_lsn')";
/// The longest time between InnoDB's background flushes for which a write waits, in seconds.
const LONGEST_INTERVAL: u64 = 5;

pub(super) async fn perform<D: KeyDriver>(
    rules: &KeyRules,
    attempt: &mut Attempt<'_, D>,
    request: Request,
) -> Outcome<D> {
    if rules.may_be_locked.load(Ordering::Relaxed) {
        let set = |tables: &str, rows: &str| {
            format!("SET SESSION lock_wait_timeout = {tables}, innodb_lock_wait_timeout = {rows}")
        };
        let [tables, rows] = attempt.row(LOCK_TIMEOUTS).await?;
        let short = LOCK_TIMEOUT.to_string();
        attempt.set(&set(&short, &short), set(&tables, &rows)).await?;
    }
    if request.kind != Kind::Write {
        return attempt.send(request).await;
    }

    let [at_commit, interval, binary_log, version] = attempt.row(DURABILITY).await?;
    if matches!(at_commit.as_str(), "1" | "3") {
        if binary_log == "lazy" {
            rules.warn_once(
                "after a power failure, the server may roll back commits that its binary log lacks; set \
                 `sync_binlog = 1`",
            );
        }
        return attempt.send(request).await;
    }
    let Some(seconds) = interval.parse().ok().filter(|seconds| *seconds <= LONGEST_INTERVAL) else {
        return Err(KeyFailure::Refused(format!(
            "nothing was written to waltz_keys, because the server flushes commits only every {interval} s and a \
             crash would lose keys; set `innodb_flush_log_at_trx_commit = 1`, or `innodb_flush_log_at_timeout = 1`"
        )));
    };
    rules.warn_once(&format!(
        "`innodb_flush_log_at_trx_commit` is {at_commit}, so each write of keys waits for the server's next flush, \
         and a concurrent call can use a new key before it is durable; set it to 1"
    ));
    let written = attempt.send(request).await;
    // After a duplicate name, the vault uses the key of a rival or of an earlier attempt.
    if matches!(written, Ok(_) | Err(KeyFailure::Permanent(_))) {
        // MariaDB accepts the statement for a flush, but does not flush its redo log.
        let is_flushed = !version.contains("MariaDB") && try_to_flush(attempt).await?;
        if !is_flushed {
            await_flush(attempt, seconds).await?;
        }
    }
    written
}

/// Returns `false` without the privilege `RELOAD`.
async fn try_to_flush<D: KeyDriver>(attempt: &mut Attempt<'_, D>) -> Outcome<D, bool> {
    match attempt.execute("FLUSH NO_WRITE_TO_BINLOG ENGINE LOGS").await {
        Err(KeyFailure::Permanent(_)) => Ok(false),
        outcome => outcome.map(|_| true),
    }
}

/// Waits as long as the server answers. After an error, the vault would find the committed key and use it.
async fn await_flush<D: KeyDriver>(attempt: &mut Attempt<'_, D>, interval: u64) -> Outcome<D, ()> {
    let mut committed = None;
    loop {
        let rows = attempt.execute(LOG_POSITIONS).await?.rows;
        let position = |word: &str| -> Option<u64> {
            rows.iter().find(|row| row[0].contains(word))?.last()?.parse().ok()
        };
        let (Some(current), Some(flushed)) = (position("current"), position("flushed")) else {
            // An older database server does not show its progress.
            attempt.sleep(Duration::from_secs(interval + 1)).await;
            return Ok(());
        };
        if flushed >= *committed.get_or_insert(current) {
            return Ok(());
        }
        attempt.sleep(PAUSE).await;
    }
}
