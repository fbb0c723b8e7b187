//! `Scope`, which chooses the tables and columns to read.

use super::catalog::{Table, find};
use super::pairing::Pair;
use super::source::{RowsError, Side};
use crate::owned::OwnedTables;

/// Tables that migration tools and frameworks fill by themselves.
const NOT_FROM_LOG: [&str; 10] = [
    "_sqlx_migrations",
    "alembic_version",
    "auth_permission",
    "databasechangelog",
    "databasechangeloglock",
    "django_admin_log",
    "django_content_type",
    "django_migrations",
    "django_session",
    "flyway_schema_history",
];

/// The tables and columns to read. The default is the application's [`OwnedTables`]. If it declares none, the default is
/// every table that queries find without a schema, except marks tables, those whose names begin with `waltz_`, and the
/// bookkeeping of Django and of common migration tools.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scope {
    /// The name of each table in the original and in the copy.
    tables: Vec<Pair<String>>,
    ignored: Vec<String>,
    owned: OwnedTables,
}

impl Scope {
    /// Reads only these tables. `orders=orders_v2` names a table of the original and its counterpart in the copy.
    #[must_use]
    pub fn tables(mut self, names: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        for name in names {
            let name = name.as_ref();
            let (original, copy) = name.split_once('=').unwrap_or((name, name));
            self.tables.push(Pair { original, copy }.map(|name| name.trim().to_owned()));
        }
        self
    }

    /// Leaves out tables, such as `audit`, and columns, such as `orders.seen_at`.
    #[must_use]
    pub fn ignore(mut self, names: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.ignored.extend(names.into_iter().map(|name| name.as_ref().to_owned()));
        self
    }

    /// Adds a declaration. A copy may declare other tables than its original.
    #[must_use]
    pub(crate) fn owned(mut self, tables: &OwnedTables) -> Self {
        self.owned = OwnedTables::new(self.owned.names().iter().chain(tables.names()));
        self
    }

    /// Whether the tables are named. [`Self::select`] then returns counterparts at equal positions.
    pub(super) fn is_explicit(&self) -> bool {
        !self.tables.is_empty()
    }

    pub(super) fn schemas(&self) -> Vec<String> {
        let names = self.tables.iter().flat_map(|names| [&names.original, &names.copy]);
        let qualified = names.chain(self.owned.names()).filter_map(|name| name.split_once('.'));
        qualified.flat_map(|(schema, _)| [schema.to_owned(), schema.to_lowercase()]).collect()
    }

    pub(super) fn select(&self, all: &[Table], side: Side) -> Result<Vec<Table>, RowsError> {
        if !self.is_explicit() {
            let is_chosen = |table: &Table| match self.owned.is_declared() {
                true => self.is_owned(all, table),
                false => is_default(table),
            };
            let chosen = all.iter().filter(|it| is_chosen(it) && !self.ignores(&it.name));
            return Ok(chosen.map(|table| self.without_ignored(table, &[&table.name])).collect());
        }
        let chosen = self
            .tables
            .iter()
            .filter(|names| !self.ignores(&names.original) && !self.ignores(&names.copy));
        let found = chosen.map(|names| {
            let name = names.of(side);
            let table = find(all, name)
                .map(|table| self.without_ignored(table, &[&names.original, &names.copy]));
            table.ok_or_else(|| RowsError::Invalid(format!("{side} has no table {name:?}")))
        });
        found.collect()
    }

    /// Describes the tables that only the declaration has left out, and the declared ones that neither database has.
    /// Both may be a mistake in the declaration.
    pub(super) fn left_out(&self, all: Pair<&[Table]>) -> Vec<String> {
        if self.is_explicit() || !self.owned.is_declared() {
            return Vec::new();
        }
        let is_undeclared = |table: &&Table| {
            is_default(table) && !self.is_owned(all.original, table) && !self.ignores(&table.name)
        };
        let is_missing = |name: &&String| {
            find(all.original, name).or(find(all.copy, name)).is_none() && !self.ignores(name)
        };
        let undeclared = all.original.iter().filter(is_undeclared);
        let missing = self.owned.names().iter().filter(is_missing);
        undeclared
            .map(|table| format!("{} (not owned)", table.name))
            .chain(missing.map(|name| format!("{name} (owned, but there is no such table)")))
            .collect()
    }

    fn is_owned(&self, all: &[Table], table: &Table) -> bool {
        let mut found = self.owned.names().iter().filter_map(|name| find(all, name));
        // A framework may declare all its tables, and the marks table with them.
        !is_marks(table) && found.any(|owned| owned.name == table.name)
    }

    pub(crate) fn ignores(&self, name: &str) -> bool {
        self.ignored.iter().any(|ignored| ignored.eq_ignore_ascii_case(name))
    }

    fn without_ignored(&self, table: &Table, names: &[&String]) -> Table {
        let mut columns = table.columns.clone();
        columns.retain(|it| !names.iter().any(|name| self.ignores(&format!("{name}.{}", it.name))));
        table.with_columns(columns)
    }
}

fn is_default(table: &Table) -> bool {
    let name = table.name.to_lowercase();
    table.is_visible()
        && !is_marks(table)
        && !name.starts_with("waltz_")
        && !NOT_FROM_LOG.contains(&&*name)
}

fn is_marks(table: &Table) -> bool {
    let has = |column| table.column(column).is_some();
    table.columns.len() <= 3 && has("partition_id") && (has("next_id") || has("high_water_mark"))
}
