//! Opens a worker in one partition: creates it or changes its definition, also while other partitions are unavailable.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use waltz_protocol::id::{Mark, PartitionId};
use waltz_workers::opening::{Opening, inherited_definitions};
use waltz_workers::queue::Queue;
use waltz_workers::queue::checkpoint::Checkpoint;
use waltz_workers::queue::definitions::{Definition, Definitions};
use waltz_workers::queue::format::{BACKLOG_CONSUMER, PROGRESS};
use waltz_workers::{Input, PartitionInput};

use super::engine::Engine;
use super::store::Store;
use super::{WorkerError, WorkerStart};
use crate::connection::client::Client;
use crate::reading::search::History;
use crate::values::envelope::STATE_CONSUMER;
use crate::values::error::FeedError;
use crate::values::transaction::{Transaction, system_time_of, wall_time_of};

/// The time between two probes of a partition that is not loaded.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A partition that gets its worker more than this time after the others counts as having missed its creation.
const CREATION_TOLERANCE: Duration = Duration::from_secs(1);
/// A partition that does not answer within this time is unavailable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How many partitions are searched for an existing worker while partition 0 is unavailable.
const SEARCHED_PARTITIONS: u32 = 8;
/// The time between two checks whether the cluster's upgrade is finished, while a worker waits for that.
const UPGRADE_INTERVAL: Duration = Duration::from_secs(10);

pub(super) async fn is_available(client: &Client, partition: PartitionId) -> bool {
    matches!(client.clock().timeout(PROBE_TIMEOUT, client.end_of(partition)).await, Some(Ok(_)))
}

/// Reports a partition while it is unavailable, so that the worker can open without it. It never returns.
pub(super) async fn watch_availability(engine: &Engine, partition: PartitionId) {
    loop {
        engine.client.clock().sleep(PROBE_INTERVAL).await;
        let is_available = is_available(&engine.log, partition).await;
        engine.step(Input::Partition(partition, PartitionInput::Probed { is_available }));
        if is_available {
            continue;
        }
        let effect = match engine.state().machine().has_unconfirmed_change() {
            true => "a worker whose definition has changed needs all partitions to start",
            false => "its jobs wait until it is back",
        };
        let text = format!("partition {partition} is unavailable; {effect}");
        engine.report(partition, FeedError::TimedOut(text).into());
    }
}

