//! The pass of the Replay check that finds a dependence of `apply` on a table that the log does not fill.
//!
//! A rebuild starts with such a table empty. Only the application's declaration proves that the log never fills a table.
//! Without a declaration, the table's rows may be fixtures that stand for earlier events, so the check only warns.

use std::collections::BTreeSet;

use super::replay::{Mismatch, Replay};
use super::sandbox::Stop;
use crate::rows::Table;

impl<'a, E> Replay<'a, '_, E> {
    /// Reports a table that `apply` writes although it is missing from the declaration.
    pub(super) fn undeclared_write(&self) -> Option<String> {
        let is_mistake = |table: &&Table| self.is_written(&table.name) && !self.is_cascade(table);
        let table = self.undeclared_tables().into_iter().find(is_mistake)?;
        Some(format!(
            "Replay check: `apply` writes the table {}, which is not among the owned tables.\n\
             Likely cause: the declaration lacks the table, or misspells it. Waltz neither guards nor compares an \
             undeclared table. If that is intended, add the table to `ignore`.",
            table.name
        ))
    }

    /// Reports a table outside of the log that `apply` depends on.
    pub(super) async fn check_other_tables(&mut self) -> Result<Option<String>, Stop<E>> {
        if !self.owned.is_declared() {
            self.warn_of_unfilled_tables().await;
            return Ok(None);
        }
        let others = self.undeclared_tables();
        let mut finding = others.iter().find_map(|table| Some((*table, self.visible_use(table)?)));
        if finding.is_none() {
            finding = self.hidden_use(&others).await?;
        }
        Ok(finding.map(|(table, usage)| {
            format!(
                "Replay check: `apply` depends on the table {}, which does not belong to the log: {usage}.\n\
                 Likely cause: a rebuild finds that table empty. Fill it through the log and declare it, or copy the \
                 values into the event. If migrations fill the table, add it to `ignore`.",
                table.name
            )
        }))
    }

    fn undeclared_tables(&self) -> Vec<&'a Table> {
        let is_undeclared = |table: &&Table| {
            self.owned.is_declared()
                && !self.owned.contains(&table.name)
                && !self.sandbox.ignores(&table.name)
        };
        self.tables.iter().filter(is_undeclared).collect()
    }

    async fn warn_of_unfilled_tables(&mut self) {
        for (table, rows) in &self.expected.tables {
            if !rows.is_empty()
                && !self.is_written(&table.name)
                && let Some(usage) = self.visible_use(table)
            {
                let text = format!(
                    "Replay check: `apply` depends on the table {}, which the log of this test has not filled: \
                     {usage}. A rebuild goes wrong unless the log or a migration fills that table. Declare the tables \
                     that belong to the log, so that the check can tell, or add this table to `ignore`",
                    table.name
                );
                self.sandbox.warn_once(text).await;
            }
        }
    }

    /// Whether `apply` may use the table only because an ORM follows a foreign key from a deleted row. Django does so
    /// with statements of its own. That is as harmless as the database's `ON DELETE CASCADE`.
    fn is_cascade(&self, table: &Table) -> bool {
        let named = &self.sandbox.named_tables;
        let is_in =
            |names: &BTreeSet<String>, table: &Table| names.contains(&table.name.to_lowercase());
        let mut parents = Vec::from_iter(self.tables.iter().filter(|it| is_in(&named.deleted, it)));
        let mut children = Vec::from_iter(self.tables.iter());
        children.retain(|it| !self.owned.contains(&it.name) && !is_in(&named.inserted, it));
        // A replay lacks the rows that the test has inserted outside the log, so its cascade may end earlier.
        while let Some(parent) = parents.pop() {
            let is_child = |child: &mut &Table| {
                *child != parent && !self.sandbox.references(child, parent).is_empty()
            };
            let reached = Vec::from_iter(children.extract_if(.., is_child));
            if reached.contains(&table) {
                return true;
            }
            parents.extend(reached);
        }
        false
    }

    /// Says how a foreign key or a statement uses the table.
    fn visible_use(&self, other: &Table) -> Option<String> {
        let mut written = self.expected.tables.iter().filter(|it| self.is_written(&it.0.name));
        let reference = written.find_map(|(table, rows)| {
            let mut columns = self.sandbox.references(table, other).into_iter();
            let column = columns.find(|at| rows.iter().any(|row| row[*at].is_some()))?;
            Some(format!("{}.{} refers to it", table.name, table.columns[column].name))
        });
        let is_read = self.sandbox.named_tables.read.contains(&other.name.to_lowercase())
            && !self.is_cascade(other);
        reference.or_else(|| is_read.then(|| "a statement reads it".to_owned()))
    }

    /// Views, triggers and functions use a table without naming it, so this replays with the tables emptied.
    async fn hidden_use(
        &mut self,
        others: &[&'a Table],
    ) -> Result<Option<(&'a Table, String)>, Stop<E>> {
        if others.is_empty() || self.replay_without(others).await?.is_none() {
            return Ok(None);
        }
        // The table that is emptied last is the one that makes the difference.
        for count in 1..=others.len() {
            let effect = match self.replay_without(&others[..count]).await? {
                Some(Mismatch::Refused(refused)) => format!("`apply` fails: {}", refused.error),
                Some(Mismatch::Rows(it)) => format!("table {}, row {} differs", it.table, it.row),
                None => continue,
            };
            return Ok(Some((others[count - 1], format!("when it is empty, {effect}"))));
        }
        Ok(None)
    }

    async fn replay_without(&mut self, emptied: &[&Table]) -> Result<Option<Mismatch<E>>, Stop<E>> {
        let mut tables = self.sandbox.written().to_vec();
        let mut fixtures = self.sandbox.fixtures.clone();
        for &table in emptied {
            if !tables.contains(table) {
                tables.push(table.clone());
            }
            fixtures.remove(&table.name);
        }
        let rows = self.replay_from(tables, fixtures, self.log).await?;
        Ok(rows.and_then(|rows| self.mismatch(rows)))
    }
}
