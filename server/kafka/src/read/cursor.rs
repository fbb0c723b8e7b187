//! A connection's read-ahead in one partition: a task that turns a feed into record batches.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use waltz_client::errors::FeedError;
use waltz_client::{Client, CreationId, Mark, SharedFeed};
use waltz_core::record::{RecordView, Run};

use super::SharedReads;
use super::budget::Allowance;
use crate::epoch::Epochs;
use crate::error::{ErrorCode, unavailable};
use crate::filter::Filter;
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
    /// Its next records, up to this mark, are neither in the log nor in the archive.
    Trimmed(Mark),
    Failed(ErrorCode),
}

type Item = Result<RecordBatch, Stop>;

/// What a cursor shares with its task.
#[derive(Debug)]
struct Shared {
    end: AtomicU64,
    /// Asks the task to refresh `end`.
    refresh: Notify,
    /// Whether the task waits for room in the window.
    is_full: AtomicBool,
    /// Wakes the waiting fetch when `end` becomes known or `is_full` is set.
    fetch: AtomicWaker,
}

/// The bytes of a batch. They use a part of their cursor's window until they have been sent.
struct Counted {
    bytes: Bytes,
    _permit: Option<OwnedSemaphorePermit>,
    _allowance: Arc<Allowance>,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Dropping a cursor ends its task.
#[derive(Debug)]
pub(super) struct Cursor {
    pub(super) epoch: i32,
    pub(super) filter: Filter,
    items: mpsc::UnboundedReceiver<Item>,
    /// A batch that did not fit the last response.
    next: Option<Item>,
    shared: Arc<Shared>,
}

struct ReadAhead {
    feed: SharedFeed,
    /// The last record that the feed has delivered.
    mark: Mark,
    log: CreationId,
    epoch: i32,
    filter: Filter,
    key_label: String,
    batch_bytes: usize,
    allowance: Arc<Allowance>,
    /// Bounds the bytes in the channel and in an unsent response.
    permits: Arc<Semaphore>,
    items: mpsc::UnboundedSender<Item>,
    shared: Arc<Shared>,
}

impl Cursor {
    pub(super) fn open(
        reads: &SharedReads,
        client: Client,
        (feed, mark): (SharedFeed, Mark),
        epochs: Epochs<'_>,
        allowance: Allowance,
        FetchPartition { max_bytes, filter, .. }: FetchPartition,
    ) -> Self {
        let (sender, items) = mpsc::unbounded_channel();
        let epoch = epochs.current();
        let shared = Arc::new(Shared {
            end: UNKNOWN_END.into(),
            refresh: Notify::new(),
            is_full: false.into(),
            fetch: AtomicWaker::new(),
        });
        let task = ReadAhead {
            feed,
            mark,
            log: epochs.lineage.log(),
            epoch,
            filter,
            key_label: reads.key_label.clone(),
            batch_bytes: max_bytes.min(BATCH_BYTES).min(allowance.window()),
            permits: Arc::new(Semaphore::new(allowance.window())),
            allowance: Arc::new(allowance),
            items: sender.clone(),
            shared: shared.clone(),
        };
        (reads.spawn)(Box::pin(async move {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                Err(stop) = task.run(client) => drop(sender.send(Err(stop))),
            }
        }));
        Self { epoch, filter, items, next: None, shared }
    }

    /// The partition's high-water mark, once it is known. It is known before the first batch.
    pub(super) fn end(&self) -> Option<u64> {
        Some(self.shared.end.load(Relaxed)).filter(|end| *end != UNKNOWN_END)
    }

    /// Whether the next batch has to wait until earlier ones are sent.
    pub(super) fn is_full(&self) -> bool {
        self.shared.is_full.load(Relaxed)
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
            self.shared.fetch.register(cx.waker());
            self.next = ready!(self.items.poll_recv(cx));
        }
        Poll::Ready(match &self.next {
            None => Err(Stop::Failed(ErrorCode::NotLeaderOrFollower)),
            Some(Err(stop)) => Err(*stop),
            Some(Ok(batch)) if batch.bytes.len() > limit => Ok(None),
            Some(Ok(_)) => {
                self.shared.refresh.notify_one();
                self.next.take().transpose()
            }
        })
    }
}

impl ReadAhead {
    async fn run(mut self, client: Client) -> Result<Infallible, Stop> {
        let partition = self.feed.feed.partition();
        let shared = self.shared.clone();
        let confirmed = client.end_of(partition).await;
        let end = confirmed.map_err(|error| Stop::Failed(unavailable(error)))?;
        shared.end.store(end.count(), Relaxed);
        shared.fetch.wake();
        let refresh_end = async {
            loop {
                client.clock().sleep(END_INTERVAL).await;
                shared.refresh.notified().await;
                if let Ok(confirmed) = client.end_of(partition).await {
                    shared.end.fetch_max(confirmed.count(), Relaxed);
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
        match runs {
            Ok(runs) => {
                self.mark = runs.last().map_or(self.mark, Run::last);
                Ok(runs)
            }
            Err(FeedError::Trimmed { start, .. }) => Err(Stop::Trimmed(start)),
            Err(FeedError::AheadOfLog { .. }) => Err(Stop::Failed(ErrorCode::OffsetOutOfRange)),
            Err(other) => Err(Stop::Failed(unavailable(other))),
        }
    }

    async fn encode(&mut self, runs: &[Run]) {
        self.shared.end.fetch_max(runs.last().map_or(0, |run| run.last().count()), Relaxed);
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
                self.hand_over(batch).await;
            }
        }
    }

    /// Passes a batch to the cursor, once the window has room for it.
    async fn hand_over(&mut self, batch: RecordBatch) {
        let cost = (batch.bytes.len() + BATCH_OVERHEAD).min(self.allowance.window());
        if self.permits.available_permits() < cost {
            self.shared.is_full.store(true, Relaxed);
            self.shared.fetch.wake();
        }
        let _permit = self.permits.clone().acquire_many_owned(cost as u32).await.ok();
        self.shared.is_full.store(false, Relaxed);
        let counted = Counted { bytes: batch.bytes, _permit, _allowance: self.allowance.clone() };
        // If the cursor was dropped, this task is about to be cancelled.
        let _ = self.items.send(Ok(RecordBatch { bytes: Bytes::from_owner(counted), ..batch }));
    }
}
