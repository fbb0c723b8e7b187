//! Reads a worker's state from one partition, and writes its checkpoints and retention holds.

use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use waltz_protocol::id::{CreationId, Mark, NodeId, PartitionId, TransactionId};
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;
use waltz_protocol::wire::{OperatorRefusal, Version};
use waltz_workers::queue::checkpoint::Checkpoint;
use waltz_workers::queue::claims::Note;
use waltz_workers::queue::definitions::{Definition, Definitions};
use waltz_workers::queue::format::{
    self, BACKLOG_CONSUMER, CHECKPOINT, CheckpointHead, Name, Progress, Step,
};
use waltz_workers::queue::{Queue, Scan};
use waltz_workers::{Append, Page};

use super::convert::{self, append_request, is_unfit};
use super::subscription::read_changes;
use super::{WorkerError, WorkerOptions};
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::reading::search::History;
use crate::values::context::AppendRequest;
use crate::values::error::{AppendError, ClientError, FeedError, FetchError, OperateError};
use crate::values::transaction::Transaction;

/// The size of a checkpoint's parts is halved from the largest towards the smallest, until the server accepts it.
const LARGEST_PART_BYTES: usize = 256 << 10;
const SMALLEST_PART_BYTES: usize = 512;
/// The wait before a hold is sent again to a server that was busy.
const BUSY_RETRY_WAIT: Duration = Duration::from_millis(100);
const FETCHES_AT_ONCE: usize = 32;

/// Appends a machine's request, and sends it again whenever it is lost in a failover.
pub(super) async fn append(
    client: &Client,
    partition: PartitionId,
    Append { request, unless, at }: Append,
) -> Result<TransactionId, AppendError> {
    client.append_unless(partition, append_request(request).retries(u32::MAX), &unless, at).await
}

fn no_server(partition: PartitionId) -> ClientError {
    ClientError::TimedOut(format!("partition {partition} has no server"))
}

impl Client {
    pub(super) async fn server_of(&self, partition: PartitionId) -> Result<NodeId, ClientError> {
        let view = self.formed_cluster().await?;
        let served = view.partitions.iter().find(|it| it.partition == partition);
        served.and_then(|it| it.owner).ok_or_else(|| no_server(partition))
    }
}

pub(super) struct Store<'a> {
    pub(super) client: &'a Client,
    pub(super) options: &'a WorkerOptions,
    pub(super) partition: PartitionId,
    pub(super) name: Name,
    /// The log that all reads must come from.
    pub(super) log: Option<CreationId>,
}

impl<'a> Store<'a> {
    pub(super) fn new(
        client: &'a Client,
        options: &'a WorkerOptions,
        partition: PartitionId,
    ) -> Self {
        Self { client, options, partition, name: Name::new(&options.name), log: None }
    }

    pub(super) fn history(&self) -> HistoryOptions {
        self.log.into_iter().fold(HistoryOptions::new(), HistoryOptions::log)
    }

    pub(super) fn unreadable(&self, id: TransactionId) -> impl Fn(String) -> WorkerError {
        move |reason| WorkerError::Unreadable { partition: self.partition, id, reason }
    }

    /// Reads a page of control records for [`Queue::apply_page`].
    pub(super) async fn control_page(&self, after: Mark, upto: Mark) -> Result<Page, FeedError> {
        let options = self.history().after(after).upto(upto).partial();
        self.client
            .history_with(self.partition, &self.name.query(), options)
            .await
            .map(convert::page)
    }

    /// Reads a page of events for [`Queue::scan`].
    pub(super) async fn event_page(&self, scan: Scan) -> Result<Page, FeedError> {
        let options = self.history().after(scan.after).upto(scan.upto).partial().limit(scan.limit);
        self.client.history_with(self.partition, &scan.query, options).await.map(convert::page)
    }

    /// Fetches a transaction from the log or its archive.
    pub(super) async fn fetch(&self, id: TransactionId) -> Result<Transaction, WorkerError> {
        match self.client.fetch(self.partition, id).await {
            Err(trimmed @ FetchError::Trimmed { .. }) => {
                let only = self.history().after(Mark::before(id)).upto(id.mark());
                let mut found =
                    self.client.history_with(self.partition, &Query::new(), only).await?;
                Ok(found.transactions.pop().ok_or(trimmed)?)
            }
            fetched => Ok(fetched?),
        }
    }

