//! `Feed`, a pull-based stream of one partition's committed transactions.
//!
//! Each feed has its own connection and client state machine, on its client's runtime. A slow reader delays no one
//! else: the server pauses when the feed's flow-control credit is used up.
//!
//! ```text
//!   machine ──▶ source (batches) ──▶ filter ──▶ loading (in order, bounded) ──▶ next
//! ```
//!
//! `FeedAll` polls one `Feed` per partition, round-robin. These share one state machine and one connection per server.

mod all;
mod options;
mod shared;
mod source;
mod sources;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

pub use all::FeedAll;
use futures_core::Stream;
pub use options::FeedOptions;
pub use shared::SharedFeed;
use source::{Batch, Source};
pub(crate) use sources::Sources;
use tokio::sync::{mpsc, oneshot};
use waltz_core_client::{Answer, FeedStart, LogFork, Partitions, Start, Unanswered};
use waltz_protocol::id::{CreationId, Mark, PartitionId};
use waltz_protocol::record::Run;

use crate::connection::channel::call::{Begun, Call, Question};
use crate::connection::channel::queue::{CallReceiver, CallSender, WeakCallSender, call_queue};
use crate::values::error::FeedError;
use crate::values::transaction::Transaction;

/// Most transactions in one [`Feed::next_batch`] or [`FeedAll::next_batch`].
const BATCH: usize = 4096;

/// A [`Stream`] of a partition's committed transactions, in order and with no gaps except for filtered transactions.
/// Created by [`Client::feed`](crate::Client::feed).
///
/// The stream ends with a [`FeedError`], or as set by [`FeedOptions::until_now`]. Closing the client does not stop it;
/// dropping it does.
///
/// ```no_run
/// # use waltz_client::errors::FeedError;
/// # use waltz_client::{Client, Mark, PartitionId};
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut feed = client.feed(PartitionId(0), Mark::NONE);
/// while let Some(transaction) = feed.next().await {
///     let transaction = transaction?;
///     println!("{} {:?}", transaction.id(), transaction.bytes().await?);
/// }
/// # Ok(())
/// # }
/// ```
pub struct Feed {
    partition: PartitionId,
    options: FeedOptions,
    source: Arc<Source>,
    batches: mpsc::Receiver<Batch>,
    batch: std::vec::IntoIter<Transaction>,
    /// What has passed the filter, oldest first.
    loading: VecDeque<Loading>,
    /// The mark up to which transactions were queued or filtered out.
    seen: Option<Mark>,
    /// Keeps the feed's driver running.
    calls: CallSender,
}

/// A transaction that is queued for the reader, and whose data may still be loading.
enum Loading {
    Here(Transaction),
    Asked(Transaction, oneshot::Receiver<Result<Answer, Unanswered>>),
}

impl Begun {
    fn new(
        sources: Arc<Sources>,
        partitions: Partitions,
        options: &FeedOptions,
        calls: CallReceiver,
        weak: WeakCallSender,
    ) -> Self {
        let of = options.of.clone();
        let headers = options.carries_headers();
        let until_now = options.until_now;
        let search = options.search();
        let credit_bytes = options.credit_bytes;
        Self { sources, partitions, of, headers, until_now, credit_bytes, search, calls, weak }
    }
}

impl Feed {
    /// Creates a feed, and the parameters for starting its own driver.
    pub(crate) fn begin(
        partition: PartitionId,
        start: Start,
        options: FeedOptions,
    ) -> (Self, Begun) {
        let (calls, receiver) = call_queue();
        let weak = calls.downgrade();
        let (feed, source) = Self::new(partition, start, options, calls);
        let sources = Sources::new(BTreeMap::from([(partition, source)]), None);
        let partitions = [partition].into_iter().collect();
        let begun = Begun::new(sources, partitions, &feed.options, receiver, weak);
        (feed, begun)
    }

