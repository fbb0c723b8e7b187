//! Registers an entity type with its log: retention holds keep the histories, and a layout record says where they are.
//!
//! Before a type's first change, its partitions get the hold, and then the layout is appended to partition 0 on
//! condition that there is none. Reading writes nothing.
//!
//! Once no instance of 0.1.5 can run, a partition's next change is also preceded by a layout record in that partition,
//! from which on changes have to be declared (`format.rs`). A new type's first record serves both purposes.
//!
//! Version 0.1.1 recorded no layout. Until there is a record, the program's layout is therefore compared with where
//! the oldest changes of each partition are. A declared home is recorded only if that has covered all changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::OnceCell;
use waltz_entities::BACKOFF;
use waltz_protocol::cluster::ENTITY_HOLD;
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;
use waltz_protocol::time::Time;
use waltz_protocol::version::Version;
use waltz_protocol::wire::{AppendRefusal, OperatorRefusal};

use super::error::EntityError;
use super::format::{self, Name, Rule};
use super::kind::Kind;
use super::layout::{FIRST, RecordedLayout, recorded_layout, search_layout};
use crate::connection::channel::call::Call;
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::classify::{Classify, ErrorKind};
use crate::values::context::AppendRequest;
use crate::values::error::{AppendError, FeedError, OperateError, RefusedAppend};
use crate::values::partitioning::partition_of;
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;

/// The check of a partition's existing entities ends after this many keys or this many transactions.
const SAMPLED_KEYS: usize = 64;
const SAMPLED_TRANSACTIONS: u64 = 10_000;
/// How often a writer asks whether the cluster's upgrade has been finished.
pub(super) const UPGRADE_INTERVAL: Duration = Duration::from_secs(60);

/// A partition and the identity of its log. A log that is replaced or forks is checked again.
type Place = (PartitionId, Option<CreationId>);

/// What an instance has already checked and registered.
#[derive(Default)]
pub(super) struct Registration {
    places: Mutex<Places>,
    sampled: OnceCell<bool>,
    /// Lets one round register at a time.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Places {
    readable: BTreeMap<Place, Arc<RecordedLayout>>,
    /// Each with the time at which to try again to have changes declared, unless they are.
    writable: BTreeMap<Place, Option<Time>>,
}

enum Recorded {
    Same(RecordedLayout),
    /// There is no layout up to this mark.
    Missing(Mark),
}

impl Registration {
    fn places(&self) -> MutexGuard<'_, Places> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks the layout before decisions see a state, and returns it if it is recorded.
    pub(super) async fn before_read(
        &self,
        kind: &Kind,
        place: Place,
    ) -> Result<Option<Arc<RecordedLayout>>, EntityError> {
        if let Some(layout) = self.places().readable.get(&place) {
            return Ok(Some(layout.clone()));
        }
        match Box::pin(look_up(kind)).await? {
            Recorded::Same(layout) => {
                Ok(Some(self.places().readable.entry(place).or_insert(layout.into()).clone()))
            }
            // The next round asks again, because another instance may record a layout at any time.
            Recorded::Missing(_) => {
                self.sampled.get_or_try_init(|| Box::pin(sample(kind))).await?;
                Ok(None)
            }
        }
    }

    /// Registers the entity type, if necessary, before changes of `key` are appended. Returns its layout.
    pub(super) async fn before_write(
        &self,
        kind: &Kind,
        place: Place,
        key: &str,
    ) -> Result<Arc<RecordedLayout>, EntityError> {
        let if_done = || {
            let places = self.places();
            let is_done =
                places.writable.get(&place)?.is_none_or(|it| kind.client.clock.now() < it);
            places.readable.get(&place).filter(|_| is_done).cloned()
        };
        if let Some(layout) = if_done() {
            return Ok(layout);
        }
        let _turn = self.turn.lock().await;
        if let Some(layout) = if_done() {
            return Ok(layout);
        }
        let checked = self.places().readable.get(&place).cloned();
        let layout = match checked {
            Some(layout) => layout,
            None => Box::pin(record(kind, key)).await?.into(),
        };
        let is_declared = Box::pin(declare(&kind.client, &kind.text, place.0, &layout)).await?;
        // The hold is renewed in case it was removed or lost. Decisions don't wait, so they need no coordinator.
        let client = kind.client.clone();
        let renewal = Box::pin(async move {
            if let Err(error @ EntityError::Hold(..)) = hold(&client, place.0).await {
                tracing::warn!(%error, "the retention hold of entities was not renewed");
            }
        });
        kind.client.calls.send(Call::Spawn(renewal)).map_err(|_| EntityError::Closed)?;
        let mut places = self.places();
        places.readable.insert(place, layout.clone());
        places
            .writable
            .insert(place, (!is_declared).then(|| kind.client.clock.now() + UPGRADE_INTERVAL));
        Ok(layout)
    }
}

