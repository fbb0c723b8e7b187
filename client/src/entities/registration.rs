//! Registers an entity type with its log: retention holds keep the histories, and a layout record says where they are.
//!
//! Before a type's first change, its partitions get the hold, and then the layout is appended to partition 0 on
//! condition that there is none. Partition 0 is part of every layout, so instances that disagree meet there. Reading
//! writes nothing.
//!
//! Version 0.1.1 recorded no layout. Until there is a record, the program's layout is therefore compared with where
//! the oldest changes of each partition are.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::OnceCell;
use waltz_protocol::cluster::ENTITY_HOLD;
use waltz_protocol::id::{CreationId, Mark, PartitionId};
use waltz_protocol::query::Query;
use waltz_protocol::wire::OperatorRefusal;

use super::EntityError;
use super::engine::{BACKOFF, Engine, is_busy};
use super::format::{self, Layout};
use super::model::Model;
use crate::connection::channel::call::Call;
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::error::{AppendError, OperateError};
use crate::values::partitioning::partition_of;
use crate::values::planted::ClientBug;

const FIRST: PartitionId = PartitionId(0);
/// The check of a partition's existing entities ends after this many keys or this many transactions.
const SAMPLED_KEYS: usize = 64;
const SAMPLED_TRANSACTIONS: u64 = 10_000;

/// A partition and the identity of its log. A log that is replaced or forks is checked again.
type Place = (PartitionId, Option<CreationId>);

/// What an instance has already checked and registered.
#[derive(Default)]
pub(super) struct Registration {
    places: Mutex<Places>,
    sampled: OnceCell<()>,
    /// Lets one round register at a time.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Places {
    readable: BTreeSet<Place>,
    writable: BTreeSet<Place>,
}

enum Recorded {
    Same,
    /// There is no layout up to this mark.
    Missing(Mark),
}

impl Registration {
    fn places(&self) -> MutexGuard<'_, Places> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks the layout before decisions see a state.
    pub(super) async fn before_read<M: Model>(
        &self,
        engine: &Engine<M>,
        place: Place,
    ) -> Result<(), EntityError> {
        if self.places().readable.contains(&place) {
            return Ok(());
        }
        match look_up(engine).await? {
            Recorded::Same => _ = self.places().readable.insert(place),
            // The next round asks again, because another instance may record a layout at any time.
            Recorded::Missing(_) => _ = self.sampled.get_or_try_init(|| sample(engine)).await?,
        }
        Ok(())
    }

    /// Registers the entity type, if necessary, before changes of `key` are appended.
    pub(super) async fn before_write<M: Model>(
        &self,
        engine: &Engine<M>,
        place: Place,
        key: &str,
    ) -> Result<(), EntityError> {
        if self.places().writable.contains(&place) {
            return Ok(());
        }
        let _turn = self.turn.lock().await;
        if self.places().writable.contains(&place) {
            return Ok(());
        }
        if !self.places().readable.contains(&place) {
            record(engine, key).await?;
        }
        // The hold is renewed in case it was removed or lost. Decisions don't wait, so they need no coordinator.
        let client = engine.client.clone();
        let renewal = Box::pin(async move {
            if let Err(error @ EntityError::Hold(..)) = hold(&client, place.0).await {
                tracing::warn!(%error, "the retention hold of entities was not renewed");
            }
        });
        engine.client.calls.send(Call::Spawn(renewal)).map_err(|_| EntityError::Closed)?;
        let mut places = self.places();
        places.readable.insert(place);
        places.writable.insert(place);
        Ok(())
    }
}