    pub(super) fn fetch_all(
        &self,
        ids: Vec<TransactionId>,
    ) -> stream::BoxStream<'_, Result<Transaction, WorkerError>> {
        stream::iter(ids).map(|id| self.fetch(id)).buffered(FETCHES_AT_ONCE).boxed()
    }

    /// Finds the newest checkpoint, with the transaction that published it. Also returns the search's result.
    pub(super) async fn find_head(
        &self,
    ) -> Result<(Option<(CheckpointHead, TransactionId)>, History), WorkerError> {
        let query = Query::new().lock(self.name.checkpoint_lock());
        let newest = self.history().newest_first().limit(1);
        let found = self.client.retained_history(self.partition, &query, newest).await?;
        let Some(record) = found.transactions.first() else { return Ok((None, found)) };
        let id = record.id();
        let (mut progress, _): (Progress, Vec<Note>) =
            format::decode(&record.data_at_hand()).map_err(self.unreadable(id))?;
        match progress.steps.pop() {
            Some(Step::Checkpoint(head)) => Ok((Some((head, id)), found)),
            _ => {
                Err(self.unreadable(id)("it has the lock of a checkpoint, but is none".to_owned()))
            }
        }
    }

    pub(super) async fn replay(
        &self,
        checkpoint: Checkpoint,
        end: Mark,
    ) -> Result<Queue, WorkerError> {
        let mut queue =
            Queue::new(self.name.clone(), checkpoint, self.options.window, self.client.planted);
        queue.read_changes = read_changes;
        while queue.mark < end {
            let page = self.control_page(queue.mark, end).await?;
            queue
                .apply_page(&page.records, page.upto)
                .map_err(|record| convert::unreadable(self.partition, record))?;
        }
        Ok(queue)
    }

    /// Reads the state at the log's end, or returns `None` if the worker has no checkpoint.
    pub(super) async fn load(&self) -> Result<Option<Queue>, WorkerError> {
        let mut tried = None;
        loop {
            let (Some((head, id)), found) = self.find_head().await? else { return Ok(None) };
            let read = async {
                let mut parts = self.fetch_all(head.parts);
                let mut bytes = Vec::new();
                while let Some(part) = parts.try_next().await? {
                    bytes.extend_from_slice(&part.data_at_hand());
                }
                let checkpoint = Checkpoint::decode(&bytes).map_err(self.unreadable(id))?;
                self.replay(checkpoint, found.newest).await
            };
            match read.await {
                // A newer checkpoint may have let retention remove this one.
                Err(WorkerError::Read(FeedError::Trimmed { .. })) if tried != Some(id) => {
                    tried = Some(id)
                }
                Err(WorkerError::Read(FeedError::Trimmed { .. })) => {
                    return Err(WorkerError::StateTrimmed(self.partition));
                }
                queue => return queue.map(Some),
            }
        }
    }

    /// Reads the timers and messages of a worker that has never started in this partition.
    pub(super) async fn load_unstarted(&self) -> Result<Option<Queue>, WorkerError> {
        let (None, History { after: first, newest: end, .. }) = self.find_head().await? else {
            return self.load().await;
        };
        if self.has_run().await? {
            // Another process may have created it just now.
            return self.load().await?.map(Some).ok_or(WorkerError::StateTrimmed(self.partition));
        }
        self.replay(Checkpoint::empty(Definitions::default(), first, first), end).await.map(Some)
    }

    /// Appends a definition, unless another one or one of these events was appended after `mark`.
    pub(super) async fn define(
        &self,
        mark: Mark,
        definition: Definition,
        absent_events: &[String],
    ) -> Result<(), WorkerError> {
        let lock = self.name.definition_lock();
        let events = absent_events.iter().map(|event| Query::new().event(event));
        let unless = events.fold(Query::new().lock(lock), Query::or);
        self.publish_unless(Step::Define(definition), lock, unless, mark).await
    }

    /// Upgrades a worker from format 1, which 0.1.2 wrote, unless a definition was appended after `queue` was read.
    pub(super) async fn upgrade(&self, queue: &Queue) -> Result<(), WorkerError> {
        self.define(queue.mark, queue.definitions.current().clone(), &[]).await
    }

    /// Whether the worker needs format 3, and the cluster's upgrade is finished, so that no process of 0.1.5 can run it.
    pub(super) async fn may_begin_exact_keys(
        &self,
        definitions: &Definitions,
    ) -> Result<bool, ClientError> {
        Ok(definitions.needs_exact_keys(&self.options.definition)
            && self.is_upgrade_finished().await?)
    }

    /// Whether the cluster has finished its upgrade from 0.1.5.
    pub(super) async fn is_upgrade_finished(&self) -> Result<bool, ClientError> {
        let server = self.client.server_of(self.partition).await?;
        Ok(self.client.status(Some(server)).await?.protocol >= Version::RELEASE_0_2)
    }

    /// Begins format 3, unless that was done or a definition was appended after `mark`.
    pub(super) async fn begin_exact_keys(&self, mark: Mark) -> Result<(), WorkerError> {
        self.publish(Step::ExactKeys, self.name.definition_lock(), mark).await
    }

    /// Appends a step and changes a lock, unless the lock has changed after `mark`.
    async fn publish(
        &self,
        step: Step,
        lock: PartitionLocalLock,
        mark: Mark,
    ) -> Result<(), WorkerError> {
        self.publish_unless(step, lock, Query::new().lock(lock), mark).await
    }

    async fn publish_unless(
        &self,
        step: Step,
        lock: PartitionLocalLock,
        unless: Query,
        mark: Mark,
    ) -> Result<(), WorkerError> {
        let request = self.name.progress(None, vec![step]).append_lock(lock);
        match append(self.client, self.partition, Append { request, unless, at: mark }).await {
            Ok(_) | Err(AppendError::Conflict { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether the log or the cluster metadata shows that the worker has existed.
    pub(super) async fn has_run(&self) -> Result<bool, WorkerError> {
        let query = self.name.query().event(format::PROGRESS);
        let one = self.history().limit(1);
        let consumer = format!("{BACKLOG_CONSUMER}{}", self.name.text);
        let records = self.client.retained_history(self.partition, &query, one).await?.transactions;
        Ok(!records.is_empty() && !self.options.restarts_after_removal
            || self.has_consumer(&consumer).await?)
    }

    /// Asks only this partition's server, because other partitions may be unavailable.
    async fn has_consumer(&self, consumer: &str) -> Result<bool, ClientError> {
        let Self { client, partition, .. } = *self;
        let status = client.status(Some(client.server_of(partition).await?)).await?;
        let served = status.partitions.iter().find(|it| it.partition == partition);
        Ok(served
            .ok_or_else(|| no_server(partition))?
            .consumers
            .iter()
            .any(|(name, _)| name == consumer))
    }

    /// Appends a checkpoint. It is not published if another one was published after its mark.
    pub(super) async fn write_checkpoint(
        &self,
        checkpoint: Checkpoint,
        partitions: u32,
    ) -> Result<(), WorkerError> {
        let mut head = checkpoint.head(partitions, self.client.planted);
        let mark = checkpoint.base.mark;
        let mut rest = checkpoint.encode();
        let mut size = LARGEST_PART_BYTES;
        drop(checkpoint);
        while !rest.is_empty() {
            size = size.min(rest.len());
            let part = AppendRequest::new(rest.slice(..size)).event(CHECKPOINT).retries(u32::MAX);
            match self.client.append(self.partition, part).await {
                Err(error) if is_unfit(&error) && size > SMALLEST_PART_BYTES => size /= 2,
                appended => {
                    head.parts.push(appended?);
                    rest = rest.slice(size..);
                }
            }
        }
        self.publish(Step::Checkpoint(head), self.name.checkpoint_lock(), mark).await
    }

    /// Registers or advances one of the worker's consumers.
    pub(super) async fn hold(&self, prefix: &str, mark: Mark) -> Result<(), WorkerError> {
        let consumer = format!("{prefix}{}", self.name.text);
        loop {
            match self.client.advance(self.partition, consumer.clone(), mark, self.log).await {
                Err(OperateError::Refused(OperatorRefusal::Busy)) => {
                    self.client.pause(BUSY_RETRY_WAIT).await.map_err(|_| OperateError::Closed)?;
                }
                result => return Ok(result?),
            }
        }
    }
}
