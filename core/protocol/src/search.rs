//! Searches: a query over a range of a log, with paginated results.
//!
//! ```text
//!   after                  reached                upto
//!  ───│── oldest first: the page ─│── the rest ─────│
//!  ───│── the rest ───────────────│── newest first ─│
//! ```
//!
//! A page contains all matches in the part of the range that it covers. The work per page is bounded, so a page may be
//! empty although the search is not finished.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::id::{Mark, PartitionId, TransactionId};
use crate::query::Query;
use crate::record::parse;

/// The direction of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Order {
    /// In the log's order.
    #[default]
    OldestFirst,
    /// Backwards.
    NewestFirst,
}

/// A query, and the range of the log to search.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Search {
    pub query: Query,
    /// Whether a lock counts as well where a transaction only read it.
    pub with_readers: bool,
    /// Transactions after this mark.
    pub after: Mark,
    /// And up to this one. A server takes a mark beyond its log for the log's end, which a quorum confirms.
    pub upto: Mark,
    pub order: Order,
    /// How many at most.
    pub limit: u64,
}

/// One page of search results.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Page {
    /// Where the part that it covers ends, and the rest begins.
    pub reached: Mark,
    /// The matches as plain records, end to end, in the order of the search.
    pub records: Bytes,
}

impl Page {
    /// A page takes no further match that would make its records longer than this.
    pub const BYTES: usize = 256 << 10;

    /// The form in which the archive's reader hands a page to the node: `reached` in eight bytes, and the records.
    pub fn encode(&self) -> Bytes {
        [&self.reached.count().to_le_bytes()[..], &self.records].concat().into()
    }

    /// The reverse of [`Self::encode`]. The records are not verified.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let (reached, records) = bytes.split_first_chunk()?;
        Some(Self {
            reached: Mark::before(TransactionId(u64::from_le_bytes(*reached))),
            records: bytes.slice_ref(records),
        })
    }
}

impl Search {
    /// All transactions of a log that match, oldest first.
    pub fn new(query: Query) -> Self {
        let after = Mark::NONE;
        let upto = Mark::before(TransactionId(u64::MAX));
        Self { query, with_readers: false, after, upto, order: Order::default(), limit: u64::MAX }
    }

    /// Whether nothing is left to find.
    pub fn is_over(&self) -> bool {
        self.limit == 0 || self.after >= self.upto
    }

    /// The first id that the search comes to. It must not be [over](Self::is_over).
    pub fn first_id(&self) -> TransactionId {
        match self.order {
            Order::OldestFirst => self.after.next(),
            Order::NewestFirst => TransactionId(self.upto.count() - 1),
        }
    }

    /// The page that covers nothing.
    pub fn empty_page(&self) -> Page {
        let reached = match self.order {
            Order::OldestFirst => self.after,
            Order::NewestFirst => self.upto,
        };
        Page { reached, records: Bytes::new() }
    }

    /// Leaves what a page with so many matches did not cover.
    pub fn pass(&mut self, reached: Mark, matches: u64) {
        self.limit -= matches;
        match self.order {
            Order::OldestFirst => self.after = reached,
            Order::NewestFirst => self.upto = reached,
        }
    }

    /// Makes sure that a peer's page is an answer to this: valid records of the partition that match, in order.
    ///
    /// # Errors
    /// What is wrong with it, for people.
    pub fn verify(&self, partition: PartitionId, page: &Page) -> Result<(), String> {
        let Page { reached, records } = page;
        if *page == self.empty_page() {
            return Ok(());
        }
        if !(self.after..=self.upto).contains(reached) {
            return Err(format!("a search from {} to {} came to {reached}", self.after, self.upto));
        }
        let (mut after, mut upto) = match self.order {
            Order::OldestFirst => (self.after, *reached),
            Order::NewestFirst => (*reached, self.upto),
        };
        for (count, record) in (1..).zip(parse(records)) {
            let record = record.map_err(|error| error.to_string())?;
            let id = record.id();
            let is_next = !after.includes(id) && upto.includes(id) && count <= self.limit;
            let is_ours = record.req_id().partition == partition.within_log();
            if !is_next || !is_ours || !self.query.may_match(&record, self.with_readers) {
                return Err(format!("a search returned the unexpected record {id}"));
            }
            match self.order {
                Order::OldestFirst => after = id.mark(),
                Order::NewestFirst => upto = Mark::before(id),
            }
        }
        Ok(())
    }
}
