//! Evaluates a query on tables. The result is the ids that may match, for a prefix of the search.
//!
//! Only a bounded number of postings is read for each term. The position after the last posting read is the term's
//! *horizon*, and every id beyond it counts as a candidate. An intersection is useful up to its furthest horizon, so a
//! common event name does not slow down the search for a rare lock. A union is useful up to its nearest horizon.
//!
//! The code works with *positions*, which ascend in the order of the search: ids are mirrored for a backward search.

use std::ops::Range;

use waltz_io::index::{Candidates, mirror};
use waltz_protocol::query::{Condition, HashedAlternative};
use waltz_protocol::search::{Order, Search};

use super::{Table, TableError, TableStore, Term};

/// The most postings of one term that are read from one table for a page.
const POSTINGS: usize = 1024;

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
        let after = search.after.max(self.name.after);
        let upto = search.upto.min(self.name.upto);
        let mut window = mirror(search.order, after.count()..upto.count());
        let mut all = Matches::none(&window);
        for alternative in Condition::from(&search.query).0 {
            all.unite(self.alternative(alternative, search, &window).await?);
            window.end = all.horizon;
        }
        let spans = all.normalized(&window).spans;
        Ok(Candidates::new(search.order, window, spans))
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
        let key = term.key();
        let grain = term.grain();
        let ids = mirror(order, window.clone());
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
