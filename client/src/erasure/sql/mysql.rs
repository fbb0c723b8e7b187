//! Keys in MySQL and MariaDB.
//!
//! A statement in autocommit mode takes its snapshot after the table's metadata lock, so migrations don't affect it.
//!
//! Global settings decide whether a commit waits for the disk. With a binary log, the recovery after a crash rolls
//! back the commits which that log lacks, so it has to be synced too.

use std::sync::atomic::Ordering;

use super::attempt::{Attempt, Outcome, Request};
use super::{KeyDriver, KeyRules, LOCK_TIMEOUT, require_sync};

/// The first missing setting, if there is one, and the declaration of disposable keys.
const DURABILITY: &str = "SELECT CASE \
    WHEN @@innodb_flush_log_at_trx_commit NOT IN (1, 3) THEN 'innodb_flush_log_at_trx_commit = 1' \
    WHEN @@log_bin AND @@sync_binlog <> 1 THEN 'sync_binlog = 1' ELSE '' END AS missing, \
    IF(@waltz.disposable_keys = 'on', 'on', '') AS disposable";
const LOCK_TIMEOUTS: &str =
    "SELECT CAST(@@lock_wait_timeout AS CHAR), CAST(@@innodb_lock_wait_timeout AS CHAR)";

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
    if request.kind.writes_keys() {
        let [missing, disposable] = attempt.row(DURABILITY).await?;
        require_sync::<D>(&missing, &disposable, "@waltz.disposable_keys")?;
    }
    attempt.send(request).await
}
