//! A connection's read-ahead in one partition: a task that turns a feed into record batches.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use waltz_client::{Client, CreationId, FeedError, SharedFeed};
use waltz_core::record::{RecordView, Run};

use super::Filter;
use super::budget::Allowance;
use crate::Broker;
use crate::epoch::Epochs;
use crate::error::{ErrorCode, unavailable};
use crate::wire::records::{BATCH_HEADER_BYTES, BatchBuilder, RecordBatch};
use crate::wire::request::FetchPartition;

/// The largest batch of several records. Small batches fill a response closely, and stay in the processor's cache.
const BATCH_BYTES: usize = 64 << 10;
/// What a buffered batch costs besides its bytes.
const BATCH_OVERHEAD: usize = 256;
/// How often a cursor that is being read asks for the partition's end, from which consumers compute their lag.
const END_INTERVAL: Duration = Duration::from_millis(100);
const UNKNOWN_END: u64 = u64::MAX;

/// Why a cursor has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// Its next record is neither in the log nor in the archive.
    Trimmed,
    Failed(ErrorCode),
}

type Item = Result<(RecordBatch, Option<OwnedSemaphorePermit>), Stop>;

#[derive(Debug)]
struct End {
    offset: AtomicU64,
    refresh: Notify,
}

/// Dropping a cursor ends its task.
#[derive(Debug)]
pub(super) struct Cursor {
    pub(super) epoch: i32,
    pub(super) filter: Filter,
    items: mpsc::UnboundedReceiver<Item>,
    /// A batch that did not fit the last response.
    next: Option<Item>,
    end: Arc<End>,
}

struct ReadAhead {
    feed: SharedFeed,
    log: CreationId,
    epoch: i32,
    filter: Filter,
    key_label: String,
    batch_bytes: usize,
    allowance: Allowance,
    /// Bounds the bytes in the channel.
    permits: Arc<Semaphore>,
    items: mpsc::UnboundedSender<Item>,
    end: Arc<End>,
}

impl Cursor {
    pub(super) fn open(
        broker: &Broker,
        client: Client,
        feed: SharedFeed,
        epochs: Epochs<'_>,
        allowance: Allowance,
        FetchPartition { max_bytes, filter, .. }: FetchPartition,
    ) -> Self {
        let (sender, items) = mpsc::unbounded_channel();
        let (epoch, end) = (
            epochs.current(),
            Arc::new(End { offset: UNKNOWN_END.into(), refresh: Notify::new() }),
        );
        let task = ReadAhead {
            feed,
            log: epochs.lineage.log(),
            epoch,
            filter,
            key_label: broker.config.key_label.clone(),
            batch_bytes: max_bytes.min(BATCH_BYTES).min(allowance.window()),
            permits: Arc::new(Semaphore::new(allowance.window())),
            allowance,
            items: sender.clone(),
            end: end.clone(),
        };
        (broker.spawn)(Box::pin(async move {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                Err(stop) = task.run(client) => drop(sender.send(Err(stop))),
            }
        }));
        Self { epoch, filter, items, next: None, end }
    }

    /// The partition's high-water mark, once it is known. It is known before the first batch.
    pub(super) fn end(&self) -> Option<u64> {
        Some(self.end.offset.load(Relaxed)).filter(|end| *end != UNKNOWN_END)
    }

    /// Takes the next batch. Returns `None` if it is longer than `limit` bytes.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        limit: usize,
    ) -> Poll<Result<Option<RecordBatch>, Stop>> {
        if self.next.is_none() {
            self.next = self.items.try_recv().ok();
        }
        if self.next.is_none() {
            self.next = ready!(self.items.poll_recv(cx));
        }
        Poll::Ready(match &self.next {
            None => Err(Stop::Failed(ErrorCode::NotLeaderOrFollower)),
            Some(Err(stop)) => Err(*stop),
            Some(Ok((batch, _))) if batch.bytes.len() > limit => Ok(None),
            Some(Ok(_)) => {
                self.end.refresh.notify_one();
                self.next.take().transpose().map(|item| item.map(|(batch, _)| batch))
            }
        })
    }
}

impl ReadAhead {
    async fn run(mut self, client: Client) -> Result<Infallible, Stop> {
        let (partition, end) = (self.feed.feed.partition(), self.end.clone());
        let confirmed = client.end_of(partition).await;
        end.offset
            .store(confirmed.map_err(|error| Stop::Failed(unavailable(error)))?.count(), Relaxed);
        let refresh_end = async {
            loop {
                client.clock().sleep(END_INTERVAL).await;
                end.refresh.notified().await;
                if let Ok(confirmed) = client.end_of(partition).await {
                    end.offset.fetch_max(confirmed.count(), Relaxed);
                }
            }
        };
        let read = async {
            loop {
                let runs = self.next_runs().await?;
                self.encode(&runs).await;
            }
        };
        tokio::select! { biased; stop = read => stop, never = refresh_end => never }
    }

    async fn next_runs(&mut self) -> Result<Vec<Run>, Stop> {
        let runs = self.feed.feed.next_runs().await.unwrap_or(Err(FeedError::Closed));
        // A feed follows a fork by itself, but the new log's records must not get the old log's epoch.
        if self.feed.feed.log() != Some(self.log) {
            return Err(Stop::Failed(ErrorCode::NotLeaderOrFollower));
        }
        runs.map_err(|error| match error {
            FeedError::Trimmed { .. } => Stop::Trimmed,
            FeedError::AheadOfLog { .. } => Stop::Failed(ErrorCode::OffsetOutOfRange),
            other => Stop::Failed(unavailable(other)),
        })
    }

    async fn encode(&mut self, runs: &[Run]) {
        self.end.offset.fetch_max(runs.last().map_or(0, |run| run.last().count()), Relaxed);
        let expected = BATCH_HEADER_BYTES + runs.iter().map(|run| run.bytes.len()).sum::<usize>();
        let each: Vec<_> = runs.iter().map(Run::records).collect();
        let mut records = each.into_iter().flatten().peekable();
        while let Some(first) = records.peek() {
            let mut builder =
                BatchBuilder::new(first, &self.key_label, expected.min(self.batch_bytes));
            let mut take = |record: &RecordView<'_>| match self.filter.shows(record) {
                true => builder.push(record, self.batch_bytes),
                false => {
                    builder.skip(record);
                    true
                }
            };
            while records.next_if(&mut take).is_some() {}
            for batch in builder.finish(self.epoch) {
                let cost = (batch.bytes.len() + BATCH_OVERHEAD).min(self.allowance.window());
                let permit = self.permits.clone().acquire_many_owned(cost as u32).await.ok();
                // If the cursor was dropped, this task is about to be cancelled.
                let _ = self.items.send(Ok((batch, permit)));
            }
        }
    }
}
