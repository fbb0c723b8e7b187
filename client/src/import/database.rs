//! Checks an import against the settings of the client's own database, before anything is appended.

use std::sync::Weak;

use super::{ImportError, ImportOptions, NOT_STRICT};
use crate::connection::client::Client;
use crate::connection::skipped_imports::OwnCallbacks;
use crate::values::callbacks::ImportStep;

impl Client {
    /// Has the database record an import that it is set to skip, and refuses a new import if it is set to skip only
    /// others. Call it once the source has yielded a row: the source of a lost database has none.
    ///
    /// # Errors
    /// When the id may be misspelt, or the database or the log is unavailable.
    #[doc(hidden)]
    pub async fn announce_import(&self, options: &ImportOptions) -> Result<(), ImportError> {
        let own = self.shared.extensions.get::<OwnCallbacks>();
        let Some(callbacks) = own.0.get().and_then(Weak::upgrade) else { return Ok(()) };
        let (id, skipped) = (&options.id, callbacks.imports_to_skip());
        if skipped.contains(id) {
            callbacks.settle_import(id, ImportStep::Importing).await.map_err(|error| {
                ImportError::Database(format!(
                    "the database can't record the import {id:?}: {error}"
                ))
            })?;
        } else if options.is_strict && !skipped.is_empty() && !self.has_imported_rows(id).await? {
            return Err(ImportError::Invalid(format!(
                "the database is set to skip the imports {skipped:?}, but not {id:?}, so it would apply these rows. \
                 Nothing was appended. Correct the id or the setting; if the database lacks the rows, {NOT_STRICT}"
            )));
        }
        Ok(())
    }
}
