//! The entity check of an application's tests: it replays each entity, to find code that makes a state depend on more
//! than its history.
//!
//! The check judges only behaviour. Copies may share parts, as persistent collections do, if no change modifies those
//! parts. At each step through the history (see [`step_end`]) it verifies the following, in this order:
//!
//! | finding | mistake |
//! |---|---|
//! | a copy differs from its original | the copy loses something |
//! | applying the change to the copy modifies the original | copies share a mutable part |
//! | applying it to another state modifies this one, or an untouched one | entities share a mutable part |
//! | the two results differ | `apply` is not deterministic |
//! | the previous snapshot with the change, or a new snapshot, differs | snapshots lose something |
//! | the handle's cached state differs | something besides `apply` has changed it, or `apply` reads a clock |

use std::collections::BTreeSet;

use bytes::Bytes;
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::query::Query;

use super::error::EntityError;
use super::format;
use super::model::{Model, Place, State};
use super::replay::WholeHistory;
use super::store::Store;
use crate::reading::history::HistoryOptions;
use crate::values::error::FeedError;
use crate::values::partitioning::partition_of;

const COPY_DIFFERS: &str = "Make a copy keep all of the state";
const COPIES_SHARE: &str = "A decision that fails would leave its changes behind. Make copies share nothing that `apply` modifies";
const ENTITIES_SHARE: &str =
    "Create that value anew for each entity, instead of using a global or static one";
const NOT_DETERMINISTIC: &str = "`apply` must depend only on the state and the change. Draw ids, times and random numbers in the decision, and put them into the change";
const SNAPSHOT_DIFFERS: &str = "Make a snapshot restore every field, with the same types";
const CACHE_DIFFERS: &str = "Either `apply` reads a clock or other state, or a decision has modified a part that its copy shares with the cached state";

/// How many of an entity's changes are checked one at a time.
const SINGLE_STEPS: usize = 256;

/// Returns the end of the step that begins at a change. Each step inspects the whole state, so the steps of a long
/// history get longer. Otherwise a state that grows with its history would take quadratic time.
fn step_end(start: usize) -> usize {
    start + if start < SINGLE_STEPS { 1 } else { start / 4 }
}

/// Why the replay of an entity has ended early.
enum Stop {
    /// The text says what is wrong, and what to do.
    Mistake(String),
    /// The entity is blocked by a change, which a test may have caused on purpose.
    Blocked,
    Failed(EntityError),
}

impl<E: Into<EntityError>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

impl Store {
    /// Checks the entities that the log's decisions have changed, and those in the cache. Returns their number.
    ///
    /// # Errors
    /// [`EntityError::Mistake`] for the first mistake, and any other error if the check can't run.
    pub(super) async fn check(&self) -> Result<usize, EntityError> {
        let keys = self.keys_to_check().await?;
        for key in &keys {
            match self.check_entity(key).await {
                Ok(()) | Err(Stop::Blocked) => {}
                // The history is incomplete, so there is nothing to compare the entity with.
                Err(Stop::Failed(EntityError::Read(FeedError::Trimmed { .. }))) => {}
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::Mistake(finding)) => {
                    let kind = self.kind.text.to_string();
                    return Err(EntityError::Mistake { kind, key: key.clone(), finding });
                }
            }
        }
        Ok(keys.len())
    }

    async fn keys_to_check(&self) -> Result<BTreeSet<String>, EntityError> {
        let kind = &*self.kind.text;
        let query = Query::new().event(kind);
        let mut keys = BTreeSet::from_iter(self.cache.keys());
        for partition in
            (0..self.kind.partitions.min(self.kind.owner.partitions())).map(PartitionId)
        {
            let history =
                self.kind.owner.retained_history(partition, &query, HistoryOptions::new()).await?;
            let changed =
                history.transactions.iter().flat_map(|one| format::changed_keys(kind, one));
            keys.extend(changed.map(str::to_owned));
        }
        Ok(keys)
    }

    async fn check_entity(&self, key: &str) -> Result<(), Stop> {
        let partition = partition_of(self.kind.model.home(key).await?, self.kind.partitions);
        if partition.0 >= self.kind.owner.partitions() {
            return Ok(());
        }
        // The entity's decisions wait meanwhile, so the cached state is no newer than the history.
        let slot = self.cache.take_slot(key).await;
        let WholeHistory { log, cursor, changes, origins } =
            WholeHistory::read(&self.kind.owner, &self.kind, partition, key).await?;
        let cached = slot.as_ref().filter(|known| {
            known.cursor.log == Some(log) && cursor.accepts_snapshot(known.cursor.mark)
        });
        let mut replay = Replay::new(&*self.kind.model, self.snapshots.is_some()).await?;
        let cached_changes =
            cached.map_or(0, |known| origins.partition_point(|id| known.cursor.mark.includes(*id)));
        let mut start = 0;
        while start < changes.len() {
            let limit = if start < cached_changes { cached_changes } else { changes.len() };
            let end = step_end(start).min(limit);
            replay.apply(&changes[start..end]).await.map_err(|stop| match stop {
                Stop::Mistake(text) => {
                    Stop::Mistake(format!("at {}, {text}", name_step(&origins[start..end])))
                }
                other => other,
            })?;
            if end == cached_changes
                && let Some(state) = cached.and_then(|known| known.state.as_ref())
            {
                let finding = "the cached state differs from a replay of its history";
                replay.expect_same(state, finding, CACHE_DIFFERS).await?;
            }
            start = end;
        }
        Ok(())
    }
}

