//! The pages of a kind's keys.
//!
//! The log has no index of keys. A listing reads the kind's transactions in order, and lists each key at its first change.
//! That order is stable while writers go on. A later page asks the index whether a key has an earlier change.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use futures_util::future::try_join_all;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::search::Order;

use super::{
    CONCURRENT_SEARCHES, DEFAULT_PAGE, InspectError, Inspector, MAX_PAGE, MOST_EXAMINED,
    NOT_A_CURSOR, check_limit, cursor_parts,
};
use crate::entities::format::{self, Entry, Name};
use crate::entities::walk::Walk;
use crate::values::error::FeedError;
use crate::values::transaction::Transaction;

/// A page ends after it has met this many different keys, each of which may cost a search.
const MOST_CANDIDATES: usize = 2 * MAX_PAGE;

/// Selects a page of keys. By default it has the first 100.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyOptions {
    /// What the keys begin with.
    pub prefix: String,
    /// The most keys, from 1 to [`MAX_PAGE`].
    pub limit: usize,
    /// The [`KeyPage::next`] of the previous page.
    pub cursor: Option<KeyCursor>,
}

impl Default for KeyOptions {
    fn default() -> Self {
        Self { prefix: String::new(), limit: DEFAULT_PAGE, cursor: None }
    }
}

/// Where a listing of keys continues. It converts to and from a short text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyCursor {
    partition: PartitionId,
    id: TransactionId,
    /// How many of that transaction's keys the listing has passed.
    index: u64,
}

impl KeyCursor {
    fn start_of(partition: u32) -> Self {
        Self { partition: PartitionId(partition), id: TransactionId(0), index: 0 }
    }
}

impl fmt::Display for KeyCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.partition.0, self.id.0, self.index)
    }
}

impl FromStr for KeyCursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let [partition, id, index] = cursor_parts(text)?;
        let partition = PartitionId(partition.try_into().map_err(|_| NOT_A_CURSOR)?);
        Ok(Self { partition, id: TransactionId(id), index })
    }
}

/// Some keys of a kind.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyPage {
    /// By partition, and then in the order of their first changes.
    pub keys: Vec<String>,
    /// Set unless this is the last page. Any page may be short or empty.
    pub next: Option<KeyCursor>,
    /// Whether keys may be missing, because the page has met a part of the log that is trimmed and not archived.
    pub is_incomplete: bool,
}

/// One page while it is being read.
struct Listing<'a> {
    inspector: &'a Inspector,
    kind: &'a str,
    options: &'a KeyOptions,
    page: KeyPage,
    examined: usize,
    seen: BTreeSet<String>,
}

impl Inspector {
    /// Returns a page of the keys that have a change whose event is the kind, as all changes of decisions have. A whole
    /// listing reads all such transactions.
    ///
    /// # Errors
    /// When the log has no such kind, or can't be read.
    pub async fn keys(&self, kind: &str, options: KeyOptions) -> Result<KeyPage, InspectError> {
        check_limit(options.limit)?;
        let partitions = self.layout(kind).await?.partitions;
        let (page, seen) = (KeyPage::default(), BTreeSet::new());
        let mut listing =
            Listing { inspector: self, kind, options: &options, page, examined: 0, seen };
        let mut start = options.cursor.unwrap_or(KeyCursor::start_of(0));
        while start.partition.0 < partitions && listing.page.next.is_none() {
            listing.page.next = match listing.read_partition(start).await {
                // The layout may have more partitions than the log.
                Err(FeedError::UnknownPartition(_)) => break,
                next => next?,
            };
            start = KeyCursor::start_of(start.partition.0 + 1);
        }
        Ok(listing.page)
    }
}

impl Listing<'_> {
    /// Returns where the next page begins, if this one ends within the partition.
    async fn read_partition(&mut self, start: KeyCursor) -> Result<Option<KeyCursor>, FeedError> {
        let (client, partition) = (&self.inspector.client, start.partition);
        let range = (Mark::before(start.id), client.searched_end(partition).await?);
        let query = Query::new().event(self.kind);
        let step = self.options.limit + 1;
        let mut walk = Walk::new(client, partition, query, range, Order::OldestFirst, step);
        let mut candidates = Vec::new();
        while let Some(transaction) = walk.next().await? {
            self.page.is_incomplete |= walk.trimmed > Mark::NONE;
            let here = KeyCursor { partition, id: transaction.id(), index: 0 };
            if self.examined >= MOST_EXAMINED || self.seen.len() >= MOST_CANDIDATES {
                return Ok(self.add_new(start, &candidates).await?.or(Some(here)));
            }
            self.examined += 1;
            for (index, key) in (0..).zip(format::changed_keys(self.kind, &transaction)) {
                let is_new = key.starts_with(&self.options.prefix)
                    && !self.seen.contains(key)
                    && has_change(Name { kind: self.kind, key }, &transaction);
                if is_new {
                    self.seen.insert(key.to_owned());
                    if here.id > start.id || index >= start.index {
                        candidates.push((KeyCursor { index, ..here }, key.to_owned()));
                    }
                }
            }
            if candidates.len() >= CONCURRENT_SEARCHES {
                if let Some(next) = self.add_new(start, &candidates).await? {
                    return Ok(Some(next));
                }
                candidates.clear();
            }
        }
        self.page.is_incomplete |= walk.trimmed > Mark::NONE;
        self.add_new(start, &candidates).await
    }

    /// Adds the keys that have no change before `start`. Returns the place of the first one that the page has no room for.
    async fn add_new(
        &mut self,
        start: KeyCursor,
        candidates: &[(KeyCursor, String)],
    ) -> Result<Option<KeyCursor>, FeedError> {
        for some in candidates.chunks(CONCURRENT_SEARCHES) {
            let searches = Vec::from_iter(some.iter().map(|(_, key)| self.was_listed(start, key)));
            let were_listed = try_join_all(searches).await?;
            for ((place, key), _) in some.iter().zip(were_listed).filter(|(_, was)| !was) {
                if self.page.keys.len() == self.options.limit {
                    return Ok(Some(*place));
                }
                self.page.keys.push(key.clone());
            }
        }
        Ok(None)
    }

    async fn was_listed(&self, start: KeyCursor, key: &str) -> Result<bool, FeedError> {
        let name = Name { kind: self.kind, key };
        let query = Query::new().event(self.kind).lock(name.exact_lock());
        let (client, range) = (&self.inspector.client, (Mark::NONE, Mark::before(start.id)));
        let mut walk = Walk::new(client, start.partition, query, range, Order::NewestFirst, 1);
        while let Some(earlier) = walk.next().await? {
            if format::changed_keys(self.kind, &earlier).contains(&key)
                && has_change(name, &earlier)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether a transaction that names an entity's key does more than read the entity.
fn has_change(name: Name<'_>, transaction: &Transaction) -> bool {
    name.entry(transaction, Planted::NONE) != Ok(Entry::Changes(Vec::new()))
}
