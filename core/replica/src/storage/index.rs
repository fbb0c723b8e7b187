//! The index from a replica's transaction ids to locations in the journal. It has one entry per run (batch of records)
//! in id order, and extra entries for records that were rewritten because the first copy is unreadable.
//!
//! ```text
//!            stored (places known: durable)    awaited (write in flight)
//! first ids  0 ······· 40 ······· 64 ········ │ 70 ········ 75 ·········· last
//! repaired         ▔▔▔▔▔▔▔
//! ```
//!
//! A run extends to the first id of the next run, and the last run to the log's last id. So a truncation inside a run
//! needs no marker: the stored body is unchanged, and the truncated records lie past the run's end.

mod packed;

use std::collections::VecDeque;

use packed::PackedRuns;
use serde::{Deserialize, Serialize};
use waltz_io::Ticket;
use waltz_io::journal::Place;
use waltz_protocol::id::{IdRange, Mark, TransactionId};

use super::checkpoint::IndexPart;
use super::ranges::RangeMap;
use crate::journal::BLOCK_BYTES;

/// The place of an entry's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Body {
    /// The entry has no body.
    Missing,
    /// The write is in flight. Its location is reported with this ticket.
    Awaited(Ticket),
    /// The body is durable at this location.
    At(Place),
}

/// A run as it was written; some of its records may be cut, trimmed or repaired since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct StoredRun {
    pub(super) first: TransactionId,
    pub(super) count: u32,
    pub(super) place: Place,
}

impl StoredRun {
    /// The length of the run's body.
    fn bytes(&self) -> u64 {
        u64::from(self.place.length)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct AwaitedRun {
    ticket: Ticket,
    first: TransactionId,
    count: u32,
}

/// A new copy of a run whose write is in flight, and the ids that are to be read from that copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct AwaitedRepair {
    run: AwaitedRun,
    wanted: IdRange,
}

/// Consecutive records of a log that are stored in the same body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Extent {
    /// The ids that are to be read from `run`.
    pub(super) ids: IdRange,
    /// The whole run as it was written.
    pub(super) run: StoredRun,
}

/// The runs of one log.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct RunIndex {
    stored: PackedRuns,
    awaited: VecDeque<AwaitedRun>,
    repaired: RangeMap<StoredRun>,
    awaited_repairs: VecDeque<AwaitedRepair>,
}

impl RunIndex {
    /// Appends a run to the index.
    pub(super) fn push(&mut self, first: TransactionId, count: u32, body: Body) {
        match body {
            Body::At(place) => {
                assert!(self.awaited.is_empty(), "replay is over before requests come");
                self.stored.push_back(StoredRun { first, count, place });
            }
            Body::Awaited(ticket) => self.awaited.push_back(AwaitedRun { ticket, first, count }),
            Body::Missing => unreachable!("a run without a body was refused before"),
        }
    }

    /// Registers a new copy of a run. Once it is durable, the ids in `wanted` are read from it.
    pub(super) fn repair(&mut self, first: TransactionId, count: u32, body: Body, wanted: IdRange) {
        match body {
            Body::At(place) => self.replace(wanted, StoredRun { first, count, place }),
            Body::Awaited(ticket) => {
                let run = AwaitedRun { ticket, first, count };
                self.awaited_repairs.push_back(AwaitedRepair { run, wanted });
            }
            Body::Missing => unreachable!("a run without a body was refused before"),
        }
    }

    /// Records the location of a body that has become durable. Bodies that were truncated meanwhile are ignored. For a
    /// repair, returns the repaired ids.
    pub(super) fn placed(&mut self, ticket: Ticket, place: Place) -> Option<IdRange> {
        if let Some(run) = self.awaited.pop_front_if(|run| run.ticket == ticket) {
            self.stored.push_back(StoredRun { first: run.first, count: run.count, place });
            return None;
        }
        let repair = self.awaited_repairs.pop_front_if(|repair| repair.run.ticket == ticket)?;
        let AwaitedRun { first, count, .. } = repair.run;
        self.replace(repair.wanted, StoredRun { first, count, place });
        Some(repair.wanted)
    }

