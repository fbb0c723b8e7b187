//! Collects what the `apply` of a tried decision writes, for the checks of owned tables and generated keys.

use std::collections::BTreeSet;

use super::lexer::Token;
use super::rules::starts_with;
use super::writes::{Change, Insert, Target, table_at, writes_in};
use crate::dialect::Dialect;

/// The writes that the text of the statements shows.
#[derive(Debug, Default)]
pub(crate) struct TriedWrites {
    /// Each table that gets new rows.
    pub(crate) filled: BTreeSet<Target>,
    /// Each table whose rows are updated or deleted.
    pub(crate) changed: BTreeSet<Target>,
    pub(crate) deleted_from: BTreeSet<Target>,
    /// The tables that the statements themselves create, such as temporary ones.
    pub(crate) created: BTreeSet<String>,
    pub(crate) inserts: BTreeSet<Insert>,
    /// The sequences that are passed to `nextval`.
    pub(crate) sequences: BTreeSet<String>,
}

impl TriedWrites {
    pub(super) fn record(&mut self, dialect: Dialect, tokens: &[Token<'_>]) {
        for write in writes_in(dialect, tokens) {
            if write.changes.contains(&Change::Delete) {
                self.deleted_from.insert(write.target.clone());
            }
            match write.insert.is_some() || write.changes.is_empty() {
                true => self.filled.insert(write.target),
                false => self.changed.insert(write.target),
            };
            self.inserts.extend(write.insert);
        }
        for at in 0..tokens.len() {
            let rest = &tokens[at..];
            if let [_, Token::Symbol("("), Token::Quoted(name) | Token::Word(name), ..] = rest
                && starts_with(rest, &["NEXTVAL"])
            {
                self.sequences.insert(name.to_lowercase());
            } else if starts_with(rest, &["TEMP|TEMPORARY", "TABLE"]) {
                let name = if starts_with(&rest[2..], &["IF", "NOT", "EXISTS"]) { 5 } else { 2 };
                self.created.extend(table_at(&rest[name..]).map(|(target, _)| target.table));
            }
        }
    }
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
