//! Writes checkpoints, verifies them by reading them back, and releases the journal segments that they make obsolete.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::journal::{Entry, EntryHead, Place};
use waltz_io::{Context, Effect, Ticket};
use waltz_protocol::codec::crc::crc32c;
use waltz_protocol::coordinator::SnapshotSource;
use waltz_protocol::id::{CheckpointNumber, Mark, PartitionId, TransactionId};
use waltz_protocol::report::Level;

use super::parts::Part;
use super::{BATCH_BYTES, Complete, HEAD_BYTES, Taken};
use crate::planted::ReplicaBug;
use crate::storage::reads::Wanted;
use crate::storage::{CheckpointConfig, Owner, Replica, Storage};

/// A checkpoint part that was submitted to the journal. It has a `place` once it is durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct WrittenPart {
    ticket: Ticket,
    bytes: u32,
    checksum: u32,
    place: Option<Place>,
}

impl WrittenPart {
    /// The approximate number of bytes that writing or reading the part takes.
    fn cost(&self) -> u64 {
        HEAD_BYTES + u64::from(self.bytes)
    }
}

/// The bytes of live records per segment, among the records that a checkpoint has indexed. Records written since the
/// checkpoint started are in later segments, and compaction or trimming only removes live records from a segment. So
/// the lowest segment here is a lower bound for the segments that are still needed.
type Live = BTreeMap<u32, u64>;

/// How far a replica's run index has been written to the checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Cursor {
    partition: PartitionId,
    next: TransactionId,
    end: TransactionId,
}

/// A checkpoint that is being written.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Writing {
    number: CheckpointNumber,
    parts: Vec<WrittenPart>,
    /// The number of parts that are durable. `awaited_bytes` is the cost of the other parts.
    placed: usize,
    awaited_bytes: u64,
    /// Whether this checkpoint may start a compaction round. It may if no round triggered it or was running when it
    /// started, so the record locations in it are current.
    may_begin_moving: bool,
    is_coordinator_told: bool,
    replicas: BTreeSet<PartitionId>,
    cursor: Option<Cursor>,
    live: Live,
}

/// A fully written checkpoint that is being verified by reading its parts back.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Reading {
    number: CheckpointNumber,
    parts: Vec<WrittenPart>,
    may_begin_moving: bool,
    live: Live,
    /// The ticket of the `CheckpointEnd` entry. Reading starts once that entry is durable.
    end: Ticket,
    next: usize,
    /// The read in flight, and the number of parts that it covers, starting at `next`.
    in_flight: Option<(Ticket, usize)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
enum Stage {
    #[default]
    Idle,
    Writing(Writing),
    Reading(Reading),
}

/// The node's valid checkpoints, the checkpoint in progress, and the counters that decide when the next is due.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(in crate::storage) struct Checkpoints {
    config: CheckpointConfig,
    /// The bytes submitted to the journal since the last checkpoint started.
    bytes: u64,
    /// The size of the newest valid checkpoint.
    last_bytes: u64,
    /// The number of the last checkpoint that started.
    last: Option<CheckpointNumber>,
    stage: Stage,
    /// The number of checkpoints that are due regardless of how much was written.
    hastened: u32,
    /// Whether a compaction round triggered the next checkpoint, which then must not start another round.
    follows_round: bool,
    /// The journal bytes of records that were discarded since discarded records last triggered checkpoints.
    given_up: u64,
    /// The bytes of records trimmed since the start of the last checkpoint that could start a compaction round.
    trimmed: u64,
    /// The two newest valid checkpoints, oldest first.
    complete: VecDeque<Complete>,
    durable: Ticket,
    /// A pending release: once the ticket is durable, the segments below this number are released.
    release: Option<(Ticket, u32)>,
    /// The segments below this number have been released.
    released: u32,
}

impl Checkpoints {
    /// Asserts the invariants. Iterates over all parts.
    pub(in crate::storage) fn assert_sound(&self) {
        let Stage::Writing(writing) = &self.stage else { return };
        let awaited = writing.parts.iter().filter(|part| part.place.is_none());
        let count = awaited.clone().count();
        let bytes = awaited.map(WrittenPart::cost);
        assert_eq!(writing.placed + count, writing.parts.len(), "parts that have places");
        assert_eq!(writing.awaited_bytes, bytes.sum::<u64>(), "what the others cost");
    }

    /// Whether a checkpoint is being written.
    pub(in crate::storage) fn is_writing(&self) -> bool {
        matches!(self.stage, Stage::Writing(_))
    }

    /// The total number of checkpoints that were ever started.
    pub(in crate::storage) fn begun(&self) -> u64 {
        self.last.map_or(0, |last| last.0 + 1)
    }

