//! The in-memory part of the inverted index from locks and event names (terms) to a replica's records.
//!
//! A *posting* is eight bytes: 40 bits of a term's hash, and a record's id within its part. A *part* has the sorted
//! postings of consecutive records. Each run begins a part, and neighbours of similar size are merged, up to a size at
//! which a merge blocks the node for a millisecond.
//!
//! ```text
//!          floor                         covered
//!   ─ unknown ─│── part ──│─ part ─│─ part ─│─ unknown ─
//! ```
//!
//! The index only yields *candidates*, which are then read and matched against the query. Every record outside the
//! indexed range is a candidate. So a spurious posting or an evicted part costs time but never changes a result.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use waltz_io::index::TableEntry;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::query::{Condition, HashedAlternative};
use waltz_protocol::record::RecordView;
use waltz_protocol::search::{Order, Search};

use crate::index::{GRAIN, KEY_BITS, Term, Terms};

/// The maximum number of postings in a merged part.
const PART_POSTINGS: usize = 1 << 18;
/// The width of an id within its part.
const ID_BITS: u32 = u64::BITS - KEY_BITS;
/// The maximum number of ids that a part covers.
const PART_IDS: u64 = 1 << ID_BITS;
/// The approximate limit on the lookups in parts for one page.
const LOOKS: usize = 1 << 14;

/// The postings of the ids from `first` on and before `end`, ascending.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Part {
    first: u64,
    end: u64,
    postings: Vec<u64>,
}

impl Part {
    fn id(&self, posting: u64) -> u64 {
        self.first + posting % PART_IDS
    }

    /// The id of the nearest posting of `key` at or beyond `from`, in the order of the search. `from` must not be
    /// beyond the part.
    fn nearest(&self, key: u64, from: u64, order: Order) -> Option<u64> {
        let wanted = key | (from.clamp(self.first, self.end - 1) - self.first);
        let index = match order {
            Order::OldestFirst => self.count_while(key, |one| one < wanted),
            Order::NewestFirst => self.count_while(key, |one| one <= wanted).checked_sub(1)?,
        };
        let posting = *self.postings.get(index)?;
        ((posting ^ key) >> ID_BITS == 0).then(|| self.id(posting))
    }

    /// Like `partition_point`, for a point near `key`. Keys are evenly distributed, so this interpolates the position
    /// and gallops from there. That touches a few cache lines, where a binary search would touch twenty.
    fn count_while(&self, key: u64, is_before: impl Fn(u64) -> bool) -> usize {
        let postings = &self.postings[..];
        let guess = (((key >> 32) * postings.len() as u64) >> 32) as usize;
        let mut low = guess;
        let mut high = guess;
        let mut step = 8;
        while low > 0 && !is_before(postings[low - 1]) {
            high = low;
            low = low.saturating_sub(step);
            step *= 4;
        }
        while postings.get(high).is_some_and(|one| is_before(*one)) {
            low = high;
            high = postings.len().min(high + step);
            step *= 4;
        }
        low + postings[low..high].partition_point(|one| is_before(*one))
    }

    /// Whether `next` should be merged into this part.
    fn takes(&self, next: &Self) -> bool {
        let own = self.postings.len();
        let other = next.postings.len();
        own < 2 * other && own + other <= PART_POSTINGS && next.end - self.first <= PART_IDS
    }

    fn merge(&mut self, next: &Self) {
        let shift = next.first - self.first;
        let mut own = self.postings.len();
        self.postings.reserve_exact(next.postings.len());
        self.postings.resize(own + next.postings.len(), 0);
        // Merge backwards into the new space. The comparison is unpredictable, so the loop is branchless.
        let postings = &mut self.postings[..];
        let mut other = next.postings.len();
        while own > 0 && other > 0 {
            let ours = postings[own - 1];
            let theirs = next.postings[other - 1] + shift;
            postings[own + other - 1] = ours.max(theirs);
            own -= usize::from(ours > theirs);
            other -= usize::from(ours <= theirs);
        }
        for (room, posting) in postings.iter_mut().zip(&next.postings[..other]) {
            *room = posting + shift;
        }
        self.end = next.end;
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.postings.capacity() * size_of::<u64>()
    }
}

/// The postings of one replica.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct Postings {
    floor: Mark,
    covered: Mark,
    parts: VecDeque<Part>,
    terms: Terms,
}

impl Postings {
    /// The records up to this mark are not indexed in memory.
    pub(super) fn floor(&self) -> Mark {
        self.floor
    }

