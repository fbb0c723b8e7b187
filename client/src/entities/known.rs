//! The cached state of one entity, which is loaded from its history and then updated from the client's feed.
//!
//! The entity's lock is watched before its history is read, so no change falls in between. If the watch reports a
//! missed change, the history is read again from the entity's mark.

use std::sync::Arc;

use bytes::Bytes;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;

use super::cursor::{Advance, Cursor};
use super::error::EntityError;
use super::head::Head;
use super::kind::Kind;
use super::layout::RecordedLayout;
use super::model::{Rejected, State};
use super::placement::{Access, Placement};
use super::refusals::Refusal;
use super::registration::{read_rule, rule_for};
use super::snapshots::{Restored, Snapshots};
use crate::connection::watches::{Changed, FeedPlace, Watch};
use crate::reading::history::HistoryOptions;
use crate::values::error::FeedError;
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;

/// An entity as far as it is known. It must be dropped after an error.
pub(super) struct Known {
    partition: PartitionId,
    pub(super) key: Arc<str>,
    pub(super) lock: PartitionLocalLock,
    /// `None` until loading begins, and after a repair.
    pub(super) state: Option<State>,
    pub(super) cursor: Cursor,
    pub(super) watch: Watch,
    pub(super) placement: Placement,
    /// Whether loading has ignored a snapshot that has not been replaced yet.
    has_ignored_snapshot: bool,
}

impl Known {
    /// An entity of which nothing was read.
    pub(super) fn new(kind: &Kind, partition: PartitionId, key: Arc<str>) -> Self {
        // Only a change needs the alias.
        let lock = kind.name(&key).exact_lock().without_alias();
        let watch = Watch::new(&kind.client, (partition, lock.id()));
        Self {
            partition,
            key,
            lock,
            state: None,
            cursor: Cursor::default(),
            watch,
            placement: Placement::default(),
            has_ignored_snapshot: false,
        }
    }

    /// Forgets all that was read.
    pub(super) fn reset(&mut self, kind: &Kind) {
        *self = Self::new(kind, self.partition, self.key.clone());
    }

    /// The state of an entity that has caught up.
    pub(super) fn current(&self) -> &State {
        self.state.as_ref().expect("the history was read")
    }

    /// See [`Placement::check`].
    pub(super) async fn check_place(
        &mut self,
        kind: &Kind,
        layout: Option<Arc<RecordedLayout>>,
        access: Access,
    ) -> Result<(), EntityError> {
        self.placement.check(kind, layout.as_deref(), (&self.key, self.partition), access).await
    }

    /// Reads what the entity lacks of the log that the feed follows. Returns the log's end.
    pub(super) async fn read(
        &mut self,
        kind: &Kind,
        snapshots: Option<&Snapshots>,
        feed: FeedPlace,
    ) -> Result<Mark, EntityError> {
        if self.cursor.log.is_some() && self.cursor.log != feed.log {
            self.reset(kind);
        }
        self.cursor.log = feed.log;
        let began = kind.client.clock.now();
        let read = match kind.has_code {
            true => self.read_history(kind, snapshots, feed).await,
            false => Box::pin(self.read_version(kind, feed)).await,
        };
        kind.owner.shared.telemetry.entity_loads.record(kind.client.clock.now().since(began));
        read
    }

    /// Reads only the end of the history, which is all that an entity without code needs.
    async fn read_version(&mut self, kind: &Kind, feed: FeedPlace) -> Result<Mark, EntityError> {
        let (client, partition) = (&kind.client, self.partition);
        let only_end = self.cursor.history_options().limit(0);
        let end = client.history_with(partition, &Query::new(), only_end).await?.newest;
        let head = Head::read(client, partition, kind.name(&self.key), end).await?;
        head.certain_version()?;
        if let Some((id, reason)) = head.obstacle {
            return Err(EntityError::Unreadable { partition, id, reason });
        }
        self.cursor = head.cursor;
        (self.cursor.mark, self.cursor.log) = (end, feed.log);
        self.cursor.join(feed);
        self.state = Some(kind.model.initial().await?);
        Ok(end)
    }