/// Registers a partition for a writer that lacks the entities' code, if their layout is recorded. Returns whether changes
/// are declared there.
pub(super) async fn register_without_code(
    client: &Client,
    kind: &str,
    partition: PartitionId,
) -> Result<bool, EntityError> {
    let Some(layout) = recorded_layout(client, kind).await? else { return Ok(false) };
    hold(client, partition).await?;
    declare(client, kind, partition, &layout).await
}

/// Compares the program's layout with the newest recorded one. `placement.rs` checks each key besides.
async fn look_up(kind: &Kind) -> Result<Recorded, EntityError> {
    let layout = match search_layout(&kind.client, &kind.text).await? {
        (Some(layout), _) => layout,
        (None, mark) => return Ok(Recorded::Missing(mark)),
    };
    let partitions = layout.partitions;
    if partitions != kind.partitions && !kind.planted.has(ClientBug::EntityIgnoresLayout) {
        return Err(mismatch(kind, format!("the log records {partitions} partitions for them")));
    }
    // With one partition, no home can move an entity.
    if let Some((key, home)) = layout.example.as_ref().filter(|_| partitions > 1) {
        let own = kind.model.home(key).await?;
        match (&layout.home, kind.model.declared_home(key)) {
            (Some(recorded), Some(declared)) if *recorded != declared => {
                let found = format!("the log records their home as {recorded}, not as {declared}");
                return Err(mismatch(kind, found));
            }
            (recorded, _) if own != *home => {
                let rule = recorded.as_ref().map(|it| format!(" ({it})")).unwrap_or_default();
                let found =
                    format!("the log records {home:?}{rule} as the home of {key:?}, not {own:?}");
                return Err(mismatch(kind, found));
            }
            _ => {}
        }
    }
    Ok(Recorded::Same(layout))
}

/// Returns the recorded layout, after recording the program's if there is none.
async fn record(kind: &Kind, key: &str) -> Result<RecordedLayout, EntityError> {
    let client = &kind.client;
    loop {
        let mark = match look_up(kind).await? {
            Recorded::Same(layout) => return Ok(layout),
            Recorded::Missing(mark) => mark,
        };
        // The call may have begun before the client knew the log.
        kind.check_partitions()?;
        let has_checked_all = sample(kind).await?;
        for partition in 0..kind.partitions {
            hold(client, PartitionId(partition)).await?;
        }
        let example = Some((key.to_owned(), kind.model.home(key).await?));
        let home = kind.model.declared_home(key).filter(|_| has_checked_all);
        let layout = RecordedLayout { partitions: kind.partitions, home, example };
        let request = layout.request(&kind.text, is_upgraded(client).await);
        let query = RecordedLayout::query(&kind.text);
        if append_to_first(kind, request, &query, mark).await?.is_some() {
            return Ok(layout);
        }
    }
}

/// Has changes declared in a partition from now on, unless an instance of 0.1.5 could run. Returns whether they are.
async fn declare(
    client: &Client,
    kind: &str,
    partition: PartitionId,
    layout: &RecordedLayout,
) -> Result<bool, EntityError> {
    let query = RecordedLayout::query(kind);
    loop {
        let layouts = client.retained_history(partition, &query, HistoryOptions::new()).await?;
        if Rule::of(&layouts.transactions).declared_after.is_some() {
            return Ok(true);
        }
        if !is_upgraded(client).await {
            return Ok(false);
        }
        // A copy in partition 0 becomes the newest layout, so it must not be an older one.
        let newest = recorded_layout(client, kind).await?;
        let request = newest.as_ref().unwrap_or(layout).request(kind, true);
        if append_unless(client, partition, request, &query, layouts.newest).await?.is_some() {
            return Ok(true);
        }
    }
}

/// Whether the cluster is known to refuse clients of 0.1.5.
async fn is_upgraded(client: &Client) -> bool {
    client.status(None).await.is_ok_and(|node| node.protocol >= Version::RELEASE_0_2)
}

/// Like [`append_unless`] for partition 0, which the client need not mount.
pub(super) async fn append_to_first(
    kind: &Kind,
    request: AppendRequest,
    query: &Query,
    mark: Mark,
) -> Result<Option<TransactionId>, EntityError> {
    match append_unless(&kind.client, FIRST, request.clone(), query, mark).await {
        Err(EntityError::Append(AppendError::NotMounted(_))) => {
            let client = kind.owner.for_first_partition();
            client.formed_cluster().await.map_err(|_| EntityError::Closed)?;
            append_unless(&client, FIRST, request, query, mark).await
        }
        appended => appended,
    }
}

