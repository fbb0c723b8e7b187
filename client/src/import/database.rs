//! Checks an import against the settings of the client's own database, before anything is appended.

use std::sync::Weak;

use waltz_protocol::query::Query;

use super::format::{Outline, row_lock};
use super::{Batch, Import, ImportError, ImportRow, NOT_STRICT};
use crate::connection::skipped_imports::OwnCallbacks;
use crate::reading::history::HistoryOptions;
use crate::values::callbacks::ImportStep;

/// So many rows of a new import are looked up in the imports that the database skips.
const SAMPLE_ROWS: usize = 16;

impl Import {
    /// Does only the part of [`Self::add`] that concerns the database, for rows that another client appends. Returns
    /// whether that part is done, so that no further rows are needed.
    ///
    /// # Errors
    /// When the id may be misspelt, a row is invalid, or the database or the log is unavailable.
    #[doc(hidden)]
    pub async fn announce(&mut self, rows: Vec<ImportRow>) -> Result<bool, ImportError> {
        let mut rows = rows.into_iter();
        while rows.len() > 0 {
            let (batch, read) = self.take_batch(&mut rows)?;
            self.announce_batch(&batch, read).await?;
            self.read = read;
        }
        Ok(self.is_announced)
    }

    /// Has the database record an import that it is set to skip, once the source has yielded as many rows as the log
    /// has. The tables of a lost or restored database yield fewer.
    pub(super) async fn announce_batch(
        &mut self,
        batch: &Batch,
        read: u64,
    ) -> Result<(), ImportError> {
        if self.is_announced || self.rehearsal.is_some() || read < self.stored.count {
            return Ok(());
        }
        let own = self.stored.client.shared.extensions.get::<OwnCallbacks>();
        if let Some(callbacks) = own.0.get().and_then(Weak::upgrade) {
            let id = &self.options.id;
            let skipped = callbacks.imports_to_skip();
            if skipped.contains(id) {
                callbacks.settle_import(id, ImportStep::Importing).await.map_err(|error| {
                    ImportError::Database(format!(
                        "the database can't record the import {id:?}: {error}"
                    ))
                })?;
            } else if self.options.is_strict && !skipped.is_empty() && self.stored.count == 0 {
                self.check_spelling(&skipped, batch).await?;
            }
        }
        self.is_announced = true;
        Ok(())
    }

    /// A database that has skipped earlier imports may well have to apply this one, so that alone is no error.
    async fn check_spelling(&self, skipped: &[String], batch: &Batch) -> Result<(), ImportError> {
        let id = &self.options.id;
        let mismatch =
            format!("the database is set to skip the imports {skipped:?}, but not {id:?}");
        for other in skipped {
            if let Some(evidence) = self.evidence_of_misspelling(other, batch).await? {
                return Err(ImportError::Invalid(format!(
                    "{mismatch}, and {other:?} {evidence}. Nothing was appended. Correct the id or the setting; if the \
                     database has to apply these rows, {NOT_STRICT}"
                )));
            }
        }
        tracing::warn!("{mismatch}, so it applies these rows");
        Ok(())
    }

    async fn evidence_of_misspelling(
        &self,
        other: &str,
        batch: &Batch,
    ) -> Result<Option<String>, ImportError> {
        let client = &self.stored.client;
        if client.first_imported_rows(other).await?.is_empty() {
            return Ok(Some("has no rows in the log".to_owned()));
        }
        let rows = batch.values().flatten().take(SAMPLE_ROWS);
        for row in rows {
            if self.stored.mark(row.partition).is_none() {
                break;
            }
            let query = Query::new().lock(row_lock(other, &row.key));
            let found =
                client.retained_history(row.partition, &query, HistoryOptions::new()).await?;
            if found.transactions.iter().any(|stored| Outline::of(stored).resembles(&row.outline()))
            {
                return Ok(Some(format!("has the row with the key {:?} already", row.key)));
            }
        }
        Ok(None)
    }
}
