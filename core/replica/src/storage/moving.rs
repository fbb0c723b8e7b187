//! Journal compaction: copies live records from old segments to the journal's end, so that the segments can be
//! released.
//!
//! All partitions share one journal, so a record that is never trimmed would pin every later segment. After each
//! completed checkpoint, the span from the oldest needed segment to the newest is compared with the size of the live
//! records. If the span is too long, a round of compaction reads and verifies the records of the oldest segments, and
//! appends them again as [`EntryHead::Repair`] at a bounded rate. The newest copy replaces the old one, whose segment
//! is not released before the next checkpoint completes. Each record is rewritten about once while new writes add up to
//! the size of all live records plus the slack.
//!
//! A checkpoint that a round triggered does not start another round, so an idle node stops writing. Nor does a
//! checkpoint that began during a round, because it refers to old locations. An unreadable record stays in place and is
//! reported as damage until it is repaired.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::journal::{Entry, EntryHead};
use waltz_io::{Context, Ticket};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::record::Run;
use waltz_protocol::time::Time;

use super::reads::Wanted;
use super::salvage::Contents;
use super::{Replica, SpaceConfig, Storage, StorageReply};

/// How many bytes are moved at once, unless a single run is longer.
const READ_BYTES: u64 = 256 << 10;
/// The maximum number of extents that one step inspects.
const LOOKS: usize = 4096;

/// The state of journal compaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct Moves {
    config: SpaceConfig,
    round: Option<Round>,
    in_flight: Option<(Ticket, PartitionId, Vec<Wanted>)>,
    pace: Pace,
    /// While the disk is full, the number of bytes that compaction may still write.
    reserve: Option<u64>,
    /// The total bytes of records that compaction has rewritten.
    bytes: u64,
}

/// A compaction round in progress.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Round {
    /// The round empties the segments below this number.
    below: u32,
    /// The partition and id at which the round continues.
    next: (PartitionId, TransactionId),
    has_moved: bool,
}

/// Paces compaction at the configured rate plus the rate of other writes. So the journal's growth during a round is
/// bounded, however fast the other writes are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
struct Pace {
    /// When the last move began.
    began: Time,
    /// The bytes of the last move, less other writes since. They determine the delay before the next move.
    bytes: u64,
}

/// The result of one step of the search for records to move.
enum Look {
    /// There is something to move.
    Found(PartitionId, Vec<Wanted>),
    /// Nothing was found within this step's limit, and the search continues.
    Nothing,
    /// The round has no more records to move.
    Over,
}

impl Moves {
    /// Sets how much space may be taken.
    pub(super) fn configure(&mut self, config: SpaceConfig) {
        self.config = config;
    }

    /// How many bytes a partition may have.
    pub(super) fn quota_bytes(&self) -> u64 {
        self.config.quota_bytes
    }

    /// The partition whose records are being read for compaction.
    pub(super) fn partition(&self) -> Option<PartitionId> {
        self.in_flight.as_ref().map(|(_, partition, _)| *partition)
    }

    /// How long the journal's segments are.
    pub(super) fn segment_bytes(&self) -> u32 {
        self.config.segment_bytes
    }

    /// How many bytes of records were written again.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Notes that the disk is full, or has space again. A full disk cancels the current round, which might need more
    /// than the reserve.
    pub(super) fn on_space(&mut self, is_full: bool) {
        self.reserve = is_full.then_some(u64::from(self.config.segment_bytes) / 4 * 3);
        self.round = self.round.take().filter(|_| !is_full);
    }

    /// Whether a compaction round is in progress.
    pub(super) fn is_in_flight(&self) -> bool {
        self.round.is_some()
    }

    /// Notes `bytes` of other journal writes, which shorten the delay before the next move.
    pub(super) fn written(&mut self, bytes: u64) {
        self.pace.bytes = self.pace.bytes.saturating_sub(bytes);
    }

    /// When the next read is due.
    pub(super) fn deadline(&self) -> Option<Time> {
        let is_waiting = self.round.is_some() && self.in_flight.is_none();
        let rate = u64::from(self.config.bytes_per_second).max(1);
        let wait = Duration::from_micros(self.pace.bytes.saturating_mul(1_000_000) / rate);
        is_waiting.then_some(self.pace.began + wait)
    }
}