    /// Redirects the `wanted` ids to `run`. If they cover exactly one stored run, the new copy replaces that run in the
    /// index.
    fn replace(&mut self, wanted: IdRange, run: StoredRun) {
        let mut runs = self.stored.beginning_from(wanted.first);
        let stored = runs.next();
        let next = runs.next().map(|next| next.first);
        drop(runs);
        let next = next.or(self.awaited.front().map(|next| next.first));
        let is_whole = |stored: &StoredRun| {
            let written = TransactionId(stored.first.0 + u64::from(stored.count));
            let end = next.unwrap_or(written);
            stored.first == wanted.first && run.first == wanted.first && wanted.last.next() == end
        };
        match stored.filter(is_whole) {
            Some(_) => {
                self.stored.replace(run);
                self.repaired.remove(wanted);
            }
            None => self.repaired.insert(wanted, run),
        }
    }

    /// The ids of the repairs whose writes are in flight.
    pub(super) fn awaited_repairs(&self) -> impl Iterator<Item = IdRange> {
        self.awaited_repairs.iter().map(|repair| repair.wanted)
    }

    /// Forgets runs that begin after `keep`.
    pub(super) fn cut(&mut self, keep: Mark) {
        self.stored.truncate(keep.next());
        self.awaited.truncate(self.awaited.partition_point(|run| keep.includes(run.first)));
        self.repaired.cut(keep);
        self.awaited_repairs.retain_mut(|AwaitedRepair { wanted, .. }| {
            wanted.last = wanted.last.min(keep.id().unwrap_or(TransactionId::FIRST));
            keep.includes(wanted.first)
        });
    }

    /// Forgets runs that end at or before `start`, which lies before the log's end.
    pub(super) fn trim(&mut self, start: Mark) {
        let kept = start.next();
        // Keep the last run that starts at or before `kept`, because it contains the first retained record.
        let awaited = self.awaited.partition_point(|run| run.first <= kept);
        self.awaited.drain(..awaited.saturating_sub(1));
        match awaited {
            0 => self.stored.trim(kept),
            _ => self.stored = PackedRuns::default(),
        }
        self.repaired.trim(start);
        self.awaited_repairs.retain_mut(|AwaitedRepair { wanted, .. }| {
            wanted.first = wanted.first.max(kept);
            wanted.first <= wanted.last
        });
    }

    /// The total size of the durable runs, excluding copies that repair only part of a run.
    pub(super) fn stored_bytes(&self) -> u64 {
        self.stored.stored_bytes()
    }

    /// How many bytes durable runs take in the journal, if each is in a batch of its own.
    pub(super) fn journal_bytes(&self) -> u64 {
        self.stored.stored_bytes() + self.stored.count() * u64::from(BLOCK_BYTES)
    }

    /// How far the log, ending at `last`, is durable and so readable.
    pub(super) fn readable(&self, last: Mark) -> Mark {
        self.awaited.front().map_or(last, |run| Mark::before(run.first))
    }

    /// Finds the durable records from `first` up to `to`, in a log that ends at `last`.
    pub(super) fn extents(
        &self,
        first: TransactionId,
        to: Mark,
        last: Mark,
    ) -> impl Iterator<Item = Extent> {
        let readable = self.readable(last);
        let to = to.min(readable);
        let mut runs = self.stored.near(first).peekable();
        let mut run = None;
        let mut from = first;
        std::iter::from_fn(move || {
            let wanted = IdRange { first: from, last: to.id().filter(|last| from <= *last)? };
            while let Some(next) = runs.next_if(|next| next.first <= from) {
                run = Some(next);
            }
            let end = runs.peek().map_or(readable, |next| Mark::before(next.first));
            let extent = self.extent(run?, end, wanted);
            from = extent.ids.last.next();
            Some(extent)
        })
    }

    /// The extent at the beginning of `wanted`: a repaired copy if there is one, or else the original `run`, which
    /// contains the first wanted id and reaches up to `end`.
    fn extent(&self, run: StoredRun, end: Mark, wanted: IdRange) -> Extent {
        let repaired = self.repaired.next_from(wanted.first);
        let (end, run) = match repaired {
            Some((ids, run)) if ids.first == wanted.first => (Mark::at(ids.last), run),
            _ => {
                let repaired = repaired.map_or(end, |(ids, _)| Mark::before(ids.first));
                (end.min(repaired), run)
            }
        };
        let last = end.id().expect("an extent has an id").min(wanted.last);
        Extent { ids: IdRange { first: wanted.first, last }, run }
    }

