//! Evaluates a query on tables. The result is the ids that may match, for a prefix of the search.
//!
//! Only a bounded number of postings is read for each term. Beyond the last of them, the term's *horizon*, every id
//! counts as a candidate. An intersection is useful up to its furthest horizon, so a rare lock is not held up by a common
//! event name. A union is useful up to its nearest one.
//!
//! The code works with *positions*, which ascend in the order of the search: ids are mirrored for a backward search.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{Table, TableError, TableStore, Term};
use crate::id::{IdRange, Mark, TransactionId};
use crate::planted::{Planted, PlantedBug};
use crate::query::{Condition, HashedAlternative, Order, Search};

/// The most postings of one term that are read from one table for a page.
const POSTINGS: usize = 1024;

/// The candidates within a range of ids.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Candidates {
    order: Order,
    /// No other position in this range can match.
    covered: Range<u64>,
    /// Ascending and disjoint.
    spans: Vec<Range<u64>>,
}

/// Converts ids to positions, or positions to ids.
fn mirror(order: Order, range: Range<u64>) -> Range<u64> {
    match order {
        Order::OldestFirst => range,
        Order::NewestFirst => !range.end..!range.start,
    }
}

impl Candidates {
    /// Covers nothing yet, at the beginning of a search.
    pub fn none(search: &Search) -> Self {
        let Range { start, .. } = mirror(search.order, search.after.count()..search.upto.count());
        Self { order: search.order, covered: start..start, spans: Vec::new() }
    }

    /// Every id between two marks, for a range that has no table.
    pub fn unindexed(order: Order, (after, upto): (Mark, Mark), planted: Planted) -> Self {
        let covered = mirror(order, after.count()..upto.count());
        let has_ids = after < upto && !planted.has(PlantedBug::SkipUnindexed);
        Self { order, spans: Vec::from_iter(has_ids.then(|| covered.clone())), covered }
    }

    /// Adds the candidates of the next range, if that begins within the covered range or directly after it. Returns
    /// false if there is a gap, or there would be more than `most` spans.
    pub fn extend(&mut self, next: Self, most: usize) -> bool {
        let end = self.covered.end;
        if next.covered.start > end {
            return false;
        }
        self.spans.extend(
            next.spans
                .into_iter()
                .filter(|span| span.end > end)
                .map(|span| span.start.max(end)..span.end),
        );
        let surplus = self.spans.get(most).map(|span| span.start);
        self.covered.end = surplus.unwrap_or(end.max(next.covered.end));
        self.spans.truncate(most);
        surplus.is_none()
    }

    /// The mark at which the covered range ends, in the order of the search.
    pub fn reached(&self) -> Mark {
        Mark::before(TransactionId(mirror(self.order, self.covered.end..self.covered.end).end))
    }

    /// The candidates, in the order of the search.
    pub fn ranges(&self) -> impl Iterator<Item = IdRange> {
        self.spans.iter().map(|span| self.ids(span.clone()))
    }

    pub(crate) fn covers(&self, id: TransactionId) -> bool {
        self.covered.contains(&self.position(id))
    }

    /// The candidates at or beyond an id, in the order of the search.
    pub(crate) fn from(&self, id: TransactionId) -> impl Iterator<Item = IdRange> {
        let from = self.position(id);
        let spans = &self.spans[self.spans.partition_point(|span| span.end <= from)..];
        spans.iter().map(move |span| self.ids(span.start.max(from)..span.end))
    }

    fn position(&self, id: TransactionId) -> u64 {
        mirror(self.order, id.0..id.0 + 1).start
    }

    fn ids(&self, span: Range<u64>) -> IdRange {
        let Range { start, end } = mirror(self.order, span);
        IdRange { first: TransactionId(start), last: TransactionId(end - 1) }
    }
}

/// A superset of the positions that match part of a query.
struct Matches {
    spans: Vec<Range<u64>>,
    horizon: u64,
}

impl Matches {
    fn none(window: &Range<u64>) -> Self {
        Self { spans: Vec::new(), horizon: window.end }
    }

