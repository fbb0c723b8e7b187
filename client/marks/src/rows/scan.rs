//! Reads a table page by page, with keyset pagination where the table allows it.

use super::Row;
use super::catalog::{Column, Kind, Table};
use super::source::{QueryPurpose, RowsError, Source};
use super::sql::{as_text, comparable, join_rows, literal, pack, unpack};
use crate::dialect::Dialect;

/// The most values in a page. Servers shorten long values, so this bounds its size.
const PAGE_VALUES: usize = 20_000;
/// SQLite and MySQL end a page at this size.
const PAGE_BYTES: usize = 4 << 20;

/// One pass over a table, within one snapshot.
pub(super) struct Scan<'a> {
    source: &'a Source,
    table: &'a Table,
    /// What the rows are sorted by.
    order: Vec<String>,
    /// For each item of `order`, the expression for its value in a later query. Without them, pages use `OFFSET`.
    cursor: Vec<String>,
    /// The values of `cursor` in the latest row.
    after: Row,
    limit: usize,
    read: u64,
    is_done: bool,
    /// The number of rows. A pass that reads another number fails, whatever the reason is.
    pub(super) count: u64,
}

impl<'a> Scan<'a> {
    pub(super) async fn begin(source: &'a Source, table: &'a Table) -> Result<Self, RowsError> {
        let dialect = source.options.dialect;
        let sql = format!("SELECT {} FROM {}", as_text(dialect, "COUNT(*)"), table.sql_name);
        let count = source.query(QueryPurpose::Count { table: table.name.clone() }, sql).await;
        let count = count.parse().map_err(|_| {
            RowsError::Incomplete(format!("{count:?} is no row count of the table {}", table.name))
        })?;
        let order = match dialect {
            Dialect::Sqlite if table.kind != Kind::WithoutRowid => vec!["_rowid_"],
            Dialect::Postgres if table.key_columns.is_empty() => vec!["tableoid", "ctid"],
            Dialect::Other => vec!["_ROWID_"],
            _ => table.key_columns.iter().map(|column| &*column.sql_name).collect(),
        };
        let order = Vec::from_iter(order.into_iter().map(|key| format!("t.{key}")));
        let cursor = match dialect {
            Dialect::Postgres | Dialect::Other => order.clone(),
            Dialect::Sqlite => order.iter().map(|key| format!("quote({key})")).collect(),
            Dialect::MySql => {
                Option::from_iter(table.key_columns.iter().map(mysql_literal)).unwrap_or_default()
            }
        };
        let after = Row::new();
        let is_done = count == 0;
        Ok(Self { source, table, order, cursor, after, limit: 500, read: 0, is_done, count })
    }

    /// Returns the next rows, or none at the end.
    pub(super) async fn page(&mut self) -> Result<Vec<Row>, RowsError> {
        if self.is_done {
            return Ok(Vec::new());
        }
        let Table { name, columns, .. } = self.table;
        let purpose = QueryPurpose::Page { table: name.clone(), offset: self.read };
        let packed = self.source.query(purpose, self.query()).await;
        let width = (columns.len() + self.cursor.len()).max(1);
        let mut rows = unpack(&mut packed.as_str(), width);
        let is_first = self.read == 0;
        self.read += rows.len() as u64;
        // Only an empty page proves that later pages have not repeated some rows in the place of others.
        self.is_done = rows.is_empty() || (is_first && self.read == self.count);
        if self.read > self.count || (self.is_done && self.read < self.count) {
            return Err(RowsError::Incomplete(format!(
                "the table {name} of {} has {} rows, but {} were read; it may have changed meanwhile, if its storage \
                 engine has no snapshots",
                self.source.side, self.count, self.read
            )));
        }
        if let Some(last) = rows.last() {
            self.after = last[width - self.cursor.len()..].to_vec();
        }
        self.limit = 2 * rows.len();
        rows.iter_mut().for_each(|row| row.truncate(columns.len()));
        Ok(rows)
    }

    pub(super) async fn all(mut self) -> Result<Vec<Row>, RowsError> {
        let mut rows = Vec::new();
        while !self.is_done {
            rows.extend(self.page().await?);
        }
        Ok(rows)
    }

    fn query(&self) -> String {
        let dialect = self.source.options.dialect;
        let table = &self.table.sql_name;
        let value = |it: &Column| comparable(dialect, &format!("t.{}", it.sql_name), &it.sql_type);
        let mut values = Vec::from_iter(self.table.columns.iter().map(value));
        values.extend(self.cursor.iter().cloned());
        if values.is_empty() {
            values.push("0".to_owned());
        }
        let row = pack(dialect, &values);
        let limit = self.limit.min(PAGE_VALUES / values.len());
        let aliases = Vec::from_iter((0..self.order.len()).map(|index| format!("k{index}")));
        let keys = self.order.iter().zip(&aliases).map(|(key, alias)| format!(", {key} {alias}"));
        let keys = String::from_iter(keys);
        let order = order_by(&aliases);
        let range = match dialect {
            Dialect::Other => format!("FETCH FIRST {limit} ROWS ONLY"),
            _ if self.cursor.is_empty() => format!("LIMIT {limit} OFFSET {}", self.read),
            _ => format!("LIMIT {limit}"),
        };
        // Without an index, InnoDB returns the rows in the order of their hidden ids.
        let condition =
            if self.order.is_empty() { "USE INDEX ()".to_owned() } else { self.condition() };
        let sorted = order_by(&self.order);
        let mut from =
            format!("(SELECT {row} r{keys} FROM {table} t {condition} {sorted} {range}) p");
        if dialect == Dialect::Sqlite {
            from = format!(
                "(SELECT r, sum(length(r)) OVER ({order} ROWS UNBOUNDED PRECEDING) - length(r) earlier FROM {from}) \
                 WHERE earlier < {PAGE_BYTES}"
            );
        }
        join_rows(dialect, "r", &from, &order, PAGE_BYTES)
    }

    /// Selects the rows after the latest page.
    fn condition(&self) -> String {
        let dialect = self.source.options.dialect;
        let after = Vec::from_iter(self.after.iter().flatten().map(|value| match dialect {
            Dialect::Postgres => literal(dialect, value),
            _ => value.clone(),
        }));
        let mut keys = self.order.iter().zip(&after).rev();
        let Some((key, value)) = keys.next() else { return String::new() };
        if dialect != Dialect::MySql {
            return format!("WHERE ({}) > ({})", self.order.join(", "), after.join(", "));
        }
        // MySQL uses no index for a comparison of rows.
        let nested = keys.fold(format!("{key} > {value}"), |inner, (key, value)| {
            format!("{key} > {value} OR {key} = {value} AND ({inner})")
        });
        format!("WHERE {nested}")
    }
}

fn order_by(keys: &[String]) -> String {
    if keys.is_empty() { String::new() } else { format!("ORDER BY {}", keys.join(", ")) }
}

/// The expression that writes a key as a literal. `None` for types that compare otherwise than they sort, such as `ENUM`.
fn mysql_literal(Column { sql_name, sql_type, .. }: &Column) -> Option<String> {
    match sql_type.as_str() {
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" => {
            Some(format!("t.{sql_name}"))
        }
        "char" | "varchar" | "date" | "datetime" | "uuid" => {
            Some(format!("CONCAT('_utf8mb4 x''', HEX(CONVERT(t.{sql_name} USING utf8mb4)), '''')"))
        }
        "binary" | "varbinary" => Some(format!("CONCAT('x''', HEX(t.{sql_name}), '''')")),
        _ => None,
    }
}