    /// Creates a feed, and the `Source` that a driver fills for it. Several feeds may share that driver.
    fn new(
        partition: PartitionId,
        start: Start,
        options: FeedOptions,
        calls: CallSender,
    ) -> (Self, Arc<Source>) {
        let (source, batches) = Source::new(FeedStart { start, log: options.log });
        let seen = match start {
            Start::After(mark) => Some(mark),
            Start::Newest => None,
        };
        let batch = Vec::new().into_iter();
        let loading = VecDeque::new();
        let filled = source.clone();
        let feed = Self { partition, options, source, batches, batch, loading, seen, calls };
        (feed, filled)
    }

    /// Returns the partition that this feed reads.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Returns the mark up to which all transactions were returned or filtered out. A new feed can resume after it. A
    /// feed from [`Start::Newest`] returns `None` until its first transaction.
    pub fn mark(&self) -> Option<Mark> {
        match self.loading.front() {
            Some(Loading::Here(next) | Loading::Asked(next, _)) => Some(Mark::before(next.id())),
            None => self.seen,
        }
    }

    /// Returns the id of the log, once a server has reported it. Store it with [`Self::mark`], and pass it to
    /// [`FeedOptions::log`] when you resume.
    pub fn log(&self) -> Option<CreationId> {
        self.source.log()
    }

    /// Returns where the log forked, if the feed ended with [`FeedError::OtherLog`] because of a recovery by force.
    /// Transactions that the feed returned beyond the fork may be lost.
    pub fn fork(&self) -> Option<LogFork> {
        self.source.fork()
    }

    /// Returns the next transaction, or `None` once the feed has ended. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<Transaction, FeedError>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Waits for the next transaction and returns it with further ones that are already available. Returns `None` once
    /// the feed has ended.
    ///
    /// # Errors
    /// The error that ended the feed, after all earlier transactions were returned.
    pub async fn next_batch(&mut self) -> Option<Result<Vec<Transaction>, FeedError>> {
        let mut batch = match self.next().await? {
            Ok(first) => vec![first],
            Err(error) => return Some(Err(error)),
        };
        poll_fn(|cx| {
            loop {
                let room = BATCH - batch.len();
                batch.extend(std::iter::from_fn(|| self.take_plain()).take(room));
                if batch.len() == BATCH || !self.poll_front(cx) {
                    break;
                }
                match Pin::new(&mut *self).poll_next(cx) {
                    Poll::Ready(Some(Ok(transaction))) => batch.push(transaction),
                    _ => break,
                }
            }
            Poll::Ready(())
        })
        .await;
        Some(Ok(batch))
    }

    /// Returns the next records in their wire encoding, or `None` once the feed has ended. It does no work per record,
    /// which suits programs that store records unchanged.
    ///
    /// # Panics
    /// If the feed has a filter or a query, omits data, or has transactions buffered by another read method.
    pub async fn next_runs(&mut self) -> Option<Result<Vec<Run>, FeedError>> {
        let is_whole = !self.options.carries_headers() && self.options.search().is_none();
        let is_unread = self.batch.len() == 0 && self.loading.is_empty();
        assert!(is_whole && is_unread, "raw runs need an unfiltered, unread feed with data");
        match self.batches.recv().await {
            Some(Batch::Fed(runs, None)) => {
                self.seen = runs.last().map(Run::last);
                Some(Ok(runs))
            }
            Some(other) => unreachable!("expected records with data, got {other:?}"),
            None => self.source.error().map(Err),
        }
    }

    /// The fast path without prefetching: takes the next transaction of the current batch.
    fn take_plain(&mut self) -> Option<Transaction> {
        if self.options.loads() || !self.loading.is_empty() {
            return None;
        }
        self.batch.find(|transaction| {
            self.seen = Some(transaction.id().mark());
            self.options.passes(transaction)
        })
    }

    /// Whether the next transaction is available without waiting.
    fn poll_front(&mut self, cx: &mut Context<'_>) -> bool {
        let _ = self.poll_fill(cx);
        matches!(self.loading.front(), Some(Loading::Here(_)))
    }