    async fn read_history(
        &mut self,
        kind: &Kind,
        snapshots: Option<&Snapshots>,
        feed: FeedPlace,
    ) -> Result<Mark, EntityError> {
        let query = Query::new().lock(self.lock.id());
        let mut end = None;
        loop {
            if self.state.is_none() {
                self.start(kind, snapshots).await?;
                if let Some(refusal) = kind.refusals.take(&self.key) {
                    Box::pin(self.repeat(kind, refusal)).await?;
                }
                end = None;
            }
            let page = self.cursor.history_options().partial().after(self.cursor.mark);
            let page = end.into_iter().fold(page, HistoryOptions::upto);
            let history = kind.client.history_with(self.partition, &query, page).await;
            if matches!(history, Err(FeedError::Trimmed { .. }))
                && self.fall_back(kind, snapshots).await?
            {
                end = None;
                continue;
            }
            let history = history?;
            self.apply(kind, &history.transactions).await?;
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

    /// Starts from the newest usable snapshot, or else from the initial state.
    async fn start(
        &mut self,
        kind: &Kind,
        snapshots: Option<&Snapshots>,
    ) -> Result<(), EntityError> {
        if let Some(snapshots) = snapshots {
            let search = snapshots.search(kind, self.partition, &self.key, &self.cursor).await?;
            self.has_ignored_snapshot = search.has_ignored_one;
            search.restored.into_iter().for_each(|restored| self.adopt(restored));
        }
        if self.state.is_none() {
            self.state = Some(kind.model.initial().await?);
        }
        Ok(())
    }

    /// Fails like an earlier load, unless the change that stopped it may be out of the way.
    async fn repeat(&self, kind: &Kind, refusal: Refusal) -> Result<(), EntityError> {
        let Refusal { log, partition, id, .. } = refusal;
        if (log, partition) != (self.cursor.log, self.partition) || self.cursor.mark.includes(id) {
            return Ok(());
        }
        let options = self.cursor.history_options().after(refusal.searched).limit(1);
        match kind.client.history_with(partition, &kind.name(&self.key).repairs(), options).await {
            Ok(repairs) if repairs.transactions.is_empty() => {
                let reason = refusal.reason.clone();
                let refusal = Refusal { searched: repairs.newest, ..refusal };
                kind.refusals.insert(self.key.clone(), refusal);
                Err(EntityError::Unreadable { partition, id, reason })
            }
            // The load meets an error again, if it matters.
            _ => Ok(()),
        }
    }

    /// Skips a trimmed part of the history with a snapshot that is otherwise ignored. Returns `false` if there is none.
    async fn fall_back(
        &mut self,
        kind: &Kind,
        snapshots: Option<&Snapshots>,
    ) -> Result<bool, EntityError> {
        let Some(snapshots) = snapshots else { return Ok(false) };
        let restored = snapshots.last_resort(kind, self.partition, &self.key, &self.cursor).await?;
        Ok(restored.map(|restored| self.adopt(restored)).is_some())
    }

    fn adopt(&mut self, Restored { state, mark, snapshot_bytes }: Restored) {
        self.state = Some(state);
        self.placement.has_changes = true;
        self.cursor.changed(mark, 0);
        self.cursor.snapshot_bytes = snapshot_bytes;
    }

    /// Applies what the entity's watch has seen.
    pub(super) async fn follow(
        &mut self,
        kind: &Kind,
        changed: Changed,
        feed: FeedPlace,
    ) -> Result<(), EntityError> {
        match self.cursor.follows(feed, changed.missed, kind.planted) {
            true if !changed.kept.is_empty() => Box::pin(self.apply(kind, &changed.kept)).await,
            _ => Ok(()),
        }
    }

    /// Applies the next transactions, or drops the state if a repair has changed the entity's past.
    async fn apply(
        &mut self,
        kind: &Kind,
        transactions: &[Transaction],
    ) -> Result<(), EntityError> {
        let name = kind.name(&self.key);
        let rule =
            rule_for(&kind.client, name, transactions, self.cursor.history_options()).await?;
        let Advance { changes, origins, obstacle } =
            self.cursor.advance(name, transactions, rule, kind.has_read_model, kind.planted);
        self.placement.has_changes |= !changes.is_empty();
        let rejected = self.apply_changes(kind, &changes, &origins).await?;
        // Unlike decoding, `apply` may fail for a passing reason.
        let is_lasting = rejected.as_ref().is_some_and(|(_, it)| !it.was_decoded);
        let rejected = rejected.map(|(id, it)| (id, it.reason));
        let Some((id, reason)) = rejected.or(obstacle) else { return Ok(()) };
        let name = kind.name(&self.key);
        self.state = None;
        let query = name.repairs();
        let repairs = Box::pin(kind.client.history_with(
            self.partition,
            &query,
            self.cursor.history_options(),
        ))
        .await?;
        let (log, partition) = (self.cursor.log, self.partition);
        if self.cursor.restart(name, &repairs.transactions) {
            return Ok(());
        }
        if is_lasting {
            let refusal =
                Refusal { log, partition, id, reason: reason.clone(), searched: repairs.newest };
            kind.refusals.insert(self.key.clone(), refusal);
        }
        Err(EntityError::Unreadable { partition, id, reason })
    }

    /// Returns the transaction of the first change that is rejected, and why. Changes are decoded strictly first, so the
    /// rule is read only for a history that has a violation.
    async fn apply_changes(
        &mut self,
        kind: &Kind,
        changes: &[Bytes],
        origins: &[TransactionId],
    ) -> Result<Option<(TransactionId, Rejected)>, EntityError> {
        let mut is_strict = !kind.planted.has(ClientBug::EntityAppliesInPart);
        let (mut start, mut end) = (0, changes.len());
        while start < end {
            let applying =
                kind.model.apply(self.state.as_mut(), &changes[start..end], None, is_strict);
            let Some(Rejected { index, reason, was_decoded }) = applying.await? else {
                (start, end, is_strict) = (end, changes.len(), true);
                continue;
            };
            start += index;
            end = start;
            if is_strict && !was_decoded {
                let options = self.cursor.history_options();
                let rule =
                    Box::pin(read_rule(&kind.client, self.partition, &kind.text, options)).await?;
                let is_exempt = |id: &&TransactionId| !rule.is_strict(self.cursor.source_of(**id));
                end += origins[start..].iter().take_while(is_exempt).count();
                is_strict = false;
            }
            if start == end {
                return Ok(Some((origins[start], Rejected { index, reason, was_decoded })));
            }
        }
        Ok(None)
    }

    /// Appends a snapshot if one is due. Nobody waits for the append, and nothing depends on it.
    pub(super) async fn save(&mut self, kind: &Kind, snapshots: Option<&Snapshots>) {
        if let Some(snapshots) = snapshots
            && !self.placement.is_new()
            && self.cursor.take_snapshot_turn()
        {
            let writing = snapshots.write(
                kind,
                self.partition,
                &self.key,
                self.current(),
                self.cursor.changed_at,
            );
            self.cursor.snapshot_bytes = Box::pin(writing).await;
        }
    }

    /// Replaces a snapshot that loading has ignored, so that an entity which is only read does not stay slow to load.
    pub(super) async fn replace_ignored_snapshot(
        &mut self,
        kind: &Kind,
        snapshots: Option<&Snapshots>,
    ) {
        if std::mem::take(&mut self.has_ignored_snapshot) {
            self.save(kind, snapshots).await;
        }
    }
}
