//! Feeds a read model: a SQL database that gets exactly the changes which the entities have.
//!
//! ```text
//!   feed ─▶ search ahead for repairs ─▶ resolve each transaction ─▶ database integration ─▶ the application's function
//!                  (this file)                (`resolver.rs`)        (`waltz-marks`)          (key, change)
//! ```
//!
//! A repair comes later in the log than the change that it replaces. Before each batch, the client therefore searches the
//! rest of the log for repairs, and rewrites the batch so that each transaction holds its entities' final changes.
//!
//! No search can find a repair that has not been appended yet, and instances that share a database search at different
//! times. So correctness does not rest on the search. The database transaction that applies a repair's changes also
//! records the repair in the marks table, and a read model can pass the repair itself only if that record exists.
//! Otherwise it has applied the original, and stops.
//!
//! `unnamed.rs` keeps the read model from missing a change that another program has appended without its key. `stalls.rs`
//! has the remedies for a change that the read model refuses. Erasures pass through in their place among the changes.

mod resolved;
mod resolver;
mod stalls;
mod unnamed;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

pub use resolved::{
    ChangeRun, ReadModelStep, ResolvedChange, repairs_of_resolved, steps_of_resolved,
};
use resolver::Resolver;
pub(super) use stalls::needs_repair;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;

use super::format::REPAIR;
use super::layout::{FIRST, RecordedLayout};
use super::registration::read_rule;
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::error::{CallbackError, FeedError};
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;

/// The resolver of each partition, between its batches.
#[derive(Default)]
struct Resolvers(Mutex<BTreeMap<PartitionId, Resolver>>);

impl Resolvers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Resolver>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Client {
    /// Rewrites consecutive transactions of one partition for this client's read model.
    pub(crate) async fn resolve_for_read_model(
        &self,
        batch: &[Transaction],
    ) -> Result<Vec<Transaction>, CallbackError> {
        let Some(first) = batch.first() else { return Ok(Vec::new()) };
        let partition = first.partition();
        let log = self.shared.watches.place(partition).log;
        let after = Mark::before(first.id());
        let resolvers = self.shared.extensions.get::<Resolvers>();
        let kept = resolvers.lock().remove(&partition);
        let mut resolver =
            kept.and_then(|resolver| resolver.resume(log, after)).unwrap_or_else(|| {
                let skips = self.shared.changes_to_skip.get().map_or(&[][..], Vec::as_slice);
                let kinds = self.shared.read_model_kinds().to_vec();
                Resolver::new(kinds, log, after).skipping(partition, skips).planted(self.planted)
            });
        let resolved = self.resolve_with(&mut resolver, batch).await;
        resolvers.lock().insert(partition, resolver);
        resolved
    }

    async fn resolve_with(
        &self,
        resolver: &mut Resolver,
        batch: &[Transaction],
    ) -> Result<Vec<Transaction>, CallbackError> {
        let partition = batch[0].partition();
        let options = resolver.log().into_iter().fold(HistoryOptions::new(), HistoryOptions::log);
        let repairs = Query::new().event(REPAIR);
        let found =
            self.retained_history(partition, &repairs, options.clone().after(resolver.searched()));
        let found = found.await.map_err(unsearchable)?;
        if !self.planted.has(ClientBug::ReadModelIgnoresRepairs) {
            resolver.learn(&found.transactions, found.mark);
        }
        for kind in resolver.missing_layouts(batch) {
            let newest = HistoryOptions::new().newest_first().limit(1);
            let found = self.retained_history(FIRST, &RecordedLayout::query(&kind), newest).await;
            if let Some(record) = found.map_err(unsearchable)?.transactions.first() {
                resolver.learn_layout(kind, RecordedLayout::read(record)?);
            }
        }
        for kind in resolver.missing_rules(batch) {
            let rule =
                read_rule(self, partition, &kind, options.clone()).await.map_err(unsearchable)?;
            resolver.learn_rule(kind, rule);
        }
        if !self.planted.has(ClientBug::ReadModelMissesUnnamedChange) {
            resolver.unnamed.begin(batch);
        }
        while let Some((query, after)) = resolver.unnamed.next_search() {
            let page = options.clone().partial().after(after);
            let page =
                self.retained_history(partition, &query, page).await.map_err(unsearchable)?;
            resolver.unnamed.learn(&page.transactions, page.mark, page.newest);
        }
        let stall = self.shared.standstills.failure(partition).map(|(id, _)| id);
        let mut resolved = Vec::with_capacity(batch.len());
        for transaction in batch {
            let loaded = match resolver.needs_data(transaction) {
                true => &transaction.load().await?,
                false => transaction,
            };
            let earlier = match resolver.replaced_by(loaded) {
                Some(replaced) => {
                    self.versions_of(replaced, loaded, &options).await.map_err(unsearchable)?
                }
                None => Vec::new(),
            };
            resolved.push(resolver.resolve(loaded, &earlier, stalls::is_suspect(loaded, stall))?);
        }
        Ok(resolved)
    }

    /// Reads the transaction that a repair replaces, and the repairs between the two. Returns nothing if that part of
    /// the log is trimmed.
    async fn versions_of(
        &self,
        replaced: TransactionId,
        repair: &Transaction,
        options: &HistoryOptions,
    ) -> Result<Vec<Transaction>, FeedError> {
        if replaced >= repair.id() {
            return Ok(Vec::new());
        }
        let partition = repair.partition();
        let from_original = options.clone().after(Mark::before(replaced));
        let reading = async {
            let only = from_original.clone().upto(replaced.mark());
            let mut versions =
                self.history_with(partition, &Query::new(), only).await?.transactions;
            let repairs = Query::new().event(REPAIR);
            let between = from_original.clone().upto(Mark::before(repair.id()));
            versions.extend(self.history_with(partition, &repairs, between).await?.transactions);
            Ok(versions)
        };
        match reading.await {
            Err(FeedError::Trimmed { .. }) => Ok(Vec::new()),
            versions => versions,
        }
    }
}

fn unsearchable(error: FeedError) -> String {
    format!(
        "the read model waits, because the log can't be searched for repairs, layouts and keys: {error}"
    )
}