    /// The records after this mark are not indexed yet.
    pub(super) fn covered(&self) -> Mark {
        self.covered
    }

    /// The memory of all postings, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.parts.iter().map(Part::bytes).sum()
    }

    /// Indexes the next records, which are all from one run, as far as they fit into one part.
    pub(super) fn add<'a>(&mut self, records: impl Iterator<Item = RecordView<'a>>) {
        let first = self.covered.count();
        let mut postings = Vec::new();
        for record in records.take(PART_IDS as usize) {
            let id = record.id();
            assert_eq!(id, self.covered.next(), "the index has no gap");
            self.covered = id.mark();
            self.terms.of(&record, |key| postings.push(key << ID_BITS | (id.0 - first)));
        }
        if postings.is_empty() {
            return;
        }
        postings.sort_unstable();
        postings.shrink_to_fit();
        let mut part = Part { first, end: self.covered.count(), postings };
        while let Some(mut former) = self.parts.pop_back_if(|former| former.takes(&part)) {
            former.merge(&part);
            part = former;
        }
        self.parts.push_back(part);
    }

    /// Drops the postings after `keep`, because the log was truncated there.
    pub(super) fn cut(&mut self, keep: Mark) {
        self.floor = self.floor.min(keep);
        self.covered = self.covered.min(keep);
        self.terms = Terms::default();
        self.parts.retain(|part| part.first < keep.count());
        if let Some(part) = self.parts.back_mut().filter(|part| part.end > keep.count()) {
            let end = keep.count() - part.first;
            part.postings.retain(|posting| posting % PART_IDS < end);
            part.end = keep.count();
        }
    }

    /// Drops the parts that only cover records up to `start`, which will not be searched again.
    pub(super) fn trim(&mut self, start: Mark) {
        let is_gone = |part: &mut Part| part.end.next_multiple_of(GRAIN) <= start.count();
        while self.parts.pop_front_if(is_gone).is_some() {}
        if self.covered < start {
            *self = Self { floor: start, covered: start, ..Self::default() };
        }
    }

    /// The postings for a table of the records after `after`. Some event postings precede that mark, because they cover
    /// a whole grain.
    pub(super) fn entries(&self, after: Mark) -> Vec<TableEntry> {
        let first = after.count() - after.count() % GRAIN;
        let mut entries = Vec::with_capacity(self.bytes() / size_of::<u64>());
        for part in &self.parts {
            entries.extend(
                part.postings
                    .iter()
                    .map(|one| (one >> ID_BITS, part.id(*one)))
                    .filter(|(_, id)| *id >= first),
            );
        }
        entries
    }

    /// Frees the postings up to a mark, which are in tables now.
    pub(super) fn release(&mut self, stored: Mark) {
        self.trim(stored);
        self.floor = self.floor.max(stored);
        let kept = stored.count() - stored.count() % GRAIN;
        for Part { first, postings, .. } in
            self.parts.iter_mut().take_while(|part| part.first < kept)
        {
            postings.retain(|posting| *first + posting % PART_IDS >= kept);
            postings.shrink_to_fit();
        }
    }

    /// Evicts the oldest part. Returns false if there is none.
    pub(super) fn shed(&mut self) -> bool {
        let Some(part) = self.parts.pop_front() else { return false };
        // The part's last event postings covered their whole grain, so the rest of that grain is no longer indexed.
        self.floor = Mark::before(TransactionId(part.end.next_multiple_of(GRAIN)));
        true
    }

    /// The bug [`TrustShedIndex`](crate::planted::ReplicaBug::TrustShedIndex).
    pub(super) fn forget_floor(&mut self) {
        self.floor = Mark::NONE;
    }

    /// Asserts the invariants. Iterates over all postings.
    pub(super) fn assert_sound(&self) {
        let ends = self.parts.iter().flat_map(|part| [part.first, part.end]);
        assert!(ends.chain([self.covered.count()]).is_sorted(), "parts follow each other");
        for part in &self.parts {
            assert!(part.postings.is_sorted(), "postings ascend");
            assert!(part.postings.iter().all(|one| part.id(*one) < part.end), "and are the part's");
        }
    }
}

/// The candidates for one page of a search.
pub(super) struct Candidates<'a> {
    seeker: Seeker<'a>,
    /// Each alternative that may match again, and its next candidate once that is known.
    alternatives: Vec<(HashedAlternative, Option<u64>)>,
    /// How many more candidates the page wants from the index.
    wanted: u64,
}