    /// Fills the prefetch queue. Ready with `false` once no more transactions will arrive.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let room = if self.options.loads() { self.options.prefetch } else { 1 };
        while self.loading.len() < room {
            let Some(transaction) = self.batch.next() else {
                // Read this mark before polling: all search results up to it are then already in the channel.
                let searched = self.source.searched();
                match self.batches.poll_recv(cx) {
                    Poll::Ready(Some(batch)) => self.batch = batch.into_transactions().into_iter(),
                    Poll::Ready(None) => {
                        self.seen = self.seen.max(self.source.searched());
                        return Poll::Ready(false);
                    }
                    Poll::Pending => {
                        self.seen = self.seen.max(searched);
                        return Poll::Pending;
                    }
                }
                continue;
            };
            self.seen = Some(transaction.id().mark());
            if self.options.passes(&transaction) {
                let loading = self.load(transaction);
                self.loading.push_back(loading);
            }
        }
        Poll::Ready(true)
    }

    fn load(&self, transaction: Transaction) -> Loading {
        if !self.options.loads() || transaction.has_data() {
            return Loading::Here(transaction);
        }
        let (done, answer) = oneshot::channel();
        let partition = transaction.partition();
        let id = transaction.id();
        let question = Question::Fetch { partition, id };
        // A stopped driver drops the request, which the receiver sees as a closed channel.
        let _ = self.calls.send(Call::Ask { question, done });
        Loading::Asked(transaction, answer)
    }

    /// Stops the feed, so that it returns no more transactions.
    fn stop(&mut self) {
        self.seen = self.mark();
        self.loading.clear();
        self.batch = Vec::new().into_iter();
        self.batches.close();
        self.source.stop();
        while self.batches.try_recv().is_ok() {}
    }

    /// The oldest transaction, once its data is here.
    fn poll_oldest(&mut self, cx: &mut Context<'_>) -> Poll<Result<Transaction, FeedError>> {
        let result = loop {
            let answered = match self.loading.front_mut() {
                None => return Poll::Pending,
                Some(Loading::Here(transaction)) => break Ok(transaction.clone()),
                Some(Loading::Asked(_, answer)) => ready!(Pin::new(answer).poll(cx)),
            };
            match answered.unwrap_or(Err(Unanswered::Closed)) {
                Ok(Answer::Record(record)) => {
                    let whole = Transaction::of_record(record);
                    break whole.map_err(|error| {
                        FeedError::Failed(format!("partition {}: {error}", self.partition))
                    });
                }
                Ok(other) => unreachable!("a fetch is answered by a record, not {other:?}"),
                // The transaction is committed, so the fetch is retried after every timeout.
                Err(Unanswered::TimedOut(_)) => self.load_again(),
                Err(why) => break Err(FeedError::loading(self.partition, why)),
            }
        };
        match &result {
            Ok(_) => drop(self.loading.pop_front()),
            Err(_) => self.stop(),
        }
        Poll::Ready(result)
    }

    fn load_again(&mut self) {
        if let Some(Loading::Asked(transaction, _)) = self.loading.pop_front() {
            let again = self.load(transaction);
            self.loading.push_front(again);
        }
    }
}

impl Stream for Feed {
    type Item = Result<Transaction, FeedError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let feed = self.get_mut();
        if let Some(transaction) = feed.take_plain() {
            return Poll::Ready(Some(Ok(transaction)));
        }
        let filled = feed.poll_fill(cx);
        if feed.loading.is_empty() {
            return match filled {
                Poll::Ready(false) => Poll::Ready(feed.source.error().map(Err)),
                _ => Poll::Pending,
            };
        }
        feed.poll_oldest(cx).map(Some)
    }
}

impl fmt::Debug for Feed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { partition, options, .. } = self;
        f.debug_struct("Feed")
            .field("partition", partition)
            .field("mark", &self.mark())
            .field("options", options)
            .finish_non_exhaustive()
    }
}