fn name_step(origins: &[TransactionId]) -> String {
    match origins {
        [first, .., last] => format!("the changes in transactions {first} to {last}"),
        _ => format!("the change in transaction {}", origins[0]),
    }
}

/// The fields of a state with their values as texts, which don't change with the state.
type Contents = Vec<(String, String)>;

/// Several states of one entity, which have to stay equal.
struct Replay<'a> {
    model: &'a dyn Model,
    /// It is copied before each step, as for a decision.
    state: State,
    /// It is changed in place, as when an entity is loaded.
    twin: State,
    /// It gets no change.
    bystander: State,
    initial_contents: Contents,
    has_snapshots: bool,
    /// The result of restoring the latest snapshot of `state`.
    restored: Option<State>,
}

impl<'a> Replay<'a> {
    async fn new(model: &'a dyn Model, has_snapshots: bool) -> Result<Self, Stop> {
        let bystander = model.initial().await?;
        Ok(Self {
            model,
            state: model.initial().await?,
            twin: model.initial().await?,
            initial_contents: model.contents(&bystander).await?,
            bystander,
            has_snapshots,
            restored: None,
        })
    }

    async fn apply(&mut self, changes: &[Bytes]) -> Result<(), Stop> {
        let model = self.model;
        let before = model.contents(&self.state).await?;
        let mut next = model.copy(&self.state).await?;
        self.expect_same(&next, "a copy differs from its original", COPY_DIFFERS).await?;

        if model.apply(Some(&mut next), changes, None, false).await?.is_some() {
            return Err(Stop::Blocked);
        }
        let finding = "changing a copy has also changed its original";
        self.expect_unchanged(&self.state, &before, finding, COPIES_SHARE).await?;

        if let Some(rejected) = model.apply(Some(&mut self.twin), changes, None, false).await? {
            return Err(mistake(
                "`apply` has failed in one of two replays",
                rejected.reason,
                NOT_DETERMINISTIC,
            ));
        }
        let finding = "changing one entity has also changed another";
        self.expect_unchanged(&self.state, &before, finding, ENTITIES_SHARE).await?;
        self.expect_unchanged(&self.bystander, &self.initial_contents, finding, ENTITIES_SHARE)
            .await?;

        self.state = next;
        self.expect_same(&self.twin, "two replays have led to different states", NOT_DETERMINISTIC)
            .await?;
        if self.has_snapshots {
            self.try_snapshot(changes).await?;
        }
        Ok(())
    }

    async fn try_snapshot(&mut self, changes: &[Bytes]) -> Result<(), Stop> {
        let model = self.model;
        if let Some(mut restored) = self.restored.take() {
            if let Some(rejected) = model.apply(Some(&mut restored), changes, None, false).await? {
                return Err(mistake(
                    "`apply` fails after a snapshot",
                    rejected.reason,
                    SNAPSHOT_DIFFERS,
                ));
            }
            self.expect_same(
                &restored,
                "`apply` has another effect after a snapshot",
                SNAPSHOT_DIFFERS,
            )
            .await?;
        }
        let round_trip = async { model.restore(model.save(&self.state).await?).await };
        let restored = round_trip.await.map_err(|error| match error {
            EntityError::Application(reason) => {
                mistake("a snapshot can't be written and restored", reason, SNAPSHOT_DIFFERS)
            }
            other => other.into(),
        })?;
        self.expect_same(&restored, "a snapshot restores another state", SNAPSHOT_DIFFERS).await?;
        self.restored = Some(restored);
        Ok(())
    }

    async fn expect_same(&self, other: &State, finding: &str, advice: &str) -> Result<(), Stop> {
        match self.model.compare(&self.state, other).await? {
            Some(difference) if difference.is_certain => Err(mistake(finding, difference, advice)),
            _ => Ok(()),
        }
    }

    async fn expect_unchanged(
        &self,
        state: &State,
        before: &Contents,
        finding: &str,
        advice: &str,
    ) -> Result<(), Stop> {
        let after = self.model.contents(state).await?;
        let changed = after.iter().find(|field| !before.contains(field));
        match changed.or_else(|| before.iter().find(|field| !after.contains(field))) {
            Some((field, _)) => {
                Err(mistake(finding, format!("they share {}", Place(field)), advice))
            }
            None => Ok(()),
        }
    }
}

fn mistake(finding: &str, detail: impl std::fmt::Display, advice: &str) -> Stop {
    Stop::Mistake(format!("{finding}: {detail}. {advice}"))
}
