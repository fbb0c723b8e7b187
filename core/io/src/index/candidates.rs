//! The ids that may match a search, as the tables of the stored index yield them.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{IdRange, Mark, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::search::{Order, Search};

use crate::planted::IoBug;

/// The candidates within a range of ids.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Candidates {
    order: Order,
    /// No other position in this range can match.
    covered: Range<u64>,
    /// Ascending and disjoint.
    spans: Vec<Range<u64>>,
}

/// Converts ids to positions, or positions to ids. Positions ascend in the order of the search.
pub fn mirror(order: Order, range: Range<u64>) -> Range<u64> {
    match order {
        Order::OldestFirst => range,
        Order::NewestFirst => !range.end..!range.start,
    }
}

impl Candidates {
    /// Within the `covered` positions, only those in `spans` can match. The spans are ascending and disjoint.
    pub fn new(order: Order, covered: Range<u64>, spans: Vec<Range<u64>>) -> Self {
        Self { order, covered, spans }
    }

    /// An empty set that covers no ids yet, located at the beginning of the search.
    pub fn none(search: &Search) -> Self {
        let Range { start, .. } = mirror(search.order, search.after.count()..search.upto.count());
        Self { order: search.order, covered: start..start, spans: Vec::new() }
    }

    /// Makes every id between two marks a candidate, for a range that has no table.
    pub fn unindexed(order: Order, (after, upto): (Mark, Mark), planted: Planted) -> Self {
        let covered = mirror(order, after.count()..upto.count());
        let has_ids = after < upto && !planted.has(IoBug::SkipUnindexed);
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

    pub fn covers(&self, id: TransactionId) -> bool {
        self.covered.contains(&self.position(id))
    }

    /// The candidates at or beyond an id, in the order of the search.
    pub fn from(&self, id: TransactionId) -> impl Iterator<Item = IdRange> {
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
