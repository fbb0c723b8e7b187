//! Reads the definitions of a database's tables.

use std::collections::BTreeMap;

use super::source::{QueryPurpose, RowsError, Source};
use super::sql::{identifier, join_rows, literal, pack, unpack};
use crate::backend::server_expression;
use crate::dialect::Dialect;

/// The number of values that [`query`] returns for each column.
const WIDTH: usize = 10;

/// The definition of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    /// Its name, with the schema if queries need that.
    pub name: String,
    /// Its name, quoted for SQL.
    pub sql_name: String,
    /// Its columns, except ignored ones.
    pub columns: Vec<Column>,
    /// The indexes of the primary key in `columns`. It is empty if there is no key, or if a part of it is ignored.
    pub key: Vec<usize>,
    /// The primary key, including ignored columns.
    pub(super) key_columns: Vec<Column>,
    pub(super) qualified_name: String,
    /// Identifies the server and the database. It is empty for a database in memory.
    database: String,
    pub(super) kind: Kind,
}

/// The definition of a column.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Column {
    /// Its name.
    pub name: String,
    /// Its name, quoted for SQL.
    pub sql_name: String,
    /// Its type in lower case.
    pub sql_type: String,
    /// Whether the database numbers the rows that are inserted without a value.
    pub is_generated: bool,
    /// Whether its default is the result of a function, such as a random UUID.
    pub has_computed_default: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Ordinary,
    /// A table of SQLite that is stored by its primary key.
    WithoutRowid,
    /// PostgreSQL's row-level security may hide rows from this role.
    Filtered,
}

impl Table {
    /// Whether queries find the table without its schema.
    pub(super) fn is_visible(&self) -> bool {
        self.name != self.qualified_name
    }

    /// Whether two connections have listed the very same table.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        !self.database.is_empty()
            && (&self.database, &self.qualified_name) == (&other.database, &other.qualified_name)
    }

    pub(super) fn column(&self, name: &str) -> Option<usize> {
        let exact = self.columns.iter().position(|column| column.name == name);
        exact.or_else(|| self.columns.iter().position(|it| it.name.eq_ignore_ascii_case(name)))
    }

    pub(super) fn with_columns(&self, columns: Vec<Column>) -> Self {
        let key = self.key_columns.iter().map(|key| columns.iter().position(|it| it == key));
        Self { key: key.collect::<Option<_>>().unwrap_or_default(), columns, ..self.clone() }
    }
}

/// Finds a table by its name, with or without its schema. An exact match takes precedence over one in another case.
pub(super) fn find<'a>(tables: &'a [Table], name: &str) -> Option<&'a Table> {
    let by = |is_equal: fn(&str, &str) -> bool| {
        tables.iter().find(|it| is_equal(&it.name, name) || is_equal(&it.qualified_name, name))
    };
    by(str::eq).or_else(|| by(str::eq_ignore_ascii_case))
}

/// Lists the tables that queries find without a schema, and those of the further `schemas`.
pub(super) async fn read(source: &Source, schemas: &[String]) -> Result<Vec<Table>, RowsError> {
    let dialect = source.options.dialect;
    let packed = source.query(QueryPurpose::Catalog, query(dialect, schemas)).await;
    let mut rest = packed.as_str();
    // H2 stores unquoted names in upper case.
    let shown = |name: String| if dialect == Dialect::Other { name.to_lowercase() } else { name };
    let mut tables = BTreeMap::new();
    for row in unpack(&mut rest, WIDTH) {
        let mut values = row.into_iter().map(Option::unwrap_or_default);
        let [database, schema, table, visible, kind, position, column, sql_type, generated, in_key] =
            std::array::from_fn(|_| values.next().unwrap_or_default());
        let column = Column {
            sql_name: identifier(dialect, &column),
            name: shown(column),
            sql_type: sql_type.to_lowercase(),
            is_generated: generated == "1",
            has_computed_default: generated == "2",
        };
        let (columns, key): &mut (BTreeMap<u32, _>, BTreeMap<u32, _>) =
            tables.entry((table, schema, database, visible == "1", kind)).or_default();
        key.extend(in_key.parse().ok().map(|position| (position, column.clone())));
        columns.extend(position.parse().ok().map(|position| (position, column)));
    }
    if !rest.is_empty() {
        let side = source.side;
        return Err(RowsError::Incomplete(format!("{side} has cut off the list of its tables")));
    }
    let tables = tables.into_iter().map(|((name, schema, database, is_visible, kind), columns)| {
        let qualified_name = format!("{schema}.{name}");
        let quoted = identifier(dialect, &name);
        let (name, sql_name) = match is_visible {
            true => (name, quoted),
            false => (qualified_name.clone(), format!("{}.{quoted}", identifier(dialect, &schema))),
        };
        let kind = match kind.as_str() {
            "without rowid" => Kind::WithoutRowid,
            "filtered" => Kind::Filtered,
            _ => Kind::Ordinary,
        };
        let table = Table {
            name: shown(name),
            sql_name,
            columns: Vec::new(),
            key: Vec::new(),
            key_columns: columns.1.into_values().collect(),
            qualified_name: shown(qualified_name),
            database,
            kind,
        };
        table.with_columns(columns.0.into_values().collect())
    });
    Ok(tables.collect())
}