    /// Sets the checkpoint settings.
    pub(in crate::storage) fn configure(&mut self, config: CheckpointConfig) {
        self.config = config;
    }

    /// Notes that the journal has grown by `bytes`.
    pub(super) fn count(&mut self, bytes: u64) {
        self.bytes += bytes;
    }

    /// Counts an entry that was submitted to the journal.
    pub(in crate::storage) fn appended(&mut self, body_bytes: usize) {
        self.count(HEAD_BYTES + body_bytes as u64);
    }

    /// Notes that all entries up to `up_to` are durable, and counts the overhead of one batch.
    pub(in crate::storage) fn on_durable(&mut self, up_to: Ticket) {
        self.durable = up_to;
        self.count(BATCH_BYTES);
    }

    /// Records the location of a part that has become durable.
    pub(in crate::storage) fn placed(&mut self, ticket: Ticket, place: Place) {
        let Stage::Writing(writing) = &mut self.stage else {
            unreachable!("parts are awaited before a checkpoint ends");
        };
        let part = &mut writing.parts[writing.placed];
        assert_eq!(part.ticket, ticket, "parts get their places in order");
        part.place = Some(place);
        writing.awaited_bytes -= part.cost();
        writing.placed += 1;
    }

    /// Notes a checkpoint number that recovery found, so that new checkpoints get higher numbers.
    pub(super) fn found(&mut self, number: CheckpointNumber) {
        self.last = self.last.max(Some(number));
    }

    /// Registers a valid checkpoint. The journal has grown by `bytes` since it started.
    pub(super) fn completed(&mut self, complete: Complete, bytes: u64) {
        self.bytes = bytes;
        self.last_bytes = complete.bytes;
        self.complete.push_back(complete);
        if self.complete.len() > 2 {
            self.complete.pop_front();
        }
    }

    /// The segment in which the older of the retained checkpoints starts.
    pub(super) fn replay_from(&self) -> Option<u32> {
        self.complete.front().map(|complete| complete.segment)
    }

    /// Makes a checkpoint due after a compaction round, so that the old copies of the records can be released.
    pub(in crate::storage) fn follow_round(&mut self) {
        if self.hastened == 0 {
            self.hastened = 1;
            self.follows_round = true;
        }
    }

    /// Makes two checkpoints due, which is what it takes to release all unneeded segments.
    pub(in crate::storage) fn give_back(&mut self) {
        self.hastened = 2;
        self.follows_round = false;
    }

    /// Notes that records with `bytes` of journal space were discarded. Triggers checkpoints to reclaim the space once
    /// the total reaches both the size of a segment and that of the last checkpoint.
    pub(in crate::storage) fn gave_up(&mut self, bytes: u64, segment_bytes: u32) {
        self.given_up += bytes;
        if self.given_up >= self.last_bytes.max(segment_bytes.into()) {
            self.given_up = 0;
            self.give_back();
        }
    }

    /// Notes that `bytes` of records were trimmed. Trimmed bytes make a checkpoint due just as written bytes do,
    /// because an idle node would otherwise never reclaim their space.
    pub(in crate::storage) fn trimmed(&mut self, bytes: u64) {
        self.trimmed += bytes;
    }

    /// Whether a checkpoint is due. Trimmed bytes don't count during a compaction round, because no other round can
    /// start.
    fn is_due(&self, is_moving: bool) -> bool {
        let bytes = if is_moving { self.bytes } else { self.bytes.max(self.trimmed) };
        // A node with a large index must not write more for its checkpoints than for its records.
        let every = self.config.every_bytes;
        every > 0 && (self.hastened > 0 || bytes >= every.max(self.last_bytes))
    }
}

impl Storage {
    /// Continues the checkpoint in progress, or starts one if it is due. Called whenever entries become durable or
    /// reads complete. `coordinator` supplies the coordinator's state, if this node ever had any.
    pub fn checkpoint(&mut self, cx: &mut Context<'_>, coordinator: &dyn SnapshotSource) {
        if self.suspect {
            return;
        }
        self.release(cx);
        self.forget_deleted();
        let durable = self.checkpoints.durable;
        match &mut self.checkpoints.stage {
            Stage::Idle => {
                // On a full disk, wait for the compaction round to end, so that the same checkpoints also release the
                // segments that it empties.
                let is_moving = self.moves.is_in_flight();
                let waits = self.is_full && is_moving;
                if !waits && self.checkpoints.is_due(is_moving) {
                    self.begin_checkpoint(cx);
                }
            }
            Stage::Writing(_) => self.write_more(cx, coordinator),
            Stage::Reading(reading) => {
                if reading.end <= durable {
                    reading.advance(cx, self.checkpoints.config.bytes_at_once);
                }
            }
        }
    }

