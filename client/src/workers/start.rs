//! Refuses a worker that has not said what becomes of its events that are already in the log. A new worker may be a
//! renamed one, which would run them all again under new job ids. An existing worker that adds an event would miss them.

use futures_util::future::{TryFutureExt, join_all, try_join_all};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;
use waltz_workers::opening::unconfirmed_events;
use waltz_workers::queue::format::is_exempt_from_jobs;
use waltz_workers::queue::{Queue, Scan};

use super::WorkerError;
use super::engine::Engine;
use super::opening::is_available;
use super::store::Store;
use crate::values::error::FeedError;

/// How many events are read at a time. Only imported events make the search read more than the first.
const PAGE_EVENTS: u64 = 256;

impl Store<'_> {
    /// Fails unless this process may create the worker. The first partition that is about to create it checks the whole
    /// log, and the others wait for that, so a refused worker is created nowhere.
    pub(super) async fn check_start(&self, engine: &Engine) -> Result<(), WorkerError> {
        let has_events = !self.options.definition.selection.events.is_empty();
        if self.options.start.is_some() || !has_events || engine.state().has_opened {
            return Ok(());
        }
        engine.start_check.get_or_try_init(|| self.check_all_partitions()).await.copied()
    }

    async fn check_all_partitions(&self) -> Result<(), WorkerError> {
        let client = self.client;
        let name = &self.name.text;
        let partitions: Vec<_> = (0..client.partitions()).map(PartitionId).collect();
        let answers = join_all(partitions.iter().map(|it| is_available(client, *it))).await;
        let mut stores = Vec::new();
        let mut unavailable = None;
        for (partition, is_available) in partitions.into_iter().zip(answers) {
            match is_available {
                true => stores.push(Self::new(client, self.options, partition)),
                false => unavailable = unavailable.or(Some(partition)),
            }
        }
        if exists_in(&stores).await? {
            return Ok(());
        }
        if let Some(partition) = unavailable {
            return Err(FeedError::TimedOut(format!(
                "partition {partition} is unavailable, and the new worker {name:?} needs all partitions unless `start` is set"
            ))
            .into());
        }
        let events = &self.options.definition.selection.events;
        let events = try_join_all(stores.iter().map(|it| it.first_event(events))).await?;
        let found = stores.iter().zip(events).find_map(|(it, id)| Some((it.partition, id?)));
        let Some((partition, id)) = found else { return Ok(()) };
        // Another process may have created the worker during the search.
        if exists_in(&stores).await? {
            return Ok(());
        }
        if self.find_head().await?.1.after > Mark::NONE && self.has_run().await? {
            return Err(WorkerError::StateTrimmed(self.partition));
        }
        Err(WorkerError::Invalid(format!(
            "worker {name:?} is new, and the log already has its events, such as {}/{id}; set `start` to the beginning to \
             run them, to the end to skip them, or to a time. If you have renamed a worker, give it its old name again",
            partition.0
        )))
    }

    /// Returns the events that this process adds to the worker without a higher version, if the log has none of them. The
    /// first partition that is about to add them checks all, so a refused release changes nothing.
    pub(super) async fn check_added_events(
        &self,
        engine: &Engine,
        queue: &Queue,
    ) -> Result<Vec<String>, WorkerError> {
        let check = async |partition| {
            let store = Self::new(self.client, self.options, partition);
            if is_available(self.client, partition).await
                && let Some(queue) = store.load().await?
            {
                store.absent_added_events(&queue).await?;
            }
            Ok::<_, WorkerError>(())
        };
        let added = self.absent_added_events(queue).await?;
        if !added.is_empty() {
            let partitions = (0..self.client.partitions()).map(PartitionId);
            let all = || try_join_all(partitions.map(check)).map_ok(drop);
            engine.added_events_check.get_or_try_init(all).await?;
        }
        Ok(added)
    }

    async fn absent_added_events(&self, queue: &Queue) -> Result<Vec<String>, WorkerError> {
        let own = &self.options.definition;
        let added = unconfirmed_events(own, &queue.definitions);
        if added.is_empty() {
            return Ok(added);
        }
        let Some(id) = self.first_event(&added).await? else { return Ok(added) };
        // Another process may have added the events during the search.
        let stored = self.load().await?;
        if stored.is_some_and(|it| unconfirmed_events(own, &it.definitions).is_empty()) {
            return Ok(added);
        }
        Err(WorkerError::Invalid(format!(
            "worker {:?} adds the events {added:?}, and the log already has some, such as {}/{id}, which would never become \
             jobs. To begin with the next one, set the worker's version to {}. To run the earlier ones too, handle these \
             events in a new worker that has a `start`",
            self.name.text,
            self.partition.0,
            own.version.saturating_add(1)
        )))
    }

    /// The oldest of these events in this partition that would be a job.
    async fn first_event(&self, events: &[String]) -> Result<Option<TransactionId>, WorkerError> {
        let query = events.iter().fold(Query::new(), Query::event);
        let (_, retained) = self.find_head().await?;
        let (mut after, upto) = (retained.after, retained.newest);
        let mut limit = 1;
        while after < upto {
            let page = self.event_page(Scan { query: query.clone(), after, upto, limit }).await?;
            let planted = self.client.planted;
            if let Some(job) =
                page.records.iter().find(|it| !is_exempt_from_jobs(&it.view(), planted))
            {
                return Ok(Some(job.id()));
            }
            (after, limit) = (page.upto, PAGE_EVENTS);
        }
        Ok(None)
    }
}

/// Whether the worker has a checkpoint in one of these partitions.
async fn exists_in(stores: &[Store<'_>]) -> Result<bool, WorkerError> {
    let heads = try_join_all(stores.iter().map(Store::find_head)).await?;
    Ok(heads.iter().any(|(head, _)| head.is_some()))
}
