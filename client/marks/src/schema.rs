//! The queries that detect a migration which has committed since a snapshot began.
//!
//! Definitions are not part of a snapshot. A transaction that first uses a table after a migration gets the new
//! definitions, but not the rows that the migration has written: a rewritten or replaced table looks empty, a backfilled
//! column has no values, and a view or a function can lead to a table whose rows have not arrived. PostgreSQL never
//! reports that. MySQL reports a rewrite (error 1412), but not a table that was filled and then renamed. SQLite's
//! snapshots include the definitions.
//!
//! PostgreSQL's catalog consists of ordinary tables, so a snapshot still sees the old definitions there, and can tell
//! that a committed transaction has replaced them. If the snapshot has ended already, and on MySQL, we compare the
//! *schema version* instead, a number that changes with any definition.

use waltz_protocol::planted::Planted;

use crate::planted::MarksBug;
use crate::table::TableName;

/// The oldest transaction that PostgreSQL's snapshot may not see.
pub(crate) const POSTGRES_XMIN: &str = "txid_snapshot_xmin(txid_current_snapshot())";

/// PostgreSQL's own objects have lower ids.
const FIRST_USER_OID: u32 = 16384;

/// The `FROM` and `WHERE` clauses for the locks that this transaction holds on the application's relations. A statement
/// locks every table, view and sequence that it reaches, also through views, triggers and functions.
pub(crate) const OWN_LOCKS: &str = "FROM pg_lock_status() WHERE pid = pg_backend_pid() AND relation >= 16384 AND mode <> 'SIReadLock'";

/// The kinds of relation that statements read: tables, materialized views, views, partitioned and foreign tables.
const READABLE: &str = "('r', 'm', 'v', 'p', 'f')";

/// The relations that [`postgres_changed_object`] examines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Examined {
    /// The relations that the transaction has locked. The cost does not depend on the size of the schema.
    Locked,
    /// Also those whose locks a rollback to a savepoint may have released. That reads all of `pg_class`.
    PossiblyUsed,
}

/// The result of examining the [locked](Examined::Locked) relations if the database has a function with an exception
/// handler. Such a handler rolls back to a savepoint without the guard's knowledge.
pub(crate) const HAS_EXCEPTION_HANDLER: &str = "(exception handler)";

/// A scalar subquery for the name of an object that this transaction may have used, and that another one has created,
/// altered or replaced since its snapshot.
///
/// `locks` is a `FROM` clause for the [transaction's locks](OWN_LOCKS).
///
/// Each scan has a condition on an index. Without one, the query would be compiled while sequential scans are off.
pub(crate) fn postgres_changed_object(locks: &str, examined: Examined, planted: Planted) -> String {
    let mut used = format!("SELECT relation, relation::regclass::text AS name {locks}");
    let mut functions = "proname::text, xmax".to_owned();
    match examined {
        Examined::Locked => {
            // The languages up to 14 are C and SQL. PL/pgSQL is the only other one that is built in.
            let has_handler = format!(
                "prolang > 14 AND (prolang >= {FIRST_USER_OID} OR prosrc ILIKE '%exception%when%')"
            );
            functions = format!(
                "CASE WHEN {has_handler} THEN '{HAS_EXCEPTION_HANDLER}' ELSE proname::text END, \
                 CASE WHEN NOT ({has_handler}) THEN xmax END"
            );
        }
        Examined::PossiblyUsed => used += &format!(" UNION ALL {}", possibly_used_relations()),
    }
    // Statements use these objects without locking them. 2200 is the schema `public`.
    let unlocked = format!(
        "SELECT {functions} FROM pg_proc WHERE oid >= {FIRST_USER_OID} \
         UNION ALL SELECT nspname::text, xmax FROM pg_namespace WHERE oid >= 2200 \
         UNION ALL SELECT enumlabel::text, xmax FROM pg_enum WHERE oid >= {FIRST_USER_OID}"
    );
    // `OFFSET 0` keeps the planner from copying the condition into each branch, which would take longer than the scans.
    format!(
        "(SELECT name FROM (SELECT name, unnest({}) AS xmax FROM ({used}) used UNION ALL {unlocked} OFFSET 0) definition \
         WHERE {} LIMIT 1)",
        definition_of_relation(planted),
        is_replaced()
    )
}

