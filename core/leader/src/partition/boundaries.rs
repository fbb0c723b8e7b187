//! Finds out whether a mark is a boundary, that is, not inside an atomic group. A log is trimmed only at boundaries.
//!
//! Marks after the newest group that the server has seen are boundaries. For an older mark, the server reads the record
//! that follows it, one read at a time.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{IdRange, Mark, TransactionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::record::RecordView;
use waltz_protocol::time::Time;

/// The least time between two reads for retention, whose mark may advance with every commit.
const READ_INTERVAL: Duration = Duration::from_millis(100);

/// The group that a mark would split, if any; or why the record after the mark can't be read.
pub(super) type Lookup = Result<Option<IdRange>, String>;

/// An operator's request to trim up to `start`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TrimRequest {
    pub(super) conn: ConnectionId,
    pub(super) call: u64,
    pub(super) start: Mark,
    pub(super) dry_run: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Boundaries {
    /// This mark and all later ones are boundaries.
    ungrouped_from: Mark,
    reading: Option<Mark>,
    /// The result of the last read.
    found: Option<(Mark, Lookup)>,
    next_read_at: Time,
    /// Whether retention waits for `next_read_at`.
    is_paused: bool,
    /// Requests that wait for a read.
    pub(super) requests: VecDeque<TrimRequest>,
}

impl Boundaries {
    /// All records after `floor` will be [noted](Self::note).
    pub(super) fn new(floor: Mark) -> Self {
        Self { ungrouped_from: floor, ..Self::default() }
    }

    #[inline]
    pub(super) fn note(&mut self, id: TransactionId, record: &RecordView<'_>) {
        if record.position().index > 0 {
            self.ungrouped_from = id.mark();
        }
    }

    /// Whether a mark is known to be a boundary without a read.
    pub(super) fn is_known(&self, mark: Mark) -> bool {
        mark >= self.ungrouped_from
    }

    /// Takes the result of the last read, if that was for this mark.
    pub(super) fn take(&mut self, mark: Mark) -> Option<Lookup> {
        self.found.take_if(|(read, _)| *read == mark).map(|(_, lookup)| lookup)
    }

    /// Whether the record after `mark` is to be read now.
    pub(super) fn begin_read(&mut self, mark: Mark) -> bool {
        let is_idle = self.reading.is_none();
        self.reading.get_or_insert(mark);
        is_idle
    }

    /// The read has returned the record's group, or failed.
    pub(super) fn on_read(&mut self, group: Lookup) {
        if let Some(mark) = self.reading.take() {
            self.found =
                Some((mark, group.map(|group| group.filter(|group| mark.includes(group.first)))));
        }
    }

    /// The boundary that the last read has found, unless it is after `due`.
    pub(super) fn found_up_to(&self, due: Mark) -> Option<Mark> {
        let Some((mark, Ok(group))) = &self.found else { return None };
        Some(group.map_or(*mark, |group| Mark::before(group.first))).filter(|found| *found <= due)
    }

    /// Takes the mark that retention wants to trim up to, if it needs a boundary check. Returns the mark whose
    /// following record must be read now, if any.
    pub(super) fn read_for_retention(&mut self, now: Time, wanted: Option<Mark>) -> Option<Mark> {
        let wanted =
            wanted.filter(|wanted| !matches!(&self.found, Some((mark, Ok(_))) if mark == wanted));
        self.is_paused = wanted.is_some() && now < self.next_read_at;
        let mark = wanted.filter(|mark| !self.is_paused && self.begin_read(*mark))?;
        self.next_read_at = now + READ_INTERVAL;
        Some(mark)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.is_paused.then_some(self.next_read_at)
    }
}
