//! Searches a range of a log for an earlier attempt of a request, and for transactions that conflict with it.

use waltz_core_client::Conflict;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::query::Query;

use super::shared_search::shared_matches;
use crate::connection::channel::call::fetch;
use crate::connection::client::Client;
use crate::reading::feed::FeedOptions;
use crate::reading::history::HistoryOptions;
use crate::values::error::{FeedError, FetchError};
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;

/// Up to this many transactions are fetched one by one. A longer range is searched with the server's index of locks, which
/// the first search of a partition builds.
const WORTH_AN_INDEX: u64 = 256;
const FETCHES_AT_ONCE: usize = 16;

#[derive(Debug)]
pub(super) struct Lookup<'a> {
    pub(super) client: &'a Client,
    pub(super) partition: PartitionId,
    /// Matches the attempts of a named request.
    pub(super) name: Option<Query>,
    /// Match the transactions that the append conflicts with.
    pub(super) conflicts: Vec<Query>,
}

#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) request: Option<TransactionId>,
    /// A conflicting transaction, and the lock to report.
    pub(super) conflict: Option<(TransactionId, LockId)>,
    /// If nothing was found: the end of the range that was searched.
    pub(super) upto: Mark,
    /// Whether a conflict may be in a range that was skipped. Names expire, but conflicts don't.
    pub(super) may_conflict: bool,
}

impl Found {
    /// The end of the range that was searched, if nothing in it stands in an append's way.
    pub(super) fn clear_upto(&self) -> Option<Mark> {
        let Self { request, conflict, upto, may_conflict } = self;
        (request.is_none() && conflict.is_none() && !may_conflict).then_some(*upto)
    }
}