    /// Writes as many parts as may be in flight together. Ends the checkpoint once all parts are durable.
    fn write_more(&mut self, cx: &mut Context<'_>, coordinator: &dyn SnapshotSource) {
        while let Stage::Writing(writing) = &mut self.checkpoints.stage {
            let is_idle = writing.placed == writing.parts.len();
            if !is_idle && writing.awaited_bytes >= self.checkpoints.config.bytes_at_once {
                return;
            }
            if writing.is_all_told() {
                if is_idle {
                    self.end_checkpoint(cx);
                }
                return;
            }
            let Some(part) = self.next_part(coordinator) else { return };
            self.write_part(cx, &part);
        }
    }

    fn begin_checkpoint(&mut self, cx: &mut Context<'_>) {
        let replicas: BTreeSet<_> = self.hosted.keys().copied().collect();
        let begin = Part::Begin { partitions: replicas.clone() };
        self.checkpoints.hastened = self.checkpoints.hastened.saturating_sub(1);
        let follows_round = std::mem::take(&mut self.checkpoints.follows_round);
        let may_begin_moving = !follows_round && !self.moves.is_in_flight();
        if may_begin_moving {
            self.checkpoints.trimmed = 0;
        }
        let number = CheckpointNumber(self.checkpoints.last.map_or(0, |last| last.0 + 1));
        self.checkpoints.last = Some(number);
        self.checkpoints.bytes = 0;
        self.checkpoints.stage = Stage::Writing(Writing {
            number,
            parts: Vec::new(),
            placed: 0,
            awaited_bytes: 0,
            may_begin_moving,
            is_coordinator_told: false,
            replicas,
            cursor: None,
            live: Live::new(),
        });
        self.write_part(cx, &begin);
        if self.enrolled {
            self.record_enrolment(cx);
        }
    }

    /// Returns the next part to write, or `None` if it would refer to records that are not durable yet.
    fn next_part(&mut self, coordinator: &dyn SnapshotSource) -> Option<Part> {
        let runs_per_part = self.checkpoints.config.runs_per_part;
        let Stage::Writing(writing) = &mut self.checkpoints.stage else { return None };
        if !std::mem::replace(&mut writing.is_coordinator_told, true) {
            return Some(Part::Coordinator(coordinator.snapshot()));
        }
        if let Some(Cursor { partition, next, end }) = writing.cursor {
            let replica = &self.hosted[&partition].replica;
            let part = replica.index().part(next, end, runs_per_part)?;
            count_live(&mut writing.live, replica, next, part.to);
            let rest = Cursor { partition, next: part.to, end };
            writing.cursor = Some(rest).filter(|rest| rest.next < rest.end);
            return Some(Part::Runs { partition, part });
        }
        let replica = &self.hosted[&writing.replicas.pop_first()?].replica;
        let partition = replica.partition();
        let next = TransactionId::FIRST;
        let end = replica.last().next();
        writing.cursor = (next < end).then_some(Cursor { partition, next, end });
        Some(Part::Replica { state: replica.state(), end })
    }

    fn write_part(&mut self, cx: &mut Context<'_>, part: &Part) {
        let body = Bytes::from(part.encode());
        let Stage::Writing(writing) = &mut self.checkpoints.stage else { return };
        let part = writing.parts.len() as u32;
        let head = EntryHead::Checkpoint { number: writing.number, part };
        let bytes = body.len() as u32;
        let checksum = crc32c(&body);
        let ticket = cx.append(Entry { head, body });
        let part = WrittenPart { ticket, bytes, checksum, place: None };
        writing.awaited_bytes += part.cost();
        writing.parts.push(part);
        self.unplaced.push_back((ticket, Owner::Checkpoint));
    }

    fn end_checkpoint(&mut self, cx: &mut Context<'_>) {
        let Stage::Writing(Writing { number, parts, may_begin_moving, live, .. }) =
            std::mem::take(&mut self.checkpoints.stage)
        else {
            return;
        };
        let head = EntryHead::CheckpointEnd { number, parts: parts.len() as u32 };
        let end = cx.append(Entry { head, body: Bytes::new() });
        let next = 0;
        let in_flight = None;
        let reading = Reading { number, parts, may_begin_moving, live, end, next, in_flight };
        self.checkpoints.stage = Stage::Reading(reading);
    }