/// A condition for the `RETURNING` clause of an `UPDATE`: whether any transaction that the snapshot does not see may have
/// committed. If none has, there was no migration either. Trials take turns, so that is their usual case.
///
/// The `UPDATE` must run in a savepoint that began after the application's last statement. The row's new `xmin` is then
/// greater than the id of each transaction that those statements can have noticed.
pub(crate) fn postgres_has_unseen_commit() -> String {
    // Beyond this many transactions, the check for migrations is cheaper than asking for each.
    const MOST: u32 = 256;
    let snapshot = "txid_current_snapshot()";
    let first = format!("txid_snapshot_xmax({snapshot})");
    let count = format!("((xmin::text::bigint - {first}) & {})", u32::MAX);
    let running = format!("SELECT txid_snapshot_xip({snapshot}) AS id");
    let later = format!("SELECT generate_series({first}, {first} + {count} - 1)");
    format!(
        "CASE WHEN {count} > {MOST} THEN true ELSE EXISTS (SELECT FROM ({running} UNION ALL {later}) unseen \
         WHERE coalesce(txid_status(id), 'committed') = 'committed') END"
    )
}

/// A condition: whether this session may have loaded the definition of a relation since its snapshot. If it has not, all
/// relations that the transaction has used had their definitions before the snapshot, and their locks need no listing.
///
/// A session caches definitions. It has to read the catalog to learn of a new or changed relation, and counts the pages
/// that it reads there. Up to PostgreSQL 18, it resets its counters only between transactions. The condition is true in
/// each case of doubt, including a server that has not counted the transaction's read of the `marks` table.
///
/// Functions, schemas and enums are not covered, because a parallel worker loads those by itself.
pub(crate) fn postgres_may_have_loaded_relation(marks: &TableName) -> String {
    // A parent's cached definition does not list the tables that inherit from it.
    let catalogs = ["pg_class", "pg_attribute", "pg_depend", "pg_inherits"];
    let pages = catalogs
        .map(|name| format!("pg_stat_get_xact_blocks_fetched('pg_catalog.{name}'::regclass)"))
        .join(" + ");
    format!(
        "(SELECT (current_setting('server_version_num')::int < 190000 AND current_setting('track_counts')::bool \
         AND pg_stat_get_xact_blocks_fetched(to_regclass('{marks}')) > 0 AND {pages} = 0) IS NOT TRUE)"
    )
}

/// An array with the `xmax` of each row of the catalog that defines `relation`. It has a null if the relation is new.
fn definition_of_relation(planted: Planted) -> String {
    // Dropping or renaming a table uncovers one of the same name that follows it in the search path.
    let relation = "SELECT xmax FROM pg_class WHERE relname = own.relname \
        AND (oid = relation OR pg_table_is_visible(relation) AND pg_table_is_visible(oid) IS NOT FALSE)";
    let columns = "SELECT xmax FROM pg_attribute WHERE attrelid = relation";
    // A view's query, rules, triggers, policies and partitions depend on their relation. 1259 is `pg_class`.
    let dependents = "SELECT xmax FROM pg_depend WHERE refclassid = 1259 AND refobjid = relation";
    // Only these functions see a relation that is newer than the snapshot. An index changes no result.
    let is_new = "pg_table_is_visible(relation) IS NOT NULL AND pg_get_indexdef(relation) IS NULL";
    let mut rows = format!("ARRAY({relation})");
    if !planted.has(MarksBug::WatchOnlyTables) {
        rows += &format!(" || ARRAY({columns}) || ARRAY({dependents})");
    }
    format!(
        "coalesce((SELECT CASE relkind WHEN 'i' THEN '{{}}' ELSE {rows} END FROM pg_class own \
         WHERE oid = relation), CASE WHEN {is_new} THEN '{{NULL}}'::xid[] END)"
    )
}

/// A query for the relations that this transaction may have used without still having their locks.
fn possibly_used_relations() -> String {
    // Statistics outlast a rollback, but views and parent tables have none. The table that has the name now counts too.
    let is_used = "relkind NOT IN ('r', 'm') OR relhassubclass OR current_setting('track_counts') = 'off' \
         OR pg_stat_get_xact_numscans(oid) + pg_stat_get_xact_blocks_fetched(oid) > 0 \
         OR CASE WHEN xmax <> 0 AND has_schema_privilege(relnamespace, 'USAGE') THEN pg_stat_get_xact_blocks_fetched(\
         to_regclass(concat(relnamespace::regnamespace, '.', quote_ident(relname)))) > 0 END";
    // The array hides the size of the catalog from the planner, which would compile a query that looks expensive.
    format!(
        "SELECT relation, (SELECT relname::text FROM pg_class WHERE oid = relation) FROM unnest(ARRAY(\
         SELECT oid FROM pg_class WHERE oid >= {FIRST_USER_OID} AND relkind IN {READABLE} AND relpersistence <> 't' \
         AND ({is_used}))) relation"
    )
}