    /// Leaves the spans unordered, until [`Self::normalized`].
    fn unite(&mut self, other: Self) {
        self.spans.extend(other.spans);
        self.horizon = self.horizon.min(other.horizon);
    }

    /// Sorts and joins the spans, and cuts them to a window.
    fn normalized(mut self, window: &Range<u64>) -> Self {
        self.spans.retain_mut(|span| {
            *span = span.start.max(window.start)..span.end.min(window.end);
            span.start < span.end
        });
        self.spans.sort_by_key(|span| span.start);
        self.spans.dedup_by(|next, kept| {
            let touches = next.start <= kept.end;
            if touches {
                kept.end = kept.end.max(next.end);
            }
            touches
        });
        self
    }

    fn intersection(&self, other: &Self) -> Self {
        let common = self.spans.iter().flat_map(|own| {
            let later = &other.spans[other.spans.partition_point(|span| span.end <= own.start)..];
            later
                .iter()
                .take_while(|span| span.start < own.end)
                .map(|span| span.start.max(own.start)..span.end.min(own.end))
        });
        Self { spans: common.collect(), horizon: self.horizon.max(other.horizon) }
    }
}

impl<S: TableStore> Table<'_, S> {
    /// The candidates for the part of a search that lies in this table, or for a prefix of it.
    ///
    /// # Errors
    /// When the table is damaged, or the store fails.
    pub async fn candidates(&mut self, search: &Search) -> Result<Candidates, TableError> {
        assert!(
            self.name.overlaps(search.after, search.upto),
            "only tables within a search are read"
        );
        let (after, upto) = (search.after.max(self.name.after), search.upto.min(self.name.upto));
        let mut window = mirror(search.order, after.count()..upto.count());
        let mut all = Matches::none(&window);
        for alternative in Condition::from(&search.query).0 {
            all.unite(self.alternative(alternative, search, &window).await?);
            window.end = all.horizon;
        }
        Ok(Candidates {
            order: search.order,
            spans: all.normalized(&window).spans,
            covered: window,
        })
    }

    async fn alternative(
        &mut self,
        HashedAlternative { events, locks }: HashedAlternative,
        search: &Search,
        window: &Range<u64>,
    ) -> Result<Matches, TableError> {
        let of_lock = |lock| {
            [Term::Changed(lock)]
                .into_iter()
                .chain(search.with_readers.then_some(Term::Read(lock)))
                .collect()
        };
        let mut required: Vec<Vec<_>> = locks.into_iter().map(of_lock).collect();
        required
            .extend((!events.is_empty()).then(|| events.into_iter().map(Term::Event).collect()));
        let mut common: Option<Matches> = None;
        for terms in required {
            let mut any = Matches::none(window);
            for term in terms {
                any.unite(self.term(term, search.order, window).await?);
            }
            let any = any.normalized(window);
            let both = common.map(|common| common.intersection(&any)).unwrap_or(any);
            if both.spans.is_empty() {
                return Ok(Matches::none(window));
            }
            common = Some(both);
        }
        Ok(common.unwrap_or_else(|| Matches { spans: vec![window.clone()], horizon: window.end }))
    }

    async fn term(
        &mut self,
        term: Term,
        order: Order,
        window: &Range<u64>,
    ) -> Result<Matches, TableError> {
        let (key, grain, ids) = (term.key(), term.grain(), mirror(order, window.clone()));
        let postings = self
            .entries(((key, ids.start - ids.start % grain), (key, ids.end - 1)), order, POSTINGS)
            .await?;
        let span = |(_, id): &(u64, u64)| mirror(order, *id..(id | (grain - 1)).saturating_add(1));
        let mut spans: Vec<_> = postings.iter().map(span).collect();
        let horizon = spans.get(POSTINGS - 1).map_or(window.end, |last| last.end.min(window.end));
        spans.push(horizon..window.end);
        Ok(Matches { spans, horizon })
    }
}