    /// Handles a completed journal read if it belongs to the checkpoint's verification. Returns whether it did.
    pub(in crate::storage) fn on_part_read(
        &mut self,
        cx: &mut Context<'_>,
        ticket: Ticket,
        result: &Result<Vec<Bytes>, String>,
    ) -> bool {
        let Stage::Reading(reading) = &mut self.checkpoints.stage else { return false };
        let Some((_, count)) = reading.in_flight.take_if(|(in_flight, _)| *in_flight == ticket)
        else {
            return false;
        };
        if let Some((part, fault)) = reading.fault(count, result) {
            let text = format!(
                "part {part} of checkpoint {} can't be read back: {fault}; no space is given \
                 back before a later checkpoint is verified",
                reading.number
            );
            cx.report(Level::Error, None, text);
            self.checkpoints.stage = Stage::Idle;
            return true;
        }
        reading.next += count;
        if reading.next < reading.parts.len() {
            reading.advance(cx, self.checkpoints.config.bytes_at_once);
            return true;
        }
        let places = reading.parts.iter().map(|part| part.place.expect("it was read back"));
        let mut taken = Taken::default();
        let bytes = places.clone().map(|place| taken.add(place)).sum();
        let segment = places.map(|place| place.segment).min().expect("there is a first part");
        let complete = Complete { number: reading.number, segment, bytes };
        let may_begin_moving = reading.may_begin_moving;
        let live = std::mem::take(&mut reading.live);
        self.checkpoints.stage = Stage::Idle;
        self.checkpoints.completed(complete, self.checkpoints.bytes);
        let replay_from = self.checkpoints.replay_from();
        cx.effects.extend(replay_from.map(|segment| Effect::ReplayFrom { segment }));
        if let [older, _] = self.checkpoints.complete.make_contiguous() {
            // Neither the two valid checkpoints nor any live record needs the segments below `below`. The release waits
            // for the writes in flight, because a crash could lose them and bring back an older state of a log.
            let records = live.keys().next().map_or(segment, |lowest| segment.min(*lowest));
            let below = match self.planted.has(ReplicaBug::GiveUpHeld) {
                true => older.segment,
                false => records.min(older.segment),
            };
            self.checkpoints.release = Some((cx.tickets.appended, below));
            self.release(cx);
        }
        if may_begin_moving {
            self.begin_moving(cx, &live, segment);
        }
        true
    }

    /// Releases the unneeded segments, once the writes that the release waits for are durable.
    fn release(&mut self, cx: &mut Context<'_>) {
        let durable = self.checkpoints.durable;
        let ready = self.checkpoints.release.take_if(|(after, _)| *after <= durable);
        if let Some((_, below)) = ready.filter(|(_, below)| *below > self.checkpoints.released) {
            self.checkpoints.released = below;
            cx.effects.push(Effect::Release { below });
        }
    }
}

/// Adds the replica's durable records with ids in `from..to` to `live`.
fn count_live(live: &mut Live, replica: &Replica, from: TransactionId, to: TransactionId) {
    let first = from.max(replica.summary().start.next());
    let mut last = None;
    for Wanted { extent, .. } in Wanted::all(replica, first, Mark::before(to)) {
        let place = extent.run.place;
        // A run's whole body stays in the journal while any of its records is live. Count it once.
        if last.replace(place) != Some(place) {
            *live.entry(place.segment).or_default() += u64::from(place.length);
        }
    }
}

impl Writing {
    fn is_all_told(&self) -> bool {
        self.is_coordinator_told && self.cursor.is_none() && self.replicas.is_empty()
    }
}

impl Reading {
    /// Reads the next parts, unless some are being read.
    fn advance(&mut self, cx: &mut Context<'_>, bytes_at_once: u64) {
        if self.in_flight.is_some() {
            return;
        }
        let mut bytes = 0;
        let parts = self.parts[self.next..].iter().take_while(|part| {
            let is_taken = bytes == 0 || bytes < bytes_at_once;
            bytes += part.cost();
            is_taken
        });
        let places: Vec<_> =
            parts.map(|part| part.place.expect("a durable part has a place")).collect();
        let count = places.len();
        self.in_flight = Some((cx.read(places), count));
    }

    /// Verifies the next `count` parts as they were read. Returns the index and the error of the first bad part.
    fn fault<'a>(
        &self,
        count: usize,
        result: &'a Result<Vec<Bytes>, String>,
    ) -> Option<(usize, &'a str)> {
        let bodies = match result {
            Ok(bodies) => bodies,
            Err(error) => return Some((self.next, error)),
        };
        (self.next..self.next + count).enumerate().find_map(|(read, part)| {
            let is_intact =
                bodies.get(read).is_some_and(|body| crc32c(body) == self.parts[part].checksum);
            (!is_intact).then_some((part, "it is not what was written"))
        })
    }
}
