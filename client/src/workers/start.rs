//! Refuses a new worker without a `start` whose events are already in the log. It may be a renamed worker, which would run
//! them all again under new job ids.

use futures_util::future::{join_all, try_join_all};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::query::Query;
use waltz_workers::queue::Scan;
use waltz_workers::queue::format::is_exempt_from_jobs;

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
        let events = try_join_all(stores.iter().map(Store::first_event)).await?;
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

    /// The oldest event in this partition that would be a job.
    async fn first_event(&self) -> Result<Option<TransactionId>, WorkerError> {
        let query =
            self.options.definition.selection.events.iter().fold(Query::new(), Query::event);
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