impl Store<'_> {
    /// Reads the state. Creates the worker first if it is new, upgrades it if it has an older format, and records this
    /// process's definition if that is newer.
    pub(super) async fn open(&self, engine: &Engine) -> Result<Queue, WorkerError> {
        let own = &self.options.definition;
        let name = &self.name.text;
        let mut is_created = false;
        loop {
            let Some(queue) = self.load().await? else {
                self.create(engine).await?;
                is_created = true;
                continue;
            };
            let opening = Opening::of(own, &queue.definitions, self.client.planted);
            // This comes before a new definition, so that all events with a new key have it exactly.
            if opening != Opening::Conflicting
                && self.may_begin_exact_keys(&queue.definitions).await?
            {
                self.begin_exact_keys(queue.mark).await?;
                continue;
            }
            match opening {
                Opening::Ready => return Ok(queue),
                Opening::Upgrade => self.upgrade(&queue).await?,
                Opening::Define => {
                    self.check_order_of_erasures().await?;
                    self.check_split(queue.definitions.current()).await?;
                    let has_opened = engine.state().has_opened;
                    if has_opened {
                        tracing::warn!(
                            worker = name,
                            "partition {} gets the worker's definition late; its transactions up to {} keep the earlier definition",
                            self.partition.0,
                            queue.mark
                        );
                    }
                    // A partition that is late only follows the others.
                    let added = match has_opened || is_created {
                        true => Vec::new(),
                        false => self.check_added_events(engine, &queue).await?,
                    };
                    self.define(queue.mark, own.clone(), &added).await?;
                }
                Opening::Conflicting => {
                    let Definition { selection, version } = queue.definitions.current();
                    let key = selection
                        .key
                        .as_ref()
                        .map_or("no key".to_owned(), |key| format!("the key {key:?}"));
                    return Err(WorkerError::Invalid(format!(
                        "worker {name:?} exists with the events {:?} and {key}; to remove events or types of change, to subscribe to the changes of an event, or to change the key, set its version to {}",
                        selection.events,
                        version.saturating_add(1)
                    )));
                }
            }
        }
    }

    /// Gives the loaded worker exact keys once the cluster's upgrade is finished, so that it needs no restart.
    pub(super) async fn await_exact_keys(&self, engine: &Engine) -> Infallible {
        let state = || engine.with_queue(self.partition, |it| (it.definitions.clone(), it.mark));
        let own = &self.options.definition;
        while state().is_some_and(|(definitions, _)| definitions.needs_exact_keys(own)) {
            self.client.clock().sleep(UPGRADE_INTERVAL).await;
            // After an error, the next round tries again.
            if let Some((definitions, mark)) = state()
                && self.may_begin_exact_keys(&definitions).await == Ok(true)
            {
                let _ = self.begin_exact_keys(mark).await;
            }
        }
        std::future::pending().await
    }

    async fn create(&self, engine: &Engine) -> Result<(), WorkerError> {
        let Self { client, partition, .. } = *self;
        if matches!(self.options.start, Some(WorkerStart::Time(time)) if wall_time_of(time) > client.clock().wall_time())
        {
            return Err(WorkerError::Invalid(format!(
                "worker {:?} can't start at a future time",
                self.name.text
            )));
        }
        self.check_order_of_erasures().await?;
        self.check_start(engine).await?;
        self.hold(STATE_CONSUMER, Mark::NONE).await?;
        let (None, History { after: first, newest: end, .. }) = self.find_head().await? else {
            return Ok(());
        };
        if first > Mark::NONE && self.has_run().await? {
            // Another process may have created it just now.
            return self.find_head().await?.0.map(drop).ok_or(WorkerError::StateTrimmed(partition));
        }
        // Partitions that are added later continue the worker of the first one, also in its format.
        let (sibling, definitions, partitions) = match self.find_sibling(engine).await? {
            Some((sibling, state)) => {
                let definitions = self.inherited_definitions(engine, sibling.partition, &state);
                (Some(sibling), definitions, state.head.partitions)
            }
            None => (None, Definitions::new(self.options.definition.clone()), client.partitions()),
        };
        let definitions = match self.may_begin_exact_keys(&definitions).await? {
            true => definitions.with_exact_keys(),
            false => definitions,
        };
        let start = match self.options.start.unwrap_or(WorkerStart::Beginning) {
            WorkerStart::End if partition.0 >= partitions => WorkerStart::Beginning,
            WorkerStart::End => self.end_at_creation(engine, sibling.as_ref()).await?,
            start => start,
        };
        let scanned = match start {
            WorkerStart::Beginning => first,
            WorkerStart::End => end,
            WorkerStart::Time(time) => client.mark_before(partition, time).await?.clamp(first, end),
        };
        let queue = self.replay(Checkpoint::empty(definitions, first, scanned), end).await?;
        self.write_checkpoint(queue.checkpoint(), partitions).await?;
        self.hold(BACKLOG_CONSUMER, Mark::NONE).await
    }

    /// Refuses to store a definition that lets an erasure overtake the person's earlier jobs, unless an earlier release has
    /// stored such a definition of this worker in any partition.
    async fn check_order_of_erasures(&self) -> Result<(), WorkerError> {
        if !self.options.definition.selection.lets_erasures_overtake() {
            return Ok(());
        }
        for partition in (0..self.client.partitions()).map(PartitionId) {
            let stored = Self::new(self.client, self.options, partition).load().await?;
            if stored.is_some_and(|it| it.definitions.current().selection.lets_erasures_overtake())
            {
                return Ok(());
            }
        }
        Err(WorkerError::Invalid(format!(
            "worker {:?} handles `waltz-erased` and other events without a key, so an erasure could overtake the export of \
             that person's data; set its `key` to the label or field with the person's id",
            self.name.text
        )))
    }

    /// Refuses to turn a handler of whole transactions into a subscription while a process of 0.1.5 may run that handler.
    /// It would repeat the finished parts of a job.
    async fn check_split(&self, stored: &Definition) -> Result<(), WorkerError> {
        if !self.options.definition.selection.splits_jobs_of(&stored.selection)
            || self.is_upgrade_finished().await?
        {
            return Ok(());
        }
        Err(WorkerError::Invalid(format!(
            "worker {:?} handles whole transactions, and can subscribe to their changes only once the cluster's upgrade is \
             finished; run `waltz admin cluster upgrade` first",
            self.name.text
        )))
    }

    /// The definitions that this partition takes over from the worker's `state` in another one.
    fn inherited_definitions(
        &self,
        engine: &Engine,
        sibling: PartitionId,
        state: &Queue,
    ) -> Definitions {
        let inherited = inherited_definitions(
            self.partition,
            state,
            engine.is_mounted(sibling),
            self.client.planted,
        );
        if inherited.current() != state.definitions.current() {
            tracing::warn!(
                worker = self.name.text,
                "partition {} has missed the worker's creation and a change of its definition; its existing transactions keep the first definition",
                self.partition.0
            );
        }
        inherited
    }

    /// Reads the worker's state in another partition, which this partition has to continue. That is partition 0 if it
    /// is available. Returns `None` for a new worker.
    async fn find_sibling(&self, engine: &Engine) -> Result<Option<(Self, Queue)>, WorkerError> {
        let client = self.client;
        let first = PartitionId(0);
        let starts_at_end = self.options.start == Some(WorkerStart::End);
        if self.partition != first && is_available(client, first).await {
            let store = Self::new(client, self.options, first);
            return Ok(store.load().await?.map(|queue| (store, queue)));
        }
        // Partition 0 may have been unavailable when the worker was created, so it asks its neighbour.
        let end = if self.partition == first { 2 } else { SEARCHED_PARTITIONS };
        let others = (1..client.partitions().min(end)).map(PartitionId);
        let others: Vec<_> = others.filter(|other| *other != self.partition).collect();
        let available = join_all(others.iter().map(|other| is_available(client, *other))).await;
        for (other, is_available) in others.into_iter().zip(available) {
            let store = Self::new(client, self.options, other);
            if is_available && let Some(queue) = store.load().await? {
                return Ok(Some((store, queue)));
            }
        }
        // The worker may be older than this partition, and must then skip none of its events.
        if self.partition != first && (starts_at_end || engine.state().has_opened) {
            let text = "partition 0 is unavailable, and only it can tell where the worker starts";
            return Err(FeedError::TimedOut(text.to_owned()).into());
        }
        Ok(None)
    }

    /// Resolves [`WorkerStart::End`]. A partition that was unavailable starts at the time of the worker's creation,
    /// because the application expects all later events to be jobs.
    async fn end_at_creation(
        &self,
        engine: &Engine,
        sibling: Option<&Self>,
    ) -> Result<WorkerStart, WorkerError> {
        if let Some(sibling) = sibling {
            let query = self.name.query().event(PROGRESS);
            let oldest = sibling.history().limit(1);
            let found = self.client.retained_history(sibling.partition, &query, oldest).await?;
            let created = found.transactions.first().and_then(Transaction::wall_time);
            let is_early = |created| {
                engine.state().has_opened || engine.started_at.since(created) > CREATION_TOLERANCE
            };
            if let Some(created) = created.filter(|created| is_early(*created)) {
                return Ok(WorkerStart::Time(system_time_of(created.min(engine.started_at))));
            }
        }
        let state = engine.state();
        let now = self.client.clock().wall_time();
        let is_late = state.has_opened
            || state.machine().has_had_caller()
                && now.since(engine.started_at) > CREATION_TOLERANCE;
        Ok(if is_late {
            WorkerStart::Time(system_time_of(engine.started_at))
        } else {
            WorkerStart::End
        })
    }
}