impl SpaceConfig {
    /// The compaction goal on a full disk: the segment below which records are to be moved. It frees as many segments
    /// as possible by moving at most `reserve` bytes, and only if that frees more than the copies and a new segment
    /// take.
    fn goal_within(&self, live: &BTreeMap<u32, u64>, newest: u32, reserve: u64) -> Option<u32> {
        let (&lowest, _) = live.first_key_value()?;
        let mut moved = 0;
        let mut goal = None;
        let ends = live.keys().copied().skip(1).chain([newest]);
        for (bytes, below) in live.range(..newest).map(|(_, bytes)| bytes).zip(ends) {
            moved += bytes;
            let given_up = u64::from(below.min(newest) - lowest) * u64::from(self.segment_bytes);
            if moved > reserve {
                break;
            }
            if given_up > moved + moved / 4 + u64::from(self.segment_bytes) {
                goal = Some(below.min(newest));
            }
        }
        goal
    }

    /// The compaction goal: the segment below which records are to be moved, so that the journal up to segment `newest`
    /// fits its allowed size. `live` has the bytes of live records per segment.
    fn goal(&self, live: &BTreeMap<u32, u64>, newest: u32) -> Option<u32> {
        let total: u64 = live.values().sum();
        let allowed = total.saturating_mul(2).saturating_add(self.slack_bytes);
        let (&lowest, _) = live.first_key_value()?;
        let mut moved = 0;
        for (&segment, bytes) in live.range(..newest) {
            let span = u64::from(newest - segment + 1) * u64::from(self.segment_bytes);
            if span + moved <= allowed {
                return (segment > lowest).then_some(segment);
            }
            moved += bytes;
        }
        (lowest < newest).then_some(newest)
    }
}

impl Storage {
    /// Starts a compaction round if the journal is too large. Called when a checkpoint has become valid, with the
    /// segment in which it starts (`newest`) and its bytes of live records per segment.
    pub(super) fn begin_moving(
        &mut self,
        cx: &mut Context<'_>,
        live: &BTreeMap<u32, u64>,
        newest: u32,
    ) {
        assert!(!self.moves.is_in_flight(), "a round begins after the one before it");
        let config = self.moves.config;
        let goal = match self.moves.reserve {
            Some(reserve) => config.goal_within(live, newest, reserve),
            None => config.goal(live, newest),
        };
        let next = (PartitionId(0), TransactionId::FIRST);
        self.moves.round = goal.map(|below| Round { below, next, has_moved: false });
        self.moves.pace = Pace { began: cx.now, bytes: 0 };
        self.go_on_moving(cx);
    }

    /// Reads what is to be moved next, if it is time.
    pub(super) fn go_on_moving(&mut self, cx: &mut Context<'_>) {
        let is_due = self.moves.deadline().is_some_and(|due| due <= cx.now);
        if !is_due {
            return;
        }
        match self.look_for_old() {
            Look::Found(partition, wanted) => {
                let bytes = wanted.iter().map(Wanted::bytes).sum();
                self.moves.pace = Pace { began: cx.now, bytes };
                let read = cx.read(Wanted::places(&wanted));
                self.moves.in_flight = Some((read, partition, wanted));
            }
            Look::Nothing => {}
            Look::Over => self.end_moving(),
        }
    }

    /// Finds the next records that the round has to move.
    fn look_for_old(&mut self) -> Look {
        let Some(round) = &mut self.moves.round else { return Look::Over };
        let mut looks = LOOKS;
        let (begin, id) = round.next;
        for (&partition, hosted) in self.hosted.range(begin..) {
            let first = if partition == begin { id } else { TransactionId::FIRST };
            let (old, next) = old_extents(&hosted.replica, first, round.below, &mut looks);
            round.next = (partition, next);
            if !old.is_empty() {
                return Look::Found(partition, old);
            }
            if looks == 0 {
                return Look::Nothing;
            }
        }
        Look::Over
    }

    /// Ends the round. If it moved records, triggers a checkpoint so that their old segments can be released.
    fn end_moving(&mut self) {
        if self.moves.round.take().is_some_and(|round| round.has_moved) {
            match self.is_full {
                true => self.checkpoints.give_back(),
                false => self.checkpoints.follow_round(),
            }
        }
    }

    /// Handles a completed journal read if it belongs to compaction. Returns whether it did.
    pub(super) fn on_moved_read(
        &mut self,
        cx: &mut Context<'_>,
        ticket: Ticket,
        result: &Result<Vec<Bytes>, String>,
        replies: &mut Vec<StorageReply>,
    ) -> bool {
        let ours = self.moves.in_flight.take_if(|(in_flight, ..)| *in_flight == ticket);
        let Some((_, partition, wanted)) = ours else { return false };
        if let Ok(bodies) = self.bodies(cx, partition, &wanted, result, replies) {
            for (wanted, body) in wanted.iter().zip(bodies) {
                let contents = Contents::of(wanted.session, wanted.extent.run, body);
                for run in &contents.intact {
                    self.write_again(cx, partition, *wanted, run);
                }
                if contents.fault.is_some() {
                    self.examined(cx, partition, *wanted, &contents, replies);
                }
            }
        }
        self.go_on_moving(cx);
        true
    }

