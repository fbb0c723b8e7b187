//! Requests one page of a search from a partition's server. Histories and feeds with a query are built from these pages.

use waltz_core_client::{Answer, SearchPage, Unanswered};
use waltz_protocol::id::{CreationId, Mark, PartitionId};
use waltz_protocol::search::{Order, Page, Search};
use waltz_protocol::wire::FetchRefusal;

use crate::connection::channel::call::{Question, ask};
use crate::connection::channel::queue::CallSender;
use crate::values::error::FeedError;
use crate::values::transaction::Transaction;

/// All transactions of a partition that match a query, within a range of marks.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct History {
    /// The matching transactions with their data, in the requested order.
    pub transactions: Vec<Transaction>,
    /// The start of the range that was searched, exclusive.
    pub after: Mark,
    /// The end of the range that was searched, inclusive. Pass it to
    /// [`Client::append_unless`](crate::Client::append_unless) for a decision that is based on this history.
    pub mark: Mark,
    /// The end of the requested range. Without an explicit mark, it is the end of the log at some time during the call.
    pub newest: Mark,
    /// The id of the log that the client's marks belong to.
    pub log: CreationId,
}

/// Requests the first page of a search. If `followed` is set, the partition must have that log id.
///
/// With `reads_archive`, the server is asked to search its archive for a page that was trimmed. The page stays
/// [`FeedError::Trimmed`] if that fails for any reason.
pub(crate) async fn page(
    calls: &CallSender,
    partition: PartitionId,
    search: &Search,
    followed: Option<CreationId>,
    reads_archive: bool,
) -> Result<History, FeedError> {
    match merged_page(calls, partition, search, followed, false).await {
        Err(trimmed @ FeedError::Trimmed { .. }) if reads_archive => {
            merged_page(calls, partition, search, followed, true).await.or(Err(trimmed))
        }
        page => page,
    }
}

/// A large query takes several requests. Each searches only the range that all earlier ones have covered. Servers
/// match locks by id, so the transactions of colliding keys are dropped here.
async fn merged_page(
    calls: &CallSender,
    partition: PartitionId,
    search: &Search,
    followed: Option<CreationId>,
    reads_archive: bool,
) -> Result<History, FeedError> {
    search.query.check().map_err(|error| FeedError::Failed(error.to_string()))?;
    let mut merged: Option<History> = None;
    for query in search.query.requests() {
        let (after, upto, log) = match &merged {
            Some(merged) => (merged.after, merged.mark, Some(merged.log)),
            None => (search.after, search.upto, followed),
        };
        let mut page =
            request(calls, partition, Search { query, after, upto, ..*search }, log, reads_archive)
                .await?;
        page.transactions.retain(|one| search.query.matches(&one.view(), search.with_readers));
        if let Some(earlier) = merged {
            page.merge(earlier, search);
        }
        merged = Some(page);
    }
    Ok(merged.expect("a query has at least one request"))
}

impl History {
    /// Adds the matches of a page that covers at least this page's range, and cuts the result to one page.
    fn merge(&mut self, earlier: Self, search: &Search) {
        let is_covered =
            |one: &Transaction| !self.after.includes(one.id()) && self.mark.includes(one.id());
        self.transactions.extend(earlier.transactions.into_iter().filter(is_covered));
        self.transactions.sort_by_key(Transaction::id);
        self.transactions.dedup_by_key(|one| one.id());
        self.newest = earlier.newest;
        if search.order == Order::NewestFirst {
            self.transactions.reverse();
        }
        let mut bytes = 0;
        let surplus = self.transactions.iter().enumerate().find(|(index, one)| {
            bytes += one.fed_bytes();
            *index as u64 >= search.limit || *index > 0 && bytes > Page::BYTES
        });
        if let Some((index, one)) = surplus {
            match search.order {
                Order::OldestFirst => self.mark = Mark::before(one.id()),
                Order::NewestFirst => self.after = one.id().mark(),
            }
            self.transactions.truncate(index);
        }
    }
}

async fn request(
    calls: &CallSender,
    partition: PartitionId,
    search: Search,
    followed: Option<CreationId>,
    reads_archive: bool,
) -> Result<History, FeedError> {
    let Search { after, upto: wanted, order, .. } = search;
    let found = match ask(calls, Question::Search { partition, search, reads_archive }).await {
        Ok(Answer::Found(found)) => found,
        Ok(other) => unreachable!("a search is answered by a page, not {other:?}"),
        Err(Unanswered::Refused(FetchRefusal::Trimmed { start })) => {
            return Err(FeedError::Trimmed { partition, client: after, start });
        }
        Err(why) => return Err(FeedError::loading(partition, why)),
    };
    let SearchPage { log, upto, ref page } = found;
    if let Some(client) = followed.filter(|followed| *followed != log) {
        return Err(FeedError::OtherLog { partition, client, log });
    }
    if after > upto && upto < wanted {
        return Err(FeedError::AheadOfLog { partition, client: after, log: upto });
    }
    let mut transactions = Vec::with_capacity(found.matches());
    transactions.extend(found.records().map(|one| Transaction::of_view(&one, &page.records, None)));
    let (after, mark) = match order {
        Order::OldestFirst => (after, page.reached),
        Order::NewestFirst => (page.reached, upto),
    };
    Ok(History { transactions, after, mark, newest: upto, log })
}