fn query(dialect: Dialect, schemas: &[String]) -> String {
    let server = server_expression(dialect);
    let named = schemas.iter().map(|schema| format!(", {}", literal(dialect, schema)));
    let named = String::from_iter(named);
    let joined = |values: [&str; WIDTH], from: &str, order: &str| {
        join_rows(dialect, &pack(dialect, &values), from, order, 1 << 30)
    };
    match dialect {
        Dialect::Postgres => joined(
            [
                &format!("concat({server}, ' ', current_database())"),
                "nspname",
                "relname",
                "pg_table_is_visible(t.oid)::int",
                "CASE WHEN row_security_active(t.oid) THEN 'filtered' END",
                "attnum",
                "attname",
                "format_type(atttypid, NULL)",
                "CASE WHEN attidentity <> '' OR strpos(pg_get_expr(adbin, adrelid), 'nextval(') > 0 THEN 1 \
                 WHEN attgenerated = '' AND strpos(pg_get_expr(adbin, adrelid), '()') > 0 THEN 2 END",
                "array_position(conkey, attnum)",
            ],
            &format!(
                "pg_class t JOIN pg_namespace n ON n.oid = relnamespace \
                 JOIN pg_attribute ON attrelid = t.oid AND attnum > 0 AND NOT attisdropped \
                 LEFT JOIN pg_attrdef ON adrelid = t.oid AND adnum = attnum \
                 LEFT JOIN pg_constraint ON conrelid = t.oid AND contype = 'p' \
                 WHERE relkind IN ('r', 'p') AND NOT relispartition AND nspname <> 'pg_catalog' \
                 AND (pg_table_is_visible(t.oid) OR nspname IN (''{named}))"
            ),
            "",
        ),
        Dialect::MySql => {
            // MariaDB opens the tables of all databases unless the condition is an equality.
            let chosen = match named.is_empty() {
                true => "table_schema = DATABASE()".to_owned(),
                false => format!("table_schema IN (DATABASE(){named})"),
            };
            let table = "CAST(CONCAT(table_schema, '.', table_name) AS BINARY(520))";
            joined(
                [
                    &server,
                    "table_schema",
                    "table_name",
                    "table_schema = DATABASE()",
                    "''",
                    "ordinal_position",
                    "column_name",
                    "data_type",
                    "CASE WHEN INSTR(extra, 'auto_increment') THEN 1 WHEN INSTR(column_default, '()') THEN 2 END",
                    "seq_in_index",
                ],
                &format!(
                    "information_schema.columns \
                     JOIN (SELECT DISTINCT {table} id FROM information_schema.tables \
                     WHERE {chosen} AND table_type IN ('BASE TABLE', 'SYSTEM VERSIONED')) t ON t.id = {table} \
                     LEFT JOIN (SELECT DISTINCT {table} id, column_name part, seq_in_index FROM information_schema.statistics \
                     WHERE {chosen} AND index_name = 'PRIMARY') k ON k.id = t.id AND part = column_name WHERE {chosen}"
                ),
                "",
            )
        }
        // The shadow tables of a full-text or spatial index depend on the sizes of batches.
        Dialect::Sqlite => joined(
            [
                "(SELECT file FROM pragma_database_list WHERE name = 'main')",
                "'main'",
                "t.name",
                "1",
                "(SELECT 'without rowid' FROM pragma_index_list(t.name) i WHERE origin = 'pk' \
                 AND NOT EXISTS (SELECT 1 FROM pragma_index_xinfo(i.name) x WHERE x.cid = -1))",
                "c.cid",
                "c.name",
                "c.type",
                "CASE WHEN c.pk AND NOT EXISTS (SELECT 1 FROM pragma_index_list(t.name) WHERE origin = 'pk') THEN 1 \
                 WHEN instr(lower(c.dflt_value), 'random') THEN 2 END",
                "nullif(c.pk, 0)",
            ],
            "sqlite_master t CROSS JOIN pragma_table_info(t.name) c \
             WHERE t.type = 'table' AND substr(t.name, 1, 7) <> 'sqlite_' AND NOT EXISTS (SELECT 1 FROM sqlite_master v \
             WHERE v.type = 'table' AND v.rootpage = 0 AND instr(t.name, v.name || '_') = 1 AND substr(t.name, length(v.name) + 2) \
             IN ('data', 'idx', 'content', 'docsize', 'config', 'segments', 'segdir', 'stat', 'node', 'rowid', 'parent'))",
            "",
        ),
        Dialect::Other => joined(
            [
                "COALESCE(DATABASE_PATH(), c.TABLE_CATALOG)",
                "c.TABLE_SCHEMA",
                "c.TABLE_NAME",
                "CASE WHEN c.TABLE_SCHEMA = CURRENT_SCHEMA THEN 1 END",
                "''",
                "c.ORDINAL_POSITION",
                "c.COLUMN_NAME",
                "c.DATA_TYPE",
                "CASE WHEN c.IS_IDENTITY = 'YES' THEN 1 END",
                "(SELECT k.ORDINAL_POSITION FROM INFORMATION_SCHEMA.KEY_COLUMN_USAGE k \
                 JOIN INFORMATION_SCHEMA.TABLE_CONSTRAINTS p ON p.CONSTRAINT_SCHEMA = k.CONSTRAINT_SCHEMA \
                 AND p.CONSTRAINT_NAME = k.CONSTRAINT_NAME WHERE p.CONSTRAINT_TYPE = 'PRIMARY KEY' \
                 AND k.TABLE_SCHEMA = c.TABLE_SCHEMA AND k.TABLE_NAME = c.TABLE_NAME AND k.COLUMN_NAME = c.COLUMN_NAME)",
            ],
            &format!(
                "INFORMATION_SCHEMA.TABLES t JOIN INFORMATION_SCHEMA.COLUMNS c \
                 ON c.TABLE_SCHEMA = t.TABLE_SCHEMA AND c.TABLE_NAME = t.TABLE_NAME \
                 WHERE t.TABLE_TYPE = 'BASE TABLE' AND LOWER(t.TABLE_SCHEMA) IN (LOWER(CURRENT_SCHEMA){named})"
            ),
            "ORDER BY c.ORDINAL_POSITION",
        ),
    }
}
