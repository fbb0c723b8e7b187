//! Tells a new database which of the imports in its settings began before it, so that it does not skip rows that it lacks.

use crate::connection::client::Client;
use crate::connection::dynamic::{AnyCallbacks, Done};
use crate::values::callbacks::ImportStep;

/// The callbacks of a client, which its imports consult. The driver owns them.
#[cfg(feature = "workers")]
#[derive(Default)]
pub(crate) struct OwnCallbacks(pub(crate) std::sync::OnceLock<std::sync::Weak<dyn AnyCallbacks>>);

/// Runs before a feed starts. Once a transaction is applied, the tables no longer show whether they began empty.
pub(crate) async fn settle(client: Client, callbacks: &dyn AnyCallbacks) -> Done {
    for id in callbacks.imports_to_skip() {
        if !callbacks.settle_import(&id, ImportStep::Starting).await?
            && client.has_imported_rows(&id).await?
            && !callbacks.settle_import(&id, ImportStep::FoundInLog).await?
        {
            return Err(format!(
                "the database is set to skip the import {id:?}, but may lack its rows: it has never followed this \
                 log, and only some of its tables are known to have rows. If it is a new database, remove {id:?} \
                 from its imports to skip, for good. If it has the rows, run the import again with a client that \
                 has this database as its callbacks, as `manage.py waltz_import` does"
            )
            .into());
        }
    }
    Ok(())
}
