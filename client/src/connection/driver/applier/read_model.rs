//! Passes a batch to callbacks that are a read model of entities. `entities/read_model/` has the rules.

use std::sync::Arc;

use waltz_protocol::id::Mark;

use crate::connection::client::Client;
use crate::connection::dynamic::{AnyCallbacks, Done, Fed};
use crate::values::remedy::Remedy;
use crate::values::transaction::Transaction;

/// Returns a handle for an applier's own requests, unless the application has dropped its client. An applier that kept
/// such a handle would keep the client open.
pub(crate) type Searcher = Arc<dyn Fn() -> Option<Client> + Send + Sync>;

/// Passes the batches of one partition to a read model.
pub(super) struct ReadModel {
    searcher: Searcher,
    /// The remedy for the failure of the latest batch.
    pub(super) remedy: Option<Remedy>,
    /// The newest repair whose changes that batch had.
    pub(super) newest_repair: Mark,
}

impl ReadModel {
    pub(super) fn new(searcher: Searcher) -> Self {
        Self { searcher, remedy: None, newest_repair: Mark::NONE }
    }

    /// Like [`AnyCallbacks::apply`]. `batch` gets the transactions as the log has them, for error reports.
    #[cfg_attr(not(feature = "json"), expect(unused_variables, clippy::unused_async))]
    pub(super) async fn apply(
        &mut self,
        callbacks: &dyn AnyCallbacks,
        fed: Fed<'_>,
        batch: &mut Vec<Transaction>,
    ) -> (usize, Done) {
        fed.runs.iter().for_each(|run| Transaction::of_run(run, fed.loader, batch));
        let Some(client) = (self.searcher)() else {
            return (0, Err("the client was closed".into()));
        };
        #[cfg(not(feature = "json"))]
        return (0, Err("a read model needs the feature `json` of waltz-client".into()));
        #[cfg(feature = "json")]
        {
            let mut resolved = match client.resolve_for_read_model(batch).await {
                Ok(resolved) => resolved,
                Err(error) => return (0, Err(error)),
            };
            // A handle that waited for the callbacks would keep the client open.
            drop(client);
            let (applied, result) = callbacks.apply(Fed { runs: &[], ..fed }, &mut resolved).await;
            if let (Err(error), Some(next)) = (&result, batch.get(applied))
                && let Some((failed, skip)) = callbacks.rejection(fed.partition, next.id())
                && let Some(index) = batch.iter().position(|one| one.id() == failed)
                && let Some(client) = (self.searcher)()
            {
                (self.remedy, self.newest_repair) =
                    client.read_model_remedy(&batch[index], &resolved[index], error, skip);
            }
            (applied, result)
        }
    }
}
