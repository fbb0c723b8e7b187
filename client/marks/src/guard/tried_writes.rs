//! Collects what one `apply` writes, for the checks of owned tables and generated keys.

use std::collections::BTreeSet;

use super::lexer::Token;
use super::rules::starts_with;
use super::writes::{Change, Insert, Target, table_at, writes_in};
use crate::dialect::Dialect;
use crate::owned::OwnedTables;
use crate::rows::Constraints;

/// A generic relation of Django can refer to any table, and has a foreign key only to this one.
const CONTENT_TYPES: &str = "django_content_type";

/// The writes that the text of the statements shows.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TriedWrites {
    /// Each table that gets new rows.
    filled: BTreeSet<Target>,
    /// The table and the changes of each update or delete.
    changed: BTreeSet<(Target, Vec<Change>)>,
    deleted_from: BTreeSet<Target>,
    /// The tables that the statements themselves create, such as temporary ones.
    created: BTreeSet<String>,
    pub(crate) inserts: BTreeSet<Insert>,
    /// The sequences that are passed to `nextval`, and the columns whose keys a framework generates.
    pub(crate) generators: BTreeSet<String>,
}

impl TriedWrites {
    pub(super) fn record(&mut self, dialect: Dialect, tokens: &[Token<'_>]) {
        for write in writes_in(dialect, tokens) {
            if write.changes.contains(&Change::Delete) {
                self.deleted_from.insert(write.target.clone());
            }
            match write.insert.is_some() || write.changes.is_empty() {
                true => self.filled.insert(write.target),
                false => self.changed.insert((write.target, write.changes)),
            };
            self.inserts.extend(write.insert);
        }
        for at in 0..tokens.len() {
            let rest = &tokens[at..];
            if let [_, Token::Symbol("("), Token::Quoted(name) | Token::Word(name), ..] = rest
                && starts_with(rest, &["NEXTVAL"])
            {
                self.generators.insert(name.to_lowercase());
            } else if starts_with(rest, &["TEMP|TEMPORARY", "TABLE"]) {
                let name = if starts_with(&rest[2..], &["IF", "NOT", "EXISTS"]) { 5 } else { 2 };
                self.created.extend(table_at(&rest[name..]).map(|(target, _)| target.table));
            }
        }
    }

    /// Whether only the catalog can tell that these writes follow the rules.
    pub(crate) fn needs_check(&self, owned: &OwnedTables) -> bool {
        owned.is_declared() && *self != Self::default()
            || !self.generators.is_empty()
            || self.inserts.iter().any(Insert::may_omit)
    }

    pub(crate) fn table_names(&self) -> BTreeSet<String> {
        let changed = self.changed.iter().map(|(table, _)| table);
        self.filled.iter().chain(changed).map(ToString::to_string).collect()
    }

    /// The tables whose foreign keys decide about [`Self::undeclared_table`], if there can be a cascade.
    pub(crate) fn possible_cascades(&self, owned: &OwnedTables) -> OwnedTables {
        let deletes = self.deleted_from.iter().any(|table| owned.contains(&table.to_string()));
        let changed = self.changed.iter().filter(|_| deletes);
        OwnedTables::new(changed.map(|(table, _)| table.to_string()))
    }

    /// A written table that is not owned, unless the write is the cascade of a delete.
    ///
    /// An ORM follows the foreign keys to a deleted row with statements of its own: it deletes the rows that refer to it,
    /// or assigns their key. That is as harmless as the database's `ON DELETE CASCADE` or `SET NULL`.
    pub(crate) fn undeclared_table(
        &self,
        owned: &OwnedTables,
        keys: &Constraints,
    ) -> Option<&Target> {
        let is_declared = |table: &Target| {
            owned.contains(&table.to_string()) || self.created.contains(&table.table)
        };
        if let Some(table) = self.filled.iter().find(|table| !is_declared(table)) {
            return Some(table);
        }
        let mut suspects = Vec::from_iter(self.changed.iter().filter(|it| !is_declared(&it.0)));
        let mut parents = Vec::from_iter(&self.deleted_from);
        parents.retain(|table| owned.contains(&table.to_string()));
        while !suspects.is_empty()
            && let Some(parent) = parents.pop()
        {
            suspects.retain(|(table, changes)| {
                let is_cascade = follows_foreign_key(keys, table, changes, parent);
                parents.extend((is_cascade && changes.contains(&Change::Delete)).then_some(table));
                !is_cascade
            });
        }
        suspects.first().map(|suspect| &suspect.0)
    }
}

/// Whether a statement deletes from a table that refers to `parent`, or assigns a column of that reference.
fn follows_foreign_key(
    keys: &Constraints,
    table: &Target,
    changes: &[Change],
    parent: &Target,
) -> bool {
    let table = OwnedTables::new([table.to_string()]);
    let parents = OwnedTables::new([parent.to_string(), CONTENT_TYPES.to_owned()]);
    keys.foreign_keys().any(|(child, columns, referred)| {
        let follows = |change: &Change| match change {
            Change::Update(column) => column.as_ref().is_none_or(|it| columns.contains(it)),
            Change::Delete | Change::TruncateCascade => true,
        };
        table.contains(child) && parents.contains(referred) && changes.iter().any(follows)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::guard::lexer::Lexer;

    /// Whether the statement leaves the column `id`, which is the table's first, to the database.
    fn omits_id(dialect: Dialect, sql: &str) -> bool {
        let mut writes = TriedWrites::default();
        writes.record(dialect, &Vec::from_iter(Lexer::new(dialect, sql)));
        writes.inserts.iter().any(|insert| insert.omits("Id", 0))
    }

    #[test]
    fn a_column_is_omitted_if_it_is_not_listed_or_gets_its_default() {
        for (dialect, sql, is_omitted) in [
            (Dialect::Postgres, "INSERT INTO orders (name) VALUES ($1)", true),
            (Dialect::Postgres, "INSERT INTO s.orders AS o (\"name\") SELECT 'a'", true),
            (Dialect::Postgres, "INSERT INTO orders (name, id) VALUES (f(1, 2), DEFAULT)", true),
            (Dialect::Postgres, "INSERT INTO orders DEFAULT VALUES", true),
            (Dialect::Postgres, "COPY orders (name) FROM STDIN", true),
            (Dialect::Postgres, "INSERT INTO orders (name, \"id\") VALUES (NULL, $1)", false),
            (Dialect::Postgres, "INSERT INTO orders (SELECT 1, 'a')", false),
            (Dialect::Postgres, "UPDATE orders SET name = 'a'", false),
            (Dialect::Sqlite, "INSERT OR IGNORE INTO orders VALUES (NULL, 'a')", true),
            (
                Dialect::Sqlite,
                "INSERT INTO orders VALUES (?, NULL) ON CONFLICT DO UPDATE SET a = 1",
                false,
            ),
            (Dialect::MySql, "INSERT INTO orders SET name = 'a'", true),
            (Dialect::MySql, "INSERT INTO orders SET id = 7, name = 'a'", false),
            (Dialect::MySql, "INSERT INTO `orders` () VALUES ()", true),
        ] {
            assert_eq!(omits_id(dialect, sql), is_omitted, "{sql}");
        }
    }
}
