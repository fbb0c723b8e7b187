//! `FeedAll`, which merges the feeds of all partitions of a log into one stream.

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_core::Stream;
use tokio::sync::mpsc;
use waltz_core_client::{Partitions, Start};

use super::sources::{Newcomers, Sources};
use super::{BATCH, Begun, Feed, FeedOptions};
use crate::connection::channel::queue::{CallSender, call_queue};
use crate::values::error::FeedError;
use crate::values::marks::Marks;
use crate::values::transaction::Transaction;

/// A [`Stream`] of the committed transactions of all partitions. Each partition is in order, with no gaps except for
/// filtered transactions. Created by [`Client::feed_all`](crate::Client::feed_all).
///
/// The stream ends with the first [`FeedError`] of any partition, or as set by [`FeedOptions::until_now`]. Closing the
/// client does not stop it; dropping it does.
pub struct FeedAll {
    feeds: Vec<Feed>,
    /// The index of the feed to poll next.
    turn: usize,
    /// Receives the feeds of newly mounted partitions, or a fatal error. It closes when no more can follow.
    joined: mpsc::UnboundedReceiver<Result<Feed, FeedError>>,
    failed: bool,
    /// An error that is held back until the batch before it has been returned.
    late: Option<FeedError>,
    /// Keeps the feed's driver running.
    _calls: CallSender,
}

impl FeedAll {
    pub(crate) fn begin(marks: Marks, options: FeedOptions) -> (Self, Begun) {
        let (calls, receiver) = call_queue();
        let mut feeds = Vec::new();
        let mut sources = BTreeMap::new();
        for partition in marks.partitions() {
            let mut options = options.clone();
            options.log = marks.log(partition).or(options.log);
            let start = Start::After(marks.mark(partition));
            let (feed, source) = Feed::new(partition, start, options, calls.clone());
            feeds.push(feed);
            sources.insert(partition, source);
        }
        let (sender, joined) = mpsc::unbounded_channel();
        let weak = calls.downgrade();
        let newcomers = Newcomers { options: options.clone(), calls: weak.clone(), joined: sender };
        let sources = Sources::new(sources, Some(newcomers));
        let begun = Begun::new(sources, Partitions::All, &options, receiver, weak);
        (Self { feeds, turn: 0, joined, failed: false, late: None, _calls: calls }, begun)
    }

    /// Returns the marks up to which all transactions were returned or filtered out. A new feed can resume from them.
    pub fn marks(&self) -> Marks {
        let mut marks = Marks::default();
        for feed in &self.feeds {
            marks.set(feed.partition(), feed.mark().unwrap_or_default(), feed.log());
        }
        marks
    }

    /// Returns the next transaction of any partition, or `None` once the feed has ended. This method is cancel safe.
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
            while batch.len() < BATCH {
                match Pin::new(&mut *self).poll_next(cx) {
                    Poll::Ready(Some(Ok(transaction))) => batch.push(transaction),
                    Poll::Ready(Some(Err(error))) => {
                        self.late = Some(error);
                        break;
                    }
                    Poll::Ready(None) | Poll::Pending => break,
                }
            }
            Poll::Ready(())
        })
        .await;
        Some(Ok(batch))
    }

    /// Ends the stream with an error.
    fn fail(&mut self, error: FeedError) -> Poll<Option<Result<Transaction, FeedError>>> {
        self.failed = true;
        self.joined.close();
        self.feeds.iter_mut().for_each(Feed::stop);
        Poll::Ready(Some(Err(error)))
    }
}

impl Stream for FeedAll {
    type Item = Result<Transaction, FeedError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let all = self.get_mut();
        if all.failed {
            return Poll::Ready(all.late.take().map(Err));
        }
        let mut ended = loop {
            match all.joined.poll_recv(cx) {
                Poll::Ready(Some(Ok(feed))) => all.feeds.push(feed),
                Poll::Ready(Some(Err(error))) => return all.fail(error),
                Poll::Ready(None) => break true,
                Poll::Pending => break false,
            }
        };
        for _ in 0..all.feeds.len() {
            let turn = all.turn % all.feeds.len();
            all.turn = turn + 1;
            match Pin::new(&mut all.feeds[turn]).poll_next(cx) {
                Poll::Ready(Some(Ok(transaction))) => return Poll::Ready(Some(Ok(transaction))),
                Poll::Ready(Some(Err(error))) => return all.fail(error),
                Poll::Ready(None) => {}
                Poll::Pending => ended = false,
            }
        }
        if ended { Poll::Ready(None) } else { Poll::Pending }
    }
}

impl fmt::Debug for FeedAll {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FeedAll").field("marks", &self.marks()).finish_non_exhaustive()
    }
}
