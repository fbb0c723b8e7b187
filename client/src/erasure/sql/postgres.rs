//! Keys in PostgreSQL.
//!
//! Above `READ COMMITTED`, a statement takes its snapshot before it waits for a migration's lock, and then sees a
//! rewritten table as empty. So only results of `READ COMMITTED` count. All settings are local to a transaction, which
//! also suits PgBouncer's transaction mode.

use std::sync::atomic::Ordering;

use super::attempt::{Attempt, Kind, Outcome, Request};
use super::{KeyDriver, KeyRules, LOCK_TIMEOUT, TIMEOUTS, require_sync};

pub(super) async fn perform<D: KeyDriver>(
    rules: &KeyRules,
    attempt: &mut Attempt<'_, D>,
    request: Request,
) -> Outcome<D> {
    if request.kind != Kind::Read {
        return in_transaction(attempt, request).await;
    }
    let request = with_isolation_level::<D>(request);
    let needs_transaction = rules.may_be_locked.load(Ordering::Relaxed)
        || rules.has_snapshot_isolation.load(Ordering::Relaxed);
    if !needs_transaction {
        let mut found = attempt.send(request.clone()).await?;
        if take_isolation_level(&mut found.rows).as_deref() == Some("read committed") {
            return Ok(found);
        }
        rules.has_snapshot_isolation.store(true, Ordering::Relaxed);
    }
    let mut found = in_transaction(attempt, request).await?;
    take_isolation_level(&mut found.rows);
    Ok(found)
}

/// Adds a row with the isolation level, so that a read usually needs no transaction and takes one round trip. The
/// casts keep a prepared statement valid when a migration changes a column's type or collation.
fn with_isolation_level<D: KeyDriver>(mut read: Request) -> Request {
    read.sql = format!(
        "SELECT CAST(name AS text) COLLATE \"C\" AS name, CAST(content AS text) COLLATE \"C\" AS content, \
         '' AS level FROM ({}) AS found UNION ALL SELECT '', '', current_setting('transaction_isolation')",
        read.sql
    );
    if D::PREPARES_SEPARATELY {
        // Unlike keys, names may appear in the server's log.
        let names = read.parameters.remove(0).replace('\\', "\\\\").replace('\'', "''");
        read.sql = read.sql.replace("$1", &format!("E'{names}'"));
    }
    read
}

/// Leaves only the names and values of the entries.
fn take_isolation_level(rows: &mut Vec<Vec<String>>) -> Option<String> {
    let mut found = None;
    rows.retain_mut(|row| match row.pop() {
        Some(level) if !level.is_empty() => {
            found = Some(level);
            false
        }
        _ => true,
    });
    found
}

async fn in_transaction<D: KeyDriver>(
    attempt: &mut Attempt<'_, D>,
    request: Request,
) -> Outcome<D> {
    attempt.begin("BEGIN ISOLATION LEVEL READ COMMITTED").await?;
    // Each value of `synchronous_commit` except `off` waits for the disk. The idle timeout frees the row locks of a
    // connection that was lost silently.
    let settings = format!(
        "SELECT current_setting('fsync') AS fsync, \
         COALESCE(current_setting('waltz.disposable_keys', true), '') AS disposable, \
         set_config('synchronous_commit', COALESCE(NULLIF(current_setting('synchronous_commit'), 'off'), 'on'), true) AS commits, \
         set_config('lock_timeout', '{LOCK_TIMEOUT}s', true) AS locks, \
         set_config('idle_in_transaction_session_timeout', '{}s', true) AS idle",
        TIMEOUTS[0]
    );
    let [fsync, disposable, _, _, _] = attempt.row(&settings).await?;
    if request.kind.writes_keys() {
        let missing = if fsync == "off" { "fsync = on" } else { "" };
        require_sync::<D>(missing, &disposable, "waltz.disposable_keys")?;
    }
    let result = attempt.send(request).await?;
    attempt.commit().await?;
    Ok(result)
}
