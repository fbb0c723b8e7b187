//! An in-memory cache of a partition's newest committed records, stored as the runs (batches) they were committed in.
//!
//! Runs are contiguous and share their buffers with other holders. The newest run is always kept, so that a client that
//! was caught up before that run can be served without a storage read. Older runs are kept up to a size limit.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::record::Run;

/// A cache of the newest committed runs, bounded in bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tail {
    runs: VecDeque<Run>,
    bytes: usize,
    max_bytes: usize,
}

impl Tail {
    /// An empty tail.
    pub fn new(max_bytes: usize) -> Self {
        Self { runs: VecDeque::new(), bytes: 0, max_bytes }
    }

    /// The first cached record.
    pub fn first(&self) -> Option<TransactionId> {
        self.runs.front().map(|run| run.first)
    }

    /// The memory used, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the next run; drops the oldest ones that are over the bound.
    ///
    /// # Panics
    /// When the run does not follow the last one.
    pub fn push(&mut self, run: Run) {
        if let Some(last) = self.runs.back() {
            assert_eq!(last.last().next(), run.first, "committed runs follow each other");
        }
        self.bytes += cost(&run);
        self.runs.push_back(run);
        while self.bytes > self.max_bytes && self.runs.len() > 1 {
            self.bytes -= self.runs.pop_front().map_or(0, |run| cost(&run));
        }
    }

    /// Records from `from` on, up to `to` and to the end of the run that `from` is in, as many as
    /// fit in `max_bytes` but at least one. `None`: `from` is not in the tail, or beyond `to`.
    pub fn read(&self, from: TransactionId, to: Mark, max_bytes: usize) -> Option<Run> {
        let index = self.runs.partition_point(|run| run.last().next() <= from);
        let run = self.runs.get(index).filter(|run| run.first <= from)?;
        run.part(from, to, max_bytes)
    }

    /// Asserts the invariants that hold after every step. Scans all runs.
    pub(super) fn assert_sound(&self) {
        assert_eq!(self.bytes, self.runs.iter().map(cost).sum::<usize>(), "bytes of all runs");
    }

    /// Forgets everything.
    pub fn clear(&mut self) {
        self.runs.clear();
        self.bytes = 0;
    }
}

/// The memory used by a cached run. It includes the `Run` itself, which dominates for small runs.
fn cost(run: &Run) -> usize {
    run.bytes.len() + size_of::<Run>()
}

#[cfg(test)]
mod tests {
    use waltz_protocol::record::HEADER_BYTES;

    use super::*;
    use crate::partition::testing::run_of;

    fn ids(run: Option<Run>) -> Option<Vec<u64>> {
        run.map(|run| run.records().map(|record| record.id().0).collect())
    }

    /// A record of an even id with 100 bytes of data.
    const EVEN: usize = HEADER_BYTES + 100;
    /// An even record plus an odd record, which also has a lock.
    const PAIR: usize = 2 * EVEN + 8;

    /// Runs 5..8, 8..9 and 9..13, of records with 100 bytes of data.
    fn filled(max_bytes: usize) -> Tail {
        let mut tail = Tail::new(max_bytes);
        for range in [5..8, 8..9, 9..13] {
            tail.push(run_of(range, |_| 100));
        }
        tail
    }

    #[test]
    fn a_read_stays_within_one_run_and_shares_its_buffer() {
        let tail = filled(usize::MAX);
        let all = Mark::before(TransactionId(13));
        let cases = [
            (4, all, usize::MAX, None),
            (5, all, usize::MAX, Some(vec![5, 6, 7])),
            (6, all, usize::MAX, Some(vec![6, 7])),
            (8, all, usize::MAX, Some(vec![8])),
            (10, Mark::before(TransactionId(12)), usize::MAX, Some(vec![10, 11])),
            (10, all, PAIR, Some(vec![10, 11])),
            (10, all, PAIR - 1, Some(vec![10])),
            (10, all, 1, Some(vec![10])),
            (13, all, usize::MAX, None),
            (9, Mark::before(TransactionId(9)), usize::MAX, None),
        ];
        for (from, to, max_bytes, expected) in cases {
            let read = tail.read(TransactionId(from), to, max_bytes);
            assert_eq!(ids(read), expected, "from {from} to {to}, {max_bytes} bytes");
        }
        let whole = tail.read(TransactionId(5), all, usize::MAX).expect("in the tail");
        assert_eq!(whole.bytes.as_ptr(), tail.runs[0].bytes.as_ptr(), "not copied");
    }

    #[test]
    fn old_runs_are_evicted_at_the_size_limit_but_the_newest_run_is_kept() {
        assert_eq!(filled(usize::MAX).first(), Some(TransactionId(5)));
        assert_eq!(filled(EVEN + 2 * PAIR + 2 * size_of::<Run>()).first(), Some(TransactionId(8)));
        assert_eq!(
            filled(EVEN + 2 * PAIR + 2 * size_of::<Run>() - 1).first(),
            Some(TransactionId(9))
        );
        assert_eq!(filled(0).first(), Some(TransactionId(9)));
        let mut cleared = filled(0);
        cleared.clear();
        assert_eq!(cleared, Tail::new(0));
    }

    #[test]
    #[should_panic(expected = "follow each other")]
    fn pushing_a_run_after_a_gap_panics() {
        filled(0).push(run_of(14..15, |_| 0));
    }

    #[test]
    fn records_without_their_data_are_still_valid() {
        let run = run_of(3..7, |id| id.0 as usize % 3 * 10);
        let headers = run.without_data();
        let verified =
            Run::verify(headers.session, headers.first, headers.count, headers.bytes.clone());
        assert_eq!(verified.as_ref(), Ok(&headers));
        for (whole, header) in run.records().zip(headers.records()) {
            assert_eq!((whole.id(), whole.req_id()), (header.id(), header.req_id()));
            assert!(whole.locks().eq(header.locks()));
            assert!(header.data().is_empty());
        }
        assert_eq!(headers.without_data().bytes.as_ptr(), headers.bytes.as_ptr(), "not copied");
    }
}
