//! Decides which records a recovery by force copies from the archive, before any replica is changed.
//!
//! 1. Find the archive's end. Its retention hold is only a lower bound, because the survivors' metadata may be as old
//!    as their replicas. So single records are read at doubling distances, and then by bisection.
//! 2. If the survivors' last record is not known to be committed, compare it with the archive's. Two logs with the same
//!    ReqId at the same id agree on all earlier records.
//! 3. Read every record that is to be copied, so that a damaged or missing object stops the recovery in time.

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{IdRange, Mark, NodeId, ReqId, TransactionId};
use waltz_protocol::record::Run;

/// A read of the archive that a session waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedRecords {
    pub first: TransactionId,
    pub to: Mark,
    /// Zero asks for a single record. Otherwise the answer must not end inside an atomic group before `to`.
    pub max_bytes: u32,
}

impl WantedRecords {
    /// Returns the answer if it begins with the first wanted record, and describes the gap otherwise.
    pub(super) fn require(self, answer: Option<Run>) -> Result<Run, String> {
        let last = answer.as_ref().map_or(self.to, |run| Mark::before(run.first));
        let gap = || format!("it lacks transactions {} to {last}", self.first);
        answer.filter(|run| run.first == self.first).ok_or_else(gap)
    }
}

/// The greatest log among the survivors.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct SurvivingLog {
    pub(super) source: NodeId,
    pub(super) start: Mark,
    /// The records up to here are known to be committed in the archived log.
    pub(super) committed: Mark,
    pub(super) last: Mark,
    /// The committed records that no survivor can read, ascending.
    pub(super) unreadable: Vec<IdRange>,
}

/// How the survivors' log and the archive are combined.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct ArchivePlan {
    pub(super) surviving: SurvivingLog,
    /// The survivors' records up to here stay.
    pub(super) keep: Mark,
    /// The end of the recovered log.
    pub(super) end: Mark,
    step: Step,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Step {
    FindEnd(Bounds),
    /// Reads the archive's record with the survivors' last id.
    ReadArchived,
    /// Reads the survivors' last record, to compare it with the archive's.
    ReadSurviving(ReqId),
    /// The needed records up to this mark are intact in the archive.
    Verify(Mark),
}

impl ArchivePlan {
    /// `hold` is the mark of the archive's retention hold.
    pub(super) fn new(surviving: SurvivingLog, hold: Mark) -> Self {
        let last = surviving.last;
        let step = Step::FindEnd(Bounds::after(last.max(hold)));
        Self { surviving, keep: last, end: last, step }
    }

    /// Whether the survivors hold no record. The log then starts at the archive's end, and nothing is copied.
    pub(super) fn starts_at_end(&self) -> bool {
        self.surviving.start == self.surviving.last
    }

    /// The first range from `id` on that has to come from the archive.
    pub(super) fn needed_from(&self, id: TransactionId) -> Option<IdRange> {
        let copies = self.end > self.keep && !self.starts_at_end();
        let tail = self.end.id().filter(|_| copies);
        let tail = tail.map(|last| IdRange { first: self.keep.next(), last });
        let mut ranges = self.surviving.unreadable.iter().copied().chain(tail);
        let range = ranges.find(|range| range.last >= id)?;
        Some(IdRange { first: range.first.max(id), ..range })
    }

    pub(super) fn is_complete(&self) -> bool {
        matches!(self.step, Step::Verify(verified) if self.needed_from(verified.next()).is_none())
    }

    /// The next read of the archive.
    pub(super) fn wanted(&self, max_bytes: u32) -> Option<WantedRecords> {
        let (first, to, max_bytes) = match &self.step {
            // Any later record answers this read, so a gap is not mistaken for the end.
            Step::FindEnd(bounds) => (bounds.next()?, Mark::before(TransactionId(u64::MAX)), 0),
            Step::ReadArchived => (self.surviving.last.id()?, self.surviving.last, 0),
            Step::ReadSurviving(_) => return None,
            Step::Verify(verified) => {
                let range = self.needed_from(verified.next())?;
                (range.first, range.last.mark(), max_bytes)
            }
        };
        Some(WantedRecords { first, to, max_bytes })
    }

