//! The cached state of one entity, which is loaded from its history and then updated from the client's feed.
//!
//! The entity's lock is watched before its history is read, so no change falls in between. If the watch reports a
//! missed change, the history is read again from the entity's mark.

use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::query::Query;

use super::EntityError;
use super::cursor::{Advance, Cursor};
use super::engine::Engine;
use super::model::{Model, Rejected};
use super::snapshots::Restored;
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
    /// Whether loading has ignored a snapshot that has not been replaced yet.
    has_ignored_snapshot: bool,
}

impl<M: Model> Known<M> {
    /// An entity of which nothing was read.
    pub(super) fn new(engine: &Engine<M>, partition: PartitionId, key: &str) -> Self {
        let client = &engine.client;
        let lock = engine.name(key).lock();
        let watch = Watch::new(client, (partition, lock));
        Self {
            partition,
            state: None,
            cursor: Cursor::default(),
            watch,
            has_ignored_snapshot: false,
        }
    }

    /// The state of an entity that has caught up.
    pub(super) fn current(&self) -> &M::State {
        self.state.as_ref().expect("the history was read")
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
        let mut unchecked = None;
        loop {
            if self.state.is_none() {
                unchecked = self.start(engine, key).await?;
                end = None;
            }
            let page = self.cursor.history_options().partial().after(self.cursor.mark);
            let page = end.into_iter().fold(page, HistoryOptions::upto);
            let history = engine.client.history_with(self.partition, &query, page).await;
            if matches!(history, Err(FeedError::Trimmed { .. }))
                && self.fall_back(engine, key, unchecked.take()).await?
            {
                end = None;
                continue;
            }
            let history = history?;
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

    /// Starts from the newest usable snapshot, or else from the initial state. Returns a newer, unchecked snapshot.
    async fn start(
        &mut self,
        engine: &Engine<M>,
        key: &str,
    ) -> Result<Option<Transaction>, EntityError> {
        let mut unchecked = None;
        if let Some(snapshots) = &engine.snapshots {
            let search = snapshots.search(engine, self.partition, key, &self.cursor).await?;
            self.has_ignored_snapshot = search.has_ignored_one;
            unchecked = search.unchecked;
            search.restored.into_iter().for_each(|restored| self.adopt(restored));
        }
        if self.state.is_none() {
            self.state = Some(engine.model.initial().await?);
        }
        Ok(unchecked)
    }

    /// Skips a trimmed part of the history with an unchecked snapshot. Returns `false` if there is no usable one.
    async fn fall_back(
        &mut self,
        engine: &Engine<M>,
        key: &str,
        unchecked: Option<Transaction>,
    ) -> Result<bool, EntityError> {
        let (Some(snapshots), Some(snapshot)) = (&engine.snapshots, unchecked) else {
            return Ok(false);
        };
        let options = self.cursor.history_options();
        let restored = snapshots.restore_unchecked(engine, key, &snapshot, options).await?;
        Ok(restored.map(|restored| self.adopt(restored)).is_some())
    }

    fn adopt(&mut self, Restored { state, mark, snapshot_bytes }: Restored<M>) {
        self.state = Some(state);
        self.cursor.changed(mark, 0);
        self.cursor.snapshot_bytes = snapshot_bytes;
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
            self.cursor.advance(name, transactions, engine.has_read_model, engine.planted);
        if !changes.is_empty()
            && let Some(Rejected { index, reason }) =
                engine.model.apply(self.state.as_mut(), &changes).await?
        {
            obstacle = Some((origins[index], reason));
        }
        let Some((id, reason)) = obstacle else { return Ok(()) };
        self.state = None;
        let repairs = engine
            .client
            .history_with(self.partition, &name.repairs(), self.cursor.history_options())
            .await?;
        match self.cursor.restart(name, &repairs.transactions) {
            true => Ok(()),
            false => Err(EntityError::Unreadable { partition: self.partition, id, reason }),
        }
    }

    /// Appends a snapshot if one is due. Nobody waits for the append, and nothing depends on it.
    pub(super) async fn save(&mut self, engine: &Engine<M>, key: &str) {
        if let Some(snapshots) = &engine.snapshots
            && self.cursor.take_snapshot_turn()
        {
            let writing = snapshots.write(
                engine,
                self.partition,
                key,
                self.current(),
                self.cursor.changed_at,
            );
            self.cursor.snapshot_bytes = writing.await;
        }
    }

    /// Replaces a snapshot that loading has ignored, so that an entity which is only read does not stay slow to load.
    pub(super) async fn replace_ignored_snapshot(&mut self, engine: &Engine<M>, key: &str) {
        if std::mem::take(&mut self.has_ignored_snapshot) {
            self.save(engine, key).await;
        }
    }
}