impl<'a> Candidates<'a> {
    pub(super) fn new(postings: &'a Postings, search: &'a Search) -> Self {
        let Condition(alternatives) = Condition::from(&search.query);
        let alternatives = alternatives.into_iter().map(|one| (one, None)).collect();
        let has_events = search.query.alternatives().iter().any(|one| !one.events.is_empty());
        let wanted = search.limit.saturating_add(if has_events { GRAIN } else { 0 });
        Self { seeker: Seeker { postings, search, looks: 0 }, alternatives, wanted }
    }

    /// Whether the page is likely to have all its matches, or has taken its share of the node's time.
    pub(super) fn are_enough(&self) -> bool {
        self.wanted == 0 || self.seeker.looks >= LOOKS
    }

    /// The number of lookups in parts of the index so far.
    pub(super) fn lookups(&self) -> u64 {
        self.seeker.looks as u64
    }

    /// The nearest candidate at or beyond `from`, in the order of the search. It may be outside the searched range.
    pub(super) fn next(&mut self, from: TransactionId) -> Option<TransactionId> {
        let seeker = &mut self.seeker;
        let Postings { floor, covered, .. } = *seeker.postings;
        if floor.includes(from) || !covered.includes(from) {
            return Some(from);
        }
        let order = seeker.search.order;
        self.wanted = self.wanted.saturating_sub(1);
        self.alternatives.retain_mut(|(alternative, next)| {
            if next.is_none_or(|next| nearer(order, next, from.0) != from.0) {
                *next = seeker.alternative(alternative, from.0);
            }
            next.is_some()
        });
        let unknown = match order {
            Order::OldestFirst => Some(covered.next()),
            Order::NewestFirst => floor.id(),
        };
        let known = self.alternatives.iter().filter_map(|(_, next)| *next);
        let all = known.chain(unknown.map(|id| id.0));
        all.reduce(|one, other| nearer(order, one, other)).map(TransactionId)
    }
}

/// Of two ids, the one that a search in this order reaches first.
fn nearer(order: Order, one: u64, other: u64) -> u64 {
    match order {
        Order::OldestFirst => one.min(other),
        Order::NewestFirst => one.max(other),
    }
}

/// Looks terms up for a search.
struct Seeker<'a> {
    postings: &'a Postings,
    search: &'a Search,
    looks: usize,
}

impl Seeker<'_> {
    /// The nearest id that may have all locks and one of the events, found by a leapfrog join: each term advances to
    /// its next id until all agree. If the lookup budget runs out, the id reached so far is returned as a candidate.
    fn alternative(&mut self, alternative: &HashedAlternative, mut from: u64) -> Option<u64> {
        let HashedAlternative { events, locks } = alternative;
        let wanted = locks.len() + usize::from(!events.is_empty());
        let mut agreed = 0;
        let mut turn = 0;
        while agreed < wanted && self.looks < LOOKS {
            let next = match locks.get(turn) {
                Some(lock) => {
                    let read = self.search.with_readers.then_some(Term::Read(*lock));
                    self.any([Term::Changed(*lock)].into_iter().chain(read), from)?
                }
                None => self.any(events.iter().copied().map(Term::Event), from)?,
            };
            agreed = if next == from { agreed + 1 } else { 1 };
            from = next;
            turn = (turn + 1) % wanted;
        }
        Some(from)
    }

    fn any(&mut self, terms: impl Iterator<Item = Term>, from: u64) -> Option<u64> {
        let order = self.search.order;
        let nexts = terms.filter_map(|term| self.term(term, from));
        nexts.reduce(|one, other| nearer(order, one, other))
    }

    /// The nearest id that may have a term, in the parts that the search reaches.
    fn term(&mut self, term: Term, from: u64) -> Option<u64> {
        let parts = &self.postings.parts;
        let key = term.key() << ID_BITS;
        let grain = term.grain();
        let Search { after, upto, order, .. } = *self.search;
        let mut look = |part: &Part, from| {
            self.looks += 1;
            part.nearest(key, from, order)
        };
        match order {
            Order::OldestFirst => {
                let begin = from - from % grain;
                let later = parts.range(parts.partition_point(|part| part.end <= begin)..);
                let mut reached = later.take_while(|part| part.first < upto.count());
                reached.find_map(|part| look(part, begin)).map(|id| id.max(from))
            }
            Order::NewestFirst => {
                let earlier = parts.range(..parts.partition_point(|part| part.first <= from));
                let mut reached = earlier.rev().take_while(|part| part.end + grain > after.count());
                reached.find_map(|part| look(part, from)).map(|id| from.min(id | (grain - 1)))
            }
        }
    }
}