    /// Builds a checkpoint part from at most `max_runs` runs that start in `from..end`. The part stops at the first
    /// write in flight. Returns `None` if that leaves nothing.
    pub(super) fn part(
        &self,
        from: TransactionId,
        end: TransactionId,
        max_runs: usize,
    ) -> Option<IndexPart> {
        let repairs = self.awaited_repairs().filter(|ids| ids.last >= from).map(|ids| ids.first);
        let awaited = self.awaited.front().map(|run| run.first);
        let settled = repairs.chain(awaited).fold(end, TransactionId::min);
        if settled <= from {
            return None;
        }
        let runs = self.stored.beginning_from(from).take_while(|run| run.first < settled);
        let mut runs: Vec<_> = runs.take(max_runs + 1).collect();
        let mut to = settled;
        if runs.len() > max_runs {
            to = runs.pop().map_or(to, |next| next.first);
        }
        let mut repaired = Vec::new();
        let mut next = from;
        while let Some((ids, run)) = self.repaired.next_from(next).filter(|(ids, _)| ids.first < to)
        {
            let last = ids.last.min(TransactionId(to.0 - 1));
            repaired.push((IdRange { first: ids.first, last }, run));
            next = last.next();
            if repaired.len() == max_runs {
                to = next;
            }
        }
        runs.retain(|run| run.first < to);
        Some(IndexPart { from, to, runs, repaired })
    }

    /// Loads a checkpoint part, which replaces the index entries for its ids.
    pub(super) fn load(&mut self, part: IndexPart) {
        let IndexPart { from, to, runs, repaired } = part;
        let rest: Vec<_> = self.stored.beginning_from(to).collect();
        self.stored.truncate(from);
        self.stored.extend(runs);
        self.stored.extend(rest);
        self.repaired.remove(IdRange { first: from, last: TransactionId(to.0 - 1) });
        for (ids, run) in repaired {
            self.repaired.insert(ids, run);
        }
    }

    /// Whether the runs reach from the log's start to its end.
    pub(super) fn spans(&self, start: Mark, last: Mark) -> bool {
        let stored = |run: StoredRun| (run.first, run.count);
        let awaited = |run: &AwaitedRun| (run.first, run.count);
        let first = self.stored.front().map(stored).or(self.awaited.front().map(awaited));
        let latest = self.awaited.back().map(awaited).or(self.stored.back().map(stored));
        match (first, latest) {
            (Some((first, _)), Some((latest, count))) => {
                first <= start.next()
                    && last.includes(latest)
                    && last.count() - latest.0 <= u64::from(count)
                    && start < last
            }
            _ => last == start,
        }
    }

    /// Every run's first id and count as written, durable or not.
    pub(super) fn runs(&self) -> Vec<(TransactionId, u32)> {
        let stored = self.stored.iter().map(|run| (run.first, run.count));
        stored.chain(self.awaited.iter().map(|run| (run.first, run.count))).collect()
    }

    /// Whether every run reaches up to the next one.
    pub(super) fn is_gapless(&self) -> bool {
        self.runs().is_sorted_by(|&(first, count), &(next, _)| {
            first < next && next.0 - first.0 <= u64::from(count)
        })
    }

