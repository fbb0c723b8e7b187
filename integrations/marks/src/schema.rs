//! The queries that detect a migration which has committed since a snapshot began.
//!
//! Table definitions are not part of a snapshot. A transaction that first uses a table after a migration gets the new
//! table, but not the rows that the migration has written: a rewritten or replaced table looks empty, and a backfilled
//! column has no values. PostgreSQL never reports that. MySQL reports a rewrite (error 1412), but not a table that was
//! filled and then renamed. SQLite's snapshots include the definitions.
//!
//! PostgreSQL can tell the transaction itself which of its tables have changed. Otherwise we compare the *schema
//! version*, a number that changes with the definition of any table.

use crate::backend::POSTGRES_XMIN;

/// PostgreSQL's own objects have lower ids.
const FIRST_USER_OID: u32 = 16384;

/// A scalar subquery for the name of a table that this transaction has used, and that another one has created, altered
/// or replaced since its snapshot.
pub(crate) fn postgres_changed_table() -> String {
    // The snapshot does not see the table, although it exists. A new index changes no result.
    let created = format!(
        "SELECT relation::regclass::text FROM pg_lock_status() \
         WHERE pid = pg_backend_pid() AND relation >= {FIRST_USER_OID} AND mode <> 'SIReadLock' \
         AND CASE WHEN (SELECT 1 FROM pg_class WHERE oid = relation) IS NULL \
         THEN pg_relation_filenode(relation) IS NOT NULL AND pg_get_indexdef(relation) IS NULL END"
    );
    // Locks can't show whether the table was used, because a rollback to a savepoint releases them. The statistics
    // can. The table that has its name now counts as well.
    let is_used = "current_setting('track_counts') = 'off' \
         OR pg_stat_get_xact_numscans(oid) + pg_stat_get_xact_blocks_fetched(oid) > 0 \
         OR CASE WHEN has_schema_privilege(relnamespace, 'USAGE') THEN pg_stat_get_xact_blocks_fetched(\
         to_regclass(concat(relnamespace::regnamespace, '.', quote_ident(relname)))) > 0 END";
    // The snapshot sees a row of the catalog that a committed transaction has replaced.
    let distance = distance("xmax", POSTGRES_XMIN);
    let altered = format!(
        "SELECT relname::text FROM pg_class WHERE oid >= {FIRST_USER_OID} AND xmax <> 0 AND relkind = 'r' \
         AND CASE WHEN {distance} >= {RECENT} THEN false \
         WHEN txid_status({POSTGRES_XMIN} + {distance}) = 'committed' THEN {is_used} END"
    );
    format!("({created} UNION ALL {altered} LIMIT 1)")
}

/// Returns 1 if the definition of any table is as recent as the transaction `xmin`, and the schema version.
pub(crate) fn postgres_version(xmin: u64) -> String {
    let distance = distance("xmin", &xmin.to_string());
    format!(
        "SELECT bool_or({distance} < txid_snapshot_xmax(txid_current_snapshot()) - {xmin})::int::text, \
         sum(xmin::text::bigint)::text FROM pg_class \
         WHERE oid >= {FIRST_USER_OID} AND relkind = 'r' AND relpersistence <> 't'"
    )
}

/// The sum of these counters of the whole server is MySQL's schema version. Nothing narrower is both cheap and open to
/// every role.
pub(crate) const MYSQL_COUNTERS: [&str; 2] = ["Com_alter_table", "Com_rename_table"];

/// Returns the name and value of each counter that differs from its `known` value.
pub(crate) fn mysql_changed_counters(known: [u64; 2]) -> String {
    let differs = |at: usize| {
        format!("Variable_name = '{}' AND Value <> '{}'", MYSQL_COUNTERS[at], known[at])
    };
    let names = MYSQL_COUNTERS.join("', '");
    format!(
        "SHOW GLOBAL STATUS WHERE Variable_name IN ('{names}') AND ({} OR {})",
        differs(0),
        differs(1)
    )
}

/// A greater [`distance`] has wrapped around, so the transaction is an older one.
const RECENT: u32 = 1 << 30;

/// How far the 32-bit transaction id in a column is ahead of a 64-bit one.
fn distance(column: &str, base: &str) -> String {
    format!("(({column}::text::bigint - {base}) & {})", u32::MAX)
}