/// Appends a record, unless one after a mark matches the query. Returns `None` if the caller has to look again.
async fn append_unless(
    client: &Client,
    partition: PartitionId,
    request: AppendRequest,
    query: &Query,
    mark: Mark,
) -> Result<Option<TransactionId>, EntityError> {
    match client.append_unless(partition, request.retries(u32::MAX), query, mark).await {
        Ok(id) => Ok(Some(id)),
        Err(AppendError::Conflict { .. }) => Ok(None),
        Err(error) if is_busy(&error) => {
            client.pause(BACKOFF).await.map(|()| None).map_err(|_| EntityError::Closed)
        }
        // The call's own changes were not sent.
        Err(AppendError::InDoubt(doubt)) => {
            Err(AppendError::TimedOut { partition, reason: doubt.to_string() }.into())
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns a rule that is right for these transactions of one partition. It searches only if one of them depends on it.
pub(super) async fn rule_for(
    client: &Client,
    name: Name<'_>,
    transactions: &[Transaction],
    options: HistoryOptions,
) -> Result<Rule, FeedError> {
    match transactions.iter().find(|one| name.mention(one).is_some()) {
        Some(one) => Box::pin(read_rule(client, one.partition(), name.kind, options)).await,
        None => Ok(Rule::default()),
    }
}

/// Returns a rule that is right for all transactions that were committed before the call.
pub(super) async fn read_rule(
    client: &Client,
    partition: PartitionId,
    kind: &str,
    options: HistoryOptions,
) -> Result<Rule, FeedError> {
    Ok(Rule::of(
        &client
            .retained_history(partition, &RecordedLayout::query(kind), options)
            .await?
            .transactions,
    ))
}

/// Whether an append has failed only for the moment.
pub(super) fn is_busy(error: &AppendError) -> bool {
    matches!(
        error,
        AppendError::Failed(_)
            | AppendError::Refused(
                RefusedAppend::Server(AppendRefusal::Busy) | RefusedAppend::TooManyPending(1..)
            )
    )
}

/// Checks that the oldest entities in each partition of the log are where this program would look for them. Returns
/// whether those were all.
async fn sample(kind: &Kind) -> Result<bool, EntityError> {
    let client = &kind.client;
    let name = &*kind.text;
    let query = Query::new().event(name);
    let mut has_checked_all = true;
    for partition in (0..client.partitions()).map(PartitionId) {
        let mut seen = BTreeSet::new();
        let mut left = SAMPLED_TRANSACTIONS;
        let mut page = HistoryOptions::new().partial();
        let mut trimmed = Mark::NONE;
        loop {
            if seen.len() >= SAMPLED_KEYS || left == 0 {
                has_checked_all = false;
                break;
            }
            let history =
                match client.history_with(partition, &query, page.clone().limit(left)).await {
                    Err(FeedError::Trimmed { start, .. }) if start > trimmed => {
                        has_checked_all &= partition.0 >= kind.partitions;
                        (page, trimmed) = (page.after(start), start);
                        continue;
                    }
                    history => history?,
                };
            for transaction in &history.transactions {
                for key in format::changed_keys(name, transaction) {
                    if seen.insert(key.to_owned())
                        && partition_of(kind.model.home(key).await?, kind.partitions) != partition
                    {
                        let found = format!(
                            "partition {partition} has changes of {key:?}, which it would not find"
                        );
                        return Err(mismatch(kind, found));
                    }
                }
            }
            if history.mark >= history.newest {
                break;
            }
            left = left.saturating_sub(history.transactions.len() as u64);
            page = page.after(history.mark).upto(history.newest);
        }
    }
    Ok(has_checked_all)
}

/// Registers the retention hold. A hold that an admin has advanced stays where it is. The call waits for the coordinator
/// as long as other calls wait for a partition.
async fn hold(client: &Client, partition: PartitionId) -> Result<(), EntityError> {
    let began = client.clock.now();
    loop {
        match client.advance_consumer(partition, ENTITY_HOLD, Mark::NONE).await {
            Ok(()) | Err(OperateError::Refused(OperatorRefusal::ConsumerAt { .. })) => {
                return Ok(());
            }
            // The append that follows needs the same role, and reports that it is missing.
            Err(OperateError::Denied(_)) => return Ok(()),
            Err(error)
                if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::Unavailable)
                    && client.clock.now().since(began) < client.mount_timeout =>
            {
                client.pause(BACKOFF).await.map_err(|_| EntityError::Closed)?
            }
            Err(OperateError::Closed) => return Err(EntityError::Closed),
            Err(error) => return Err(EntityError::Hold(partition, error)),
        }
    }
}

pub(super) fn mismatch(kind: &Kind, found: String) -> EntityError {
    EntityError::Layout { kind: kind.text.to_string(), partitions: kind.partitions, found }
}
