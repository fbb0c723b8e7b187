//! The cached state of one entity, which is loaded from its history and then updated from the client's feed.
//!
//! The entity's lock is watched before its history is read, so no change falls in between. If the watch reports a
//! missed change, the history is read again from the entity's mark.

use waltz_core::id::{CreationId, Mark, PartitionId};
use waltz_core::locks::LockId;
use waltz_core::query::Query;

use super::format::{self, Snapshots};
use super::{Entity, EntityError};
use crate::client::Client;
use crate::error::FeedError;
use crate::history::HistoryOptions;
use crate::transaction::Transaction;
use crate::watches::{Changed, FeedPlace, Watch};

/// Reading a transaction costs as much as so many bytes more of it.
const TRANSACTION_COST: usize = 256;
/// A snapshot is written when the history after the last one costs this much to read, and four times that snapshot.
const SNAPSHOT_COST: usize = 256 << 10;

/// Where the entities of a round are read.
pub(super) struct Source<'a, E> {
    pub(super) client: &'a Client,
    pub(super) partition: PartitionId,
    pub(super) snapshots: Option<Snapshots<E>>,
}

/// An entity as far as it is known.
pub(super) struct Known<E> {
    pub(super) state: E,
    lock: LockId,
    pub(super) watch: Watch,
    /// The state has every change up to here.
    mark: Mark,
    /// And none after this one.
    pub(super) changed_at: Mark,
    /// Whether that was another instance's claim.
    pub(super) is_claimed: bool,
    /// The log that was read.
    log: Option<CreationId>,
    /// The beginning of the feed that has seen all changes after the mark; none if one was missed.
    fed_since: Option<u64>,
    /// What it costs to read the changes since the last snapshot, and that snapshot.
    cost: usize,
    snapshot_cost: usize,
}

impl<E: Entity> Known<E> {
    /// An entity of which nothing was read.
    pub(super) fn new(source: &Source<'_, E>, key: &str) -> Self {
        let (Source { client, partition, .. }, lock) = (source, format::lock_of::<E>(key));
        Self {
            state: E::default(),
            lock,
            watch: Watch::new(client.shared.watches.clone(), client.id(), (*partition, lock)),
            mark: Mark::NONE,
            changed_at: Mark::NONE,
            is_claimed: false,
            log: None,
            fed_since: None,
            cost: 0,
            snapshot_cost: 0,
        }
    }

    /// Whether its history has to be read before the feed can go on with it.
    pub(super) fn lacks_history(&self, feed: FeedPlace) -> bool {
        self.fed_since != Some(feed.beginnings) || self.log != feed.log
    }

    /// Reads what it lacks of the log that the feed follows. Returns the log's end.
    pub(super) async fn read(
        &mut self,
        source: &Source<'_, E>,
        key: &str,
        feed: FeedPlace,
    ) -> Result<Mark, EntityError> {
        let page = || feed.log.into_iter().fold(HistoryOptions::new(), HistoryOptions::log);
        if self.log != feed.log {
            if self.log.is_some() {
                *self = Self::new(source, key);
            }
            self.log = feed.log;
            self.read_snapshot(source, key, page()).await?;
        }
        let (query, mut page) = (Query::new().lock(self.lock), page().partial());
        loop {
            let rest = page.clone().after(self.mark);
            let history = source.client.history_with(source.partition, &query, rest).await?;
            history.transactions.iter().try_for_each(|transaction| self.apply(transaction))?;
            self.mark = history.mark;
            if history.mark == history.newest {
                self.fed_since = Some(feed.beginnings);
                return Ok(history.newest);
            }
            page = page.upto(history.newest);
        }
    }

    async fn read_snapshot(
        &mut self,
        Source { client, partition, snapshots }: &Source<'_, E>,
        key: &str,
        options: HistoryOptions,
    ) -> Result<(), FeedError> {
        let Some(snapshots) = snapshots else { return Ok(()) };
        let query = Query::new().lock(snapshots.lock(key));
        let newest =
            client.history_with(*partition, &query, options.newest_first().limit(1)).await?;
        if let Some(snapshot) = newest.transactions.first()
            && let Some((state, mark)) = snapshots.read(snapshot)
        {
            (self.state, self.mark, self.changed_at) = (state, mark, mark);
            self.snapshot_cost = snapshot.fed_bytes();
        }
        Ok(())
    }

    /// Takes in what its watch has seen.
    pub(super) fn follow(&mut self, changed: Changed, feed: FeedPlace) -> Result<(), EntityError> {
        if changed.missed > self.mark || self.lacks_history(feed) {
            self.fed_since = None;
            return Ok(());
        }
        changed.kept.iter().try_for_each(|transaction| self.apply(transaction))
    }

    fn apply(&mut self, transaction: &Transaction) -> Result<(), EntityError> {
        if !self.mark.includes(transaction.id()) {
            format::apply(&mut self.state, self.lock, transaction)?;
            self.changed(transaction.id().mark(), transaction.fed_bytes());
            self.is_claimed = format::is_claim(transaction);
        }
        Ok(())
    }

    /// The state has the change at a mark, of so many bytes, and all before it.
    pub(super) fn changed(&mut self, mark: Mark, bytes: usize) {
        (self.mark, self.changed_at, self.is_claimed) = (mark, mark, false);
        self.cost += bytes + TRANSACTION_COST;
    }

    /// Appends a snapshot if that pays. Nobody waits for it, and nothing depends on it.
    pub(super) fn save(&mut self, source: &Source<'_, E>, key: &str) {
        let pays = self.cost >= SNAPSHOT_COST + 4 * self.snapshot_cost;
        let Some(snapshots) = source.snapshots.filter(|_| pays) else { return };
        self.cost = 0;
        if let Some(request) = snapshots.request(key, &self.state, self.changed_at) {
            self.snapshot_cost = request.draft.data.len();
            source.client.append(source.partition, request).detach();
        }
    }
}
