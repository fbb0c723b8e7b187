//! Keeps a rebuild on PostgreSQL from writing the serving copy's tables.
//!
//! If the copy has a schema of its own, and the serving schema follows it in the `search_path`, a table that the copy
//! lacks resolves to the serving table. The rebuild would apply the whole log to that table a second time.

use crate::error::Error;
use crate::table::TableName;

/// A scalar subquery for the name of such a table that the transaction has written. The serving schema is recognized
/// by its marks table, which has the default name or the same name as the copy's.
///
/// It does not ask whether the table is visible, because a migration may have hidden it since the write.
pub(crate) fn written_serving_table(marks: &TableName) -> String {
    format!(
        "(SELECT concat(written.relnamespace::regnamespace, '.', written.relname) \
         FROM pg_lock_status() held JOIN pg_class written ON written.oid = held.relation \
         JOIN pg_class own ON own.oid = '{marks}'::regclass \
         WHERE held.pid = pg_backend_pid() AND held.mode IN ('RowExclusiveLock', 'AccessExclusiveLock') \
         AND written.relkind IN ('r', 'p') AND written.relnamespace <> own.relnamespace \
         AND own.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = current_schema()) \
         AND written.relnamespace IN (SELECT oid FROM pg_namespace WHERE nspname = ANY (current_schemas(false))) \
         AND EXISTS (SELECT 1 FROM pg_class serving \
         WHERE serving.relnamespace = written.relnamespace AND serving.relname IN (own.relname, 'waltz_marks')) LIMIT 1)"
    )
}

pub(crate) fn refusal<E>(table: &str) -> Error<E> {
    Error::StatementFailed(format!(
        "the new copy may not write the table {table}, which is in the schema of another copy. Create that table in \
         the new copy's schema. If the write is intended, remove the other schema from the `search_path`, and name \
         the table with its schema"
    ))
}
