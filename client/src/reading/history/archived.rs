//! Reads the trimmed part of a history. If the server can't search its archive, a feed streams the records, and the
//! client evaluates the query itself.

use std::collections::VecDeque;

use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_protocol::search::{Order, Page, Search};

use super::{History, page};
use crate::connection::client::Client;
use crate::reading::feed::FeedOptions;
use crate::values::error::FeedError;
use crate::values::transaction::Transaction;

/// The maximum number of transactions that are scanned for one page.
const TRANSACTIONS: u64 = 1 << 18;

impl Client {
    /// Returns the first page of a search, from the log or from its archive.
    pub(super) async fn page(
        &self,
        partition: PartitionId,
        search: &Search,
        log: Option<CreationId>,
        is_partial: bool,
    ) -> Result<History, FeedError> {
        let mut asked = search.clone();
        let mut trimmed = None;
        let mut history = loop {
            match page(&self.calls, partition, &asked, log, trimmed.is_none()).await {
                Err(FeedError::Trimmed { start, .. }) if start > asked.after => {
                    // The server still tells which log it is, and where the search ends.
                    asked.after = start;
                    asked.limit = 0;
                    trimmed = Some(start);
                    asked.upto = asked.upto.max(start);
                }
                found => break found?,
            }
        };
        let Some(start) = trimmed else { return Ok(history) };
        history.newest = history.newest.min(search.upto);
        if search.order == Order::NewestFirst && history.newest > start {
            // The log has grown since it was found trimmed to its end.
            return Box::pin(self.page(partition, search, log, is_partial)).await;
        }
        let end = history.newest.min(start).max(search.after);
        let mark = |count| Mark::before(TransactionId(count));
        let count = (end.count() - search.after.count()).min(TRANSACTIONS);
        (history.after, history.mark) = match search.order {
            Order::OldestFirst => (search.after, mark(search.after.count() + count)),
            Order::NewestFirst => (mark(end.count() - count), end),
        };
        let most_bytes = if is_partial { Page::BYTES } else { usize::MAX };
        self.scan(partition, search, most_bytes, history).await
    }

    /// Scans the range of `history` for matches, and narrows that range to the part that the result covers.
    async fn scan(
        &self,
        partition: PartitionId,
        search: &Search,
        most_bytes: usize,
        mut history: History,
    ) -> Result<History, FeedError> {
        let options = FeedOptions::new().log(history.log);
        let mut feed = self.feed_of_any_log(partition, history.after.into(), options).await?;
        let mut found = VecDeque::new();
        let mut bytes = 0;
        let mut at = history.after;
        let size = |one: &Transaction| one.view().plain_bytes();
        while at < history.mark {
            let one = feed.next().await.ok_or(FeedError::Closed)??;
            at = one.id().mark();
            if search.query.matches(&one.view(), search.with_readers) {
                bytes += size(&one);
                found.push_back(Transaction::copy_of(&one.view()));
            }
            while found.len() as u64 > search.limit || found.len() > 1 && bytes > most_bytes {
                let surplus = match search.order {
                    Order::OldestFirst => found.pop_back(),
                    Order::NewestFirst => found.pop_front(),
                };
                let surplus = surplus.expect("there are too many");
                bytes -= size(&surplus);
                match search.order {
                    Order::OldestFirst => history.mark = Mark::before(surplus.id()),
                    Order::NewestFirst => history.after = surplus.id().mark(),
                }
            }
        }
        history.transactions = found.into();
        if search.order == Order::NewestFirst {
            history.transactions.reverse();
        }
        Ok(history)
    }
}
