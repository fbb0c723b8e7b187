//! Finds an `apply` that writes rows which a rebuild would not reproduce.
//!
//! A tried decision then fails before its append. A transaction that is in the log is always applied: its writes are
//! judged after the batch's commit, and the client's gate refuses further transactions with that event.

use waltz_core_client::gate::ApplyFault;

use super::{Session, Setback};
use crate::dialect::Dialect;
use crate::error::DeclarationError;
use crate::guard::{Insert, TriedWrites};
use crate::owned::OwnedTables;
use crate::rows::{Column, Constraints, Reading, Scope, Table};
use crate::statement::Mode;

/// Bounds the memory if the application generates its statements.
const MOST_HARMLESS_INSERTS: usize = 4096;

impl<E> Session<E> {
    /// Has the guard record the writes of a batch. No decision relies on the keys of a read model.
    pub(super) fn record_batch(&mut self) {
        self.unjudged_writes.clear();
        if self.instance.events.as_ref().is_some_and(|events| !events.is_of_read_model()) {
            self.guard.record_batch();
        }
    }

    /// Keeps the writes of the application's latest call for [`Self::judge_batch`], if they belong to one event.
    pub(super) fn note_writes(&mut self, event: Option<&str>) {
        let writes = self.guard.take_tried_writes();
        if let Some(event) = event.filter(|_| writes.needs_check(&self.instance.owned)) {
            let noted = (event.to_owned(), writes);
            if !self.instance.known().judged_writes.contains(&noted) {
                self.unjudged_writes.insert(noted);
            }
        }
    }

    /// Judges the writes of a committed batch. If the catalog can't be read, a later batch has the same writes.
    pub(super) async fn judge_batch(&mut self) {
        let noted = std::mem::take(&mut self.unjudged_writes);
        if noted.is_empty() {
            return;
        }
        let mut faults = Vec::new();
        if self.begin(Mode::Autocommit).await.is_ok() {
            for (event, writes) in noted {
                let Ok(error) = self.check_writes(writes.clone()).await else { break };
                faults.extend(
                    error.map(|it| ApplyFault { event: event.clone(), reason: it.to_string() }),
                );
                let judged = &mut self.instance.known().judged_writes;
                if judged.len() >= MOST_HARMLESS_INSERTS {
                    judged.clear();
                }
                judged.insert((event, writes));
            }
        }
        self.release().await;
        for fault in faults {
            self.warn(fault.to_string()).await;
            self.instance.known().apply_faults.push(fault);
        }
    }

    /// Judges the statements of one `apply`.
    pub(super) async fn check_writes(
        &mut self,
        writes: TriedWrites,
    ) -> Result<Option<DeclarationError>, Setback<E>> {
        if let Some(table) = self.undeclared_table(&writes).await? {
            return Ok(Some(DeclarationError::UndeclaredTable(table)));
        }
        let listed = &self.instance.generated_columns;
        if let Some(generator) = writes.generators.iter().find(|name| !listed.contains(name)) {
            return Ok(Some(DeclarationError::GeneratedKey(generator.clone())));
        }
        let mut inserts = writes.inserts;
        {
            let known = self.instance.known();
            inserts.retain(|insert| insert.may_omit() && !known.harmless_inserts.contains(insert));
        }
        if inserts.is_empty() {
            return Ok(None);
        }
        let column = match self.generated_key(inserts.iter()).await {
            // Databases without a dialect have no common catalog.
            Err(Setback::Final(_)) if self.options().dialect == Dialect::Other => None,
            column => column?,
        };
        if column.is_none() {
            let harmless = &mut self.instance.known().harmless_inserts;
            if harmless.len() >= MOST_HARMLESS_INSERTS {
                harmless.clear();
            }
            harmless.extend(inserts);
        }
        Ok(column.map(DeclarationError::GeneratedKey))
    }

    /// Reads the foreign keys only if those that are known don't explain a write as the cascade of a delete.
    async fn undeclared_table(
        &mut self,
        writes: &TriedWrites,
    ) -> Result<Option<String>, Setback<E>> {
        let owned = self.owned_without_lookalikes(writes).await?;
        if !owned.is_declared()
            || writes.undeclared_table(&owned, &self.instance.known().cascade_keys).is_none()
        {
            return Ok(None);
        }
        let children = writes.possible_cascades(&owned);
        if children.is_declared() {
            let keys = match self.keys_of(&children).await {
                // Databases without a dialect have no common catalog.
                Err(Setback::Final(_)) if self.options().dialect == Dialect::Other => {
                    return Ok(None);
                }
                keys => keys?,
            };
            self.instance.known().cascade_keys = keys;
        }
        let known = self.instance.known();
        Ok(writes.undeclared_table(&owned, &known.cascade_keys).map(ToString::to_string))
    }

    async fn keys_of(&mut self, names: &OwnedTables) -> Result<Constraints, Setback<E>> {
        let tables = self.tables_named(names).await?;
        if tables.is_empty() { Ok(Constraints::default()) } else { self.keys_beside(&tables).await }
    }

    pub(super) async fn tables_named(
        &mut self,
        names: &OwnedTables,
    ) -> Result<Vec<Table>, Setback<E>> {
        let listing = Reading::tables(self.options(), Scope::default().owned(names));
        self.read_rows(listing).await?.map_err(|it| Setback::transient(&it.to_string()))
    }

    /// Reads the keys in the schemas of these tables, of which there must be at least one.
    async fn keys_beside(&mut self, tables: &[Table]) -> Result<Constraints, Setback<E>> {
        let query = Constraints::query(self.options().dialect, tables);
        Ok(Constraints::parse(
            self.query("read the keys", query).await?.text(0).unwrap_or_default(),
        ))
    }

    /// Asks the catalog for a column that one of the inserts leaves to the database, and that is not exempt.
    async fn generated_key(
        &mut self,
        inserts: impl Iterator<Item = &Insert> + Clone,
    ) -> Result<Option<String>, Setback<E>> {
        let targets = OwnedTables::new(inserts.clone().map(|insert| insert.target.to_string()));
        let tables = self.tables_named(&targets).await?;
        let mut suspects: Vec<(&Table, &Column)> = Vec::new();
        for insert in inserts {
            let target = OwnedTables::new([insert.target.to_string()]);
            for table in tables.iter().filter(|table| target.contains(&table.name)) {
                let is_suspect = |(position, column): &(usize, &Column)| {
                    let is_computed_key =
                        column.has_computed_default && table.key.contains(position);
                    (column.is_generated || is_computed_key)
                        && insert.omits(&column.name, *position)
                };
                let columns = table.columns.iter().enumerate().filter(is_suspect);
                suspects.extend(columns.map(|(_, column)| (table, column)));
            }
        }
        let name = |(table, column): &(&Table, &Column)| format!("{}.{}", table.name, column.name);
        suspects.retain(|suspect| !self.instance.generated_columns.contains(&name(suspect)));
        if suspects.is_empty() {
            return Ok(None);
        }
        let keys = self.keys_beside(&tables).await?;
        Ok(suspects.iter().find(|(table, column)| keys.link_id(table) != Some(column)).map(name))
    }
}
