//! Computes one page of search results: plans the journal reads, and matches the records against the query.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use waltz_io::index::StoredCandidates;
use waltz_io::journal::Place;
use waltz_protocol::id::{IdRange, Mark, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::record::{RecordHead, RecordView, append_with_id, parse};
use waltz_protocol::search::{Order, Page, Search};

use super::cost::PageWork;
use super::index::SearchIndex;
use super::layouts::narrow_by;
use super::postings::Candidates;
use crate::planted::ReplicaBug;
use crate::storage::Replica;
use crate::storage::index::StoredRun;
use crate::storage::reads::Wanted;
use crate::storage::salvage::Contents;

/// No further stretch is added to a page's plan once the plan reads this many bytes.
const READ_BYTES: u64 = 512 << 10;
/// The maximum number of stretches that a page reads.
const STRETCHES: usize = 1024;

/// Records that are read together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Stretch {
    /// The ids that are matched against the query.
    ids: IdRange,
    /// The bytes that are read.
    part: StoredRun,
    /// The extent whose body contains `part`.
    body: Wanted,
}

/// Records that match: their heads, and their locks, labels and data.
type Matches = Vec<(RecordHead, Bytes)>;

/// A page, and how many records it has.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct CountedPage {
    pub(super) page: Page,
    pub(super) matches: u64,
}

/// The plan of the journal reads for one page.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Plan {
    /// The beginning of the page, from the result cache. Only the rest is read.
    known: CountedPage,
    /// The stretches to read, in the order of the search.
    stretches: Vec<Stretch>,
    /// Up to this mark, no record outside `known` and `stretches` can match.
    reached: Mark,
    /// How often the index was consulted.
    lookups: u64,
    /// Whether it relies on the extents of a lookup.
    pub(super) uses_extents: bool,
}

/// A body did not hold what was written.
pub(super) struct Corruption {
    pub(super) body: Wanted,
    pub(super) fault: String,
}

impl Plan {
    /// Plans the first page of a search within the durable records of a replica. Where the index is in tables, the page
    /// reaches only as far as the `stored` candidates.
    pub(super) fn new(
        search: &Search,
        known: CountedPage,
        (replica, index): (&Replica, &SearchIndex),
        stored: Option<&StoredCandidates>,
    ) -> Self {
        let is_forward = search.order == Order::OldestFirst;
        let mut after = if is_forward { known.page.reached } else { search.after };
        if after >= search.upto {
            return Self {
                reached: known.page.reached,
                known,
                stretches: Vec::new(),
                lookups: 0,
                uses_extents: false,
            };
        }
        let mut candidates = Candidates::new(&index.postings, search);
        let mut upto = search.upto;
        let mut stretches = Vec::new();
        let mut bytes = 0;
        while after < upto && bytes < READ_BYTES && stretches.len() < STRETCHES {
            let from = if is_forward { after.next() } else { TransactionId(upto.count() - 1) };
            let is_searched = |id: &TransactionId| !after.includes(*id) && upto.includes(*id);
            let stored = stored.filter(|stored| stored.candidates.covers(from));
            // The next candidate, or else the mark up to which there is none.
            let next = match stored {
                Some(StoredCandidates { candidates, .. }) => {
                    let ids = candidates.from(from).next().ok_or_else(|| candidates.reached());
                    ids.map(|ids| if is_forward { ids.first } else { ids.last })
                }
                None if index.stored.includes(from) => break,
                None => candidates
                    .next(from)
                    .filter(|id| is_searched(id) && !index.stored.includes(*id))
                    .ok_or(if is_forward { upto } else { after.max(index.stored) }),
            };
            let id = match next {
                Ok(id) => id,
                Err(mark) => {
                    *(if is_forward { &mut after } else { &mut upto }) = mark;
                    continue;
                }
            };
            let stretch =
                Stretch::beyond(id, search.order, (after, upto), (replica, index), stored);
            bytes += u64::from(stretch.part.place.length);
            match search.order {
                Order::OldestFirst => after = stretch.ids.last.mark(),
                Order::NewestFirst => upto = Mark::before(stretch.ids.first),
            }
            stretches.push(stretch);
            if candidates.are_enough() {
                break;
            }
        }
        let reached = if is_forward { after } else { upto };
        Self {
            known,
            stretches,
            reached,
            lookups: candidates.lookups(),
            uses_extents: stored.is_some_and(|stored| !stored.extents.is_empty()),
        }
    }

    /// The estimated processor time for planning, reading and comparing it.
    pub(super) fn cost(&self, search: &Search) -> Duration {
        let parts = self.stretches.iter().map(|stretch| stretch.part);
        let work = PageWork {
            lookups: self.lookups,
            stretches: self.stretches.len() as u64,
            bytes: parts.clone().map(|part| u64::from(part.place.length)).sum(),
            records: parts.map(|part| u64::from(part.count)).sum(),
            query_parts: search.query.parts() as u64,
        };
        work.cost()
    }

    /// What to ask the journal for.
    pub(super) fn places(&self) -> Vec<Place> {
        self.stretches.iter().map(|stretch| stretch.part.place).collect()
    }