/// Compares the program's layout with the newest recorded one.
async fn look_up<M: Model>(engine: &Engine<M>) -> Result<Recorded, EntityError> {
    let query = Layout::query(engine.model.kind());
    let newest = HistoryOptions::new().newest_first().limit(1);
    let history = engine.client.retained_history(FIRST, &query, newest).await?;
    let Some(record) = history.transactions.first() else {
        return Ok(Recorded::Missing(history.newest));
    };
    let Some(Layout { partitions, example }) = Layout::read(record) else {
        let id = record.id();
        return Err(mismatch(
            engine,
            format!(
                "the layout in transaction {id} of partition 0 has no number in its label `partitions`"
            ),
        ));
    };
    if partitions != engine.partitions && !engine.planted.has(ClientBug::EntityIgnoresLayout) {
        return Err(mismatch(engine, format!("the log records {partitions} partitions for them")));
    }
    if let Some((key, home)) = example.filter(|_| partitions > 1) {
        let own = engine.model.home(key).await?;
        if own != home {
            return Err(mismatch(
                engine,
                format!("the log records {home:?} as the home of {key:?}, not {own:?}"),
            ));
        }
    }
    Ok(Recorded::Same)
}

async fn record<M: Model>(engine: &Engine<M>, key: &str) -> Result<(), EntityError> {
    let client = &engine.client;
    let kind = engine.model.kind();
    while let Recorded::Missing(mark) = look_up(engine).await? {
        sample(engine).await?;
        for partition in 0..engine.partitions.min(client.partitions()) {
            hold(client, PartitionId(partition)).await?;
        }
        let home = engine.model.home(key).await?;
        let request =
            Layout { partitions: engine.partitions, example: Some((key, &home)) }.request(kind);
        match client
            .append_unless(FIRST, request.retries(u32::MAX), &Layout::query(kind), mark)
            .await
        {
            // An instance that mounts only other partitions leaves the record to one that mounts the first.
            Ok(_) | Err(AppendError::NotMounted(_)) => break,
            Err(AppendError::Conflict { .. }) => {}
            Err(error) if is_busy(&error) => {
                client.pause(BACKOFF).await.map_err(|_| EntityError::Closed)?
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Checks that the oldest entities in each partition of the log are where this program would look for them.
async fn sample<M: Model>(engine: &Engine<M>) -> Result<(), EntityError> {
    let client = &engine.client;
    let kind = engine.model.kind();
    let query = Query::new().event(kind);
    for partition in (0..client.partitions()).map(PartitionId) {
        let mut seen = BTreeSet::new();
        let mut left = SAMPLED_TRANSACTIONS;
        let mut page = HistoryOptions::new().partial();
        while seen.len() < SAMPLED_KEYS && left > 0 {
            let history =
                client.retained_history(partition, &query, page.clone().limit(left)).await?;
            for transaction in &history.transactions {
                for key in format::changed_keys(kind, transaction) {
                    if seen.insert(key.to_owned())
                        && partition_of(engine.model.home(key).await?, engine.partitions)
                            != partition
                    {
                        let found = format!(
                            "partition {partition} has changes of {key:?}, which it would not find"
                        );
                        return Err(mismatch(engine, found));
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
    Ok(())
}

/// Registers the retention hold. A hold that an admin has advanced stays where it is.
async fn hold(client: &Client, partition: PartitionId) -> Result<(), EntityError> {
    loop {
        match client.advance_consumer(partition, ENTITY_HOLD, Mark::NONE).await {
            Ok(()) | Err(OperateError::Refused(OperatorRefusal::ConsumerAt { .. })) => {
                return Ok(());
            }
            // The append that follows needs the same role, and reports that it is missing.
            Err(OperateError::Denied(_)) => return Ok(()),
            Err(OperateError::Refused(OperatorRefusal::Busy)) => {
                client.pause(BACKOFF).await.map_err(|_| EntityError::Closed)?
            }
            Err(OperateError::Closed) => return Err(EntityError::Closed),
            Err(error) => return Err(EntityError::Hold(partition, error)),
        }
    }
}

fn mismatch<M: Model>(engine: &Engine<M>, found: String) -> EntityError {
    EntityError::Layout {
        kind: engine.model.kind().to_owned(),
        partitions: engine.partitions,
        found,
    }
}
