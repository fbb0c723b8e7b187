//! Brings the entities of a round to one mark.
//!
//! Decisions see the states at the client's high-water mark, and their append carries that mark. The client's handling of
//! forked or replaced logs therefore covers entities too.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use waltz_entities::{Entity, Loaded};
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::time::Time;

use crate::connection::client::Client;
use crate::connection::watches::FeedPlace;
use crate::entities::cache::Taken;
use crate::entities::error::EntityError;
use crate::entities::known::Known;
use crate::entities::model::State;
use crate::entities::placement::Access;
use crate::entities::replay::explain_failed_copy;
use crate::entities::store::Store;
use crate::values::error::FeedError;

/// How long a feed may stand still before decisions fail.
const TIMEOUT: Duration = Duration::from_secs(30);

/// An entity that a round has taken out of its cache.
pub(super) struct Held {
    pub(super) store: Arc<Store>,
    /// It stays empty during the round, so a round that is dropped leaves no partly updated state cached.
    slot: Taken,
    pub(super) known: Known,
    /// The state with the round's uncommitted changes, if it has any.
    pub(super) uncommitted: Option<State>,
    /// Whether that state was changed in place, after which nothing has tried to copy it.
    pub(super) is_untried: bool,
    /// Whether a copy of the committed state has failed.
    pub(super) is_suspect: bool,
    /// Whether the last load has asked for it.
    is_wanted: bool,
    /// Why that load has failed. The state may be partly updated then.
    error: Option<EntityError>,
}

impl Held {
    pub(super) fn state(&self) -> &State {
        self.uncommitted.as_ref().unwrap_or_else(|| self.known.current())
    }

    fn is_usable(&self) -> bool {
        self.is_wanted && self.error.is_none()
    }

    fn forget(&mut self) {
        self.known.reset(&self.store.kind);
    }
}

/// The entities of one round.
pub(super) struct HeldEntities {
    pub(super) client: Client,
    pub(super) partition: PartitionId,
    pub(super) all: Vec<Held>,
    indexes: BTreeMap<Entity, usize>,
    /// The mark of the last load.
    pub(super) at: Mark,
}

impl HeldEntities {
    pub(super) fn new(client: Client, partition: PartitionId) -> Self {
        Self { client, partition, all: Vec::new(), indexes: BTreeMap::new(), at: Mark::NONE }
    }

    pub(super) fn index_of(&self, entity: &Entity) -> usize {
        self.indexes[entity]
    }

    /// Returns the valid states to their caches.
    pub(super) fn put_back(self) {
        for Held { mut slot, known, error, .. } in self.all {
            *slot = Some(known).filter(|known| error.is_none() && known.state.is_some());
        }
    }

    fn usable(&self) -> impl Iterator<Item = &Held> {
        self.all.iter().filter(|held| held.is_usable())
    }

    pub(super) fn usable_mut(&mut self) -> impl Iterator<Item = &mut Held> {
        self.all.iter_mut().filter(|held| held.is_usable())
    }

    /// Performs [`Task::FindEnd`](waltz_entities::Task::FindEnd). A job's round begins with it, when a new companion may
    /// not know the cluster yet.
    pub(super) async fn find_end(&self) -> Result<Mark, EntityError> {
        let Self { client, partition, .. } = self;
        match client.searched_end(*partition).await {
            Err(FeedError::UnknownPartition(_)) if client.formed_cluster().await.is_ok() => {
                Ok(client.searched_end(*partition).await?)
            }
            end => Ok(end?),
        }
    }

    /// Performs [`Task::Load`](waltz_entities::Task::Load). An entity comes with its store, unless it was loaded before.
    pub(super) async fn load(
        &mut self,
        entities: Vec<(Entity, Option<Arc<Store>>)>,
        needed: Mark,
    ) -> Result<Loaded<EntityError>, EntityError> {
        for held in &mut self.all {
            held.is_wanted = false;
            held.uncommitted = None;
        }
        let mut indexes = Vec::with_capacity(entities.len());
        for (entity, store) in entities {
            indexes.push(self.take(entity, store).await?);
        }
        let mut end = None;
        self.at = self.catch_up(needed, &mut end).await?;
        while self.examine_suspects().await {
            self.at = self.catch_up(needed, &mut end).await?;
        }
        self.check_layouts().await;
        for Held { store, known, .. } in self.usable_mut() {
            known.replace_ignored_snapshot(&store.kind, store.snapshots.as_deref()).await;
        }
        let report = |held: &Held| {
            held.error.clone().map_or_else(|| Ok(held.known.cursor.claims.clone()), Err)
        };
        let entities = indexes.into_iter().map(|index| report(&self.all[index])).collect();
        Ok(Loaded { at: self.at, end, entities })
    }

    async fn take(
        &mut self,
        entity: Entity,
        store: Option<Arc<Store>>,
    ) -> Result<usize, EntityError> {
        if let Some(&index) = self.indexes.get(&entity) {
            let held = &mut self.all[index];
            held.is_wanted = true;
            if held.error.take().is_some() {
                held.forget();
            }
            return Ok(index);
        }
        // The round's earlier task was dropped, together with its entities.
        let store = store.ok_or(EntityError::Abandoned)?;
        let mut slot = store.cache.take_slot(&entity.key).await;
        let known = slot
            .take()
            .unwrap_or_else(|| Known::new(&store.kind, self.partition, entity.key.clone()));
        let held = Held {
            store,
            slot,
            known,
            uncommitted: None,
            is_untried: false,
            is_suspect: false,
            is_wanted: true,
            error: None,
        };
        self.indexes.insert(entity, self.all.len());
        self.all.push(held);
        Ok(self.all.len() - 1)
    }