    /// The extents whose bodies the plan reads from.
    pub(super) fn bodies(&self) -> impl Iterator<Item = Wanted> {
        self.stretches.iter().map(|stretch| stretch.body)
    }

    /// Builds the page from `parts`, the bytes that were read at the plan's places.
    pub(super) fn page(
        &self,
        search: &Search,
        parts: &[Bytes],
        planted: Planted,
    ) -> Result<CountedPage, Corruption> {
        let CountedPage { page: Page { records: known, .. }, matches } = &self.known;
        let mut found = Vec::with_capacity(self.stretches.len());
        let mut reached = self.reached;
        let mut left = search.limit - matches;
        let mut bytes = known.len();
        let mut taken = 0;
        'stretches: for (stretch, part) in self.stretches.iter().zip(parts) {
            match stretch.matches(search, part, &mut found) {
                Err(_) if planted.has(ReplicaBug::SearchSkipsDamage) => {}
                result => result.map_err(|fault| Corruption { body: stretch.body, fault })?,
            }
            if search.order == Order::NewestFirst {
                found[taken..].reverse();
            }
            while let Some((head, body)) = found.get(taken) {
                let record = RecordView::new(*head, body);
                // The page is full, so this match is left to the next page.
                if left == 0 || bytes > 0 && bytes + record.plain_bytes() > Page::BYTES {
                    reached = match search.order {
                        Order::OldestFirst => Mark::before(record.id()),
                        Order::NewestFirst => record.id().mark(),
                    };
                    break 'stretches;
                }
                bytes += record.plain_bytes();
                left -= 1;
                taken += 1;
            }
        }
        let matches = matches + taken as u64;
        if taken == 0 {
            return Ok(CountedPage { page: Page { reached, records: known.clone() }, matches });
        }
        let mut records = BytesMut::with_capacity(bytes);
        records.extend_from_slice(known);
        for (head, body) in &found[..taken] {
            let record = RecordView::new(*head, body);
            append_with_id(&record, record.id(), record.time(), &mut records);
        }
        Ok(CountedPage { page: Page { reached, records: records.freeze() }, matches })
    }
}

impl Stretch {
    /// The stretch that starts at candidate `id` and continues in the order of the search, within `after` and `upto`.
    fn beyond(
        id: TransactionId,
        order: Order,
        (after, upto): (Mark, Mark),
        (replica, index): (&Replica, &SearchIndex),
        stored: Option<&StoredCandidates>,
    ) -> Self {
        let at = |id| Wanted::all(replica, id, upto).next().expect("searched records are durable");
        let body = at(id);
        let extent = stored.and_then(|stored| narrow_by(&stored.extents, body.extent.run, id));
        let part = extent.unwrap_or_else(|| index.layouts.narrow(body.extent.run, id));
        let ids = match order {
            Order::OldestFirst => {
                let last = TransactionId(part.first.0 + u64::from(part.count) - 1);
                let last = last.min(body.extent.ids.last);
                // Records after the last candidate need not be parsed.
                let known =
                    stored.map(|stored| &stored.candidates).filter(|known| known.covers(last));
                let within = known
                    .and_then(|known| known.from(id).take_while(|ids| ids.first <= last).last());
                IdRange { first: id, last: within.map_or(last, |ids| ids.last.min(last)) }
            }
            Order::NewestFirst => {
                // Earlier records in the same bytes may have been replaced by a copy elsewhere.
                let first = part.first.max(after.next());
                let is_there = |former: Wanted| {
                    former.extent.run == body.extent.run && former.extent.ids.contains(id)
                };
                IdRange {
                    first: if first == id || is_there(at(first)) { first } else { id },
                    last: id,
                }
            }
        };
        Self { ids, part, body }
    }

    /// Appends the stretch's matching records to `found`, in log order.
    fn matches(&self, search: &Search, bytes: &Bytes, found: &mut Matches) -> Result<(), String> {
        let before = found.len();
        self.compare(search, self.part.first, bytes, found).or_else(|fault| {
            // The corruption may affect only records outside the stretch, which may have been repaired elsewhere.
            found.truncate(before);
            let contents = Contents::of_part(self.body.session, self.part, bytes);
            let run = contents.holding(self.ids).ok_or(fault)?;
            self.compare(search, run.first, &run.bytes, found)
        })
    }

    /// Parses `bytes`, which begin with record `next`, and appends the stretch's matching records to `found`.
    fn compare(
        &self,
        search: &Search,
        mut next: TransactionId,
        bytes: &Bytes,
        found: &mut Matches,
    ) -> Result<(), String> {
        for record in parse(bytes) {
            let record = record.map_err(|error| error.to_string())?;
            if record.id() != next {
                return Err(format!("found record {} instead of {next}", record.id()));
            }
            if next >= self.ids.first && search.query.may_match(&record, search.with_readers) {
                let (head, body) = record.parts();
                found.push((head, bytes.slice_ref(body)));
            }
            if next == self.ids.last {
                return Ok(());
            }
            next = next.next();
        }
        Err(format!("{next} is missing"))
    }
}
