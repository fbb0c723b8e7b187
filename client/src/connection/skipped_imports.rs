//! Tells a database which of the imports in its settings have begun, so that it does not skip rows that it lacks.

use std::collections::BTreeSet;

use tokio::sync::Mutex;
use waltz_core_client::Start;
use waltz_protocol::id::{Mark, PartitionId};

use crate::connection::client::Client;
use crate::connection::dynamic::{AnyCallbacks, Done};
use crate::values::callbacks::ImportStep;

/// The callbacks of a client, which its imports consult. The driver owns them.
#[cfg(feature = "workers")]
#[derive(Default)]
pub(crate) struct OwnCallbacks(pub(crate) std::sync::OnceLock<std::sync::Weak<dyn AnyCallbacks>>);

/// The partitions whose feeds have started since the imports were last settled.
#[derive(Default)]
struct Started(Mutex<BTreeSet<PartitionId>>);

/// Runs before a feed starts. Once a transaction is applied, the tables no longer show whether they began empty.
///
/// The feeds share one search. A feed that restarts repeats it, because the database may have been replaced.
pub(crate) async fn settle(
    client: Client,
    callbacks: &dyn AnyCallbacks,
    partition: PartitionId,
) -> Done {
    let started = client.shared.extensions.get::<Started>();
    let mut started = started.0.lock().await;
    if started.is_empty() || started.contains(&partition) {
        started.clear();
        for id in callbacks.imports_to_skip() {
            if !callbacks.settle_import(&id, ImportStep::Starting).await? {
                search(&client, callbacks, partition, &id).await?;
            }
        }
    }
    started.insert(partition);
    Ok(())
}

async fn search(
    client: &Client,
    callbacks: &dyn AnyCallbacks,
    partition: PartitionId,
    id: &str,
) -> Done {
    let error = match client.first_imported_rows(id).await {
        Ok(rows) => return callbacks.settle_import(id, ImportStep::Searched(rows)).await.map(drop),
        Err(error) => error,
    };
    // A serving database must not depend on the archive or on other partitions. Without the search it skips nothing new.
    if callbacks.feed_start(partition).await?.start == Start::After(Mark::NONE) {
        return Err(error.into());
    }
    tracing::warn!(import = id, %error, "the log can't be searched for an import that the database is set to skip");
    Ok(())
}