    /// Brings the usable entities to what the client has applied, which is no less than a mark, and returns that.
    async fn catch_up(
        &mut self,
        needed: Mark,
        end: &mut Option<Mark>,
    ) -> Result<Mark, EntityError> {
        let partition = self.partition;
        while self.usable().next().is_some() {
            let needed =
                self.usable().map(|held| held.known.cursor.changed_at).fold(needed, Mark::max);
            let before = self.client.shared.watches.place(partition);
            let lacks_history = self.usable().any(|held| held.known.cursor.lacks_history(before));
            if before.log.is_none()
                || !before.applied.is_some_and(|at| at >= needed || lacks_history)
            {
                let has_moved = |this: &Self| this.client.shared.watches.place(partition) != before;
                if Box::pin(self.wait_for(has_moved, TIMEOUT)).await? {
                    continue;
                }
                let denial = self.client.shared.denial(partition).map(FeedError::TimedOut);
                return Err(denial.map_or(EntityError::NotFed(partition), Into::into));
            }
            if lacks_history {
                *end = end.or(Box::pin(self.read_histories(before)).await);
            }
            let feed = self.follow_watches().await;
            let is_at = |at: &Mark| {
                let fits = |Held { known, .. }: &Held| {
                    !known.cursor.lacks_history(feed) && known.cursor.changed_at <= *at
                };
                *at >= needed && self.usable().all(fits)
            };
            if let Some(at) = feed.applied.filter(is_at) {
                return Ok(at);
            }
        }
        Ok(needed)
    }

    /// Reads the missing histories concurrently. Returns the log's end, unless all have failed.
    async fn read_histories(&mut self, feed: FeedPlace) -> Option<Mark> {
        let mut reads = Vec::new();
        for held in self.usable_mut().filter(|held| held.known.cursor.lacks_history(feed)) {
            reads.push(async move {
                let read =
                    held.known.read(&held.store.kind, held.store.snapshots.as_deref(), feed).await;
                read.map_err(|error| held.error = Some(error)).ok()
            });
        }
        join_all(reads).await.into_iter().flatten().min()
    }

    /// Applies what the watches have collected.
    async fn follow_watches(&mut self) -> FeedPlace {
        let watches = self.usable().map(|held| &held.known.watch);
        let (feed, changed) = self.client.shared.watches.take(self.partition, watches);
        for (held, changed) in Vec::from_iter(self.usable_mut()).into_iter().zip(changed) {
            held.error = held.known.follow(&held.store.kind, changed, feed).await.err();
        }
        feed
    }

    /// Finds out why states can't be copied. Returns whether one of them has to be read again.
    async fn examine_suspects(&mut self) -> bool {
        let partition = self.partition;
        let mut is_outdated = false;
        for held in Vec::from_iter(self.usable_mut().filter(|held| held.is_suspect)) {
            held.is_suspect = false;
            let Held { store, known, .. } = &*held;
            if let Err(error) = store.kind.model.copy(known.current()).await {
                let failure = (known.cursor.changed_at, error);
                held.error =
                    Box::pin(explain_failed_copy(&store.kind, partition, &known.key, failure))
                        .await
                        .err();
                held.forget();
                is_outdated = true;
            }
        }
        is_outdated
    }

    /// Checks each type's layout and each entity's partition, before decisions see the states.
    async fn check_layouts(&mut self) {
        let partition = self.partition;
        let mut layouts = BTreeMap::new();
        let mut checks = Vec::new();
        let unsettled = self.usable_mut().filter(|held| !held.known.placement.is_settled);
        for Held { store, known, error, .. } in Vec::from_iter(unsettled) {
            let Some(registration) = &store.registration else { continue };
            let layout = match layouts.entry(store.cache.number) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => {
                    let place = (partition, known.cursor.log);
                    unknown.insert(registration.before_read(&store.kind, place).await)
                }
            };
            let (kind, layout) = (&store.kind, layout.clone());
            checks.push(async move {
                *error = match layout {
                    Ok(layout) => known.check_place(kind, layout, Access::Read).await.err(),
                    Err(refusal) => Some(refusal),
                };
            });
        }
        join_all(checks).await;
    }

    /// Performs [`Task::Wait`](waltz_entities::Task::Wait).
    pub(super) async fn wait_for_change(&self, until: Time) -> Result<(), EntityError> {
        let has_changed = |this: &Self| {
            this.usable().any(|Held { known, .. }| known.watch.newest() > known.cursor.mark)
        };
        self.wait_for(has_changed, until.since(self.client.clock.now())).await.map(drop)
    }

    /// Tests a condition whenever a feed moves. Returns whether it has become true in time.
    async fn wait_for(
        &self,
        condition: impl Fn(&Self) -> bool + Sync,
        time: Duration,
    ) -> Result<bool, EntityError> {
        let waiting = async {
            loop {
                let moved = self.client.shared.watches.moved();
                if condition(self) {
                    return;
                }
                moved.await;
            }
        };
        Ok(self.client.within(time, waiting).await.map_err(|_| EntityError::Closed)?.is_some())
    }
}