/// Whether a committed transaction has replaced or deleted a row that the snapshot sees. A null `xmax` counts as that.
fn is_replaced() -> String {
    // How far the 32-bit transaction id is ahead of the snapshot's 64-bit one.
    let distance = format!("((xmax::text::bigint - {POSTGRES_XMIN}) & {})", u32::MAX);
    // A greater distance has wrapped around, so the transaction is an older one.
    let recent = 1_u32 << 30;
    format!(
        "CASE WHEN xmax = 0 THEN false WHEN xmax IS NULL THEN true WHEN {distance} >= {recent} THEN false \
         ELSE txid_status({POSTGRES_XMIN} + {distance}) = 'committed' END"
    )
}

/// Returns the schema version, which is made of the definitions that are as recent as the transaction `xmin`. It is null
/// if there are none. This reads the whole catalog.
pub(crate) fn postgres_version(xmin: u64) -> String {
    // A negative age has wrapped around.
    let is_recent =
        format!("age(xmin) <= (SELECT age('{}'::xid)) AND age(xmin) >= 0", xmin % (1 << 32));
    let of_relations = [
        ("pg_class", "oid"),
        ("pg_attribute", "attrelid"),
        ("pg_rewrite", "ev_class"),
        ("pg_inherits", "inhparent"),
        ("pg_policy", "polrelid"),
    ]
    .map(|(catalog, relation)| {
        format!(
            "SELECT xmin, {relation} AS relation FROM {catalog} WHERE {relation} >= {FIRST_USER_OID} AND {is_recent}"
        )
    })
    .join(" UNION ALL ");
    let of_others = [
        ("pg_proc", format!("oid >= {FIRST_USER_OID}")),
        ("pg_namespace", "nspname !~ '^pg_'".to_owned()),
        ("pg_enum", "true".to_owned()),
    ]
    .map(|(catalog, is_users)| {
        format!("SELECT xmin FROM {catalog} WHERE {is_users} AND {is_recent}")
    })
    .join(" UNION ALL ");
    format!(
        "SELECT sum(xmin::text::bigint)::text AS schema_version FROM (SELECT xmin FROM ({of_relations} OFFSET 0) part \
         WHERE (SELECT relkind IN {READABLE} AND relpersistence <> 't' FROM pg_class WHERE oid = relation) \
         UNION ALL {of_others}) recent"
    )
}

/// Counters of the whole server. Nothing narrower is both cheap and open to every role.
///
/// All but the last are MySQL's schema version. The `Com_` counters count statements when they begin, and so
/// miss one that already waits for its lock. Under `LOCK TABLES`, a migration can commit a state that only a snapshot
/// ever sees, such as an emptied table. MariaDB's `Innodb_instant_alter_column` counts a new column when it exists.
/// The last one moves after any such change, but also for harmless reasons, so it only calls for a look at the
/// [names](MYSQL_TABLE_NAMES).
pub(crate) const MYSQL_COUNTERS: [&str; 8] = [
    "Com_alter_table",
    "Com_rename_table",
    "Com_create_view",
    "Com_create_function",
    "Com_create_procedure",
    "Com_unlock_tables",
    "Innodb_instant_alter_column",
    "Opened_table_definitions",
];

/// The values of [`MYSQL_COUNTERS`].
pub(crate) type MySqlCounters = [u64; MYSQL_COUNTERS.len()];

/// Returns a checksum of the names of the database's tables.
pub(crate) const MYSQL_TABLE_NAMES: &str = "SELECT CAST(SUM(CRC32(table_name)) AS CHAR) FROM information_schema.tables WHERE table_schema = DATABASE()";

/// Returns the name and value of each counter that differs from its `known` value.
pub(crate) fn mysql_changed_counters(known: MySqlCounters) -> String {
    let differs = |(name, value)| format!("Variable_name = '{name}' AND Value <> '{value}'");
    let differing: Vec<_> = MYSQL_COUNTERS.into_iter().zip(known).map(differs).collect();
    let names = MYSQL_COUNTERS.join("', '");
    let differing = differing.join(" OR ");
    format!("SHOW GLOBAL STATUS WHERE Variable_name IN ('{names}') AND ({differing})")
}