    /// Handles the answer to [`Self::wanted`]. Fails if the archive lacks a needed record.
    pub(super) fn on_archived(
        &mut self,
        wanted: WantedRecords,
        answer: Option<Run>,
    ) -> Result<(), String> {
        match &mut self.step {
            Step::FindEnd(bounds) => {
                bounds.note(wanted.first, answer.is_some());
                if bounds.next().is_none() {
                    let SurvivingLog { committed, last, .. } = self.surviving;
                    self.end = bounds.found;
                    self.step = match committed < last && last < self.end {
                        true => Step::ReadArchived,
                        false => Step::Verify(Mark::NONE),
                    };
                }
            }
            Step::ReadArchived => self.step = Step::ReadSurviving(req_id(&wanted.require(answer)?)),
            Step::ReadSurviving(_) => unreachable!("this step does not read the archive"),
            Step::Verify(verified) => *verified = wanted.require(answer)?.last(),
        }
        Ok(())
    }

    /// The record that has to be read from the surviving log's replica now.
    pub(super) fn wanted_of_survivor(&self) -> Option<TransactionId> {
        self.surviving.last.id().filter(|_| matches!(self.step, Step::ReadSurviving(_)))
    }

    /// Handles that record, or `None` if it can't be read. Unless it is the archive's, the archive supplies all
    /// records that are not known to be committed.
    pub(super) fn on_surviving(&mut self, answer: Option<&Run>) {
        let Step::ReadSurviving(archived) = self.step else { return };
        if answer.map(req_id) != Some(archived) {
            self.keep = self.surviving.committed;
        }
        self.step = Step::Verify(Mark::NONE);
    }

    /// Gives up the archived records that are not verified yet. Returns false if the rest adds nothing to the log.
    pub(super) fn end_at_verified(&mut self) -> bool {
        match self.step {
            Step::Verify(verified) if verified > self.surviving.last => {
                self.end = verified;
                true
            }
            _ => false,
        }
    }
}

fn req_id(run: &Run) -> ReqId {
    run.records().next().expect("a run has a record").req_id()
}

/// The state of the search for the archive's end.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Bounds {
    /// The archive or a survivor has the log up to this mark.
    found: Mark,
    /// The lowest id from which on the archive is known to have nothing.
    missing: Option<TransactionId>,
    /// How many ids the next read skips, until one is missing.
    stride: u64,
}

impl Bounds {
    fn after(found: Mark) -> Self {
        Self { found, missing: None, stride: 0 }
    }

    /// The id to read next. `None` means that `found` is the end.
    fn next(&self) -> Option<TransactionId> {
        let first = self.found.count();
        match self.missing {
            None => Some(TransactionId(first.saturating_add(self.stride).min(u64::MAX - 1))),
            Some(TransactionId(missing)) => {
                (first < missing).then(|| TransactionId(first.midpoint(missing)))
            }
        }
    }

    fn note(&mut self, id: TransactionId, is_archived: bool) {
        match is_archived {
            true => (self.found, self.stride) = (id.mark(), self.stride.saturating_mul(2).max(1)),
            false => self.missing = Some(id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::testing::run_of;

    #[test]
    fn the_end_is_found_with_few_reads() {
        for (survived, archived) in
            [(0, 0), (0, 1), (10, 4), (10, 10), (10, 11), (10, 30), (7, 1 << 40)]
        {
            let mut bounds = Bounds::after(Mark::before(TransactionId(survived)));
            let mut reads = 0;
            while let Some(id) = bounds.next() {
                bounds.note(id, id.0 < archived);
                reads += 1;
            }
            assert_eq!(bounds.found.count(), survived.max(archived));
            assert!(reads <= 84, "{reads} reads for {archived} transactions");
        }
    }

    #[test]
    fn an_uncommitted_tail_stays_only_if_its_last_record_is_the_archived_one() {
        let mark = |id| TransactionId(id).mark();
        let surviving = SurvivingLog {
            source: NodeId(1),
            start: Mark::NONE,
            committed: mark(9),
            last: mark(19),
            unreadable: Vec::new(),
        };
        let record = |id| run_of(id..id + 1, |_| 1);
        for (own, keep) in [(Some(record(19)), 19), (Some(record(7)), 9), (None, 9)] {
            let mut plan = ArchivePlan::new(surviving.clone(), mark(20));
            for answer in [None, Some(record(19))] {
                plan.on_archived(plan.wanted(1).unwrap(), answer).unwrap();
            }
            plan.on_surviving(own.as_ref());
            let wanted = plan.wanted(1).unwrap();
            assert_eq!((plan.keep, wanted.first.0, wanted.to), (mark(keep), keep + 1, mark(20)));
        }
    }
}
