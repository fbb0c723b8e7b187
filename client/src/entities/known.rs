//! The cached state of one entity, which is loaded from its history and then updated from the client's feed.
//!
//! The entity's lock is watched before its history is read, so no change falls in between. If the watch reports a
//! missed change, the history is read again from the entity's mark.

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;

use super::EntityError;
use super::cursor::{Advance, Cursor};
use super::engine::Engine;
use super::format::{self, Snapshots};
use super::model::{Model, Rejected};
use crate::connection::watches::{Changed, FeedPlace, Watch};
use crate::reading::history::HistoryOptions;
use crate::values::error::FeedError;
use crate::values::transaction::Transaction;

/// An entity as far as it is known. It must be dropped after an error.
pub(super) struct Known<M: Model> {
    partition: PartitionId,
    /// `None` until loading begins, and after a repair.
    pub(super) state: Option<M::State>,
    pub(super) cursor: Cursor,
    pub(super) watch: Watch,
}

impl<M: Model> Known<M> {
    /// An entity of which nothing was read.
    pub(super) fn new(engine: &Engine<M>, partition: PartitionId, key: &str) -> Self {
        let client = &engine.client;
        let lock = engine.name(key).lock();
        let watch = Watch::new(client, (partition, lock));
        Self { partition, state: None, cursor: Cursor::default(), watch }
    }

    /// The state of an entity that has caught up.
    pub(super) fn current(&self) -> &M::State {
        self.state.as_ref().expect("the history was read")
    }

    fn options(&self) -> HistoryOptions {
        self.cursor.log.into_iter().fold(HistoryOptions::new(), HistoryOptions::log)
    }

    /// Reads what the entity lacks of the log that the feed follows. Returns the log's end.
    pub(super) async fn read(
        &mut self,
        engine: &Engine<M>,
        key: &str,
        feed: FeedPlace,
    ) -> Result<Mark, EntityError> {
        if self.cursor.log.is_some() && self.cursor.log != feed.log {
            *self = Self::new(engine, self.partition, key);
        }
        self.cursor.log = feed.log;
        let query = Query::new().lock(engine.name(key).lock());
        let mut end = None;
        loop {
            if self.state.is_none() {
                self.state = Some(match self.read_snapshot(engine, key).await? {
                    Some(state) => state,
                    None => engine.model.initial().await?,
                });
                end = None;
            }
            let page = self.options().partial().after(self.cursor.mark);
            let page = end.into_iter().fold(page, HistoryOptions::upto);
            let history = engine.client.history_with(self.partition, &query, page).await?;
            self.apply(engine, key, &history.transactions).await?;
            if self.state.is_some() {
                self.cursor.mark = history.mark;
                end = Some(history.newest);
                if history.mark == history.newest {
                    self.cursor.join(feed);
                    return Ok(history.newest);
                }
            }
        }
    }

    /// Moves to the newest snapshot and returns its state. An unusable snapshot is ignored, as the history has it all.
    async fn read_snapshot(
        &mut self,
        engine: &Engine<M>,
        key: &str,
    ) -> Result<Option<M::State>, FeedError> {
        let Some(snapshots) = engine.snapshots_of(key) else { return Ok(None) };
        let newest = self.options().newest_first().limit(1);
        let newest = engine.client.history_with(self.partition, &snapshots.query(), newest).await?;
        let Some(snapshot) = newest.transactions.first() else { return Ok(None) };
        let Some(last) = Snapshots::last_change(snapshot) else { return Ok(None) };
        let is_own = match snapshots.owns(snapshot) {
            Some(is_own) => is_own,
            None => self.was_changed_by(engine, key, last).await?,
        };
        if !is_own || !self.cursor.accepts_snapshot(last.mark()) {
            return Ok(None);
        }
        match engine.model.restore(snapshot.data_at_hand()).await {
            Ok(state) => {
                self.cursor.changed(last.mark(), 0);
                self.cursor.snapshot_bytes = snapshot.fed_bytes();
                Ok(Some(state))
            }
            Err(error) => {
                let kind = engine.model.kind();
                tracing::warn!(kind, %error, "a snapshot can't be read; increase the snapshot version");
                Ok(None)
            }
        }
    }

    /// Whether a transaction names this entity. That identifies a snapshot without a key, because a snapshot's last
    /// change is always a decision on its entity. If the transaction is trimmed, the snapshot's lock has to do.
    async fn was_changed_by(
        &self,
        engine: &Engine<M>,
        key: &str,
        id: TransactionId,
    ) -> Result<bool, FeedError> {
        let query = Query::new().lock(engine.name(key).lock());
        let only = self.options().after(Mark::before(id)).upto(id.mark());
        match engine.client.history_with(self.partition, &query, only).await {
            Ok(found) => {
                Ok(found.transactions.iter().flat_map(format::keys).any(|(_, its)| its == key))
            }
            Err(FeedError::Trimmed { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Applies what the entity's watch has seen.
    pub(super) async fn follow(
        &mut self,
        engine: &Engine<M>,
        key: &str,
        changed: Changed,
        feed: FeedPlace,
    ) -> Result<(), EntityError> {
        match self.cursor.follows(feed, changed.missed, engine.planted) {
            true => self.apply(engine, key, &changed.kept).await,
            false => Ok(()),
        }
    }

    /// Applies the next transactions, or drops the state if a repair has changed the entity's past.
    async fn apply(
        &mut self,
        engine: &Engine<M>,
        key: &str,
        transactions: &[Transaction],
    ) -> Result<(), EntityError> {
        let name = engine.name(key);
        let Advance { changes, origins, mut obstacle } =
            self.cursor.advance(name, transactions, engine.planted);
        if !changes.is_empty()
            && let Some(Rejected { index, reason }) =
                engine.model.apply(self.state.as_mut(), &changes).await?
        {
            obstacle = Some((origins[index], reason));
        }
        let Some((id, reason)) = obstacle else { return Ok(()) };
        self.state = None;
        let repairs =
            engine.client.history_with(self.partition, &name.repairs(), self.options()).await?;
        match self.cursor.restart(name, &repairs.transactions) {
            true => Ok(()),
            false => Err(EntityError::Unreadable { partition: self.partition, id, reason }),
        }
    }

    /// Appends a snapshot if one is due. Nobody waits for the append, and nothing depends on it.
    pub(super) async fn save(&mut self, engine: &Engine<M>, key: &str) {
        if !self.cursor.take_snapshot_turn() {
            return;
        }
        let Some(snapshots) = engine.snapshots_of(key) else { return };
        match engine.model.save(self.current()).await {
            Ok(state) => {
                self.cursor.snapshot_bytes = state.len();
                let request = snapshots.request(state, self.cursor.changed_at);
                engine.client.append(self.partition, request).detach();
            }
            Err(error) => {
                tracing::warn!(kind = engine.model.kind(), key, %error, "no snapshot can be written")
            }
        }
    }
}