    /// Asserts the invariants. Iterates over all runs.
    pub(super) fn assert_sound(&self) {
        assert!(self.is_gapless(), "every run reaches up to the next one: {self:?}");
        self.stored.assert_sound();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(offset: u32) -> Place {
        Place { segment: 1, offset, length: 100 }
    }

    fn mark(last: u64) -> Mark {
        Mark::at(TransactionId(last))
    }

    fn ids(first: u64, last: u64) -> IdRange {
        IdRange { first: TransactionId(first), last: TransactionId(last) }
    }

    /// Runs 0..=3 and 4..=7 are durable, and the write of 8..=9 is in flight.
    fn index() -> RunIndex {
        let mut index = RunIndex::default();
        index.push(TransactionId(0), 4, Body::At(place(0)));
        index.push(TransactionId(4), 4, Body::At(place(100)));
        index.push(TransactionId(8), 2, Body::Awaited(Ticket(3)));
        index
    }

    /// First id, last id and offset of every extent from `first` on.
    fn extents(index: &RunIndex, first: u64, last: Mark) -> Vec<(u64, u64, u32)> {
        let extents = index.extents(TransactionId(first), last, last);
        extents.map(|p| (p.ids.first.0, p.ids.last.0, p.run.place.offset)).collect()
    }

    #[test]
    fn only_durable_runs_are_located() {
        let mut index = index();
        assert_eq!(extents(&index, 0, mark(9)), [(0, 3, 0), (4, 7, 100)]);
        assert_eq!(extents(&index, 8, mark(9)), []);
        index.placed(Ticket(3), place(200));
        assert_eq!(extents(&index, 5, mark(9)), [(5, 7, 100), (8, 9, 200)]);
        assert_eq!(extents(&index, 10, mark(9)), []);
        assert_eq!(extents(&RunIndex::default(), 0, Mark::NONE), []);
    }

    #[test]
    fn a_cut_inside_a_run_shortens_it() {
        let mut index = index();
        index.cut(mark(5));
        assert!(index.spans(Mark::NONE, mark(5)) && index.is_gapless());
        assert_eq!(extents(&index, 4, mark(5)), [(4, 5, 100)]);

        // The run that replaces the truncated tail starts within the old run's ids.
        index.push(TransactionId(6), 3, Body::Awaited(Ticket(5)));
        index.placed(Ticket(3), place(200)); // of the run that was cut
        assert_eq!(extents(&index, 4, mark(8)), [(4, 5, 100)]);
        index.placed(Ticket(5), place(300));
        assert_eq!(extents(&index, 4, mark(8)), [(4, 5, 100), (6, 8, 300)]);
        assert!(index.spans(Mark::NONE, mark(8)) && index.is_gapless());
    }

    #[test]
    fn truncating_inside_a_run_in_flight_keeps_its_prefix() {
        let mut index = index();
        index.cut(mark(8));
        index.placed(Ticket(3), place(200));
        assert_eq!(extents(&index, 8, mark(8)), [(8, 8, 200)]);
    }

    #[test]
    fn a_trim_drops_only_fully_trimmed_runs() {
        let mut trimmed = index();
        trimmed.trim(mark(2));
        assert_eq!(trimmed.runs().len(), 3);
        trimmed.trim(mark(3));
        assert_eq!(trimmed.runs(), [(TransactionId(4), 4), (TransactionId(8), 2)]);
        assert!(trimmed.spans(mark(3), mark(9)));
        trimmed.trim(mark(7));
        assert_eq!(trimmed.runs(), [(TransactionId(8), 2)]);
        trimmed.trim(mark(8));
        assert!(trimmed.spans(mark(8), mark(9)));
    }

    #[test]
    fn repaired_records_are_read_from_their_new_copy() {
        let mut index = index();
        index.repair(TransactionId(2), 4, Body::Awaited(Ticket(4)), ids(2, 5));
        assert_eq!(extents(&index, 0, mark(9)), [(0, 3, 0), (4, 7, 100)]);
        index.placed(Ticket(3), place(200));
        assert_eq!(index.placed(Ticket(4), place(900)), Some(ids(2, 5)));
        let repaired = [(0, 1, 0), (2, 5, 900), (6, 7, 100), (8, 9, 200)];
        assert_eq!(extents(&index, 0, mark(9)), repaired);
        assert_eq!(extents(&index, 4, mark(9))[0], (4, 5, 900));

        // Repairing the middle of the repaired range again leaves both of its ends in the earlier copy.
        index.repair(TransactionId(3), 1, Body::At(place(950)), ids(3, 3));
        let parts = [(0, 1, 0), (2, 2, 900), (3, 3, 950), (4, 5, 900), (6, 7, 100), (8, 9, 200)];
        assert_eq!(extents(&index, 0, mark(9)), parts);
        index.trim(mark(2));
        index.cut(mark(4));
        assert_eq!(extents(&index, 3, mark(4)), [(3, 3, 950), (4, 4, 900)]);
    }

    #[test]
    fn a_repair_in_flight_does_not_restore_truncated_or_trimmed_records() {
        let mut index = index();
        index.placed(Ticket(3), place(200));
        index.repair(TransactionId(2), 6, Body::Awaited(Ticket(4)), ids(2, 7));
        index.repair(TransactionId(8), 2, Body::Awaited(Ticket(5)), ids(8, 9));
        index.trim(mark(2));
        index.cut(mark(5));
        index.push(TransactionId(6), 4, Body::Awaited(Ticket(6)));
        assert_eq!(index.placed(Ticket(4), place(900)), Some(ids(3, 5)));
        assert_eq!(index.placed(Ticket(5), place(910)), None);
        index.placed(Ticket(6), place(920));
        assert_eq!(extents(&index, 3, mark(9)), [(3, 5, 900), (6, 9, 920)]);
    }
}
