//! An in-memory cache of recent query results (histories). A repeated search reads only the records added since.
//!
//! A result is cached if one page contained all of it from the log's start. It is valid only for the session that
//! requested it. Servers search only committed records, which never change within a session, so no other invalidation
//! is needed. Above the memory limit, entries are evicted by the second-chance (clock) algorithm.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::{Mark, PartitionId, SessionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::search::{Order, Search};

use super::page::CountedPage;
use crate::planted::ReplicaBug;
use crate::storage::Asker;

/// The approximate overhead of a cached result, excluding its records and the parts of its query.
const OWN_BYTES: usize = 400;
/// The memory of one alternative, event or lock of a query, excluding its name.
const PART_BYTES: usize = 48;

/// The matches of one query.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct CachedMatches {
    partition: PartitionId,
    session: SessionId,
    query: Query,
    with_readers: bool,
    after: Mark,
    found: CountedPage,
    /// Whether the result was used since the clock's hand last passed it.
    is_wanted: bool,
}

impl CachedMatches {
    fn bytes(&self) -> u64 {
        let query = self.query.parts() * PART_BYTES + self.query.name_bytes();
        (OWN_BYTES + query + self.found.page.records.len()) as u64
    }

    fn is_of(&self, asker: Asker, search: &Search, planted: Planted) -> bool {
        (self.session == asker.session || planted.has(ReplicaBug::HistoryOutlivesSession))
            && (self.partition, self.after) == (asker.partition, search.after)
            && (&self.query, self.with_readers) == (&search.query, search.with_readers)
    }
}

/// The cache of query results (histories) for all replicas of a node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct Kept {
    /// The results by [`digest`]. On a collision, the newer result replaces the older.
    histories: BTreeMap<u64, Box<CachedMatches>>,
    /// Each digest once, in the order in which the clock's hand visits them.
    round: VecDeque<u64>,
    bytes: u64,
    /// The memory limit, in bytes.
    pub(super) bound: u64,
}

impl Kept {
    /// The cache's memory use, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the cached beginning of a search's first page, or an empty page.
    pub(super) fn recall(
        &mut self,
        asker: Asker,
        search: &Search,
        planted: Planted,
    ) -> CountedPage {
        let history = self.histories.get_mut(&digest(asker.partition, search)).filter(|history| {
            let CountedPage { page, matches } = &history.found;
            history.is_of(asker, search, planted)
                && search.order == Order::OldestFirst
                && page.reached <= search.upto
                && *matches <= search.limit
        });
        let Some(history) = history else {
            return CountedPage { page: search.empty_page(), matches: 0 };
        };
        history.is_wanted = true;
        history.found.clone()
    }

    /// Caches the first page of a search if it has the complete result from the log's `start` on.
    pub(super) fn keep(&mut self, asker: Asker, search: Search, start: Mark, found: &CountedPage) {
        let covered = (search.order, search.after, search.upto);
        if covered != (Order::OldestFirst, start, found.page.reached) || found.matches == 0 {
            return;
        }
        let digest = digest(asker.partition, &search);
        let former = self.histories.get_mut(&digest);
        if let Some(former) = former.filter(|former| former.is_of(asker, &search, Planted::NONE)) {
            if former.found.page.reached < found.page.reached {
                self.bytes += (found.page.records.len() - former.found.page.records.len()) as u64;
                former.found = found.clone();
            }
            return self.shrink();
        }
        let Asker { partition, session, .. } = asker;
        let found = found.clone();
        let Search { query, with_readers, after, .. } = search;
        let history = CachedMatches {
            partition,
            session,
            query,
            with_readers,
            after,
            found,
            is_wanted: false,
        };
        self.bytes += history.bytes();
        match self.histories.insert(digest, Box::new(history)) {
            Some(replaced) => self.bytes -= replaced.bytes(),
            None => self.round.push_back(digest),
        }
        self.shrink();
    }

    fn shrink(&mut self) {
        while self.bytes > self.bound {
            let digest = self.round.pop_front().expect("some history takes these bytes");
            let history = self.histories.get_mut(&digest).expect("the round has kept ones alone");
            if std::mem::take(&mut history.is_wanted) {
                self.round.push_back(digest);
            } else {
                self.bytes -= history.bytes();
                self.histories.remove(&digest);
            }
        }
    }

    /// Asserts the invariants. Iterates over all cached results.
    pub(super) fn assert_sound(&self) {
        let bytes: u64 = self.histories.values().map(|history| history.bytes()).sum();
        assert_eq!(self.bytes, bytes, "the bytes of all kept histories");
        assert!(bytes <= self.bound, "kept histories stay within their bound");
        assert_eq!(self.round.len(), self.histories.len(), "each comes once in a round");
    }
}

/// The cache key of a search.
fn digest(partition: PartitionId, search: &Search) -> u64 {
    let mut digest = u64::from(partition.0) << 1 | u64::from(search.with_readers);
    for alternative in search.query.alternatives() {
        let events = alternative.events.iter().map(|name| stable_hash(name.bytes()));
        for part in events.chain(alternative.locks.iter().map(|lock| lock.0)).chain([0]) {
            digest = stable_hash(digest.to_le_bytes()) ^ part;
        }
    }
    digest
}