impl Lookup<'_> {
    /// The size of its queries, as a request counts it.
    pub(super) fn parts(&self) -> usize {
        self.name.iter().chain(&self.conflicts).map(Query::parts).sum()
    }

    /// Returns a lookup that finds all that these do. They must have the client and the partition of this one.
    pub(super) fn of_all<'a>(&self, all: impl Iterator<Item = &'a Self> + Clone) -> Self
    where
        Self: 'a,
    {
        let name = all.clone().filter_map(|one| one.name.clone()).reduce(Query::or);
        let conflict = all.flat_map(|one| &one.conflicts).cloned().reduce(Query::or);
        Self { name, conflicts: Vec::from_iter(conflict), ..*self }
    }

    /// Finds the cause of a conflict that a server has reported for the mark `at`.
    pub(super) async fn explain(
        &self,
        at: Mark,
        Conflict { id, lock, exact }: Conflict,
    ) -> Result<Found, FeedError> {
        if exact {
            let mut found = Found::default();
            match self.client.fetch(self.partition, id).await {
                Ok(transaction) => self.inspect(&transaction, &mut found),
                Err(_) if self.client.planted.has(ClientBug::ConflictNeedsFetch) => {}
                // Without the transaction, the server's verdict stands.
                Err(_) => found.conflict = Some((id, lock)),
            }
            // A server reports only the newest conflict, and an attempt of a named request may precede it.
            if found.request.is_some() || found.conflict.is_some() && self.name.is_none() {
                return Ok(found);
            }
        }
        let applied = self.client.high_water_mark(self.partition).filter(|_| !exact);
        self.search(at, id.mark().max(applied.unwrap_or(Mark::NONE)), true).await
    }

    /// Searches between two marks. If `may_exceed` is set, the search may go on to the end of the log.
    pub(super) async fn search(
        &self,
        after: Mark,
        upto: Mark,
        may_exceed: bool,
    ) -> Result<Found, FeedError> {
        let client = self.client;
        let partition = self.partition;
        if self.name.is_none() {
            return self.by_index(after, (!may_exceed).then_some(upto)).await;
        }
        // The skipped range counts too, or every request would scan all that a short window retains.
        let uses_index = upto.count().saturating_sub(after.count()) > WORTH_AN_INDEX;
        let search = |from: Mark| async move {
            let found = self.search_all(from, upto.max(from), may_exceed, uses_index).await?;
            Ok(Found { may_conflict: from > after && !self.conflicts.is_empty(), ..found })
        };
        client.search_unexpired(partition, after, search).await
    }

    /// Searches for a named request, and fails if any part of the range is missing.
    async fn search_all(
        &self,
        after: Mark,
        upto: Mark,
        may_exceed: bool,
        uses_index: bool,
    ) -> Result<Found, FeedError> {
        let count = upto.count().saturating_sub(after.count());
        if uses_index {
            match self.by_index(after, (!may_exceed).then_some(upto)).await {
                // Request names keep working while no replica can search its index.
                Err(FeedError::Failed(_)) => {}
                found => return found,
            }
        }
        // A feed also reports why transactions can't be fetched.
        if count <= WORTH_AN_INDEX
            && let Ok(found) = self.by_fetches(after, upto).await
        {
            return Ok(found);
        }
        self.by_feed(after, upto).await
    }

    /// Returns the end of the log, if a search that is shared with other lookups finds nothing for this one.
    async fn clear_upto(&self, after: Mark) -> Option<Mark> {
        let query = self.name.iter().chain(&self.conflicts).cloned().reduce(Query::or)?;
        let matches = shared_matches(self.client, self.partition, after, query).await?;
        let mut found = Found::default();
        matches.transactions.iter().for_each(|one| self.inspect(one, &mut found));
        (found.request.is_none() && found.conflict.is_none()).then_some(matches.newest)
    }

    async fn by_index(&self, after: Mark, mut upto: Option<Mark>) -> Result<Found, FeedError> {
        if let Some(end) = self.clear_upto(after).await
            && upto.is_none_or(|upto| upto <= end)
        {
            return Ok(Found { upto: upto.unwrap_or(end), ..Found::default() });
        }
        let mut found = Found::default();
        let partition = self.partition;
        for query in self.name.iter().chain(&self.conflicts) {
            let options = HistoryOptions::new().after(after).newest_first().limit(1);
            let options = upto.into_iter().fold(options, HistoryOptions::upto);
            let history = self.client.history_with(partition, query, options).await?;
            found.upto = *upto.get_or_insert(history.newest);
            if history.newest < found.upto {
                return Err(FeedError::AheadOfLog {
                    partition,
                    client: found.upto,
                    log: history.newest,
                });
            }
            if let Some(newest) = history.transactions.first() {
                self.inspect(newest, &mut found);
                break;
            }
        }
        Ok(found)
    }

    async fn by_fetches(&self, after: Mark, upto: Mark) -> Result<Found, FetchError> {
        let mut found = Found { upto, ..Found::default() };
        for first in (after.count()..upto.count()).step_by(FETCHES_AT_ONCE) {
            let ids = (first..upto.count()).take(FETCHES_AT_ONCE).map(TransactionId);
            let fetches: Vec<_> =
                ids.map(|id| fetch(&self.client.calls, self.partition, id)).collect();
            for record in fetches {
                self.inspect(&Transaction::of_record(record.await?)?, &mut found);
            }
        }
        Ok(found)
    }

    async fn by_feed(&self, after: Mark, upto: Mark) -> Result<Found, FeedError> {
        let mut found = Found { upto: after, ..Found::default() };
        let partition = self.partition;
        let mut feed =
            self.client.feed_with(partition, after, FeedOptions::new().headers_only().until_now());
        while found.upto < upto {
            let ended = FeedError::AheadOfLog { partition, client: upto, log: found.upto };
            for transaction in &feed.next_batch().await.ok_or(ended)?? {
                self.inspect(transaction, &mut found);
                found.upto = transaction.id().mark();
            }
        }
        Ok(found)
    }

    fn inspect(&self, transaction: &Transaction, found: &mut Found) {
        if self.name.as_ref().is_some_and(|name| transaction.matches(name)) {
            found.request = Some(transaction.id());
        }
        let lock = self.conflicts.iter().find_map(|query| transaction.conflict_with(query));
        found.conflict = found.conflict.max(lock.map(|lock| (transaction.id(), lock)));
    }
}