    /// Appends a new copy of the valid records of an extent, if the log still has them at that location.
    fn write_again(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        wanted: Wanted,
        run: &Run,
    ) {
        let replica = &self.hosted[&partition].replica;
        let Some(run) = still_there(replica, wanted, run) else { return };
        let Run { session, first, count, bytes, .. } = run;
        if let Some(reserve) = &mut self.moves.reserve {
            let Some(left) = reserve.checked_sub(bytes.len() as u64) else { return };
            *reserve = left;
        }
        self.moves.bytes += bytes.len() as u64;
        let head = EntryHead::Repair { partition, session, first, count };
        self.record(cx, Entry { head, body: bytes });
        if let Some(round) = &mut self.moves.round {
            round.has_moved = true;
        }
    }
}

/// Returns the next extents from `first` on that are in segments below `below`, as many as one move takes, and the id
/// at which to continue. Inspects at most `looks` extents, and reduces `looks` accordingly.
fn old_extents(
    replica: &Replica,
    first: TransactionId,
    below: u32,
    looks: &mut usize,
) -> (Vec<Wanted>, TransactionId) {
    let mut old = Vec::new();
    let mut bytes = 0;
    let mut next = first.max(replica.summary().start.next());
    *looks = looks.saturating_sub(1);
    for wanted in Wanted::all(replica, next, replica.last()) {
        let is_old = wanted.extent.run.place.segment < below;
        let fits = old.is_empty() || bytes + wanted.bytes() <= READ_BYTES;
        if *looks == 0 || !(old.is_empty() || is_old && fits) {
            break;
        }
        *looks -= 1;
        next = wanted.extent.ids.last.next();
        if is_old {
            bytes += wanted.bytes();
            old.push(wanted);
        }
    }
    (old, next)
}

/// The slice of `run` that the log still has in the extent from which it was read, and from the same session.
fn still_there(replica: &Replica, wanted: Wanted, run: &Run) -> Option<Run> {
    let Wanted { session, extent } = wanted;
    let first = extent.ids.first.max(run.first).max(replica.summary().start.next());
    let to = Mark::at(extent.ids.last).min(run.last()).min(replica.last());
    let run = run.slice(first, to)?;
    let is_there = replica
        .index()
        .extents(run.first, run.last(), replica.last())
        .all(|now| now.run == extent.run);
    let is_its = replica.summary().session_at(run.first) == Some(session)
        && replica.summary().session_at(TransactionId(run.last().count() - 1)) == Some(session);
    (is_there && is_its).then_some(run)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(slack_bytes: u64) -> SpaceConfig {
        SpaceConfig { segment_bytes: 100, slack_bytes, ..SpaceConfig::default() }
    }

    #[test]
    fn on_a_full_disk_compaction_stays_in_the_reserve_and_frees_more_than_it_writes() {
        let live = BTreeMap::from([(1, 10), (2, 10), (5, 10), (9, 80), (10, 50)]);
        let goal = |live, reserve| config(1000).goal_within(live, 10, reserve);
        assert_eq!(goal(&live, 110), Some(10), "everything but what is in the newest one");
        assert_eq!(goal(&live, 100), Some(9), "the last 80 bytes are too many");
        assert_eq!(goal(&live, 20), Some(5));
        assert_eq!(goal(&live, 10), None, "a new segment takes as much as comes back");
        let whole = BTreeMap::from([(1, 90), (2, 90), (3, 90), (4, 10)]);
        assert_eq!(config(0).goal_within(&whole, 4, 1000), None, "there is nothing to gain");
        assert_eq!(config(0).goal_within(&BTreeMap::from([(10, 1)]), 10, 1000), None);
        assert_eq!(config(0).goal_within(&BTreeMap::new(), 10, 1000), None);
    }

    #[test]
    fn compaction_empties_the_fewest_segments_that_meet_the_size_limit() {
        // Ten segments with little in the old ones: 160 bytes of records.
        let live = BTreeMap::from([(1, 10), (2, 10), (5, 10), (9, 80), (10, 50)]);
        assert_eq!(config(1000).goal(&live, 10), None, "1000 bytes are allowed and more");
        assert_eq!(config(600).goal(&live, 10), Some(2), "900 and 10 moved are under 920");
        assert_eq!(config(500).goal(&live, 10), Some(5), "600 and 20");
        assert_eq!(config(100).goal(&live, 10), Some(9), "200 and 30");
        assert_eq!(config(0).goal(&live, 10), Some(9));
        assert_eq!(config(0).goal(&BTreeMap::from([(10, 1)]), 10), None, "nothing is old");
        assert_eq!(config(0).goal(&BTreeMap::new(), 10), None);
    }
}
